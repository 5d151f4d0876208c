"""Choose the images of an export that its annotations omit, as they often omit the healthy patients."""

from __future__ import annotations

import re
from collections.abc import Set
from functools import partial
from pathlib import Path

from fedward_imaging.datasets.writing import is_named_mask, without_masks
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_import.importing.annotations.export import Export

_RENDERED = re.compile(r"(?<![a-z])(viz|overlay|preview|thumbnail)|visuali[sz]ation|_json/", re.IGNORECASE)
"""Matches the paths of images that tools derive from the annotated ones. LabelMe writes them into NAME_json/."""


def omitted_images(export: Export, annotated: Set[Path]) -> list[Path]:
    """Return the images besides the `annotated` ones, without the masks and overlays that were made from those."""
    images = [path for path in export.files if ending_of(path.name) in PICTURES]
    others = [path for path in images if path not in annotated]
    for is_derived in (partial(is_named_mask, export.root), partial(_is_rendered, export.root)):
        # If annotated images have such a name too, it says nothing.
        if not any(map(is_derived, annotated)):
            others = [path for path in others if not is_derived(path)]
    scans = set(without_masks(export.root, sorted({*annotated, *others}))) if others else set()
    return [path for path in others if path in scans]


def _is_rendered(root: Path, path: Path) -> bool:
    return _RENDERED.search(path.relative_to(root).as_posix()) is not None
