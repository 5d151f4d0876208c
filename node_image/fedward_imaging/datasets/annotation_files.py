"""Recognise the files in which annotation tools store outlines. They need an import before they are a dataset."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from enum import StrEnum
from itertools import islice
from pathlib import Path
from typing import BinaryIO

from fedward_protocol.parsing.text import readable_text
from fedward_protocol.reasons import Reason, RefusedError

IMPORT_REMEDY = "convert them to masks with `fedward data import FOLDER NEW_FOLDER`, and use the new folder"

_ENDINGS = (".json", ".geojson", ".xml")
_PEEKED_BYTES = 1 << 16


class Tool(StrEnum):
    """An annotation tool, or its export format, that Fedward can import."""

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
_KEYS = frozenset(key for _, keys in _SIGNS for key in keys)
_UNREAD_SIGNS = (
    ("ASAP XML", ("<ASAP_Annotations",)),
    ("Aperio XML", ("<Annotations", "<Region", "<Vertex")),
    ("Pascal VOC XML", ("<annotation", "<bndbox>")),
    ("Label Studio JSON", ('"from_name"', '"to_name"')),
    ("Label Studio JSON", ('"annotation_id"', '"original_width"')),
    ("VGG Image Annotator", ('"shape_attributes"',)),
)
_YOLO_LINE = re.compile(r"\s*\d+( +[01](\.\d+)?){4,}\s*($|\n)")
_MAX_PEEKED = 200


def tool_of(name: str, open_file: Callable[[], BinaryIO]) -> Tool | None:
    """Return the annotation tool whose format a file has; None if there is none.

    The file is searched for the format's keys and not parsed, so a damaged one is recognised too.
    """
    if not name.lower().endswith(_ENDINGS):
        return None
    if name.lower().endswith(".geojson"):
        return Tool.QUPATH
    found: set[str] = set()
    for text in _pieces(open_file):
        found.update(key for key in _KEYS if key in text)
        if tool := next((tool for tool, keys in _SIGNS if found.issuperset(keys)), None):
            return tool
    return None


def _pieces(open_file: Callable[[], BinaryIO]) -> Iterator[str]:
    """Yield a file's text in pieces that overlap by more than a key."""
    with suppress(OSError), open_file() as stream:
        content = b""
        while chunk := stream.read(_PEEKED_BYTES):
            content = content[-128:] + chunk
            yield readable_text(content)


def unread_format(name: str, open_file: Callable[[], BinaryIO]) -> str | None:
    """Return the name of a file's annotation format if Fedward cannot import that format; None for any other file."""
    if name.lower().endswith(".txt"):
        line = _YOLO_LINE.match(_peek(open_file))
        return "YOLO" if line and "." in line[0] else None
    text = _peek(open_file) if name.lower().endswith(_ENDINGS) else ""
    return next((known for known, keys in _UNREAD_SIGNS if all(key in text for key in keys)), None)


def refusal_of_format(name: str) -> RefusedError:
    """Return the error for annotations in the named format, which Fedward cannot import."""
    cause = f"the folder has {name} annotations, which are not read"
    remedy = "export them as COCO or GeoJSON for `fedward data import`, or as masks"
    return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)


def describe_unread(files: Iterable[Path]) -> RefusedError | None:
    """Return the error for annotation files in a format that Fedward cannot import; None if `files` has none."""
    texts = (path for path in files if path.name.lower().endswith((*_ENDINGS, ".txt")) and path.is_file())
    name = next(filter(None, map(_unread_format_of_file, islice(texts, _MAX_PEEKED))), None)
    return refusal_of_format(name) if name else None


def _unread_format_of_file(path: Path) -> str | None:
    return unread_format(path.name, lambda: path.open("rb"))


def _peek(open_file: Callable[[], BinaryIO]) -> str:
    try:
        with open_file() as stream:
            content = stream.read(_PEEKED_BYTES)
            stream.seek(max(len(content), stream.seek(0, 2) - _PEEKED_BYTES))
            content += stream.read()
    except OSError:
        return ""
    return readable_text(content)


def describe_annotations(files: Iterable[Path]) -> str | None:
    """Return a sentence that names the format of a folder's annotations; None if it has none."""
    tool = next(filter(None, map(_tool_of_file, files)), None)
    return f"the folder has {tool} annotations, which are not read as masks" if tool else None


def _tool_of_file(path: Path) -> Tool | None:
    may_be_one = path.name.lower().endswith(_ENDINGS) and path.is_file()  # opening a pipe would block
    return tool_of(path.name, lambda: path.open("rb")) if may_be_one else None
