"""Turn an annotation tool's export into images/, masks/ and a dataset.json."""

from __future__ import annotations

import io
import json
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from PIL import Image

from fedward_imaging.datasets.annotation_files import Tool
from fedward_imaging.datasets.description import DESCRIPTION
from fedward_imaging.datasets.legend.declared import BACKGROUND, numbered
from fedward_imaging.datasets.legend.inference import FOREGROUND
from fedward_imaging.datasets.splits.split_names import OF_IMAGES, folder_split, split_within
from fedward_imaging.importing.annotations.coco import read_coco
from fedward_imaging.importing.annotations.cvat import read_cvat
from fedward_imaging.importing.annotations.export import Export, PictureIndex
from fedward_imaging.importing.annotations.labelme import read_labelme
from fedward_imaging.importing.annotations.painting import paint
from fedward_imaging.importing.annotations.qupath import read_qupath
from fedward_imaging.importing.annotations.shapes import UNCLASSIFIED, AnnotationError, Picture
from fedward_imaging.importing.report import CannotImportError, Progress, Report
from fedward_imaging.importing.state import is_empty_folder
from fedward_imaging.io.formats import PICTURES, ending_of, without_ending
from fedward_imaging.io.reading import read_file
from fedward_protocol.datasets.consent_columns import TABLES, dissent_in_file
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.opt_out_files import may_be_opt_out_list
from fedward_protocol.reasons import RefusedError

_READERS: dict[Tool, Callable[[Path], list[Picture]]] = {
    Tool.COCO: read_coco,
    Tool.LABELME: read_labelme,
    Tool.CVAT: read_cvat,
    Tool.QUPATH: read_qupath,
}


@dataclass(frozen=True, slots=True)
class _Case:
    """Where a picture comes from, and its path below images/.

    Attributes:
        source: None for the picture that its annotations hold.
    """

    source: Path | None
    target: Path

    @property
    def mask(self) -> Path:
        return self.target.with_name(f"{without_ending(self.target.name)}.png")


def import_annotations(export: Export, out: Path | None, report: Report, progress: Progress) -> None:
    """Write a data set into a new folder, or without `out` only report what it would hold.

    Raises:
        CannotImportError: the folder is not empty, or no picture can be imported.
    """
    if out is not None:
        if out.resolve().is_relative_to(export.root):
            raise CannotImportError(f"the data set, {out}, lies in the source, {export.root}; give separate folders")
        if out.exists() and not is_empty_folder(out):
            raise CannotImportError(f"{out} is not empty; annotations are imported into a new folder")
        out.mkdir(parents=True, exist_ok=True)
    # Hidden until it is complete, so that an interrupted import leaves no part of a data set to train on.
    with tempfile.TemporaryDirectory(prefix=".", dir=out) as draft:
        _Import(export, Path(draft), report).run(progress)
        if out is not None:
            for path in list(Path(draft).iterdir()):
                path.rename(out / path.name)


