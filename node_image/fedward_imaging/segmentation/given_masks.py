"""A folder of masks that another tool or a second reader has made, which an evaluation scores instead of a model."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.cases import Case, Labels, Volume
from fedward_imaging.datasets.checking.label_maps import read_label_map
from fedward_imaging.datasets.checking.scans import Scan, with_images
from fedward_imaging.datasets.description import DESCRIPTION
from fedward_imaging.datasets.inputs import distinct_images
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.io.formats import without_ending
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError

DECLARE_LABELS = f'name the values of the masks under "labels" in a {DESCRIPTION} beside them'


class MaskFolder:
    """The label maps below a folder. They have the dataset's label values, unless a dataset.json names their own.

    Attributes:
        labels: The values that the dataset.json names; none without it.

    Raises:
        RefusedError: that dataset.json is invalid.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        snapshot = Snapshot.take(root)
        self.labels = snapshot.description.labels
        self._background = snapshot.description.background
        self._by_name = {_name_of(path.relative_to(root).parts): path for path in distinct_images(snapshot.files)}

    @property
    def is_empty(self) -> bool:
        return not self._by_name

    def mask_of(self, site: str, case: Case) -> Path | None:
        """Return the file that is named like a case or one of its files, directly or in a folder named for the site."""
        names = [case.name, *_names_of_files(case)]
        candidates = [*(f"{site}/{name}" for name in names), *names]
        return next((self._by_name[name] for name in candidates if name in self._by_name), None)

    def read(self, path: Path, case: Case, truth: Scan, labels: Labels, channels: Sequence[str]) -> Scan:
        """Return a case with the mask `path` in place of its ground truth. `labels` are those of its dataset.

        Raises:
            RefusedError: the mask cannot be read, does not fit the scan, or has values of unknown meaning.
        """
        volume = replace(case.label, path=path, channel=None, further=()) if case.label else Volume(path)
        if self.labels:
            labels = self.labels
            volume = Volume(path, background=self._background)
        given = replace(case, label=volume, masks={}, is_blank=False, skips_slices=False)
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


def _name_of(parts: Sequence[str]) -> str:
    return without_ending("/".join(parts))


def _names_of_files(case: Case) -> Iterator[str]:
    """Yield the last parts of the paths of a case's label map and scans, the longest first."""
    for path in (*([case.label.path] if case.label else ()), *case.image_files):
        for start in range(len(path.parts)):
            yield _name_of(path.parts[start:])
