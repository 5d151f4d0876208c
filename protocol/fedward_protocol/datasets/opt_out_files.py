"""Find the files of a dataset that may list opt-outs."""

from __future__ import annotations

import os
import re
from itertools import islice
from pathlib import Path, PurePath

from fedward_protocol.datasets.walking import walk_folders

FILE = "opt-out.txt"
OPT_OUT = re.compile(r"opt(ed|ing)?[\W_]*out(?!put|come|lier|line|er)s?", re.IGNORECASE)
"""Matches the words that mark a list of opt-outs, anywhere in the name of a file or of its folders."""
SIMILAR = re.compile(
    r"withdrawn|withdrawal(?![\W_]*time)|objection|(?<![a-z])objected|dissent"
    r"|consents?[\W_]*(withdr|revo)|(withdr|revo)[a-z]*[\W_]*consent|(?<![a-z])no[\W_]*consent"
    r"|widerspr(uch|üche|u\u0308che|ueche)|widerruf",
    re.IGNORECASE,
)
"""Matches file names that only suggest opt-outs, such as withdrawn.csv.

Such a file is not applied as a list. It keeps the site from using the dataset.
"""

TEXTS = (".txt", ".text", ".csv", ".tsv", ".lst", ".list")
DOCUMENTS = (
    *(".xls", ".xlsx", ".xlsm", ".xlsb", ".ods", ".numbers", ".doc", ".docx", ".odt", ".pages", ".rtf", ".pdf"),
    *(".json", ".jsonl", ".xml", ".yaml", ".yml", ".htm", ".html", ".md", ".eml", ".msg", ".zip"),
)
_OF_TOOLS = re.compile(r"(~\$|\.~lock\.|\._|\.#).*|\..*\.sw[a-p]|.*~|#.*#|.*:Zone\.Identifier|Thumbs\.db|\.DS_Store")
"""Matches the lock, backup and metadata files of editors and operating systems."""


def may_be_opt_out_list(path: str | PurePath) -> bool:
    """Return whether a file's path marks it as a list of opt-outs, or suggests that it may be one.

    Args:
        path: the file's path in the dataset. A name alone misses the files in a folder such as `opt-outs`.
    """
    *folders, name = os.fspath(path).split(os.sep)  # noqa: PTH206 - called for every file
    is_similar = name.lower().endswith((*TEXTS, *DOCUMENTS)) and SIMILAR.search(name)
    return bool(is_similar or any(map(OPT_OUT.search, (name, *folders)))) and not _OF_TOOLS.fullmatch(name)


def find_lists(root: Path, *, is_deep: bool = True, endings: tuple[str, ...] = ()) -> list[Path]:
    """Return the files that may list opt-outs, relative to the dataset's folder. Hidden folders are skipped.

    Args:
        root: the dataset's folder.
        is_deep: also search its sub-folders. One that cannot be opened is skipped, as its cases are.
        endings: also return the files with these endings, whatever their names.

    Raises:
        OSError: the folder itself cannot be opened.
        RefusedError: its folders are too deep.
    """
    if not root.is_dir():
        return []
    next(root.iterdir(), None)
    found = []
    for folder, names in islice(walk_folders(root), None if is_deep else 1):
        relative = os.path.relpath(folder, root)
        for name in names:
            has_ending = name.lower().endswith(endings) and not _OF_TOOLS.fullmatch(name)
            if has_ending or may_be_opt_out_list(f"{relative}{os.sep}{name}"):
                found.append(Path(relative, name))
    return sorted(found)


def shown_name(path: Path) -> str:
    """Return an opt-out list's path for messages, masked as in */opt-out*.txt, since the rest may name a patient."""
    *folders, name = path.parts
    word = OPT_OUT.search(name) or SIMILAR.search(name)
    ending = path.suffix if path.suffix.lower() in (*TEXTS, *DOCUMENTS) else ""
    if word is None:
        in_folder = next(filter(None, map(OPT_OUT.search, folders)))
        return f"*{in_folder[0]}*/*{ending}"
    before = "*" if word.start() else ""
    after = "" if name[word.end() :] == ending else "*"
    return f"{'*/' if folders else ''}{before}{word[0]}{after}{ending}"
