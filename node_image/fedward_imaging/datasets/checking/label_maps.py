"""Read a case's labels into one map of whole numbers, from a label map, masks or segments."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.cases import IGNORE, MOST_LABELS, Case, Labels, Strays
from fedward_imaging.datasets.checking.decoding import Decoder, is_black_and_white
from fedward_imaging.datasets.checking.shades import distinct_values
from fedward_imaging.datasets.names import is_default_segment_name
from fedward_imaging.datasets.refusals import UnnamedLabelError
from fedward_imaging.io.alignment import align, restore_cropped
from fedward_imaging.io.image_file import ImageFile, unreadable
from fedward_imaging.io.reading import read_file, read_grid
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError


@dataclass(frozen=True, slots=True)
class LabelMap:
    """A case's label map, in the axis order of its file.

    Attributes:
        file: the label image, with one channel of whole numbers.
        legend: the numbers in `file` by label. Where masks overlap, a number stands for several labels.
        present: the values that occur in the map. One that the dataset does not declare is left out if it has so few
            voxels that it is probably an accident.
    """

    file: ImageFile
    legend: Labels
    present: frozenset[int]
    findings: frozenset[Code] = frozenset()
    strays: Strays = field(default_factory=Strays)


def read_label_map(case: Case, labels: Labels, undrawn: tuple[str, ...] = ()) -> LabelMap:
    """Read a case's labels.

    Raises:
        RefusedError: LABEL_MISSING, LABEL_CONVENTION, CASE_UNREADABLE, AFFINE_MISMATCH.
    """
    if case.fault:
        raise RefusedError(*case.fault)
    if case.is_blank:
        scan = read_file(case.image_files[0])
        return _Canvas(scan, labels).finish(set())
    if case.masks:
        return _read_masks(case, labels)
    if case.label is None:
        detail = (
            "expected labelsTr/CASE.nii.gz for imagesTr/CASE_0000.nii.gz, the file that dataset.json lists, "
            "CASE-seg.nii.gz, or CASE/segmentations/ORGAN.nii.gz"
        )
        raise RefusedError(Reason.LABEL_MISSING, detail)
    known = frozenset({0}).union(*labels.values())
    decoder = Decoder(known)
    file = decoder.read(case.label)
    if labels and _is_named(file, labels):
        return _read_segments(file, labels, undrawn)
    values = decoder.decode(file, case.label)
    present = distinct_values(values)
    if len(known) == 2 and file.is_raster and is_black_and_white(present) and not present <= known:
        values = (values > 0) * np.uint16(max(known))
        present = distinct_values(values)
    return LabelMap(
        replace(file, values=values[..., None]), labels, present, frozenset(decoder.findings), decoder.strays
    )


def _is_named(file: ImageFile, labels: Labels) -> bool:
    """Return whether a file's segments are matched to labels by name.

    If all have default names such as Segment 1, they are matched by value instead.
    """
    known = set(map(label_name, labels))
    return any(label_name(each.name) in known or not is_default_segment_name(each.name) for each in file.segments)


def _read_segments(file: ImageFile, labels: Labels, undrawn: tuple[str, ...]) -> LabelMap:
    canvas = _Canvas(file, labels)
    absent = {name for name, values in labels.items() if len(values) == 1 and 0 not in values} - {IGNORE, *undrawn}
    described = 0
    for segment in file.segments:
        if not 0 <= segment.layer < file.values.shape[3]:
            raise unreadable("a segment lies in a layer that its file lacks", "save the segmentation again")
        layer = file.values[..., segment.layer]
        mask = layer != 0 if segment.value is None else layer == segment.value
        described += int(np.count_nonzero(mask))
        if name := _label_for(segment.name, labels):
            canvas.paint(name, mask)
            absent.discard(name)
        elif label_name(segment.name) != "background" and mask.any():
            cause = 'a segment\'s name matches none of the "labels" in dataset.json'
            remedy = "rename it, or add the label"
            raise UnnamedLabelError(cause, remedy, [segment.name])
    if described < np.count_nonzero(file.values):
        raise RefusedError(
            Reason.LABEL_CONVENTION, "a segmentation has values that belong to no segment", "save it again"
        )
    return canvas.finish({Code.SEGMENTS_ABSENT} if absent else set())


def _read_masks(case: Case, labels: Labels) -> LabelMap:
    named = [(_label_for(name, labels), volume) for name, volume in case.masks.items()]
    # A case without any of the wanted masks still needs a grid.
    wanted = [(name, volume) for name, volume in named if name] or named[:1]
    decoder = Decoder(None)
    canvas = None
    # Each mask may be cropped to its own structure, so that they share only the grid of their scan.
    grid = read_grid(case.image_files[0]) if case.images and not case.grid_channel else None
    for name, volume in wanted:
        file = decoder.read(volume)
        file = replace(file, values=decoder.decode(file, volume)[..., None])
        if grid is not None and not (canvas and file.grid.lies_on(canvas.file.grid)):
            file = restore_cropped(file, grid)
        canvas = canvas or _Canvas(file, labels)
        if name:
            canvas.paint(name, align(file, canvas.file, ("a mask", "another mask"), decoder.findings)[..., 0])
    assert canvas is not None
    return replace(canvas.finish(decoder.findings), strays=decoder.strays)


def _label_for(name: str, labels: Labels) -> str | None:
    if name in labels:
        return name
    return next((label for label in labels if label_name(label) == label_name(name)), None)


class _Canvas:
    """Merges masks into one label map, with a number for each combination of labels that occurs."""

    def __init__(self, file: ImageFile, labels: Labels) -> None:
        self.file = replace(file, values=np.zeros((*file.grid.shape, 1), np.uint16, order="F"))
        self._labels = labels
        self._names = {min(values): frozenset({name}) for name, values in labels.items() if len(values) == 1}
        self._names[0] = frozenset()
        self._numbers = {names: number for number, names in self._names.items()}
        taken = frozenset().union(*labels.values())
        self._free = (number for number in range(1, MOST_LABELS) if number not in taken)

    def paint(self, name: str, mask: NDArray[Any]) -> None:
        for index in np.flatnonzero(mask.any(axis=(0, 1))):
            # Transposed, both are in memory order.
            plane = self.file.values[:, :, index, 0].T
            inside = mask[:, :, index].T != 0
            before = plane[inside]
            numbers = sorted(distinct_values(before))
            after = np.array([self._number(self._names[number] | {name}) for number in numbers], np.uint16)
            plane[inside] = after[np.searchsorted(numbers, before)]

    def finish(self, findings: set[Code]) -> LabelMap:
        painted = defaultdict(set)
        for number in distinct_values(self.file.values):
            for name in self._names[number]:
                painted[name].add(number)
        # A label of several values includes the labels that it is made of.
        legend = {
            label: values.union(*(numbers for name, numbers in painted.items() if self._labels[name] <= values))
            for label, values in self._labels.items()
        }
        present = frozenset({0}).union(*(self._labels[name] for name in painted))
        return LabelMap(self.file, legend, present, frozenset(findings))

    def _number(self, names: frozenset[str]) -> int:
        if names not in self._numbers:
            number = next(self._free, None)
            if number is None:
                raise unreadable(f"masks overlap in more than {MOST_LABELS - 1} ways", 'choose fewer "labels"')
            self._numbers[names] = number
            self._names[number] = names
        return self._numbers[names]