class _Import:
    """Reads the annotations twice, first for labels and names, so that only one file's are in memory."""

    def __init__(self, export: Export, out: Path, report: Report) -> None:
        self._export = export
        self._out = out
        self._report = report
        self._index = PictureIndex(export.files)

    def run(self, progress: Progress) -> None:
        drawn: Counter[str] = Counter()
        defined: set[str] = set()
        cases: list[_Case] = []
        for _, picture, case in self._pictures():
            drawn.update(shape.label for shape in picture.shapes)
            defined.update(picture.labels)
            cases.append(case)
        values = self._number_labels(drawn, defined)
        sources = Counter(case.source for case in cases if case.source)
        masks = Counter(case.mask for case in cases)
        for place, picture, case in self._pictures():
            with self._reporting(place):
                if case.source and sources[case.source] > 1:
                    raise AnnotationError(
                        "a picture is annotated twice; keep one version, or give its file as the source"
                    )
                if masks[case.mask] > 1:
                    raise AnnotationError("two pictures would get the same name; rename one, also in its annotations")
                self._write(picture, case, values, partial(self._report.notes.add, place))
                self._report.labelled += 1
            progress("drawing masks", len(cases))
        self._account_for_others({*sources, *self._export.annotations})
        if not self._report.labelled or not self._report.labels:
            raise CannotImportError("no picture with an outline can be imported")
        document = {"labels": {BACKGROUND: 0, **self._report.labels}}
        (self._out / DESCRIPTION).write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")

    @contextmanager
    def _reporting(self, place: str) -> Iterator[None]:
        try:
            yield
        except AnnotationError as error:
            self._report.problems.add(place, str(error))
        except RefusedError as refused:
            self._report.problems.add(place, refused.detail)

    def _pictures(self) -> Iterator[tuple[str, Picture, _Case]]:
        for path, tool in self._export.annotations.items():
            file = str(path.relative_to(self._export.root))
            pictures = []
            with self._reporting(file):
                pictures = _READERS[tool](path)
            for picture in pictures:
                place = f"{file}: {picture.name}"
                with self._reporting(place):
                    yield place, picture, self._case(path, picture)

    def _case(self, annotations: Path, picture: Picture) -> _Case:
        source = self._index.find(picture.name, annotations, picture.subset)
        is_namesake = source and source.with_name(without_ending(source.name)) == annotations.with_suffix("")
        if picture.embedded and not is_namesake:  # after files were renamed, the stored path may be another picture's
            return _Case(None, self._target(annotations.with_suffix(_ending(picture.embedded)), picture))
        if source is None:
            raise AnnotationError("a picture is missing; put it into the source's folder, as PNG, JPEG, TIFF or BMP")
        return _Case(source, self._target(source, picture))

    def _target(self, path: Path, picture: Picture) -> Path:
        """Keep the folders that may be patients or splits, and add the split that only the annotations name."""
        names = path.relative_to(self._export.root).parent.parts
        folders = [split_within(name) or "" if OF_IMAGES.fullmatch(name) else name for name in names]
        side = None if folder_split(folders) else split_within(picture.subset)
        return Path(side or "", *folders, path.name)

    def _number_labels(self, drawn: Counter[str], defined: set[str]) -> dict[str, int]:
        """Record the labels, and return the value of each `label_name`."""
        labels = numbered(name for name, _ in drawn.most_common() if name != UNCLASSIFIED)
        values = {BACKGROUND: 0} | {label_name(name): min(own) for name, own in labels.items()}
        self._report.labels = {name: min(own) for name, own in labels.items()}
        if UNCLASSIFIED in drawn and not labels:
            self._report.labels[FOREGROUND] = values[UNCLASSIFIED] = 1
        for name in defined:
            if label_name(name) not in values:
                self._report.unused.add(name, "labels that are defined, but outlined in no picture")
        return values

    def _write(self, picture: Picture, case: _Case, values: Mapping[str, int], note: Callable[[str], None]) -> None:
        image, mask = self._out / "images" / case.target, self._out / "masks" / case.mask
        with tempfile.NamedTemporaryFile(suffix=case.target.suffix, dir=self._out) as unpacked:
            source = case.source or Path(unpacked.name)
            if case.source is None:
                source.write_bytes(picture.embedded or b"")
            file = read_file(source)
            width, height, slices = file.grid.shape
            if slices > 1:
                raise AnnotationError("a picture is a stack; annotate each plane as a picture of its own")
            for message in picture.notes:
                note(message)
            labels = paint(picture, (width, height), values, note)
            for path in (image, mask):
                path.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, image)
        Image.fromarray(labels).save(mask)

    def _account_for_others(self, used: set[Path]) -> None:
        """Copy the opt-outs, which must go wherever the pictures go, and report all other files."""
        if self._export.unopened:
            self._report.problems.add(str(self._export.root), "folders cannot be opened; correct their permissions")
        for path in self._export.files:
            relative = path.relative_to(self._export.root)
            denies_consent = path.suffix.lower() in TABLES and dissent_in_file(path) is not None
            if may_be_opt_out_list(relative) or denies_consent:
                (self._out / relative).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, self._out / relative)
                self._report.notes.add(str(relative), "opt-outs are copied; from now on, keep them in the data set")
            elif path not in used:
                is_picture = ending_of(path.name) in PICTURES
                why = (
                    "pictures without annotations"
                    if is_picture
                    else "other files; copy any that name patients or a split"
                )
                self._report.unused.add(str(relative), why)


def _ending(content: bytes) -> str:
    try:
        with Image.open(io.BytesIO(content), formats=["PNG", "JPEG", "TIFF", "BMP"]) as picture:
            return ".jpg" if picture.format in ("JPEG", "MPO") else f".{picture.format}".lower()
    except (OSError, Image.DecompressionBombError):
        raise AnnotationError("the picture within the annotations is damaged; save them again") from None
