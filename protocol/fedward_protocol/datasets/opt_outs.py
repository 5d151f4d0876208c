"""The patients who have opted out: a text file in the data set's folder, with one name of a patient or case a line."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.spreadsheets import decode_text

FILE = "opt-out.txt"
_FILE_NAMES = re.compile(r"opt[-_ ]?outs?(\.txt|\.csv)*", re.IGNORECASE)
"""A near miss counts too, such as the opt-out.txt.txt of an editor that hides endings: it must not go unnoticed."""
_OFFICE_FILE_NAMES = re.compile(r"opt[-_ ]?outs?(\.txt|\.csv)*\.(xlsx?|ods|docx?|odt|rtf)", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class OptOuts:
    """The content of an opt-out file.

    Attributes:
        lines: for each line, the names that it may mean, as they are written.
        names: all of them as they are compared, without regard to upper and lower case.
    """

    lines: tuple[frozenset[str], ...] = ()
    names: frozenset[str] = frozenset()

    @property
    def spellings(self) -> frozenset[str]:
        """All names as they are written."""
        return frozenset().union(*self.lines)

    def include(self, *names: str) -> bool:
        """Return whether any of a case's names is listed."""
        return bool(self.names) and any(caseless(name) in self.names for name in names)

    def count_unknown(self, names: Iterable[str]) -> int:
        """Return the number of lines that mean none of these names."""
        known = set(map(caseless, names)) if self.lines else set()
        return sum(known.isdisjoint(map(caseless, line)) for line in self.lines)


def read_opt_outs(root: Path) -> OptOuts:
    """Read a data set's opt-outs; there are none without a file.

    Raises:
        RefusedError: DATASET_UNREADABLE; the file cannot be read, so it is not known whom to leave out.
    """
    try:
        paths = sorted(path for path in root.iterdir() if path.name.lower().startswith("opt")) if root.is_dir() else []
        texts = [decode_text(path.read_bytes()) for path in paths if _FILE_NAMES.fullmatch(path.name)]
    except OSError as error:
        detail = f"{FILE} or its folder cannot be read ({error.strerror}); give it the permissions of the scans"
        raise RefusedError(Reason.DATASET_UNREADABLE, detail) from error
    except UnicodeError as error:
        raise RefusedError(Reason.DATASET_UNREADABLE, f"{FILE} is no text file; save it as UTF-8") from error
    if not texts and any(_OFFICE_FILE_NAMES.fullmatch(path.name) for path in paths):
        detail = f"the opt-outs are in a spreadsheet or document, which is not read; save them as plain text in {FILE}"
        raise RefusedError(Reason.DATASET_UNREADABLE, detail)
    lines = tuple(names for text in texts for line in text.splitlines() if (names := _names_in(line)))
    return OptOuts(lines, frozenset(caseless(name) for line in lines for name in line))


def _names_in(line: str) -> frozenset[str]:
    """Return a line as a whole, and each of its cells. One that is a date names no patient, and does no harm."""
    if line.lstrip().startswith("#"):
        return frozenset()
    cells = re.split(r"[,;\t]", re.split(r"\s#", line.strip())[0])
    # The CSV files of an import have an apostrophe before names such as 007.
    return frozenset(each.strip().strip('"').removeprefix("'").strip() for each in (line, *cells)) - {""}
