"""Choose among the image files that differ only in their ending, and name them."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path

from fedward_imaging.datasets.names import stem_of
from fedward_imaging.io.formats import ENDINGS, SEGMENTS, ending_of, same_format

_OTHER_ENDINGS = (".dcm", ".img", ".npy", ".npz", ".h5", ".zip")


def versions(files: Iterable[Path]) -> list[list[Path]]:
    """Group the image files that differ only in their ending, the preferred one first."""
    groups = defaultdict(list)
    for path in files:
        if ending := ending_of(path.name):
            groups[stem_of(str(path)), ending in SEGMENTS].append(path)
    return [sorted(group, key=lambda path: ENDINGS.index(ending_of(path.name))) for group in groups.values()]


def distinct_images(files: Iterable[Path]) -> list[Path]:
    """Return the image files, keeping only the preferred format of those that differ only in their ending."""
    return [group[0] for group in versions(files)]


def names_by_path(paths: list[Path]) -> list[str]:
    """Name cases by their paths below the folder that holds them all: P1/first and P2/first give P1_first, P2_first."""
    paths = [Path(os.path.normpath(path.absolute())) for path in paths]
    common = os.path.commonpath([path.parent for path in paths])
    return [stem_of("_".join(path.relative_to(common).parts)) for path in paths]


def count_kinds(files: Iterable[Path]) -> str:
    """Return a text such as "3 .png files, 1 other files" that counts the files by ending.

    Unknown endings count as "other", because they could be part of a patient's name.
    """
    counts = Counter(
        next((ending for ending in (*ENDINGS, *_OTHER_ENDINGS) if path.name.lower().endswith(ending)), "other")
        for path in files
    )
    return ", ".join(f"{count} {kind} files" for kind, count in counts.most_common()) or "no files"


def without_unpacked(found: Sequence[Path]) -> list[Path]:
    """Leave out files such as CASE.nii beside CASE.nii.gz."""
    unpacked = {
        path
        for first, *others in versions(found)
        for path in others
        if same_format(ending_of(path.name), ending_of(first.name))
    }
    return [path for path in found if path not in unpacked]


def image_files(files: Iterable[Path]) -> list[Path]:
    """Return those of `files` that are images, without files such as CASE.nii that lie beside CASE.nii.gz."""
    return without_unpacked([path for path in files if ending_of(path.name)])
