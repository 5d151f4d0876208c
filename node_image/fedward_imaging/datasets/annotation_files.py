"""Recognise the files in which annotation tools store outlines. They need an import before they are a data set."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from enum import StrEnum
from pathlib import Path
from typing import BinaryIO

IMPORT_REMEDY = "convert them to masks with `fedward data import FOLDER NEW_FOLDER`, and use the new folder"

_ENDINGS = (".json", ".geojson", ".xml")
_PEEKED_BYTES = 1 << 16


class Tool(StrEnum):
    """A format of annotations."""

    COCO = "COCO"
    LABELME = "LabelMe"
    CVAT = "CVAT"
    QUPATH = "QuPath GeoJSON"


_SIGNS = (
    (Tool.CVAT, ("<annotations>", "<version>")),
    (Tool.CVAT, ("<annotations>", "<image ")),
    (Tool.LABELME, ('"shapes"', '"imagePath"')),
    (Tool.LABELME, ('"shapes"', '"points"', '"label"')),
    (Tool.COCO, ('"category_id"', '"image_id"')),
    (Tool.COCO, ('"categories"', '"file_name"')),
    (Tool.QUPATH, ('"Feature"', '"coordinates"')),
    (Tool.QUPATH, ('"FeatureCollection"',)),
)


def tool_of(name: str, open_file: Callable[[], BinaryIO]) -> Tool | None:
    """Return a file's format by the keys near its start and its end, so that a large or damaged one is known too."""
    if not name.lower().endswith(_ENDINGS):
        return None
    if name.lower().endswith(".geojson"):
        return Tool.QUPATH
    try:
        with open_file() as stream:
            content = stream.read(_PEEKED_BYTES)
            stream.seek(max(len(content), stream.seek(0, 2) - _PEEKED_BYTES))
            content += stream.read()
    except OSError:
        return None
    text = content.decode(json.detect_encoding(content), errors="replace")
    return next((tool for tool, keys in _SIGNS if all(key in text for key in keys)), None)


def describe_annotations(files: Iterable[Path]) -> str | None:
    """Return a sentence that names the format of a folder's annotations; None if it has none."""
    tool = next(filter(None, map(_tool_of_file, files)), None)
    return f"the folder has {tool} annotations, which are not read as masks" if tool else None


def _tool_of_file(path: Path) -> Tool | None:
    may_be_one = path.name.lower().endswith(_ENDINGS) and path.is_file()  # opening a pipe would block
    return tool_of(path.name, lambda: path.open("rb")) if may_be_one else None
