"""The report's pictures: validation cases with the outlines of truth and prediction, or with a heat map."""

from __future__ import annotations

import zipfile
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from fedward_cli.records import EXAMPLES
from fedward_protocol.scores import brats

_MAX_FEATURED = 4
_LINE_WIDTH = 5
"""The width of outlines in pixels. The report shows slices at less than half their size."""


@dataclass(frozen=True, slots=True)
class Example:
    """A slice of a validation case as data URLs: the scan, with the truth, and with the prediction."""

    site: str
    label: str
    regions: list[str]
    images: list[str]
    dice: float | None
    legend: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    """The colour of each region that the slice shows."""
    channel: str = ""
    explained: str = ""
    """The class of a classifier's heat map. Such an example has two images: the scan, and the scan with that map."""
    note: str = ""
    rank: str = ""
    """The case's rank at its site, such as "worst of 12"; empty if it was not chosen by its score."""


def read_examples(out: Path, *, is_2d: bool = False) -> list[Example]:
    """Return the report's example slices, drawn from each site's `examples/SITE.npz` in the run's folder `out`.

    Damaged files are skipped.
    """
    found: list[Example] = []
    for path in sorted((out / EXAMPLES).glob("*.npz")):
        import numpy as np

        try:
            with np.load(path, allow_pickle=False) as arrays:
                labels = arrays["labels"].tolist()
                drawn = _heat_map if "heat_0" in arrays else partial(_example, is_2d=is_2d)
                own = [drawn(path.stem, str(label), index, arrays) for index, label in enumerate(labels)]
                found += [replace(each, rank=str(arrays.get(f"rank_{index}", ""))) for index, each in enumerate(own)]
        except (OSError, ValueError, KeyError, EOFError, zipfile.BadZipFile, zlib.error):
            continue
    return found


def featured_examples(examples: Sequence[Example]) -> list[Example]:
    """Return the examples that the report shows unfolded."""
    if len(examples) <= _MAX_FEATURED:
        return list(examples)
    if not all(each.rank and each.dice is not None for each in examples):
        # Without a common score, each site's first case comes before any site's second.
        return sorted(examples, key=lambda each: each.label)[:_MAX_FEATURED]
    worst, *between, best = sorted(examples, key=lambda each: each.dice or 0.0)
    medians = [each for each in between if each.rank.startswith("median")] or between
    return [worst, medians[(len(medians) - 1) // 2], best]


def _heat_map(site: str, label: str, index: int, arrays: Any) -> Example:
    """Draw one stored example of a classifier as two pictures: the scan alone, and with its heat map."""
    import numpy as np

    from fedward_imaging.outlines import data_url, draw, with_heat

    pixels = arrays[f"pixels_{index}"].astype(np.uint8)
    heat = np.nan_to_num(arrays[f"heat_{index}"])
    if pixels.ndim != 3 or len(pixels) not in (1, 3) or heat.ndim != 2:
        raise ValueError(f"a picture of {pixels.shape} with a map of {heat.shape}")
    picture = draw(pixels, [], (1, 1))
    images = [data_url(picture), data_url(with_heat(picture, heat))]
    channel, explained, note = (str(arrays[f"{name}_{index}"]) for name in ("caption", "explained", "note"))
    return Example(site, label, [], images, None, channel=channel, explained=explained, note=note)


def _example(site: str, label: str, index: int, arrays: Any, is_2d: bool) -> Example:
    """Draw one stored example as three pictures: the scan alone, with the truth, and with the prediction.

    A slice of a body is shown in radiological orientation. `is_2d` decides that for a file that does not state it.
    """
    import numpy as np

    from fedward_imaging.outlines import Outline, body_box, colour, data_url, draw

    scan, truth, prediction = (np.nan_to_num(arrays[f"{name}_{index}"]) for name in ("image", "truth", "prediction"))
    regions = brats.spelt_out(arrays["regions"].tolist())
    pixels = arrays.get(f"colours_{index}", 255 * scan.clip(0, 1)[None]).astype(np.uint8)
    is_slice = scan.ndim == 2 and pixels.shape in ((1, *scan.shape), (3, *scan.shape))
    if not is_slice or truth.shape != prediction.shape or truth.shape != (len(regions), *scan.shape):
        raise ValueError(f"slices of {pixels.shape}, {truth.shape} and {prediction.shape}")
    box = body_box(pixels, [*truth, *prediction])
    spacing = list(arrays.get(f"spacing_{index}", (1, 1)))
    on_body_axes = bool(arrays.get(f"on_body_axes_{index}", not is_2d))
    images = []
    for masks in ((), truth, prediction):
        outlines = [Outline(mask > 0, colour(row), _LINE_WIDTH) for row, mask in enumerate(masks)]
        images.append(data_url(draw(pixels, outlines, spacing, on_body_axes=on_body_axes, box=box)))
    stored = arrays.get(f"dice_{index}")
    dice = None if stored is None or np.isnan(stored) else float(stored)
    legend = {name: colour(row) for row, name in enumerate(regions) if truth[row].any() or prediction[row].any()}
    return Example(site, label, regions, images, dice, legend, str(arrays.get(f"channel_{index}", "")))
