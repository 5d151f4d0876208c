"""The studies that CI runs. They share one fork server, and need no pretrained weights."""

import shutil

import pytest
from safetensors.torch import load_file, save_file
from tests.studies.factors import Study
from tests.studies.judge import Run, faults_of
from tests.studies.running import runner_in

pytestmark = [pytest.mark.process, pytest.mark.extended, pytest.mark.torch, pytest.mark.linux]

STUDIES = (
    Study("program", protection="noise"),
    Study("program", "three", "renumbered", "policy", "int8", "outages", "resumed"),
)


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    with runner_in(tmp_path_factory.mktemp("studies"), has_lightning=False) as runner:
        yield runner


@pytest.mark.parametrize("study", STUDIES, ids=str)
def test_a_study_gives_the_right_answer(runner, study):
    faults = faults_of(study, runner.run(study))

    assert not faults, "\n".join(faults)


def forget_everything(folder):
    file = folder / "out/model.safetensors"
    save_file({name: 0 * tensor for name, tensor in load_file(file).items()}, file)


def record_as_trained(folder, patient):
    with (folder / "trained.txt").open("a") as file:
        file.write(f"{patient}\n")


def train_a_test_patient_in_a_pool(folder):
    record_as_trained(folder, f"north/{min(Run(STUDIES[1], folder / 'out').patients('test'))}")


def print_another_score(folder):
    with (folder / "printed.txt").open("a") as file:
        file.write("Test Dice 0.123\nTest mixed Dice 0.123\n")


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (forget_everything, "no warning names the cause"),
        (forget_everything, "but the model gives 0.000"),
        (print_another_score, "The terminal shows"),
        (train_a_test_patient_in_a_pool, "Held-out patients have trained"),
        (lambda folder: record_as_trained(folder, "south99"), "opted out"),
    ],
)
def test_the_judge_finds_a_spoilt_study(runner, tmp_path, spoil, words):
    folder = shutil.copytree(runner.run(STUDIES[1]), tmp_path / "study", symlinks=True, ignore_dangling_symlinks=True)
    spoil(folder)

    assert any(words in fault for fault in faults_of(STUDIES[1], folder))
