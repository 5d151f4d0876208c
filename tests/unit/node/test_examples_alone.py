"""Each example program trains a round alone, in this process. tests/process/test_examples.py federates them."""

import math
import re
import runpy
import sys
from functools import partial

import ignite  # noqa: F401 - or a `fedward predict` in this process could hide it from MONAI
import pytest
from tests.releases import ROOT
from tests.unit.node.example_data import write_made_up

import fedward

# A round that changes no weight gets a warning.
pytestmark = [pytest.mark.torch, pytest.mark.filterwarnings("error:.*no weight changed")]

EXAMPLES = ROOT / "examples"


def write_heart_table(folder):
    folder.mkdir()
    rows = [f"{40 + 30 * (number % 2) + number},1,4,140,260,0,1,112,1,.7,?,?,?,{number % 2}" for number in range(12)]
    (folder / f"processed.{folder.name}.data").write_text("\n".join(rows))


def write_measured_slices(folder):
    write_made_up("slices", folder)
    (folder / ".measured").mkdir()
    rows = ["case,region,volume_ml"]
    for file in folder.glob("*/*.png"):
        rows.append(f"{file.stem},lesion,{1 + (file.parent.name == 'lesion')}")
    (folder / ".measured/volumes.csv").write_text("\n".join(rows))


SLICES = partial(write_made_up, "slices")
VOLUMES = partial(write_made_up, "volumes", cases=3)


@pytest.fixture
def run_alone(tmp_path, monkeypatch, capsys):
    """Return a function that runs an example on `north`, and returns the metrics of its last model."""
    from monai.utils import set_determinism

    def run(example, *arguments):
        monkeypatch.setattr(sys, "argv", [example, *arguments])
        monkeypatch.syspath_prepend((EXAMPLES / example).parent)
        runpy.run_path(str(EXAMPLES / example), run_name="__main__")
        (scores,) = re.findall("last model: (.*)", capsys.readouterr().err)
        return {name: float(value) for name, value in map(str.split, scores.split(", "))}

    monkeypatch.setenv("FEDWARD_DATA", str(tmp_path / "north"))
    monkeypatch.setenv("FEDWARD_ROUNDS", "1")
    fedward.job.cache_clear()
    yield run
    fedward.job.cache_clear()
    set_determinism(None)
    for helper in ("train", "pictures"):
        sys.modules.pop(helper, None)


@pytest.mark.parametrize(
    ("command", "write_data", "metric"),
    [
        ("classification/train.py", SLICES, "accuracy"),
        ("classification/study.py", SLICES, "accuracy"),
        ("classification/private.py", SLICES, "accuracy"),
        ("classification/measurements.py --regions lesion", write_measured_slices, "accuracy"),
        ("frameworks/with_monai.py", SLICES, "accuracy"),
        ("heart_disease/train.py --scaffold", write_heart_table, "accuracy"),
        ("own_network/pretrain.py", SLICES, "loss"),
        ("own_network/train.py", VOLUMES, "dice"),
        ("segmentation_3d/train.py", VOLUMES, "dice"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_example_changes_its_model_and_scores_it(run_alone, tmp_path, command, write_data, metric):
    write_data(tmp_path / "north")

    assert math.isfinite(run_alone(*command.split())[metric])


def test_the_regression_example_predicts_ages(run_alone, tmp_path):
    write_made_up("ages", tmp_path / "north")
    # The folder does not show that its column is no class, so the plan stands in for that of a run.
    fedward.job().plan["job"]["uid"] = "of-a-run"
    fedward.job().plan["data"] |= {"format": "unlabelled", "modalities": ["image"]}

    assert 0 < run_alone("regression/train.py", "--column=age")["mae"] < 40  # the ages lie between 20 and 80


def test_at_a_single_site_scaffold_takes_the_steps_of_fedavg(run_alone, tmp_path, monkeypatch):
    (tmp_path / "south").mkdir()
    monkeypatch.setenv("FEDWARD_DATA", str(tmp_path / "south"))

    # Each of ten steps takes four tenths of the way to the site's optimum, which is 1.
    expected = dict.fromkeys(("fedavg", "scaffold"), 1 - 0.6**10)
    assert run_alone("scaffold/train.py") == pytest.approx(expected, abs=1e-3)
