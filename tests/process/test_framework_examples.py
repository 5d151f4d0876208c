"""The examples for Lightning, Transformers and MONAI's engines, in whole local runs."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from hack import pretend_gpu
from tests import releases
from tests.process.frameworks.sites import installed
from tests.process.in_process import fedward

from fedward_cli.records import read_result, scores_of
from fedward_protocol.tensors import read_tensors

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.thorough]

EXAMPLES = Path(__file__).parents[2] / "examples"


@pytest.fixture(scope="module")
def data(tmp_path_factory, share):
    folder = tmp_path_factory.mktemp("frameworks")
    subprocess.run([sys.executable, EXAMPLES / "made_up_data.py", "slices", folder / "data"], check=True)
    with installed(folder / "packages", "newest"):
        share(["lightning", "torch", "torch._dynamo"])
        share(["torch", "transformers", "torch._dynamo"])
        share(["monai", "torch", "torch._dynamo"])
        yield folder / "data"


def run(program, data, out, *options):
    sites = ["--site", f"north={data / 'north'}", "--site", f"south={data / 'south'}"]
    return fedward("run", program, *sites, "--target", "class", "--out", out, "--set", "backoffLimit=0", *options)


def codes(out):
    return [finding.code for finding in read_result(out).findings]


@pytest.mark.parametrize("example", ["with_lightning.py", "with_hugging_face.py", "with_monai.py"])
def test_an_example_can_be_trained_for_longer_and_the_added_round_learns(data, tmp_path, example):
    program = EXAMPLES / "frameworks" / example
    options = ["--set", "training.localEpochs=1"]
    run(program, data, tmp_path, "--rounds", 1, *options)
    before = read_tensors(tmp_path / "model.safetensors")

    printed = run(program, data, tmp_path, "--rounds", 2, *options)

    after = read_tensors(tmp_path / "model.safetensors")
    # Running statistics change without a learning rate too.
    assert max(abs(after[name] - before[name]).max() for name in after if name.endswith("weight")) > 0.005
    assert "TrainerSettings" not in codes(tmp_path)
    if example != "with_monai.py":
        assert "scheduler" not in printed


@pytest.mark.parametrize("example", ["with_lightning.py", "with_hugging_face.py"])
def test_an_external_site_tests_an_examples_model(data, tmp_path, example):
    run(EXAMPLES / "frameworks" / example, data, tmp_path, "--rounds", 1, "--set", "evaluation.externalSites=[south]")

    tested = [score for score in scores_of(read_result(tmp_path)) if score.split != "validation"]
    assert {(score.site, score.metric) for score in tested} >= {("south", "accuracy")}


@pytest.mark.parametrize("example", ["with_lightning.py", "with_hugging_face.py"])
def test_an_example_pools_its_auc_on_a_gpu_although_a_hospital_lacks_a_class(data, tmp_path, example):
    if missing := pretend_gpu.missing_prerequisite():
        pytest.skip(missing)
    shutil.copytree(data, tmp_path / "data")
    shutil.rmtree(min(path for path in (tmp_path / "data/south").iterdir() if path.is_dir()))
    sites = [f"--site={site}={tmp_path / 'data' / site}" for site in ("north", "south")]
    options = [
        "--target=class",
        "--rounds=1",
        "--test-fraction=0.2",
        "--set=evaluation.metric=auc",
        "--set=backoffLimit=0",
    ]
    command = [*releases.FEDWARD, "run", EXAMPLES / "frameworks" / example, *sites, *options, "--out", tmp_path / "out"]

    subprocess.run(command, env=pretend_gpu.environment(tmp_path), check=True)

    scores = [score for score in scores_of(read_result(tmp_path / "out")) if score.split == "test"]
    cases = {(score.site, score.metric): score.cases for score in scores if score.value is not None}
    assert ("south", "auc") not in cases
    assert cases["", "auc"] == cases["north", "accuracy"] + cases["south", "accuracy"]
    assert "BadMetrics" not in codes(tmp_path / "out")


def test_a_run_reports_an_override_once_for_all_sites(data, tmp_path):
    text = (EXAMPLES / "frameworks/with_lightning.py").read_text()
    (tmp_path / "train.py").write_text(text.replace("Trainer(", "Trainer(max_epochs=600, "))
    (tmp_path / "pictures.py").write_text((EXAMPLES / "frameworks/pictures.py").read_text())

    printed = run(tmp_path / "train.py", data, tmp_path / "out", "--rounds", 1)

    assert codes(tmp_path / "out").count("TrainerSettings") == 1
    assert " ".join(printed.split()).count("600 epochs") == 1
