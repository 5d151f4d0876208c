"""Find the dataset.json that describes scans to predict, wherever training and evaluation would find it."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import zip_longest
from pathlib import Path

from fedward_imaging.datasets.declarations.damage import read_own_description
from fedward_imaging.datasets.description import DESCRIPTION, Description
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.unopened import is_present

CHANNEL_KEYS = ("channel_names", "modality")


class ScanDescriptions:
    """The descriptions in and around the inputs of a prediction.

    Args:
        inputs: The files and folders that the user has given.
        scans: The image files among them, below the inputs' resolved paths.
    """

    def __init__(self, inputs: Sequence[Path] = (), scans: Iterable[Path] = ()) -> None:
        # Each input's folder as the user has typed it, by its resolved path.
        self._typed: dict[Path, Path] = {}
        for given in inputs:
            folder = given if given.is_dir() else given.parent
            self._typed[folder.resolve()] = Path(os.path.abspath(folder))  # noqa: PTH100 - links must stay
        self._searched = {given.resolve() for given in inputs if given.is_dir()}
        folders = {scan.parent for scan in scans}
        self._with_scans = folders.union(*(folder.parents for folder in folders))
        self._apart: dict[Path, list[Description]] = {}
        # Thousands of patients' folders can have the same description.
        self._read = cache(_description_in)

    def of(self, folder: Path) -> Iterator[Description]:
        """Yield the descriptions that may apply to the scans in a folder, the nearest first.

        Those within the input come before those above it.

        Raises:
            RefusedError: a description is damaged, or the input has several that contradict each other.
        """
        lineage = [folder, *folder.parents]
        root = next((ancestor for ancestor in reversed(lineage) if ancestor in self._typed), folder)
        yield from filter(None, map(self._read, lineage[: lineage.index(root) + 1]))

        if root in self._searched:
            if root not in self._apart:
                self._apart[root] = self._apart_from_scans(root)
            yield from self._apart[root]

        # An input that is a link has two lines of parents.
        typed = self._typed.get(root, root)
        for parents in zip_longest(root.parents, typed.parents):
            yield from filter(None, map(self._read, dict.fromkeys(filter(None, parents))))

    def _apart_from_scans(self, root: Path) -> list[Description]:
        """Return the input's description if it lies in a folder without scans, such as meta/dataset.json.

        A description above other scans of the input is that of another dataset.
        """
        paths = {}
        for path in descriptions_in(root):
            if path.parent in self._with_scans:
                continue
            description = read_own_description(path, CHANNEL_KEYS)
            if description and (description.channels or description.grid_channel):
                paths[tuple(description.channels.items()), description.grid_channel] = path
        return [Snapshot(root, list(paths.values())).description] if paths else []


def descriptions_in(root: Path) -> list[Path]:
    """Return each dataset.json in or below a folder, the deepest first. A broken link counts too."""
    snapshot = Snapshot.take(root)
    paths = [path for path in (*snapshot.files, *snapshot.lost) if path.name == DESCRIPTION]
    return sorted(paths, key=lambda path: len(path.parts), reverse=True)


def _description_in(folder: Path) -> Description | None:
    if not is_present(folder / DESCRIPTION):
        return None
    return read_own_description(folder / DESCRIPTION, CHANNEL_KEYS)
