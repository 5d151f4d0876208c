"""Decide on which of a case's volumes each structure of a SEG or RTSTRUCT was drawn, so that it labels no other."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from fedward_import.dicom.references import Images
from fedward_import.dicom.series import Series
from fedward_import.dicom.stacks import Address, Stack, addresses, choices
from fedward_import.dicom.structures import is_redrawn, read_structures
from fedward_import.importing.catalogue import Drawing

_MOVING = ("orientation", "acquisition", "timePoint")
"""The dimensions along which a patient may move between volumes. Echoes and b-values come from one pass."""
_BY_POSITION = "if nothing moves between them, set drawnOn: frameOfReference"


@dataclass(slots=True)
class Placement:
    """The assignment of the structures in a SEG or RTSTRUCT to the volumes ("stacks") of one case.

    Attributes:
        names: for each of the case's stacks, the names of the structures that label it.
        doubts: the reason for each structure that cannot be placed, by its name.
        elsewhere: the structures that were drawn on other series only.
    """

    names: list[list[str]]
    doubts: dict[str, str] = field(default_factory=dict)
    elsewhere: set[str] = field(default_factory=set)


@lru_cache(maxsize=8)
def sources_of(drawing: Drawing) -> dict[str, frozenset[Images]]:
    """Return, for each structure of a SEG or RTSTRUCT, the images that each of its contours or frames was drawn on.

    This reads the whole file, and is slow.
    """
    structures = read_structures(drawing.header)
    return {name: structures.drawn_on(name) for name in drawing.names}


def place(
    drawing: Drawing, stacks: Sequence[Stack], others: Sequence[Series], *, has_rivals: bool, by_position: bool
) -> Placement:
    """Assign each structure of a SEG or RTSTRUCT to the volume of a case on which it was drawn.

    Args:
        drawing: a SEG or RTSTRUCT file that belongs to the case.
        stacks: the case's volumes from the series that the file belongs to.
        others: further series that the file references.
        has_rivals: the file references other cases too.
        by_position: the import rules accept contours that were drawn on other images.
    """
    placement = Placement([[] for _ in stacks])
    is_plain = len(stacks) == 1 and not others and not _has_several_volumes(stacks[0])
    if is_plain or stacks[0].series.is_picture:  # the frames of a SEG find their own 2D images
        placement.names[0] += drawing.names
        return placement
    volumes = _Volumes(stacks, others)
    for name, referenced in sources_of(drawing).items():
        sources = [known for images in referenced if (known := images & volumes.known)]
        sources = sources or volumes.listed_by(drawing)
        index = volumes.holding(sources)
        redrawn = [number for number, stack in enumerate(stacks) if is_redrawn(referenced, stack)]
        if index is None and len(redrawn) == 1 and all(images & volumes.known for images in referenced):
            [index] = redrawn
        if index is None and (by_position or not (sources or has_rivals or volumes.moving)):
            index = 0
        if index is not None:
            placement.names[index].append(name)
        elif sources and all(images <= volumes.foreign for images in sources):
            placement.elsewhere.add(name)
        else:
            placement.doubts[name] = volumes.explain(name, sources)
    return placement


def _has_several_volumes(stack: Stack) -> bool:
    frames = sum(len(header.frames) for header in stack.series.headers)
    return frames > len(stack.slices) and bool(choices(stack.series))


class _Volumes:
    """The volumes of the series that a SEG or RTSTRUCT references."""

    def __init__(self, stacks: Sequence[Stack], others: Sequence[Series]) -> None:
        self._stacks = stacks
        self._addresses = [addresses(stack.series) for stack in stacks]
        self._own = [
            _moving_part(next(iter(found.get(min(stack.images), [()]))))
            for stack, found in zip(stacks, self._addresses, strict=True)
        ]
        self.moving = any(self._own)
        self.foreign = frozenset(
            (header.sop_uid, frame.index) for series in others for header in series.headers for frame in header.frames
        )
        # An image whose UID several volumes have shows nothing.
        distinct = {image for found in self._addresses for image, places in found.items() if len(places) == 1}
        self.known = self.foreign | (distinct - self._whole_files())

    def listed_by(self, drawing: Drawing) -> list[Images]:
        """Return the images in the file-wide reference list of a SEG or RTSTRUCT, if they all belong to one volume."""
        for found in self._addresses:
            listed = [image for image in found if drawing.references and image[0] in drawing.references.sop_uids]
            if len({place for image in listed for place in found[image]}) == 1:
                return [frozenset([image]) for image in listed]
        return []

    def holding(self, sources: list[Images]) -> int | None:
        """Return the index of the case's volume on which all contours lie, given each contour's source images.

        Failing that, return a volume that was acquired at the same time as those images, or else None.
        """
        if not sources:
            return None
        for index, stack in enumerate(self._stacks):
            if not any(map(stack.images.isdisjoint, sources)):
                return index
        for index in range(len(self._stacks)):
            if all(self._is_simultaneous(index, images) for images in sources):
                return index
        return None

    def explain(self, name: str, sources: list[Images]) -> str:
        """Return why a structure cannot be placed, with the remedy."""
        if not sources:
            return f'the drawing does not say on which of several volumes "{name}" was drawn; {_BY_POSITION}'
        for index, found in enumerate(self._addresses):
            drawn = [_moving_part(place) for images in sources for place in found.get(min(images), ())]
            if len(drawn) == len(sources) and all(each == drawn[0] for each in drawn):
                key = next(key for key, value in drawn[0].items() if self._own[index].get(key, value) != value)
                return (
                    f'"{name}" was drawn on another {key} than the selected one; select {{{key}: drawn}}, or leave '
                    f"the structure out of labels; {_BY_POSITION}"
                )
        return (
            f'"{name}" is drawn on several volumes or series; select one volume of a series that has all its slices '
            "drawn, or export the contours of each under their own name"
        )

    def _whole_files(self) -> set[tuple[str, int]]:
        """Return (SOP Instance UID, 0) for each multi-frame file that holds several volumes.

        A reference to such a file without a frame number is read as one to frame 0, so it identifies no single volume.
        """
        places: dict[str, set[Address]] = defaultdict(set)
        for found in self._addresses:
            for (sop_uid, _), own in found.items():
                places[sop_uid] |= own
        return {(sop_uid, 0) for sop_uid, own in places.items() if len(own) > 1}

    def _is_simultaneous(self, index: int, images: Images) -> bool:
        own = self._own[index]
        places = [_moving_part(place) for image in images for place in self._addresses[index].get(image, ())]
        return any(all(own.get(key, value) == value for key, value in place.items()) for place in places)


def _moving_part(address: Address) -> dict[str, str | float]:
    return {key: value for key, value in address if key in _MOVING}
