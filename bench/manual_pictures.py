"""Draw the pictures of the README and the first tutorial. `make pictures` trains their models, and runs this.

It needs `chromium`. All scans are synthetic, because the repository must contain no real one.
"""

from __future__ import annotations

import base64
import json
import tempfile
from pathlib import Path

import nibabel
import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.patches import FancyBboxPatch
from tests.browser import open_tab

from fedward_cli.data.phantom_heads import HOSPITALS, NEW

PICTURES = Path("docs/pictures")
DATA = Path("data/synthetic-mri")
PREDICTIONS = Path("out/synthetic-mri-labels")
PAGES = {
    "demo-report": Path("out/synthetic-mri/report.html"),
    "report": Path("out/pictures/lesions/report.html"),
    "labels": Path("out/pictures/lesions/run/trainers/north/labels.html"),
}
WINDOW = (1200, 800)
QUALITY = 85
BLUE, GREY, PALE = "#1d5fa8", "#4b5563", "#eef3f9"
OUTLINES = ("#ffd23f", "#22d3ee")

Box = tuple[float, float, float, float]
"""Left, bottom, width and height."""


def draw_overview(out: Path) -> None:
    """Draw the demo's hospitals below the hub, and their model's outlines on a new scan of the smallest."""
    figure = Figure(figsize=(10, 3.4), dpi=160)
    axes = figure.add_axes((0, 0, 1, 1), xlim=(0, 100), ylim=(0, 34))
    axes.set_axis_off()
    _card(axes, (1.5, 27.5, 65.5, 5), BLUE)
    _text(axes, 34, 30, "The hub combines the hospitals' updates into one model", 12, "white")
    for number, hospital in enumerate(HOSPITALS):
        _hospital(axes, DATA / hospital.name, 1.5 + 16.75 * number)
    _text(axes, 34, 1.6, "Each hospital trains on its own scans, which never leave it", 11)

    _arrow(axes, (67.5, 30), (73, 30))
    [prediction] = PREDICTIONS.glob(f"*{HOSPITALS[-1].name}*.nii.gz")
    scan = DATA / NEW / prediction.name.replace(".nii", "_0000.nii")
    _slice(axes, (73.5, 3.8, 25.1, 28.7), scan, prediction, has_outlines=True)
    _text(axes, 86, 1.6, "The model segments a new scan", 11)
    _text(axes, 78, 4.8, "synthetic MRI", 8, "white")
    figure.savefig(out, pil_kwargs={"quality": QUALITY})


def _hospital(axes: Axes, folder: Path, left: float) -> None:
    cases = json.loads((folder / "split.json").read_text())["training"]
    middle = left + 7.6
    _card(axes, (left, 3.8, 15.2, 18.2), PALE)
    scan = folder / f"imagesTr/{cases[0]}_0000.nii.gz"
    _slice(axes, (middle - 6, 7.2, 12, 13.7), scan, folder / f"labelsTr/{cases[0]}.nii.gz", has_outlines=False)
    _text(axes, middle, 5.4, f"{folder.name}: {len(cases)} patients", 10)
    _arrow(axes, (middle - 1, 27.3), (middle - 1, 22.2))
    _text(axes, middle - 4.2, 24.8, "model", 9)
    _arrow(axes, (middle + 1, 22.2), (middle + 1, 27.3))
    _text(axes, middle + 4.4, 24.8, "update", 9)


def _slice(axes: Axes, box: Box, scan: Path, mask: Path, *, has_outlines: bool) -> None:
    """Show the axial slice in which a mask is largest."""
    labels = nibabel.load(mask).get_fdata()
    level = np.count_nonzero(labels, axis=(0, 1)).argmax()
    inset = axes.inset_axes(box, transform=axes.transData, zorder=2)
    inset.set_axis_off()
    inset.imshow(nibabel.load(scan).get_fdata()[..., level].T, cmap="gray", origin="lower", interpolation="lanczos")
    if has_outlines:
        for value, colour in enumerate(OUTLINES, 1):
            inset.contour(value <= labels[..., level].T, [0.5], colors=colour, linewidths=1.4)


def _card(axes: Axes, box: Box, colour: str) -> None:
    axes.add_patch(FancyBboxPatch(box[:2], *box[2:], boxstyle="round,pad=0,rounding_size=0.8", color=colour))


def _text(axes: Axes, x: float, y: float, text: str, size: int, colour: str = GREY) -> None:
    axes.text(x, y, text, size=size, color=colour, ha="center", va="center")


def _arrow(axes: Axes, start: tuple[float, float], end: tuple[float, float]) -> None:
    axes.annotate("", end, start, arrowprops={"arrowstyle": "-|>", "color": BLUE, "linewidth": 1.5})


def photograph_pages(out: Path) -> None:
    """Save the first screen of each page in a folder."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile, open_tab(profile) as tab:
        for name, page in PAGES.items():
            tab.open(page.resolve(strict=True), WINDOW)
            screenshot = tab.call("Page.captureScreenshot", format="webp", quality=QUALITY)
            (out / f"{name}.webp").write_bytes(base64.b64decode(screenshot["data"]))


if __name__ == "__main__":
    draw_overview(PICTURES / "overview.webp")
    photograph_pages(PICTURES)
