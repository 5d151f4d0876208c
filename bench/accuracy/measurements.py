"""Five heart diagnoses from the volumes that a federated segmentation measures.

`python -m bench measurements DIR [OUT]` takes the folder above the datasets of ACDC's hearts, and runs the steps of
examples/classification/measurements.py. Run it again to resume. OUT is out/measurements by default.
"""

from __future__ import annotations

import random
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

from bench import Row
from bench.commands import FEDWARD, cpu_seconds
from fedward_cli.records import read_result

EXAMPLE = Path(__file__).parents[2] / "examples/classification/measurements.py"
SITES = {
    "dilated": "aaaaabbbbbb",
    "hypertrophic": "aaaaacccccc",
    "infarction": "aaaaabbbbbb",
    "normal": "aaaaabbbccc",
    "right": "aaaaacccccc",
}
"""For each diagnosis, the sites of its first eleven patients. The others train neither model."""
TEST = "test"
_PER_DIAGNOSIS = 20
"""ACDC numbers its patients by diagnosis, in the order of `SITES`."""


def rows(source: str = "", out: str = "out/measurements") -> Iterator[Row]:
    if not source:
        sys.exit("name the folder above the heart datasets: python -m bench measurements heart")
    folder = Path(out).resolve()
    data, segmentation, diagnosis = (folder / name for name in ("data", "segmentation", "diagnosis"))
    if not data.exists():
        deal(Path(source), data)
    sites = [f"--site={name}={data / name}" for name in "abc"]
    if not (segmentation / "bundle").exists():
        cpu_seconds(*FEDWARD, "run", *sites, "--effort=quick", "--out", segmentation)
    for site in sorted(data.iterdir()):
        if not (site / ".measured/volumes.csv").exists():
            cpu_seconds(*FEDWARD, "predict", segmentation, site / "imagesTr", "--out", site / ".measured")
    job = [*sites, f"--external-site={TEST}={data / TEST}", "--target=diagnosis", "--rounds=200", "--out", diagnosis]
    regions = ["--regions", "left_ventricle", "myocardium", "right_ventricle"]
    cpu_seconds(*FEDWARD, "run", EXAMPLE, *job, "--", *regions, "--scans=2")
    scores = {(each.split, each.site, each.metric, each.label): each for each in read_result(diagnosis).scores}
    yield Row("AUC: patients who trained neither model", scores["external", "", "auc", ""].value)
    yield Row("their accuracy", scores["external", "", "accuracy", ""].value, "", 0.75, at_least=True)


def deal(source: Path, data: Path) -> None:
    """Deal the patients to three sites, of which two lack two diagnoses, and to the test."""
    masks = sorted(source.glob("*/labelsTr/*.nii.gz"))
    patients = sorted({mask.name.partition("_")[0] for mask in masks})
    draw = random.Random(0)
    tables: dict[Path, list[str]] = {}
    for position, (diagnosis, sites) in enumerate(SITES.items()):
        own = [each for each in patients if (int(each.removeprefix("patient")) - 1) // _PER_DIAGNOSIS == position]
        draw.shuffle(own)
        for number, patient in enumerate(own):
            site = data / (sites[number] if number < len(sites) else TEST)
            tables.setdefault(site, []).append(f"{patient},{diagnosis}")
            for file in source.glob(f"*/*/{patient}_*.nii.gz"):
                (site / file.parent.name).mkdir(parents=True, exist_ok=True)
                shutil.copyfile(file, site / file.parent.name / file.name)
    for site, lines in tables.items():
        shutil.copyfile(masks[0].parents[1] / "dataset.json", site / "dataset.json")
        (site / "labels.csv").write_text("\n".join(["patient,diagnosis", *sorted(lines)]))
