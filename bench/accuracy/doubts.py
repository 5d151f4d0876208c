"""How well `fedward predict` points out poor results, and scans of another kind.

`python -m bench doubts OUT SOURCE [ARM]` takes the folder that `bench hospitals` has written for one dataset, and the
folder above the public datasets. ARM is `federated` by default. With an arm such as `without-spain`, the hospital
that did not train gets a row of its own.
"""

from __future__ import annotations

import csv
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import nibabel
import numpy as np
from PIL import Image
from scipy import stats

from bench import Row
from bench.accuracy.hospitals import FEDERATED, read_plan, test_images
from bench.accuracy.scorer import read
from bench.commands import FEDWARD
from fedward_imaging.datasets import Selection, colour_index
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.io.reading import read_file
from fedward_imaging.samples import evenly
from fedward_imaging.segmentation.scores import dice
from fedward_protocol.plan import Plan
from fedward_protocol.prediction_checks import POOR_DICE

KINDS = ("brain-tumour", "breast-ultrasound", "head-neck", "heart", "vessels")
SCANS_OF_EACH_KIND = 20
MOST_SLICES = 10
FEWEST_FOR_AUROC = 5
"""So many poor results are needed, and so many good ones."""
UNFAMILIAR = "unlike the training scans"
"""The words of the note that counts for a scan of another kind. A low confidence or an empty result does not."""


@dataclass(frozen=True)
class Result:
    """One test case. Dice and confidence are means over the regions that are drawn or predicted."""

    has_trained: bool
    dice: float
    confidence: float
    note: str


def rows(out: str = "", source: str = "", arm: str = FEDERATED) -> Iterator[Row]:
    if not source or not Path(out, arm).is_dir():
        sys.exit("name the output of `bench hospitals` and the public data: python -m bench doubts OUT SOURCE")
    return of_run(Path(out, arm), Path(out, "data"), Path(source))


def of_run(run: Path, data: Path, source: Path) -> Iterator[Row]:
    """Predict the test patients and scans of other kinds with a segmentation model. The results go to `run/doubts`.

    Args:
        run: the --out folder of a finished run.
        data: has the test patients of each hospital in HOSPITAL/test.
        source: the folder above the public datasets.
    """
    plan = read_plan(run)
    tests = {path.parent.name: path for path in sorted(data.glob("*/test"))}
    kinds = [source / kind for kind in KINDS if not any((source / kind / name).is_dir() for name in tests)]
    found = run / "doubts"
    with tempfile.TemporaryDirectory() as scratch:
        images = test_images(tests, Path(scratch))
        others = list(write_other_kinds(kinds, plan, images))
        command = [sys.executable, *FEDWARD, "predict", run, images, "--out", found, "--overwrite"]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
    if ended.returncode:
        sys.exit(ended.stderr)
    table = defaultdict(list)
    with (found / "volumes.csv").open(encoding="utf-8", newline="") as file:
        for row in csv.DictReader(file):
            table[row["case"]].append(row)

    results = []
    for name, test in tests.items():
        has_trained = name in plan.training_sites or len(tests) == 1  # one collection is dealt to all sites
        for case in open_dataset(test, Selection()).table.cases:
            masks = read(case.label.path), read(found / f"{name}-{case.label.path.name}")
            results.append(result_of(table[f"{name}-{case.name}"], *masks, has_trained=has_trained))
    yield from of_results([each for each in results if each])
    if others:
        share = np.mean([UNFAMILIAR in table[name][0]["note"] for name in others])
        yield Row(f"scans of another kind with a note, of {len(others)}", 100 * share, "%", 95, at_least=True)


def result_of(
    regions: Sequence[dict[str, str]], truth: np.ndarray, predicted: np.ndarray, *, has_trained: bool
) -> Result | None:
    """Score the rows of one case; None if nothing is drawn or predicted."""
    scores = []
    for region in regions:
        drawn, marked = truth == int(region["value"]), predicted == int(region["value"])
        if drawn.any() or marked.any():
            scores.append((dice(drawn, marked), float(region["confidence"])))
    return Result(has_trained, *np.mean(scores, axis=0), regions[0]["note"]) if scores else None


def of_results(results: Sequence[Result]) -> Iterator[Row]:
    good = [each for each in results if each.dice >= POOR_DICE]
    poor = [each for each in results if each.dice < POOR_DICE]
    if min(len(good), len(poor)) >= FEWEST_FOR_AUROC:
        wins = stats.mannwhitneyu([each.confidence for each in good], [each.confidence for each in poor]).statistic
        auroc = wins / (len(good) * len(poor))
        yield Row(f"AUROC of the confidence for Dice below {POOR_DICE}", auroc, "", 0.85, at_least=True)
    groups = (
        ("poor results with a note", poor, None),
        ("good results with a note", [each for each in good if each.has_trained], 5),
        ("the same at a hospital that did not train", [each for each in good if not each.has_trained], 15),
    )
    for measure, group, target in groups:
        if group:
            yield Row(f"{measure}, of {len(group)}", 100 * np.mean([bool(each.note) for each in group]), "%", target)


def write_other_kinds(kinds: Sequence[Path], plan: Plan, folder: Path) -> Iterator[str]:
    """Write scans of other datasets in a form that the model accepts, and yield their names.

    A model for pictures gets the middle slice of each volume. A model with several channels gets the scan in each.
    Volumes get few slices and the model's own spacing, because a whole CT at that spacing could take a minute.
    """
    channels = plan.data.modalities
    files = 1 if colour_index(channels[0]) is not None else len(channels)
    takes_pictures = len(plan.training.patch) == 2
    for kind in kinds:
        paths = [
            path
            for site in sorted(kind.glob("*/"))
            for case in open_dataset(site, Selection()).table.cases
            for path in case.image_files
        ]
        for number, path in enumerate(evenly(paths, SCANS_OF_EACH_KIND)):
            scan = read_file(path)
            if scan.grid.is_picture and not takes_pictures:
                break
            name = f"other-{kind.name}-{number}"
            values = scan.values.mean(axis=3, dtype=np.float32)
            for stem in (f"{name}_{channel:04}" for channel in range(files)):
                if takes_pictures:
                    middle = values[..., values.shape[2] // 2].T
                    grey = 255 * (middle - middle.min()) / np.ptp(middle)
                    Image.fromarray(grey.astype(np.uint8)).save(folder / f"{stem}.png")
                else:
                    upright = scan.grid.to_ras(values)
                    slices = upright[..., evenly(range(upright.shape[2]), MOST_SLICES)]
                    affine = np.diag([*(plan.training.spacing or (1, 1, 1)), 1.0])
                    nibabel.save(nibabel.Nifti1Image(slices, affine), folder / f"{stem}.nii")
            yield name
