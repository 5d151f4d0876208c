"""Read and validate what dataset.json declares about paths, channels, labels and patients."""

from __future__ import annotations

import difflib
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Annotated, Any, get_args, get_type_hints

from pydantic import AliasChoices, Field, SkipValidation, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from fedward_imaging.datasets.cases import Legend
from fedward_imaging.datasets.json_files import read_json
from fedward_imaging.datasets.parsing.description_fields import (
    Background,
    CellValues,
    Channel,
    Channels,
    Column,
    Ending,
    Expression,
    FieldError,
    Flag,
    FlagsByColumn,
    LabelNames,
    LabelValues,
    Level,
    MaskPaths,
    Names,
    NamesByLabel,
    Number,
    Numbers,
    Patients,
    ScanPaths,
    Targets,
    read_number,
    switch,
)
from fedward_imaging.datasets.parsing.labels import read_declared
from fedward_imaging.datasets.parsing.path_patterns import CHANNEL, LABEL, PLACEHOLDERS, PathPattern, Values
from fedward_protocol.reasons import Reason, RefusedError

DESCRIPTION = "dataset.json"
SPLIT = "split.json"
NO_SPLIT = ("none",)
"""The "splitFrom" with which every declared split is ignored."""
NEEDED = 'must have "labels", and "modality" and "training" (Decathlon) or "channel_names" (nnU-Net)'
VALIDATION_KEYS = ("validation", "val", "valid")
TEST_KEYS = ("test", "testing")

_PATH_KEYS = ("scanPath", "maskPath", "caseTable", "maskColumn")
"""The keys that locate files. Other programs write similar keys, such as mask_path, which need not be typos."""

_UNCHECKED_KEYS = ("labels", "file_ending", "targets", "resampleTo")
"""The keys that are not checked for misspellings, because other programs write similar keys."""
_COLUMN_KEYS = {role: f"{role}Column" for role in ("scan", "patient", "split")}


@dataclass(slots=True)
class CaseFiles:
    """The files that a description gives one case: by its patterns, by the rows of its table, or by its own list.

    Attributes:
        values: the case's name, patient, split and class, as far as they are given.
        scans: each file with its channel, or with "" if it holds all channels.
        masks: each file with its label, or with "" if it is a label map.
        cohort: a table's own wording for the split. It is not among `values`, from which a case's name may be made.
        has_surplus: further files are named like the channels of this scan, which makes it unusable.
    """

    values: Values
    scans: list[tuple[str, Path]] = field(default_factory=list)
    masks: list[tuple[str, Path]] = field(default_factory=list)
    cohort: str = ""
    has_surplus: bool = False


