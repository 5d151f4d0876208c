"""Find the annotation files in a folder that an annotation tool has exported, and the image of each annotation."""

from __future__ import annotations

import os
import re
import zipfile
import zlib
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from operator import eq
from pathlib import Path, PureWindowsPath
from statistics import median_high, median_low
from typing import NamedTuple

from fedward_imaging.datasets import Snapshot, Tool, refusal_of_format, tool_of, unread_format
from fedward_imaging.io.formats import PICTURES, ending_of, without_ending
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.files import Source, is_dicom, open_source
from fedward_import.importing.annotations.shapes import AnnotationError
from fedward_import.importing.report import CannotImportError
from fedward_import.importing.sources import list_sources
from fedward_protocol.datasets.identifiers import caseless

_UPLOAD_PREFIX = re.compile(r"^[0-9a-f]{8}(-|__)")
"""Label Studio puts this before the name of each uploaded image."""
_LAST_WORD = re.compile(r"[\W_]+[^\W\d_]{3,}$")


@dataclass(frozen=True, slots=True)
class Export:
    """A folder that an annotation tool has exported, with its annotation files and all its other files.

    Only files in this folder are read, even if an annotation names a path outside it.

    Attributes:
        is_partial: the folder has further annotation files than the one that was given.
    """

    root: Path
    annotations: Mapping[Path, Tool]
    files: Sequence[Path]
    unopened: int
    is_partial: bool = False


def find_export(source: Path) -> Export | None:
    """Find the files of annotation tools in `source`, which is a folder or a single annotation file.

    The result is None if there is no such file, or if `source` contains DICOM files.

    Raises:
        CannotImportError: the annotations are in a zip archive, or in a format that is not read.
    """
    source = source.resolve()
    found: dict[Source, Tool] = {}
    unread = None
    for file in list_sources(source, lambda _place, _problem: None):
        try:
            if tool := tool_of(file.name, partial(open_source, file)):
                found[file] = tool
            elif is_dicom(file):
                return None
            else:
                unread = unread or unread_format(file.name, partial(open_source, file))
        except (DicomError, OSError, EOFError, zipfile.BadZipFile, zlib.error):
            continue  # reported by the import that needs the file
    if unread and not found:
        raise CannotImportError(refusal_of_format(unread).detail)
    if not found:
        return None
    if not any(isinstance(file, Path) for file in found):
        raise CannotImportError(
            f"{min(found.values())} annotations are in a zip archive; unpack it, and give the folder"
        )
    root = source
    if source.is_file():  # COCO keeps annotations/ beside the images
        root = source.parents[1] if source.parent.name.lower() == "annotations" else source.parent
    snapshot = Snapshot.take(root)
    files = list(snapshot.files)
    is_partial = source.is_file() and any(_has_annotations(path) for path in files if path != source)
    return Export(root, {path: found[path] for path in files if path in found}, files, snapshot.unopened, is_partial)


def _has_annotations(path: Path) -> bool:
    try:
        return path.is_file() and tool_of(path.name, partial(open_source, path)) is not None
    except OSError:
        return True  # nothing shows otherwise


class PictureIndex:
    """The images of an export by name. Annotations often hold the paths of another computer."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._by_stem: dict[str, list[Path]] = defaultdict(list)
        for path in files:
            if ending_of(path.name) in PICTURES:
                self._by_stem[caseless(without_ending(path.name))].append(path)
                if path.stem != without_ending(path.name):  # x.ome.tif is also x.ome
                    self._by_stem[caseless(path.stem)].append(path)

    def namesakes(self, stem: str, folder: Path | None = None) -> list[Path]:
        """Return the images that have this name before their ending, by default in any folder."""
        return [path for path in self._by_stem.get(caseless(stem), []) if folder in (None, path.parent)]

    def find(self, name: str, annotations: Path, subset: str) -> Path | None:
        """Return the image that fits a name best; None if none has that name.

        Args:
            name: a path with either kind of slash, with or without its ending.
            annotations: the annotation file that contains the name.
            subset: a text that may end in the name of the image's folder, such as instances_train.

        Raises:
            AnnotationError: several images fit equally well.
        """
        given = Path(PureWindowsPath(name).as_posix())
        exact = Path(os.path.normpath(annotations.parent / given))

        def fit(path: Path) -> tuple[int, ...]:
            return (
                _common_length(path.parent.parts[::-1], given.parent.parts[::-1]),
                _common_length(path.parts, annotations.parts),
                any(f"_{subset}".endswith(f"_{folder}") for folder in path.parent.parts[-2:]),
                path.name == given.name,
            )

        candidates = self._by_stem.get(caseless(without_ending(given.name)), [])
        if exact in candidates:
            return exact
        ranked = sorted(candidates, key=fit, reverse=True)
        if len(ranked) > 1 and fit(ranked[0]) == fit(ranked[1]):
            raise AnnotationError("several images have the name that annotations give; keep only the annotated one")
        return ranked[0] if ranked else None

    def find_similar(self, name: str, annotations: Path, subset: str) -> Path | None:
        """Return the image for an annotation whose `name` matches no image exactly; None if there is still none.

        The prefix that an annotation tool adds to uploaded files is removed. If `name` is that of the annotation file,
        its last words are dropped too, so that roi_0_tissue.geojson finds roi_0.tif.
        """
        given = PureWindowsPath(name)
        names = [_UPLOAD_PREFIX.sub("", given.name)]
        while name == annotations.stem and _LAST_WORD.search(names[-1]):
            names.append(_LAST_WORD.sub("", names[-1]))
        found = (self.find(str(given.parent / each), annotations, subset) for each in names if each)
        return next(filter(None, found), None)


class Agreement(NamedTuple):
    """How well an image's folders match the folder names in and around an annotation.

    This decides between images that have the same file name. `shared` counts the annotation's folder names that the
    image's path has, and `lacking` counts those that it does not have.
    """

    shared: int
    lacking: int

    @classmethod
    def of(cls, picture: Path, name: str, annotations: Path, subset: str) -> Agreement:
        """Count how many of an annotation's folder names the path `picture` has, and how many it lacks.

        The folder names come from `name`, which is the image's path as the annotation gives it, from the path of the
        annotation file, and from the end of `subset`, such as instances_train. `picture` and `annotations` are relative
        to the exported folder.
        """
        folders = set(map(caseless, picture.parent.parts))
        named = set(map(caseless, (*PureWindowsPath(name).parent.parts, *annotations.parent.parts)))
        is_in_subset = any(caseless(f"_{subset}").endswith(f"_{folder}") for folder in folders)
        return cls(len(named & folders) + is_in_subset, len(named - folders) + (not is_in_subset))

    @classmethod
    def usual(cls, agreements: Sequence[Agreement]) -> Agreement:
        """Return the median numbers of matching and of missing folder names over several images."""
        return cls(median_high(each.shared for each in agreements), median_low(each.lacking for each in agreements))

    def falls_short_of(self, other: Agreement) -> bool:
        return self.shared < other.shared and self.lacking > other.lacking


def _common_length(one: Sequence[str], other: Sequence[str]) -> int:
    return sum(takewhile(bool, map(eq, one, other)))
