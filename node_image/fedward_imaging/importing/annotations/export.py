"""Find an export's annotation files, and the picture that each annotation names."""

from __future__ import annotations

import os
import zipfile
import zlib
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from operator import eq
from pathlib import Path, PureWindowsPath

from fedward_imaging.datasets.annotation_files import Tool, tool_of
from fedward_imaging.datasets.files import walk
from fedward_imaging.dicom.errors import DicomError
from fedward_imaging.dicom.files import Source, is_dicom, open_source
from fedward_imaging.importing.annotations.shapes import AnnotationError
from fedward_imaging.importing.report import CannotImportError
from fedward_imaging.importing.sources import list_sources
from fedward_imaging.io.formats import PICTURES, ending_of, without_ending
from fedward_protocol.datasets.identifiers import caseless


@dataclass(frozen=True, slots=True)
class Export:
    """A folder with annotations. Only its own files are read, whatever paths the annotations name."""

    root: Path
    annotations: Mapping[Path, Tool]
    files: Sequence[Path]
    unopened: int


def find_export(source: Path) -> Export | None:
    """Return the annotations in a folder, or the one file that is given; None if there are none, or there is DICOM.

    Raises:
        CannotImportError: they are in a zip archive.
    """
    source = source.resolve()
    found: dict[Source, Tool] = {}
    for file in list_sources(source, lambda _place, _problem: None):
        try:
            if tool := tool_of(file.name, partial(open_source, file)):
                found[file] = tool
            elif is_dicom(file):
                return None
        except (DicomError, OSError, EOFError, zipfile.BadZipFile, zlib.error):
            continue  # reported by the import that needs the file
    if not found:
        return None
    if not any(isinstance(file, Path) for file in found):
        raise CannotImportError(
            f"{min(found.values())} annotations are in a zip archive; unpack it, and give the folder"
        )
    root = source
    if source.is_file():  # COCO keeps annotations/ beside the pictures
        root = source.parents[1] if source.parent.name.lower() == "annotations" else source.parent
    files, unopened = walk(root)
    return Export(root, {path: found[path] for path in files if path in found}, files, unopened)


class PictureIndex:
    """The pictures of an export by name. Annotations often hold the paths of another computer."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._by_stem: dict[str, list[Path]] = defaultdict(list)
        for path in files:
            if ending_of(path.name) in PICTURES:
                self._by_stem[caseless(without_ending(path.name))].append(path)

    def find(self, name: str, annotations: Path, subset: str) -> Path | None:
        """Return the picture that fits a name best; None if none has that name.

        Args:
            name: a path with either kind of slash, with or without its ending.
            annotations: the file that gives it.
            subset: a text that may end in the name of the picture's folder, such as instances_train.

        Raises:
            AnnotationError: several fit equally well.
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
            raise AnnotationError("several pictures have the name that annotations give; keep only the annotated one")
        return ranked[0] if ranked else None


def _common_length(one: Sequence[str], other: Sequence[str]) -> int:
    return sum(takewhile(bool, map(eq, one, other)))
