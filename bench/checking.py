"""Measure how the CPU time of `fedward data check` grows with the number of pictures.

`python -m bench checking [LAYOUT [COUNT]]` compares COUNT pictures with ten times as many. They are tiny, so that
finding and matching them counts and not decoding.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import numpy as np
from PIL import Image

from bench import Row
from fedward_cli.data.check import check_folders
from fedward_cli.data.text import check_text
from fedward_protocol.plan import Data

LAYOUTS = ("table", "folders", "pairs")
CLASSES = ("benign", "malignant")


def rows(layout: str = "table", count: str = "10000") -> Iterator[Row]:
    if layout not in LAYOUTS:
        raise SystemExit(f"the layouts are {', '.join(LAYOUTS)}")
    measure(layout, 50)  # imports what reads the files
    few, many = measure(layout, int(count)), measure(layout, 10 * int(count))
    yield Row(f"CPU time to check {int(count):,} pictures ({layout})", few, "s")
    yield Row("ten times as many, to that", many / few, "x", 12)


def measure(layout: str, count: int) -> float:
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        root = Path(folder)
        write(root, layout, count)
        start = time.process_time()
        report = check_folders([root], Data(dataset="bench"), targets=None if layout == "pairs" else {"diagnosis": ()})
        check_text(report)
        seconds = time.process_time() - start
    if report.surveys[root].inspection.complete != count:
        raise SystemExit(check_text(report))
    return seconds


def write(root: Path, layout: str, count: int) -> None:
    """Write two pictures for each lesion, with a table under its own name, in folders of classes, or with masks."""
    random = np.random.default_rng(0)
    mask = Image.fromarray(np.pad(np.full((4, 4), 255, np.uint8), 2))
    for name in ("images", "outlines", *CLASSES):
        (root / name).mkdir()
    lines = ["lesion,picture,age,diagnosis"]
    for number in range(count):
        name = f"P{number:07}"
        diagnosis = CLASSES[number // 2 % 2]
        place = root / (diagnosis if layout == "folders" else "images")
        Image.fromarray(random.integers(1, 255, (8, 8), np.uint8)).save(place / f"{name}.png")
        if layout == "pairs":
            mask.save(root / "outlines" / f"{name}_drawn.png")
        lines.append(f"L{number // 2:07},{name},{20 + number % 61},{diagnosis}")
    if layout == "table":
        (root / "train.csv").write_text("\n".join(lines))
