"""Match the paths of files against the patterns of dataset.json, such as {patient}/{case}_{channel}.nii.gz."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import islice, pairwise

from fedward_imaging.datasets.names import stem_of
from fedward_imaging.io.formats import ending_of
from fedward_protocol.reasons import Reason, RefusedError

CASE = "case"
PATIENT = "patient"
SPLIT = "split"
CHANNEL = "channel"
LABEL = "label"
CLASS = "class"
GROUPS = ("group", "group2", "group3")
"""The placeholders that only tell cases apart, such as the folder of a study or a centre."""
PLACEHOLDERS = (CASE, PATIENT, SPLIT, CHANNEL, LABEL, CLASS, *GROUPS)

Values = Mapping[str, str]
"""The text that each placeholder stands for."""

_ANY_FOLDERS = "**/"
_WILDCARD = re.compile(r"((?<![^/])\*\*/|\*|\{[^{}/]*\})")
_MAX_WILDCARDS = 12
_MAX_READINGS = 10_000


class PatternError(ValueError):
    """A pattern is malformed. The message gives cause and remedy, and quotes nothing, because it can leave the site."""

    def __init__(self, cause: str, remedy: str) -> None:
        super().__init__(cause)
        self.cause = cause
        self.remedy = remedy


@dataclass(frozen=True, slots=True)
class PathPattern:
    """A path with placeholders that dataset.json gives for its files, such as {patient}/{case}_{channel}.nii.gz.

    Attributes:
        parts: fixed texts and wildcards, without the ending.
        ending: the file ending that the pattern requires, or "" for any image.
        given: values that dataset.json gives all files of this pattern, such as their label.
    """

    parts: tuple[str, ...]
    ending: str
    given: Values

    @classmethod
    def parse(cls, text: str, given: Values) -> PathPattern:
        """Read a pattern.

        Raises:
            PatternError: the pattern is malformed.
        """
        text = text.strip().replace("\\", "/").removeprefix("./")
        if re.match(r"/|[A-Za-z]:/", text) or ".." in text.split("/"):
            raise PatternError("leads out of the dataset", "give the path from the folder of dataset.json")
        if not text or text.endswith("/"):
            raise PatternError("names no files", "end it with their name, such as {case}.png")
        parts = tuple(filter(None, _WILDCARD.split(stem_of(text.removesuffix(".*")))))
        known = [f"{{{name}}}" for name in PLACEHOLDERS]
        if any(re.search("[{}]", part) and part not in known for part in parts):
            raise PatternError("has an unknown placeholder", f"use {', '.join(known)} or *")
        if any(_is_wildcard(one) and _is_wildcard(other) and one != _ANY_FOLDERS for one, other in pairwise(parts)):
            raise PatternError("has two placeholders or stars in a row", "write the text that separates them")
        if sum(map(_is_wildcard, parts)) > _MAX_WILDCARDS:
            raise PatternError(f"has more than {_MAX_WILDCARDS} placeholders and stars", "let one star cover more")
        return cls(parts, ending_of(text), given)

    @property
    def placeholders(self) -> frozenset[str]:
        return frozenset(self.given).union(part[1:-1] for part in self.parts if part.startswith("{"))

    @property
    def fixed_length(self) -> int:
        """The number of literal characters in the pattern."""
        return len(self.ending) + sum(len(part) for part in self.parts if not _is_wildcard(part))

    def readings(self, path: str) -> list[Values]:
        """Return the placeholders' values for each way in which a path matches, the greediest match first.

        Raises:
            RefusedError: DATASET_FORMAT_UNKNOWN if there are too many ways.
        """
        if self.ending and ending_of(path) != self.ending:
            return []
        found = list(islice(_match(self.parts, stem_of(path), {}), _MAX_READINGS + 1))
        if len(found) > _MAX_READINGS:
            cause = f"a pattern in dataset.json fits one path in more than {_MAX_READINGS:,} ways"
            raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, "let one star or placeholder cover more")
        return [{**values, **self.given} for values in found]

    def nearly_fits(self, path: str) -> bool:
        """Return whether a path matches this pattern when file ending and letter case are ignored."""
        parts = tuple(part.casefold() for part in self.parts)
        return next(_match(parts, stem_of(path).casefold(), {}), None) is not None


def _is_wildcard(part: str) -> bool:
    return part[0] in "*{"


def _match(parts: tuple[str, ...], text: str, values: Values) -> Iterator[Values]:
    if not parts:
        if not text:
            yield values
        return
    part, rest = parts[0], parts[1:]
    name = part[1:-1] if part.startswith("{") else ""
    if part == _ANY_FOLDERS:
        yield from _match(rest, text, values)
        if "/" in text:
            yield from _match(parts, text.partition("/")[2], values)
    elif name in values or not _is_wildcard(part):
        fixed = values.get(name, part)
        if text.startswith(fixed):
            yield from _match(rest, text[len(fixed) :], values)
    else:
        shortest = 1 if name else 0
        for end in range(len(text.partition("/")[0]), shortest - 1, -1):
            is_followed = text.startswith(rest[0], end) if rest else end == len(text)
            if is_followed:
                yield from _match(rest, text[end:], {**values, name: text[:end]} if name else values)
