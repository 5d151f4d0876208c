"""Turn an annotation tool's export into images/, masks/ and a dataset.json."""

from __future__ import annotations

import io
import json
import shutil
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from PIL import Image

from fedward_imaging.datasets import DESCRIPTION, Tool
from fedward_imaging.datasets.writing import (
    BACKGROUND,
    FOREGROUND,
    OF_IMAGES,
    folder_split,
    is_table,
    numbered,
    split_within,
)
from fedward_imaging.io.formats import PICTURES, ending_of, without_ending
from fedward_imaging.io.reading import read_file
from fedward_import.importing.annotations.coco import read_coco
from fedward_import.importing.annotations.cvat import read_cvat
from fedward_import.importing.annotations.dataset import declare_pairs, list_pairs, remove_withdrawn
from fedward_import.importing.annotations.export import Agreement, Export, PictureIndex
from fedward_import.importing.annotations.labelme import read_labelme
from fedward_import.importing.annotations.omitted import omitted_images
from fedward_import.importing.annotations.painting import paint
from fedward_import.importing.annotations.qupath import read_qupath
from fedward_import.importing.annotations.shapes import UNCLASSIFIED, AnnotationError, Picture
from fedward_import.importing.annotations.unclassified import Objects
from fedward_import.importing.report import CannotImportError, ImportReport, Progress
from fedward_import.importing.state import is_empty_folder
from fedward_protocol.datasets.consent_columns import ENDINGS, find_dissent
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.opt_out_files import find_lists, may_be_opt_out_list
from fedward_protocol.datasets.opt_outs import Line, UnreadableOptOutsError, read_opt_outs
from fedward_protocol.datasets.unopened import why_unopened
from fedward_protocol.reasons import RefusedError

_READERS: dict[Tool, Callable[[Path, int | None], list[Picture]]] = {
    Tool.COCO: lambda path, _: read_coco(path),
    Tool.LABELME: read_labelme,
    Tool.CVAT: read_cvat,
    Tool.QUPATH: read_qupath,
}
_ONE_FILE_EACH = (Tool.LABELME, Tool.QUPATH)
_MISSING = "an image is missing"
_PERHAPS_ANNOTATED = (
    "images without annotations, because annotations that were not imported may belong to them; to keep them, give "
    "the whole export and correct its problems"
)
_EXIF_TURNED = "an image is turned by its EXIF orientation, which some tools ignore; check that its outlines fit"


@dataclass(frozen=True, slots=True)
class _Case:
    """One annotated image to import: its source file, and its path (`target`) below the dataset's images/ folder.

    Attributes:
        source: the image's file; None if the image is embedded in its annotations.
        is_renamed: the annotations give the image another name than its file has.
        agreement: how well the folders in the image's path match those in its annotations' path. A poor match
            suggests another image of the same name.
        peers: the annotation file or tool that this image belongs to. Its other images show what `agreement` is
            usual.
    """

    source: Path | None
    target: Path
    is_renamed: bool = False
    agreement: Agreement | None = None
    peers: Path | Tool | None = None

    @property
    def mask(self) -> Path:
        return self.target.with_name(f"{without_ending(self.target.name)}.png")


def import_annotations(
    export: Export, out: Path | None, report: ImportReport, progress: Progress, line_width: int | None = None
) -> None:
    """Write a dataset into a new folder, or without `out` only report what it would hold.

    The folder may already have opt-outs. `line_width` is in pixels.

    Raises:
        CannotImportError: the folder is not empty, no image can be imported, or opt-outs cannot be applied.
    """
    if out is not None:
        if out.resolve().is_relative_to(export.root):
            raise CannotImportError(f"the dataset, {out}, lies in the source, {export.root}; give separate folders")
        if out.exists() and not is_empty_folder(out):
            raise CannotImportError(f"{out} is not empty; annotations are imported into a new folder")
        out.mkdir(parents=True, exist_ok=True)
    opt_outs = _opt_outs([export.root, out] if out else [export.root], report)
    # Hidden until it is complete, so that an interrupted import leaves no part of a dataset to train on.
    with tempfile.TemporaryDirectory(prefix=".", dir=out) as draft:
        _Import(export, Path(draft), report, line_width).run(opt_outs, progress)
        if out is not None:
            for path in list(Path(draft).iterdir()):
                target = out / path.name
                while target.exists():  # both have opt-outs
                    target = target.with_name(f"imported-{target.name}")
                path.rename(target)


