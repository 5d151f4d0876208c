"""Tell from a file's name whether it may hold a list of exclusions or a description."""

from __future__ import annotations

import difflib
import re
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from fedward_imaging.datasets.parsing.words import folder_words, pieces_of
from fedward_protocol.datasets.opt_out_files import SIMILAR

_EXCLUSION = re.compile(
    r"\b(exclu(de[ds]?|sions?)|ignored?|skip(ped)?|omit(ted)?|(black|block|deny) ?list(ed)?|set ?aside|do ?not ?use"
    r"|(leave|left) ?out|withdraw(n|als?)?|ausschluss(liste)?|ausgeschlossen)(list|ids|cases|patients|data)?\b"
)
_DESCRIPTION = re.compile(r"\bdata ?sets?\b|^description$")
_COPY = re.compile(r"\b(copy|kopie|of|new|final|json|txt|csv)\b")
_FILLER = re.compile(r"\b(case|patient|subject|image|scan|file|name|id|list|set|data|dataset|to|v)s?\b")


class Kind(StrEnum):
    """What a file is named like."""

    EXCLUSIONS = "a list of excluded cases"
    DESCRIPTION = "a description"


@dataclass(frozen=True, slots=True)
class Suspect:
    """A file that is named like a declaration.

    Attributes:
        is_certain: The name has no other meaning, as with excluded.txt, and unlike exclusion_criteria.txt.
    """

    path: Path
    kind: Kind
    is_certain: bool


def suspect_of(path: Path) -> Suspect | None:
    """Return what a document is named like, or None if that is no declaration."""
    words = " ".join(piece for word in folder_words(path.stem) for piece in pieces_of(word) if not piece.isdecimal())
    name = _COPY.sub("", words).strip()
    if _EXCLUSION.search(name):
        return Suspect(path, Kind.EXCLUSIONS, is_certain=not _FILLER.sub("", _EXCLUSION.sub("", name)).strip())
    if ".js" in path.name.lower() and difflib.get_close_matches(name.replace(" ", ""), ["dataset"], cutoff=0.85):
        # MONAI's dataset_0.json is one of several lists of cases.
        return Suspect(path, Kind.DESCRIPTION, is_certain=not path.stem[-1].isdecimal())
    return Suspect(path, Kind.DESCRIPTION, is_certain=False) if _DESCRIPTION.search(name) else None


def is_named_for_exclusions(folder: str) -> bool:
    """Return whether a folder is named like a list of exclusions or opt-outs, as withdrawn/ is."""
    suspect = suspect_of(Path(folder))
    if suspect and suspect.kind is Kind.EXCLUSIONS and suspect.is_certain:
        return True
    return bool(SIMILAR.search(folder))
