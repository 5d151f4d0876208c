"""A folder of masks that another tool or a second reader has made, which an evaluation scores instead of a model."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from fedward_imaging.datasets import (
    DESCRIPTION,
    FOREGROUND,
    IGNORE,
    MOST_LABELS,
    Case,
    Labels,
    Snapshot,
    Volume,
    matched_names,
    stem_of,
)
from fedward_imaging.datasets.checking import Scan, read_label_map, with_images
from fedward_imaging.datasets.inputs import distinct_images
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

DECLARE_LABELS = f'name the values of the masks under "labels" in a {DESCRIPTION} beside them'
LABEL_MAP = ""
"""The key of a case's file that holds all labels. Any other key is the one label that a file holds."""
_MASK_OF_ONE_LABEL = ("masks/{label}/{case}", "{label}/{case}", "{case}/{label}")
"""The first is written by `fedward predict`, and the last by TotalSegmentator."""
_MIN_DICE_OF_SWAP = 0.5

Overlaps = Counter[tuple[frozenset[str], frozenset[str]]]
"""The number of voxels, by the labels that a mask gives them and those that the ground truth gives them."""


class MaskFolder:
    """The masks below a folder. Label maps have the dataset's values, unless a dataset.json names their own.

    Attributes:
        labels: The values that the dataset.json names; none without it.

    Raises:
        RefusedError: that dataset.json is invalid.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        snapshot = Snapshot.take(root)
        self.labels = snapshot.description.labels
        self._description = snapshot.description
        self._by_name: dict[str, list[Path]] = defaultdict(list)
        for path in distinct_images(snapshot.files):
            self._by_name[_name_of(path.relative_to(root).parts)].append(path)

    @property
    def names(self) -> list[str]:
        """The paths of the masks in the folder, without their endings."""
        return sorted(self._by_name)

    def labels_named_like(self, labels: Collection[str]) -> Labels:
        """Return `self.labels`. An only label takes the name of a dataset's, if one of the two is unnamed."""
        names = matched_names(self.labels, labels, FOREGROUND)
        return {names.get(name, name): values for name, values in self.labels.items()}

    def files_of(self, site: str, case: Case, labels: Collection[str]) -> dict[str, Path]:
        """Return a case's mask for each of the `labels`, or else its `LABEL_MAP`, or else nothing.

        They are named like the case or one of its files, and may lie in a folder that is named for the site.

        Raises:
            RefusedError: two files have that name.
        """
        names = [case.name, *_names_of_files(case)]
        for pattern in _MASK_OF_ONE_LABEL:
            found = {}
            for label in sorted(labels):
                if path := self._find(site, [pattern.format(label=label, case=name) for name in names]):
                    found[label] = path
            if found and len(found) == len(labels):
                return found
        path = self._find(site, names)
        return {LABEL_MAP: path} if path else {}

    def _find(self, site: str, names: Sequence[str]) -> Path | None:
        for name in (*(f"{site}/{name}" for name in names), *names):
            if paths := self._by_name.get(name):
                if len(paths) > 1:
                    cause = f"{paths[0]} and {paths[1].name} could both be the mask of one case"
                    raise RefusedError(Reason.CASE_UNREADABLE, cause, "keep only one of them in the folder")
                return paths[0]
        return None

    def read(self, files: Mapping[str, Path], case: Case, truth: Scan, labels: Labels, channels: Sequence[str]) -> Scan:
        """Return a case with its `files_of` in place of its ground truth. `labels` are those of its dataset.

        Raises:
            RefusedError: a mask cannot be read, does not fit the scan, or has values of unknown meaning.
        """
        path = next(iter(files.values()))
        given = replace(case, label=None, masks={}, is_blank=False, skips_slices=False)
        given = replace(given, grid_channel=case.grid_channel or self._description.grid_channel)
        if LABEL_MAP not in files:
            given = replace(given, masks={label: Volume(own) for label, own in files.items()})
        elif self.labels:
            labels = self.labels_named_like(labels)
            volume = Volume(path, background=self._description.background, legend=self._description.legend)
            given = replace(given, label=volume)
        else:
            volume = replace(case.label, path=path, channel=None, further=()) if case.label else Volume(path)
            given = replace(given, label=volume)
        try:
            label_map = read_label_map(given, labels)
            scan = with_images(label_map, given, channels)
        except RefusedError as error:
            raise RefusedError(error.reason, f"{path}: {error.cause}", error.remedy) from error
        if unnamed := label_map.present.difference({0}, *labels.values()):
            cause = f"{path}: has the value {min(unnamed)}, which is no label"
            raise RefusedError(Reason.LABEL_CONVENTION, cause, DECLARE_LABELS)
        if not self.labels and Code.LABEL_COVERS_MOST in scan.findings - truth.findings:
            cause = f"{path}: has a label where the background should be, so it may be inverted"
            raise RefusedError(Reason.LABEL_CONVENTION, cause, DECLARE_LABELS)
        return scan

    def overlaps(self, files: Mapping[str, Path], given: Scan, truth: Scan) -> Overlaps:
        """Compare a case that `read` has returned with its ground truth, unless the masks name their labels."""
        found: Overlaps = Counter()
        if self.labels or LABEL_MAP not in files or len(truth.legend) < 2:
            return found
        is_marked = (given.labels > 0) | (truth.labels > 0)
        pairs = given.labels[is_marked].astype(np.uint32) * MOST_LABELS + truth.labels[is_marked]
        for pair, voxels in zip(*np.unique(pairs, return_counts=True), strict=True):
            own, true = divmod(int(pair), MOST_LABELS)
            found[_labels_with(own, given), _labels_with(true, truth)] += int(voxels)
        return found

    def check_values(self, overlaps: Overlaps) -> None:
        """Raise RefusedError if, over all cases, a value of the masks fits another label better than its own."""
        in_masks: Counter[frozenset[str]] = Counter()
        in_truth: Counter[frozenset[str]] = Counter()
        for (own, true), voxels in overlaps.items():
            if IGNORE not in true:
                in_masks[own] += voxels
                in_truth[true] += voxels

        def dice(own: frozenset[str], true: frozenset[str]) -> float:
            return 2 * overlaps[own, true] / (in_masks[own] + in_truth[true])

        for own, true in overlaps:
            if own and true and IGNORE not in true and dice(own, true) > max(_MIN_DICE_OF_SWAP, dice(own, own)):
                cause = (
                    f"{self.root}: has the value of {listed(sorted(own))} where the ground truth has "
                    f"{listed(sorted(true))}, so it may number its labels differently"
                )
                raise RefusedError(Reason.LABEL_CONVENTION, cause, DECLARE_LABELS)


def _labels_with(value: int, scan: Scan) -> frozenset[str]:
    return frozenset(name for name, values in scan.legend.items() if value in values)


def _name_of(parts: Sequence[str]) -> str:
    return stem_of("/".join(parts))


def _names_of_files(case: Case) -> Iterator[str]:
    """Yield the last parts of the paths of a case's label map and scans, the longest first."""
    for path in (*([case.label.path] if case.label else ()), *case.image_files):
        for start in range(len(path.parts)):
            yield _name_of(path.parts[start:])