def _opt_outs(folders: Sequence[Path], report: ImportReport) -> list[Line]:
    lines: list[Line] = []
    for folder in folders:
        try:
            lines += read_opt_outs(folder).lines
        except UnreadableOptOutsError as refused:  # the file goes with the images, and stops every job
            if any(why_unopened(folder / path) for path in find_lists(folder, endings=ENDINGS)):
                # Such a file cannot be copied.
                raise CannotImportError(f"{folder}: {refused.detail}") from None
            report.notes.add(str(folder), f"opt-outs are not applied: {refused.detail}")
    return lines


class _Import:
    """Converts one export of an annotation tool into a dataset of images and masks.

    The annotation files are read twice, so that only one is in memory at a time: first to collect the labels and the
    images' names, and then to paint the masks.

    An image that the annotations omit is copied without a mask, so that dataset.json can declare it healthy. That would
    be wrong for one whose annotations have only failed to reach it, so none is copied while any annotations are loose.
    """

    def __init__(self, export: Export, out: Path, report: ImportReport, line_width: int | None) -> None:
        self._line_width = line_width
        self._masks: dict[Path, Path | None] = {}
        self._annotated: set[Path] = set()
        self._subsets: dict[Path, str] = {}
        self._has_loose_annotations = export.is_partial
        self._outlined: set[Path] = set()
        self._export = export
        self._out = out
        self._report = report
        self._index = PictureIndex(export.files)

    def run(self, opt_outs: Sequence[Line], progress: Progress) -> None:
        objects = Objects()
        defined: set[str] = set()
        cases: list[_Case] = []
        for _, picture, case in self._pictures():
            objects.add(picture)
            defined.update(picture.labels)
            cases.append(case)
        values = self._number_labels(objects.labels, defined)
        strays = _strays(cases)
        sources = Counter(case.source for case in cases if case.source and case not in strays)
        masks = Counter(case.mask for case in cases if case not in strays)
        for place, picture, case in self._pictures():
            with self._reporting(place):
                if case in strays:
                    raise AnnotationError(
                        f"{_MISSING}, and a namesake in another folder may be somebody else's; put it into the "
                        "folder that its annotations name"
                    )
                if case.source and sources[case.source] > 1:
                    raise AnnotationError(
                        "an image is annotated twice; keep one version, or give its file as the source"
                    )
                if masks[case.mask] > 1:
                    raise AnnotationError("two images would get the same name; rename one, also in its annotations")
                self._write(objects.labelled(picture), case, values, partial(self._report.notes.add, place))
            progress("drawing masks", len(cases))
        self._has_loose_annotations |= bool(strays) or self._has_unread_file()
        self._account_for_others({*sources, *self._export.annotations, *self._copy_omitted(set(masks))})
        self._complete(opt_outs)

    def _has_unread_file(self) -> bool:
        """Return whether an image has a file named like its annotations that is too damaged to be recognised."""
        read = self._export.annotations
        endings = {path.suffix for path, tool in read.items() if tool in _ONE_FILE_EACH}
        unread = [path for path in self._export.files if path.suffix in endings and path not in read]
        return any(not self._annotated.issuperset(self._index.namesakes(path.stem)) for path in unread)

    def _copy_omitted(self, taken: set[Path]) -> list[Path]:
        """Copy the images that the annotations omit, and return them. `taken` has the others' `_Case.mask`."""
        omitted = omitted_images(self._export, self._annotated)
        for path in omitted:
            place = str(path.relative_to(self._export.root))
            case = _Case(path, self._target(path, self._subsets.get(path, "")))
            if self._has_loose_annotations:
                self._report.unused.add(place, _PERHAPS_ANNOTATED)
            elif case.mask in taken:
                self._report.unused.add(place, "images that would get the name of another; rename them if they differ")
            else:
                taken.add(case.mask)
                image = self._out / "images" / case.target
                image.parent.mkdir(parents=True, exist_ok=True)
                try:
                    shutil.copyfile(path, image)
                except (PermissionError, FileNotFoundError, shutil.SpecialFileError):
                    self._report.problems.add(place, "a file cannot be opened; correct its permissions, or the link")
                else:
                    self._masks[image] = None
        return omitted

    def _complete(self, opt_outs: Sequence[Line]) -> None:
        pairs = list_pairs(self._out, self._masks)
        if opt_outs:
            tables = filter(is_table, self._export.files)
            others = [path for path in tables if not may_be_opt_out_list(path.relative_to(self._export.root))]
            pairs = remove_withdrawn(self._out, pairs, opt_outs, others)
        kept = {case.files[0] for case in pairs}
        for image in self._masks.keys() - kept:
            self._report.unused.add(str(image.relative_to(self._out)), "images of patients who have opted out")
        if kept.isdisjoint(self._outlined):
            raise CannotImportError("no image with an outline can be imported")
        self._report.labelled = sum(case.label is not None for case in pairs)
        self._report.unlabelled = len(pairs) - self._report.labelled
        document = {"labels": {BACKGROUND: 0, **self._report.labels}, **declare_pairs(self._out, pairs)}
        (self._out / DESCRIPTION).write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")

    @contextmanager
    def _reporting(self, place: str, *, has_image: bool = True) -> Iterator[None]:
        """Report an error as a problem. `has_image` says whether the image that it concerns is known."""
        try:
            yield
        except (AnnotationError, RefusedError) as error:
            self._report.problems.add(place, error.detail if isinstance(error, RefusedError) else str(error))
            self._has_loose_annotations |= not has_image

    def _pictures(self) -> Iterator[tuple[str, Picture, _Case]]:
        for path, tool in self._export.annotations.items():
            file = str(path.relative_to(self._export.root))
            pictures = []
            with self._reporting(file, has_image=False):
                pictures = _READERS[tool](path, self._line_width)
            for picture in pictures:
                place = f"{file}: {picture.name}"
                if not picture.is_annotated:
                    self._subsets |= dict.fromkeys(self._listed(path, picture), picture.subset)
                    continue
                with self._reporting(place, has_image=False):
                    yield place, picture, self._case(path, picture)

    def _listed(self, annotations: Path, picture: Picture) -> list[Path]:
        try:
            source = self._index.find(picture.name, annotations, picture.subset)
        except AnnotationError:  # the folders of these namesakes decide their splits
            return []
        return [source] if source else []

    def _case(self, annotations: Path, picture: Picture) -> _Case:
        source = self._index.find(picture.name, annotations, picture.subset)
        is_namesake = source and source.with_name(without_ending(source.name)) == annotations.with_suffix("")
        if picture.embedded and not is_namesake:  # after files were renamed, the stored path may be another image's
            self._annotated.update(filter(None, [source]), self._index.namesakes(annotations.stem, annotations.parent))
            return _Case(None, self._target(annotations.with_suffix(_ending(picture.embedded)), picture.subset))
        tool = self._export.annotations[annotations]
        is_renamed = source is None
        if tool is Tool.LABELME and not (source and caseless(source.stem) == caseless(annotations.stem)):
            namesake = self._index.find(annotations.stem, annotations, "")
            if source and namesake and namesake != source:
                raise AnnotationError(
                    'a file is named after one image, but its "imagePath" gives another; correct the file\'s name, '
                    "or correct or remove that field"
                )
            source = source or namesake
        source = source or self._index.find_similar(picture.name, annotations, picture.subset)
        if source is None:
            raise AnnotationError(
                f"{_MISSING}, or has another name than its annotations give; put it into the source's folder under "
                "that name, as PNG, JPEG, TIFF or BMP"
            )
        self._annotated.add(source)
        root = self._export.root
        # Beside its own file, an image is found wherever the annotator's computer had it.
        name = "" if tool in _ONE_FILE_EACH and source.parent == annotations.parent else picture.name
        agreement = Agreement.of(source.relative_to(root), name, annotations.relative_to(root), picture.subset)
        peers = tool if tool in _ONE_FILE_EACH else annotations
        return _Case(source, self._target(source, picture.subset), is_renamed, agreement, peers)

    def _target(self, path: Path, subset: str) -> Path:
        """Return the path below the dataset's images/ folder to which the image at `path` is copied.

        The image keeps its folders, because they may name its patient or split. If they name no split but the
        annotations do, a folder for that split is put in front.
        """
        names = path.relative_to(self._export.root).parent.parts
        folders = [split_within(name) or "" if OF_IMAGES.fullmatch(name) else name for name in names]
        side = None if folder_split(folders) else split_within(subset)
        return Path(side or "", *folders, path.name)

    def _number_labels(self, drawn: Counter[str], defined: set[str]) -> dict[str, int]:
        """Give each drawn label a value for the masks, and return these values by the labels' normalised names.

        The import's report receives the values, and the labels that are `defined` but drawn in no image.
        """
        labels = numbered(name for name, _ in drawn.most_common() if name != UNCLASSIFIED)
        values = {BACKGROUND: 0} | {label_name(name): min(own) for name, own in labels.items()}
        self._report.labels = {name: min(own) for name, own in labels.items()}
        if UNCLASSIFIED in drawn and not labels:
            self._report.labels[FOREGROUND] = values[UNCLASSIFIED] = 1
        for name in defined:
            if label_name(name) not in values:
                self._report.unused.add(name, "labels that are defined, but used in no image")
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
                raise AnnotationError("an image is a stack; annotate each plane as an image of its own")
            if file.exif_orientation != 1:
                if picture.size == (height, width) != (width, height):
                    raise AnnotationError(
                        "an image is turned by its EXIF orientation, but was annotated as it is stored; remove that "
                        "tag without turning the pixels"
                    )
                note(_EXIF_TURNED)
            if case.is_renamed:
                note("no image has the name that annotations give, so the only similar one is taken; check it")
            for message in picture.notes:
                note(message)
            labels = paint(picture, (width, height), values, note)
            for path in (image, mask):
                path.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, image)
        Image.fromarray(labels).save(mask)
        self._masks[image] = mask
        if labels.any():
            self._outlined.add(image)

    def _account_for_others(self, used: set[Path]) -> None:
        """Copy the export's opt-out lists into the new dataset, and report the files that are not in `used` as unused.

        Opt-out lists are copied because they must stay with the images. Folders that cannot be opened are reported
        too.
        """
        if self._export.unopened:
            self._report.problems.add(str(self._export.root), "folders cannot be opened; correct their permissions")
        for path in self._export.files:
            relative = path.relative_to(self._export.root)
            if may_be_opt_out_list(relative) or find_dissent(path):
                (self._out / relative).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, self._out / relative)
                self._report.notes.add(str(relative), "opt-outs are copied; from now on, keep them in the dataset")
            elif path not in used:
                is_picture = ending_of(path.name) in PICTURES
                why = (
                    "masks, overlays and copies of the annotated images"
                    if is_picture
                    else "other files; copy any that name patients or a split"
                )
                self._report.unused.add(str(relative), why)


def _strays(cases: Sequence[_Case]) -> set[_Case]:
    """Return the cases whose annotations may have been paired with the wrong image, one that only has the same name.

    These are the cases in which the image's folders match those of its annotations worse than is usual in the export.
    """
    agreements = defaultdict(list)
    for case in cases:
        if case.agreement:
            agreements[case.peers].append(case.agreement)
    usual = {peers: Agreement.usual(found) for peers, found in agreements.items()}
    return {case for case in cases if case.agreement and case.agreement.falls_short_of(usual[case.peers])}


def _ending(content: bytes) -> str:
    try:
        with Image.open(io.BytesIO(content), formats=["PNG", "JPEG", "TIFF", "BMP"]) as picture:
            return ".jpg" if picture.format in ("JPEG", "MPO") else f".{picture.format}".lower()
    except (OSError, Image.DecompressionBombError):
        raise AnnotationError("the image within the annotations is damaged; save them again") from None