@dataclass(frozen=True, slots=True)
class Description:
    """A dataset.json; empty for a dataset without one.

    pydantic reads each attribute from the key that is its alias. `parse_description` adds those without one.

    Attributes:
        folder: the folder that holds dataset.json.
        document: the parsed JSON, from which the lists of cases are read.
        listed: the files of each case. Only a guess lists them here, because it writes no table.
        channels: the channels' names by their number.
        labels: the values of each label, without the background.
        class_order: nnU-Net's `regions_class_order`.
        ending: nnU-Net's `file_ending`.
        patients: the patient's name for each case's name.
        has_distinct_patients: no patient has two cases.
        set_aside: the names of the cases that no job uses.
        fold: the cross-validation fold that is held out.
        targets: the columns of the table of labels that jobs may use, and whose classes may be shared.
        background: the background's value in the label maps. In `labels`, that value stands for the maps' 0.
        mask_names: words in the paths of the masks, by label; under "" if they are label maps.
        scan_names: words in the paths of the scans.
        tables: the paths of the tables of labels.
        columns: the declared column names for the roles "scan", "patient" and "split".
        class_folders: the names of the folders that are classes.
        patient_level: the depth of the folders that are patients, from 1; 0 if no folder is a patient.
        cell_values: for a column, or under "" for all, the class that a cell stands for; "" is unknown.
        scan_paths, mask_paths: the path patterns of scans and of masks.
        case_tables: the paths of the tables that list scans and masks.
        mask_column: the name of the column of masks in `case_tables`.
        skips_slices: a slice without any label was not drawn.
        grid_channel: the channel onto whose grid the other files of a case are resampled.
        split_from: the paths of the only files whose split is followed, or "folders" or "none".
        selecting_columns: whether a column selects among a patient's scans, by its name as `class_name` spells it.
    """

    folder: Path
    document: dict[str, Any] = field(default_factory=dict)
    listed: SkipValidation[Sequence[CaseFiles]] = field(default=(), kw_only=True)
    channels: Annotated[Channels, Field(validation_alias=AliasChoices("channel_names", "modality"))] = field(
        default_factory=dict
    )
    labels: Annotated[LabelValues, Field(alias="labels")] = field(default_factory=dict)
    class_order: Annotated[Numbers, Field(alias="regions_class_order")] = ()
    ending: Annotated[Ending, Field(alias="file_ending")] = ""
    undrawn: Annotated[LabelNames, Field(alias="undrawn")] = ()
    missing_is_empty: Annotated[bool, switch("empty", "unusable"), Field(alias="missingMasks")] = False
    patients: Annotated[Patients, Field(alias="patients")] = field(default_factory=dict)
    patient_pattern: Annotated[Expression | None, Field(alias="patientPattern")] = None
    has_distinct_patients: Annotated[Flag, Field(alias="oneCasePerPatient")] = field(default=False, kw_only=True)
    fold: Annotated[Number | None, Field(alias="validationFold")] = None
    set_aside: Annotated[Names, Field(alias="setAside")] = field(default=(), kw_only=True)
    targets: Annotated[Targets, Field(alias="targets")] = ()
    background: Annotated[Background, Field(alias="labels")] = 0
    mask_names: Annotated[NamesByLabel, Field(alias="maskNames")] = field(default_factory=dict)
    scan_names: Annotated[Names, Field(alias="scanNames")] = ()
    tables: Annotated[Names, Field(alias="labelTable")] = ()
    columns: dict[str, Column] = field(default_factory=dict)
    class_folders: Annotated[Names, Field(alias="classFolders")] = ()
    patient_level: Annotated[Level | None, Field(alias="patientFolder")] = None
    cell_values: Annotated[CellValues, Field(alias="cellValues")] = field(default_factory=dict)
    scan_paths: Annotated[ScanPaths, Field(alias="scanPath")] = ()
    mask_paths: Annotated[MaskPaths, Field(alias="maskPath")] = ()
    case_tables: Annotated[Names, Field(alias="caseTable")] = ()
    mask_column: Annotated[Column, Field(alias="maskColumn")] = ""
    skips_slices: Annotated[bool, switch("undrawn", "background"), Field(alias="emptySlices")] = False
    grid_channel: Annotated[Channel, Field(alias="resampleTo")] = ""
    split_from: Annotated[Names, Field(alias="splitFrom")] = ()
    selecting_columns: Annotated[FlagsByColumn, Field(alias="selectingColumns")] = field(default_factory=dict)

    @property
    def path(self) -> Path | None:
        """The file's path; None if the dataset declares nothing."""
        return self.folder / DESCRIPTION if self.document else None

    @property
    def legend(self) -> Legend:
        """How the label maps are decoded, if "labels" gives colours or "any" instead of numbers."""
        return read_declared(self.document.get("labels"))[1]

    @property
    def has_complete_masks(self) -> bool:
        """Whether "emptySlices" states its default, which settles that masks with gaps are meant that way."""
        return "emptySlices" in self.document and not self.skips_slices

    @property
    def lists_cases(self) -> bool:
        """Whether dataset.json locates the scans by path patterns or by a table, so that no layout is guessed."""
        return bool(self.scan_paths or self.case_tables)

    @property
    def declares_patients(self) -> bool:
        return bool(self.patients or self.patient_pattern) or self.patient_level is not None

    @property
    def shared_placeholders(self) -> list[str]:
        """The placeholders that occur in the path patterns of both the scans and the masks, except the channel's.

        A scan and a mask belong together if these placeholders have the same values in their paths.
        """
        return sorted(_placeholders(self.scan_paths) & _placeholders(self.mask_paths) - {CHANNEL})


class DescriptionError(RefusedError):
    """dataset.json is invalid, or does not fit the folder."""


def invalid(detail: str, remedy: str = "") -> RefusedError:
    """Return the error for an invalid dataset.json. `detail` continues a sentence that begins with "dataset.json"."""
    return DescriptionError(Reason.DATASET_FORMAT_UNKNOWN, f"{DESCRIPTION} {detail}", remedy)


def misnamed_files(root: Path, wanted: str) -> list[str]:
    """Return the names of the files in `root` that misspell the missing file `wanted`.

    Examples are Split.JSON and split.json.txt for split.json.
    """
    try:
        names = sorted(path.name for path in root.iterdir())
    except OSError:
        return []
    similar = [name for name in names if name.lower() in (wanted, f"{wanted}.txt", f"{wanted}.json")]
    return [] if wanted in similar else similar


