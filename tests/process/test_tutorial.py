"""The first tutorial works as printed, on tiny scans in the Decathlon's layout and with a short training."""

import json

import nibabel
import pytest
from tests import tutorials
from tests.unit.cli.scans import LABELS, write_site

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.usefixtures("segmentation_server")]

SHORT = " --rounds 1 --set training.localSteps=2"


def write_decathlon(folder, count):
    names = [f"hippocampus_{number:03}" for number in range(1, count + 1)]
    write_site(folder, names)
    for name in names:
        (folder / f"imagesTr/{name}_0000.nii.gz").rename(folder / f"imagesTr/{name}.nii.gz")
    description = {
        "modality": {"0": "CT"},
        "labels": {"0": "background"} | {str(value): name for name, value in LABELS.items()},
        "training": [{"image": f"./imagesTr/{name}.nii.gz", "label": f"./labelsTr/{name}.nii.gz"} for name in names],
    }
    (folder / "dataset.json").write_text(json.dumps(description))


def test_the_commands_lead_to_a_label_map_for_both_sides_of_each_test_patient(tmp_path):
    write_decathlon(tmp_path / "Task04_Hippocampus", 24)
    (tmp_path / "examples").symlink_to(tutorials.ROOT / "examples")
    lines = [line + SHORT if line.startswith("fedward run") else line for line in tutorials.commands("tutorial.md")]

    tutorials.run(lines, tmp_path)

    maps = sorted((tmp_path / "labels").glob("*.nii.gz"))
    numbers = [int(path.name[12:15]) for path in maps]
    assert len(numbers) == 4
    assert len({(number + 1) // 2 for number in numbers}) == 2
    assert {nibabel.load(path).shape for path in maps} == {(16, 16, 16)}
    assert (tmp_path / "run/report.html").exists()
