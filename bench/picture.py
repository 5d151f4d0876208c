"""Draw a picture for the manual: `python -m bench.picture TEST-SET PREDICTIONS FILE.svg`.

It shows outlines only, so that the repository contains no scan.
"""

from __future__ import annotations

import sys
from pathlib import Path

import matplotlib
import nibabel
import numpy as np
from matplotlib.figure import Figure
from PIL import Image

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.segmentation import scores

COLOURS = ("#e69f00", "#56b4e9")
RANKS = {"worst": 0, "lower quartile": 0.25, "median": 0.5, "upper quartile": 0.75, "best": 1}


def draw(tests: Path, predictions: Path, out: Path) -> None:
    """Draw the worst case, the quartiles and the best; a volume in the sagittal slice with the most labelled voxels."""
    labels = [case.label.path for case in open_dataset(tests, Selection()).table.cases]
    cases = sorted(((read(path), read(predictions / path.name)) for path in labels), key=lambda case: dice(*case))
    figure = Figure(figsize=(9, 2.1), layout="constrained")
    for axes, (rank, share) in zip(figure.subplots(1, len(RANKS)), RANKS.items(), strict=True):
        truth, found = cases[round(share * (len(cases) - 1))]
        level = int(np.argmax((truth > 0).sum(axis=(1, 2))))
        for value, colour in enumerate(COLOURS, start=1):
            if value in found[level]:
                axes.contourf(value == found[level].T, [0.5, 1.5], colors=colour)
            if value in truth[level]:
                axes.contour(value == truth[level].T, [0.5], colors="black", linewidths=1, zorder=3)
        axes.set_title(f"{rank}: Dice {dice(truth, found):.2f}", fontsize=10)
        axes.set(aspect="equal", anchor="N", xticks=[], yticks=[])
    figure.supxlabel(f"Of {len(cases)} test cases. Colour: predicted. Line: the dataset's labels.", fontsize=10)
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "fedward"}):
        figure.savefig(out, metadata={"Date": None, "Creator": None} if out.suffix == ".svg" else None)


def dice(truth: np.ndarray, found: np.ndarray) -> float:
    return float(np.mean([scores.dice(truth == value, found == value) for value in np.unique(truth[truth > 0])]))


def read(path: Path) -> np.ndarray:
    """Return a volume on RAS axes, or a picture as a volume of one sagittal slice."""
    if path.suffix == ".png":
        return np.array(Image.open(path))[::-1].T[None]
    return nibabel.as_closest_canonical(nibabel.load(path)).get_fdata()


if __name__ == "__main__":
    draw(*map(Path, sys.argv[1:]))
