"""Find the tables and lists among a dataset's files that may describe more than one case."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

from fedward_imaging.datasets.splits.lists import wording
from fedward_imaging.datasets.splits.lists.contents import OTHER_ENDINGS, READABLE_ENDINGS, format_of, title_of
from fedward_imaging.datasets.unread.suspects import Kind, suspect_of
from fedward_imaging.datasets.words import relative_path
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.opt_out_files import may_be_opt_out_list

_MAX_SIMILAR_PATHS = 200
"""More files than this whose paths differ only in numbers describe one case each, unless their name says otherwise."""
_OF_BIDS_SUBJECT = re.compile(r"sub-([^_]+_|[^_.]*\d)")


def documents_among(root: Path, files: Iterable[Path]) -> list[Path]:
    """Return the files that may hold a list of cases, without the opt-outs and the files of single cases."""
    alike = defaultdict(list)
    image_titles = set()
    for path in files:
        if ending_of(path.name):
            image_titles.add(title_of(path))
        elif _may_hold_list(path):
            alike[re.sub(r"\d+", "0", str(path))].append(path)
    documents = []
    for group in alike.values():
        if len(group) > _MAX_SIMILAR_PATHS and not _is_named_as_declaration(group[0]):
            continue
        for path in group:
            if title_of(path) in image_titles and re.search(r"\d", path.name):
                # It describes the image of the same name, as case_7.json does beside case_7.png.
                continue
            if may_be_opt_out_list(relative_path(root, path)):
                continue
            documents.append(path)
    return documents


def _may_hold_list(path: Path) -> bool:
    if path.name.startswith("~$"):
        # This is a lock file of Office.
        return False
    if _OF_BIDS_SUBJECT.match(path.name):
        return False
    return format_of(path) in (*READABLE_ENDINGS, *OTHER_ENDINGS)


def _is_named_as_declaration(path: Path) -> bool:
    """Return whether a file is named like P017/exclude.txt or P017/split.txt."""
    suspect = suspect_of(path)
    if suspect and suspect.kind is Kind.EXCLUSIONS:
        return True
    title = title_of(path)
    if re.search(r"\d", title):
        # A name such as test_0017.json is that of a case.
        return False
    return wording.is_plain(title) and bool(wording.split_of(title) or wording.mentions_split(title))
