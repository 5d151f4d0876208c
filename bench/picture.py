"""Draw the README's picture: `python -m bench.picture TEST-SET PREDICTIONS FILE.svg`.

It shows outlines only, so that the repository contains no scan.
"""

from __future__ import annotations

import sys
from pathlib import Path

import matplotlib
import nibabel
import numpy as np
from matplotlib.figure import Figure

from bench.accuracy import files_of, mean_dice
from fedward_imaging.datasets.layouts import find_cases

COLOURS = ("#e69f00", "#56b4e9")


def draw(tests: Path, predictions: Path, out: Path) -> None:
    """Draw the worst, the median and the best case, each in the sagittal slice with the most labelled voxels."""
    cases = sorted(map(files_of, find_cases(tests).cases), key=lambda case: mean_dice([case], predictions))
    shown = {"worst": cases[0], "median": cases[len(cases) // 2], "best": cases[-1]}
    figure = Figure(figsize=(8, 2.2), layout="constrained")
    for axes, (rank, case) in zip(figure.subplots(1, len(shown)), shown.items(), strict=True):
        truth = read(case["label"])
        found = read(predictions / f"{case['name']}.nii.gz")
        level = int(np.argmax((truth > 0).sum(axis=(1, 2))))
        for value, colour in enumerate(COLOURS, start=1):
            axes.contourf(value == found[level].T, [0.5, 1.5], colors=colour)
            axes.contour(value == truth[level].T, [0.5], colors="black", linewidths=1, zorder=3)
        axes.set_title(f"{rank} of {len(cases)}: Dice {mean_dice([case], predictions):.2f}", fontsize=11)
        axes.set_aspect("equal", adjustable="datalim")
        axes.set_axis_off()
    figure.supxlabel("Colour: predicted anterior and posterior hippocampus. Line: the data set's labels.", fontsize=10)
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "fedward"}):
        figure.savefig(out, metadata={"Date": None, "Creator": None})


def read(path: str | Path) -> np.ndarray:
    return nibabel.as_closest_canonical(nibabel.load(path)).get_fdata()


if __name__ == "__main__":
    draw(*map(Path, sys.argv[1:]))
