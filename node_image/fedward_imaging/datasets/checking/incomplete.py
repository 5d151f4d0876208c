"""Decide which cases may be used although they lack a channel.

A case is not used if the folder has an unused image that could be the missing channel under a wrong name.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import takewhile
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.names import missing_channels, plain_channel, stem_of
from fedward_imaging.datasets.parsing.files import distinct_images
from fedward_imaging.datasets.parsing.words import pieces_of, words_of
from fedward_imaging.io.formats import is_unread_image
from fedward_protocol.datasets.channels import may_be_missing
from fedward_protocol.findings import Code, SiteFinding


def lacking_channels(case: Case, channels: Iterable[str]) -> tuple[str, ...]:
    """Return the channels for which a case has no file."""
    return tuple(name for name in channels if name not in case.images and plain_channel(name) not in case.images)


def check_offered(table: CaseTable, channels: Sequence[str]) -> None:
    """Raise an error if the job needs `channels` that no case of the dataset has.

    There is no error if the job accepts missing channels and the dataset simply has fewer, rather than channels of
    other names.

    Raises:
        RefusedError: MODALITY_MISSING, with the channels that were found.
    """
    offered = dict.fromkeys([*table.channels, *(name for case in table.cases for name in case.images)])
    absent = [name for name in channels if name not in offered and plain_channel(name) not in offered]
    if absent and not (table.may_lack_channels and may_be_missing(absent, table.channels, channels)):
        raise missing_channels(absent, table.channels, offered)


def with_incomplete_cases(table: CaseTable, channels: Sequence[str]) -> CaseTable:
    """Return a copy of a segmentation dataset in which labelled cases are allowed to lack some of `channels`.

    A case is not allowed to if an unused image in the folder could be its missing channel under a wrong name. A
    dataset without masks is returned unchanged, because a classifier needs every channel.
    """
    if not table.has_masks:  # a classifier needs every channel
        return table
    table = replace(table, may_lack_channels=True)
    if not any(lacking_channels(case, channels) for case in table.cases):
        return table
    # A misnamed file can have become a case of its own, which then has no labels.
    labelled = [case for case in table.cases if case.is_labelled]
    used = {path for case in (*labelled, *table.test_cases) for path in case.files}
    unread = [path for path in images_among(table.snapshot.files) if path not in used]
    allowed = iter(allow_missing(labelled, channels, unread))
    return replace(table, cases=tuple(next(allowed) if case.is_labelled else case for case in table.cases))


def images_among(files: Sequence[Path]) -> list[Path]:
    """Return the files that could be meant as a channel, also those in a format that is not read."""
    return [*distinct_images(files), *(path for path in files if is_unread_image(path.name))]


def allow_missing(cases: Sequence[Case], channels: Sequence[str], unread: Sequence[Path]) -> list[Case]:
    """Return the cases, with those that lack some but not all `channels` marked as usable anyway.

    `unread` lists the images that no case uses. If one has a case's name in its path, or lies in a folder that holds
    only that case, it may be a misnamed channel. The case is then not marked, and lists it in `unread_images`.
    """
    owners = defaultdict(set)
    for case in cases:
        for folder in {folder for path in case.image_files for folder in path.parents}:
            owners[folder].add(case.name)
    beginnings = Counter(map(_common_beginning, cases))
    spelt = {path: _spelling(path.parent.name) + _spelling(stem_of(path.name)) for path in unread}
    neighbours = {path: next((owners[each] for each in path.parents if each in owners), None) for path in unread}

    def decide(case: Case) -> Case:
        if case.has_short_list or not 0 < len(lacking_channels(case, channels)) < len(channels):
            return case
        names = [_spelling(Path(case.name).name)]
        # In a list or a table, a case's name need not be a part of its files' names.
        if (beginning := _common_beginning(case)) and beginnings[beginning] == 1:
            names.append(_spelling(beginning))
        suspects = tuple(
            path for path in unread if any(name in spelt[path] for name in names) or neighbours[path] == {case.name}
        )
        return replace(case, may_lack_channels=not suspects, unread_images=suspects)

    return [decide(case) for case in cases]


def incomplete_notices(cases: Iterable[Case], channels: Sequence[str]) -> list[SiteFinding]:
    """Return a warning for each combination of channels that some usable cases lack."""
    groups = defaultdict(list)
    for case in cases:
        if lacking := lacking_channels(case, channels):
            groups[lacking].append(case.name)
    remedy = (
        "If these scans were acquired, add their files. Otherwise a job uses these cases only with "
        "training.channelDropout. An automatically configured segmentation job turns that on if a training site "
        "needs it."
    )
    notices = []
    for lacking, names in groups.items():
        found = ", ".join(name for name in channels if name not in lacking)
        message = f"cases have files for {found}, but none for {', '.join(lacking)}"
        notices.append(SiteFinding.of(Code.CHANNEL_MISSING, len(names), message, remedy, tuple(names)))
    return notices


def _common_beginning(case: Case) -> str:
    """Return the leading words that the file names of a case's images share, such as "p 01" for p_01_t1 and p_01_t2.

    The last word of each name is ignored, because it usually names the channel.
    """
    names = [words_of(stem_of(path.name))[:-1] for path in case.image_files]
    shared = takewhile(lambda words: len(set(words)) == 1, zip(*names, strict=False))
    return " ".join(words[0] for words in shared)


def _spelling(name: str) -> str:
    """Return a name without its case, separators and leading zeros, in a form that matches only whole words."""
    pieces = (piece.lstrip("0") or "0" for word in words_of(name) for piece in pieces_of(word))
    return f" {' '.join(pieces)} "