def check_file_names(root: Path, reason: Reason) -> None:
    """Raise RefusedError if `root` has a misspelt dataset.json, which would otherwise be ignored."""
    if misnamed := misnamed_files(root, DESCRIPTION):
        remedy = f"rename it to {DESCRIPTION}, or remove it from the folder"
        raise RefusedError(reason, f"{misnamed[0]} is not read, because its name is not {DESCRIPTION}", remedy)


def read_description(path: Path) -> Description:
    """Read a dataset.json.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN, with the field and its expected form.
    """
    return parse_description(path.parent, read_json(path, Reason.DATASET_FORMAT_UNKNOWN))


def parse_description(folder: Path, document: Any) -> Description:
    """Validate the parsed JSON of a dataset.json in `folder`. Raise the errors of `read_description`."""
    if not isinstance(document, dict):
        raise invalid(NEEDED)
    document = {key: value for key, value in document.items() if value is not None}
    _check_spelling(document)
    columns = {role: document[key] for role, key in _COLUMN_KEYS.items() if key in document}
    without_alias = {"folder": folder, "document": document, "columns": columns, "listed": ()}
    try:
        description = _model().validate_python(document | without_alias)
    except ValidationError as error:
        raise _refusal(error) from None
    _check_paths(description)
    return description


def whole_number(value: Any, key: str) -> int:
    """Parse a value such as 1, 1.0 or "1" under a key of dataset.json, or raise a RefusedError."""
    try:
        return read_number(value)
    except FieldError as error:
        raise invalid(error.cause(key)) from None


@cache
def _model() -> TypeAdapter[Description]:
    return TypeAdapter(Description)


def _refusal(error: ValidationError) -> RefusedError:
    """Convert pydantic's first error. Only the top-level key is named, because nested keys may be patients."""
    first = error.errors()[0]
    key, *within = map(str, first["loc"])
    if key == "columns":
        key = _COLUMN_KEYS[within[0]]
    fault = first.get("ctx", {}).get("error")
    if isinstance(fault, FieldError):
        return invalid(fault.cause(key), fault.remedy)
    return invalid(f'has a value of "{key}" that cannot be read', "correct or remove it")


@cache
def _checked_keys() -> frozenset[str]:
    """Return the keys of dataset.json that are checked for typos: an unknown key that resembles one is an error."""
    annotations = get_type_hints(Description, include_extras=True).values()
    aliases = {
        each.alias for hint in annotations for each in get_args(hint) if isinstance(each, FieldInfo) and each.alias
    }
    return frozenset({*aliases, *_COLUMN_KEYS.values(), "validation"}).difference(_UNCHECKED_KEYS)


def own_keys() -> frozenset[str]:
    """Return the keys of dataset.json, such as "setAside", that the descriptions of other programs do not have."""
    return frozenset(key for key in (*_checked_keys(), *_UNCHECKED_KEYS) if not key.islower())


def meant_key(key: str) -> str | None:
    """Return the key of dataset.json that `key` is, or misspells."""
    spellings = {each.lower(): each for each in _checked_keys()}
    written = key[:64].strip().lower()
    # One wrong or swapped letter weighs more than a missing one, in a short key such as "patients".
    of_same_length = [each for each in spellings if len(each) == len(written)]
    close = difflib.get_close_matches(written, spellings, n=1, cutoff=0.9)
    close += difflib.get_close_matches(written, of_same_length, n=1, cutoff=0.87)
    return spellings[close[0]] if close else None


def _check_spelling(document: dict[str, Any]) -> None:
    lists_cases = "scanPath" in document or "caseTable" in document
    for key in document.keys() - _checked_keys():
        if meant := meant_key(key):
            is_pattern = any(f"{{{name}}}" in str(document[key]) for name in PLACEHOLDERS)
            if meant not in _PATH_KEYS or is_pattern or (lists_cases and meant not in document):
                raise invalid(f'has the key "{key[:64]}"', f'spell it "{meant}"')


def _placeholders(patterns: Sequence[PathPattern]) -> set[str]:
    return {name for pattern in patterns for name in pattern.placeholders}


def _check_paths(description: Description) -> None:
    if description.case_tables and (description.scan_paths or description.mask_paths):
        raise invalid('has both a "caseTable" and patterns of paths', "keep one of the two")
    if description.mask_paths and not description.scan_paths:
        raise invalid('has a "maskPath" without a "scanPath"', 'add one, such as "images/{case}.png"')
    if LABEL in _placeholders(description.scan_paths):
        raise invalid('has {label} in "scanPath", which only masks have', "write {class} for the class of a scan")
    if description.mask_paths and not description.shared_placeholders:
        raise invalid('has a "scanPath" and a "maskPath" without a common placeholder', "write {case} in both")
