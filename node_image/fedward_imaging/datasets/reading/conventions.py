"""Recognise scans and masks by conventional file and folder names, such as images/ and masks/.

Such a name takes precedence over a guess from the file's content.
"""

from __future__ import annotations

import re
from functools import lru_cache
from pathlib import Path

from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.split_names import split_of_text
from fedward_imaging.datasets.parsing.words import folder_words, folders_of
from fedward_imaging.datasets.reading.named_masks import is_label_file

_OF_MASKS = re.compile(r"(seg|segmentation(class)?|label(map)?|mask|annotation|gt|groundtruth)s?")
_OF_SCANS = re.compile(r"((jpeg)?image|img|scan|picture|volume)s?")


def is_named_mask(root: Path, path: Path) -> bool:
    """Return whether a file is named like 1_mask.png, or lies in a folder such as masks/ or train_labels/."""
    return is_label_file(path) or _innermost_convention(folders_of(root, path)) is _OF_MASKS


def is_named_scan(root: Path, path: Path) -> bool:
    """Return whether a file is named like img.png, or lies in a folder such as images/."""
    return not is_label_file(path) and _innermost_convention((*folders_of(root, path), stem_of(path.name))) is _OF_SCANS


def mentions_masks(name: str) -> bool:
    """Return whether one word of a name stands for masks."""
    return _convention(name) is _OF_MASKS or any(map(_OF_MASKS.fullmatch, folder_words(name)))


def without_object_masks(images: list[Path]) -> list[Path]:
    """Leave out Pascal VOC's SegmentationObject masks if a SegmentationClass folder lies beside them."""
    places = {path.parent.parent for path in images if path.parent.name == "SegmentationClass"}
    return [path for path in images if path.parent.name != "SegmentationObject" or path.parent.parent not in places]


def _innermost_convention(names: tuple[str, ...]) -> re.Pattern[str] | None:
    return next(filter(None, map(_convention, reversed(names))), None)


@lru_cache(maxsize=4096)
def _convention(name: str) -> re.Pattern[str] | None:
    plain = "".join(word for word in folder_words(name) if not split_of_text(word))
    return next((each for each in (_OF_MASKS, _OF_SCANS) if each.fullmatch(plain)), None)
