"""Find the tables and lists among a dataset's files that may describe more than one case."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from pathlib import Path

from fedward_imaging.datasets.parsing.split_names import split_named
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.opt_out_files import TEXTS, may_be_opt_out_list

TEXT_TABLES = (".csv", ".tsv")
PICKLES = (".pkl", ".pickle")
_SETTINGS = (".json", ".jsonl", ".jsonc", ".json5", ".jsn", ".odgt", ".yaml", ".yml", ".toml", ".ini", ".cfg")
PROSE_ENDINGS = (".md", ".doc", ".docx", ".odt", ".rtf", ".pdf")
TEXT_ENDINGS = (*TEXTS, *_SETTINGS, "")
READABLE_ENDINGS = (*TEXTS, *_SETTINGS, *PICKLES, ".xlsx", "")
OTHER_ENDINGS = (*PROSE_ENDINGS, ".xls", ".ods", ".numbers", ".xml", ".mat", ".npy", ".npz", ".parquet")
"""The endings of the files that may hold a list, but cannot be read."""

_OF_BIDS_SUBJECT = re.compile(r"sub-([^_]+_|[^_.]*\d)")


def format_of(path: Path) -> str:
    """Return a file's ending in lower case, which is .csv for split.csv.gz. A list such as ids.test has none."""
    _, dot, ending = path.name.lower().removesuffix(".gz").rpartition(".")
    if not dot or split_named(ending):
        return ""
    return dot + ending


def title_of(path: Path) -> str:
    """Return a file's name without its ending."""
    name = path.name.removesuffix(".gz")
    if not format_of(path):
        return name
    return name.rsplit(".", 1)[0]


def documents_among(root: Path, files: Iterable[Path]) -> list[Path]:
    """Return the files that may hold a list of cases, without the opt-outs and the files of single cases."""
    images = []
    lists = []
    for path in files:
        if ending_of(path.name):
            images.append(path)
        elif _may_hold_list(path) and not may_be_opt_out_list(relative_path(root, path)):
            lists.append(path)
    numbered = {path for path in lists if re.search(r"\d", path.name)}
    image_titles = set(map(title_of, images)) if numbered else set()
    # A file such as case_7.json describes only the image case_7.png beside it.
    return [path for path in lists if not (path in numbered and title_of(path) in image_titles)]


def folders_towards(root: Path, scans: Iterable[Path]) -> frozenset[Path]:
    """Return the folders on the way from a dataset's folder to its scans."""
    folders = {path.parent for path in scans}
    return frozenset({root, *folders, *(outer for folder in folders for outer in folder.parents)})


def lies_near(path: Path, way: Collection[Path]) -> bool:
    """Return whether a file lies in one of the `folders_towards` the scans, or in a folder directly below one.

    A file that lies elsewhere, and names no case, may belong to another dataset, so it stops no site.
    """
    return path.parent in way or path.parent.parent in way


def _may_hold_list(path: Path) -> bool:
    if path.name.startswith("~$"):
        # This is a lock file of Office.
        return False
    if _OF_BIDS_SUBJECT.match(path.name):
        return False
    return format_of(path) in (*READABLE_ENDINGS, *OTHER_ENDINGS)
