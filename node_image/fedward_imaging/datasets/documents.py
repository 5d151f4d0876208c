"""Find the tables and lists among a dataset's files that may describe more than one case."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

from fedward_imaging.datasets.splits.lists.contents import OTHER_ENDINGS, READABLE_ENDINGS, format_of, title_of
from fedward_imaging.datasets.words import relative_path
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.opt_out_files import may_be_opt_out_list

_OF_BIDS_SUBJECT = re.compile(r"sub-([^_]+_|[^_.]*\d)")


def documents_among(root: Path, files: Iterable[Path]) -> list[Path]:
    """Return the files that may hold a list of cases, without the opt-outs and the files of single cases."""
    lists = []
    image_titles = set()
    for path in files:
        if ending_of(path.name):
            image_titles.add(title_of(path))
        elif _may_hold_list(path):
            lists.append(path)
    documents = []
    for path in lists:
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
