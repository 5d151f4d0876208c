"""The import rules, which map DICOM series to channels and the structures of SEG and RTSTRUCT files to labels."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Annotated, Any, Literal, Self

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, field_validator, model_validator
from pydantic.alias_generators import to_camel

from fedward_imaging.datasets import IGNORE, plain_channel
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.headers import Content, SeriesInfo
from fedward_import.dicom.stacks import SELECTORS
from fedward_import.dicom.text import repaired
from fedward_protocol.datasets.labels import label_name

_NAME = re.compile(r"[^\W\d_]([\w +-]*[\w+])?")
_MODALITIES = {"PT": "PET", "MRI": "MR", "CR": "XRAY", "DX": "XRAY"}


def modality_name(modality: str) -> str:
    """Return one spelling for a modality; it is also the name of its channel."""
    modality = modality.strip().upper()
    return _MODALITIES.get(modality, modality)


def plain(text: str) -> str:
    """Return free text as it is compared: without case, and with a space for hyphens and underscores."""
    return re.sub(r"[-_\s]+", " ", unicodedata.normalize("NFKC", text)).strip().casefold()


def literal(text: str) -> str:
    """Return the pattern that matches only this text."""
    return text.replace("*", "[*]")


def matches(patterns: Iterable[str], text: str) -> bool:
    """Return whether a text fits any pattern, in which * stands for anything and [*] for a star."""
    escaped = (re.sub(r"\[(?!\*\])|\?", r"[\g<0>]", plain(pattern)) for pattern in patterns)
    return any(fnmatchcase(plain(text), pattern) for pattern in escaped)


def _as_texts(given: Any) -> list[str]:
    items = given if isinstance(given, list | tuple) else [given]
    if not all(type(item) in (str, int) for item in items):
        raise ValueError("give a text or a list of texts, in quotes if they look like something else")
    return [repaired(str(item)) for item in items]  # stored rules may hold misread names


Texts = Annotated[tuple[str, ...], BeforeValidator(_as_texts)]


class _Model(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, extra="forbid", frozen=True)


class SeriesFilter(_Model):
    """Conditions on a series, all of which must hold. `exclude` applies to its description."""

    modality: Texts = ()
    description: Texts = ()
    exclude: Texts = ()
    protocol: Texts = ()
    body_part: Texts = ()
    view: Texts = ()
    series_number: Texts = ()
    image_type: Texts = ()
    contrast: bool | None = None
    content: Content | None = None

    def names_modality(self, modality: str) -> bool:
        """Return whether the rule lists this modality itself, and not just a pattern that fits it."""
        return modality_name(modality) in map(modality_name, self.modality)

    def accepts(self, info: SeriesInfo) -> bool:
        conditions = (
            (tuple(map(modality_name, self.modality)), modality_name(info.modality)),
            (self.description, info.description),
            (self.protocol, info.protocol),
            (self.body_part, info.body_part),
            (self.series_number, info.series_number),
        )
        return (
            all(matches(patterns, text) for patterns, text in conditions if patterns)
            and (not self.view or matches(self.view, info.view) or matches(self.view, info.view_meaning))
            and self.content in (None, info.content)
            and not matches(self.exclude, info.description)
            and set(map(plain, self.image_type)) <= set(map(plain, info.image_type))
            and self.contrast in (None, bool(info.contrast_agent))
        )


class SeriesRule(SeriesFilter):
    """The import rule of one channel: which DICOM series it matches, and how that series is read.

    If several series of a study match, `take` chooses the first or the last. If a series holds several volumes, such as
    echoes, `select` chooses one of them.
    """

    select: dict[str, int | float | str] = Field(default_factory=dict)
    suv: bool = True
    take: Literal["first", "last"] | None = None
    crop: bool = True
    optional: bool = Field(default=False, exclude_if=lambda optional: not optional)
    """A study without such a series becomes a case that lacks this channel."""

    @field_validator("select")
    @classmethod
    def _check_keys(cls, select: dict[str, Any]) -> dict[str, Any]:
        if unknown := select.keys() - set(SELECTORS):
            raise ValueError(f"cannot select by {min(unknown)}; use {', '.join(SELECTORS)}")
        return select


class Rules(_Model):
    """A rules file (see docs/how-to/dicom.md). Channels and labels that it omits are derived from the export."""

    channels: dict[str, SeriesRule] = Field(default_factory=dict)
    labels: dict[str, Texts] | None = None
    optional: Texts = ()
    undrawn: Texts = ()
    omit: Texts = ()
    drawings: SeriesFilter = SeriesFilter()
    drawn_on: Literal["series", "frameOfReference"] = "series"
    repeated: Literal["skip", "union", "first", "last"] = "skip"
    prefer: str | None = None
    trust_positions: bool = False
    overlap: Literal["keep", "paint"] = "keep"
    patient: Literal["id", "name", "study"] = "id"
    use_predictions: bool = Field(default=False, exclude_if=lambda is_set: not is_set)
    use_captures: bool = Field(default=False, exclude_if=lambda is_set: not is_set)
    """Secondary captures are photographs, although their headers would also fit screenshots."""

    @property
    def takes_predictions(self) -> bool:
        """Whether segmentations that `fedward predict` has written are imported as labels.

        They are if the rules set `usePredictions`, or if a pattern in `drawings.description` has the word "automatic".
        """
        return self.use_predictions or any("automatic" in plain(pattern) for pattern in self.drawings.description)

    @property
    def label_names(self) -> list[str]:
        """The labels of the dataset."""
        return [*(self.labels or ()), *self.undrawn]

    def is_optional(self, label: str) -> bool:
        """Return whether a case may lack contours of this label, which then counts as absent from the scan."""
        return label_name(label) in (IGNORE, *map(label_name, self.optional))

    def omits(self, structure: str) -> bool:
        """Return whether a SEG or RTSTRUCT structure matches a pattern in `omit`, the structures to leave out.

        Such a structure is still imported if a label lists its exact name.
        """
        return matches(self.omit, structure)

    def label_of(self, structure: str) -> str | None:
        """Return the label that the rules give a SEG or RTSTRUCT structure of this name, or None if they give it none.

        A label that lists the exact name takes precedence over one with a matching pattern.

        Raises:
            DicomError: the structure fits several labels.
        """
        labels = (self.labels or {}).items()
        spelling = plain(literal(structure))
        found = [label for label, names in labels if spelling in map(plain, names)]
        if not found and not self.omits(structure):
            found = [label for label, names in labels if matches(names, structure)]
        if len(found) > 1:
            raise DicomError(f'"{structure}" fits the labels {" and ".join(found)}; list it under only one of them')
        return found[0] if found else None

    @model_validator(mode="after")
    def _check_preference(self) -> Self:
        if self.prefer and self.channels and plain_channel(self.prefer) not in map(plain_channel, self.channels):
            raise ValueError(f"prefer names {self.prefer!r}, which is not under channels; correct it")
        return self

    @model_validator(mode="after")
    def _check_names(self) -> Self:
        for name in (*self.channels, *self.label_names):
            most = 32 if name in self.channels else 64
            if not _NAME.fullmatch(name) or len(name) > most:
                raise ValueError(f"rename {name!r}: start with a letter, and use up to {most} letters, digits, _ and -")
        if len(set(map(plain_channel, self.channels))) < len(self.channels):
            raise ValueError("two channels have the same name in different spellings; rename one")
        spellings = set(map(label_name, self.label_names))
        if len(spellings) < len(self.label_names):
            raise ValueError("a label appears twice under labels and undrawn, perhaps in another spelling; keep one")
        if "background" in spellings:
            raise ValueError("the background is not a label; remove it")
        if empty := [label for label, names in (self.labels or {}).items() if not names]:
            raise ValueError(f"the label {empty[0]} has no structure names; add some, or move it to undrawn")
        if unknown := [name for name in self.optional if label_name(name) not in spellings]:
            raise ValueError(f"optional names {unknown[0]!r}, which is not under labels; correct it")
        if self.undrawn and self.labels is None:
            raise ValueError("undrawn needs labels; list those that are drawn")
        return self
