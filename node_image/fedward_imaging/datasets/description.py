"""Read and validate what dataset.json declares about paths, channels, labels and patients."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import IGNORE, MOST_LABELS, Labels
from fedward_imaging.datasets.json_files import read_json
from fedward_imaging.datasets.legend.declared import read_declared
from fedward_imaging.datasets.names import distinct_channels, normal_name
from fedward_imaging.datasets.path_patterns import CHANNEL, LABEL, PLACEHOLDERS, PathPattern, PatternError
from fedward_imaging.io.formats import ENDINGS
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import Reason, RefusedError

DESCRIPTION = "dataset.json"
NEEDED = 'must have "labels", and "modality" and "training" (Decathlon) or "channel_names" (nnU-Net)'
VALIDATION_KEYS = ("validation", "val", "valid")
TEST_KEYS = ("test", "testing")

_PATH_KEYS = ("scanPath", "maskPath", "caseTable", "maskColumn")
"""Other programs write similar keys, such as mask_path, which are misspellings only as part of a description."""

# A misspelling of one of these would change the result without any other sign.
_OPTIONAL_KEYS = (
    "patients",
    "patientPattern",
    "undrawn",
    "setAside",
    "missingMasks",
    "emptySlices",
    "validation",
    "validationFold",
    "regions_class_order",
    *_PATH_KEYS,
    "maskNames",
    "scanNames",
    "labelTable",
    "scanColumn",
    "patientColumn",
    "splitColumn",
    "classFolders",
    "patientFolder",
    "cellValues",
)


@dataclass(frozen=True, slots=True)
class Description:
    """A dataset.json; empty for a data set without one.

    Attributes:
        folder: where it lies.
        document: as read, for the lists of cases.
        channels: names by number.
        labels: without the background.
        class_order: nnU-Net's `regions_class_order`.
        ending: nnU-Net's `file_ending`.
        patients: by case.
        set_aside: the names of the cases that no job uses.
        fold: the cross-validation fold that is held out.
        targets: the columns of the table of labels that jobs may use, and whose classes may be shared.
        background: its value in the label maps. In `labels`, that value stands for the maps' 0.
        mask_names: words in the paths of the masks, by label; under "" if they are label maps.
        scan_names: words in the paths of the scans.
        tables: the paths of the tables of labels.
        columns: the names of those for "scan", "patient" and "split".
        class_folders: the names of the folders that are classes.
        patient_level: that of the folders that are patients, from 1; 0 if no folder is one.
        cell_values: for a column, or under "" for all, the class that a cell stands for; "" is unknown.
        scan_paths, mask_paths: the patterns of their paths.
        case_tables: the paths of the tables that list scans and masks.
        mask_column: the name of their column of masks.
        skips_slices: a slice without any label was not drawn.
    """

    folder: Path
    document: dict[str, Any] = field(default_factory=dict)
    channels: dict[int, str] = field(default_factory=dict)
    labels: Labels = field(default_factory=dict)
    class_order: tuple[int, ...] = ()
    ending: str = ""
    undrawn: tuple[str, ...] = ()
    missing_is_empty: bool = False
    patients: dict[str, str] = field(default_factory=dict)
    patient_pattern: str | None = None
    fold: int | None = None
    set_aside: tuple[str, ...] = field(default=(), kw_only=True)
    targets: tuple[str, ...] = ()
    background: int = 0
    mask_names: dict[str, tuple[str, ...]] = field(default_factory=dict)
    scan_names: tuple[str, ...] = ()
    tables: tuple[str, ...] = ()
    columns: dict[str, str] = field(default_factory=dict)
    class_folders: tuple[str, ...] = ()
    patient_level: int | None = None
    cell_values: dict[str, dict[str, str]] = field(default_factory=dict)
    scan_paths: tuple[PathPattern, ...] = ()
    mask_paths: tuple[PathPattern, ...] = ()
    case_tables: tuple[str, ...] = ()
    mask_column: str = ""
    skips_slices: bool = False

    @property
    def lists_cases(self) -> bool:
        """Whether patterns or a table give the files, so that nothing is guessed."""
        return bool(self.scan_paths or self.case_tables)

    @property
    def declares_patients(self) -> bool:
        return bool(self.patients or self.patient_pattern) or self.patient_level is not None

    @property
    def shared_placeholders(self) -> list[str]:
        """Those whose values a mask has in common with its scan."""
        return sorted(_placeholders(self.scan_paths) & _placeholders(self.mask_paths) - {CHANNEL})


def invalid(detail: str) -> RefusedError:
    """Return the error for a dataset.json that cannot be followed."""
    return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, f"{DESCRIPTION} {detail}")


def find_description(root: Path, files: Sequence[Path]) -> Description:
    """Read the topmost dataset.json among a folder's files."""
    paths = sorted((path for path in files if path.name == DESCRIPTION), key=lambda path: len(path.parts))
    if len(paths) > 1 and len(paths[0].parts) == len(paths[1].parts):
        detail = "the folder holds several data sets with a dataset.json each; give the folder of one of them"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, detail)
    return read_description(paths[0]) if paths else Description(root)


def read_description(path: Path) -> Description:
    """Read a dataset.json.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN, with the field and its expected form.
    """
    return parse_description(path.parent, read_json(path, Reason.DATASET_FORMAT_UNKNOWN))


def parse_description(folder: Path, document: Any) -> Description:
    """Read the content of a dataset.json that lies in a folder, or would. It raises as `read_description`."""
    if not isinstance(document, dict):
        raise invalid(NEEDED)
    document = {key: value for key, value in document.items() if value is not None}
    _check_spelling(document)
    missing = document.get("missingMasks", "unusable")
    if missing not in ("empty", "unusable"):
        raise invalid('must give "missingMasks" as "empty" or "unusable"')
    empty_slices = document.get("emptySlices", "background")
    if empty_slices not in ("undrawn", "background"):
        raise invalid('must give "emptySlices" as "undrawn" or "background"')
    fold = document.get("validationFold")
    labels, background = _labels(read_declared(document.get("labels", {}))[0])
    columns = _columns(document)
    mask_column = columns.pop("mask", "")
    description = Description(
        folder=folder,
        document=document,
        channels=_channels(document),
        labels=labels,
        class_order=tuple(_numbers(document.get("regions_class_order", []), "regions_class_order")),
        ending=_ending(document.get("file_ending", "")),
        undrawn=_undrawn(document.get("undrawn", [])),
        set_aside=_texts(document.get("setAside", []), "setAside"),
        missing_is_empty=missing == "empty",
        patients=_patients(document.get("patients", {})),
        patient_pattern=_pattern(document.get("patientPattern")),
        fold=None if fold is None else whole_number(fold, "validationFold"),
        targets=_targets(document.get("targets")),
        background=background,
        mask_names=_mask_names(document.get("maskNames", {})),
        scan_names=_texts(document.get("scanNames", []), "scanNames"),
        tables=_texts(document.get("labelTable", []), "labelTable"),
        columns=columns,
        class_folders=_texts(document.get("classFolders", []), "classFolders"),
        patient_level=_level(document.get("patientFolder")),
        cell_values=_cell_values(document.get("cellValues", {})),
        scan_paths=_patterns(document, "scanPath", CHANNEL),
        mask_paths=_patterns(document, "maskPath", LABEL),
        case_tables=_texts(document.get("caseTable", []), "caseTable"),
        mask_column=mask_column,
        skips_slices=empty_slices == "undrawn",
    )
    _check_paths(description)
    return description


def whole_number(value: Any, key: str) -> int:
    """Read 1, 1.0 or "1"."""
    match = re.fullmatch(r"\s*(\d{1,5})(\.0*)?\s*", str(value))
    if match is None or int(match[1]) >= MOST_LABELS:
        raise invalid(f'must use whole numbers from 0 to {MOST_LABELS - 1} in "{key}"')
    return int(match[1])


def _numbers(values: Any, key: str) -> list[int]:
    return [whole_number(value, key) for value in (values if isinstance(values, list) else [values])]


def _check_spelling(document: dict[str, Any]) -> None:
    spellings = {key.lower(): key for key in _OPTIONAL_KEYS}
    lists_cases = "scanPath" in document or "caseTable" in document
    for key in document.keys() - set(_OPTIONAL_KEYS):
        if close := difflib.get_close_matches(key[:64].strip().lower(), spellings, n=1, cutoff=0.9):
            meant = spellings[close[0]]
            is_pattern = any(f"{{{name}}}" in str(document[key]) for name in PLACEHOLDERS)
            if meant not in _PATH_KEYS or is_pattern or (lists_cases and meant not in document):
                raise invalid(f'has the key "{key[:64]}"; spell it "{meant}"')


def _channels(document: dict[str, Any]) -> dict[int, str]:
    key = "channel_names" if "channel_names" in document else "modality"
    names = document.get(key, {})
    if isinstance(names, str):
        names = [names]
    if isinstance(names, list):
        names = dict(enumerate(names))
    if not isinstance(names, dict) or not all(isinstance(name, str | int) for name in names.values()):
        raise invalid(f'must give "{key}" as {{"0": "CT"}}')
    if not any(str(key).strip().isdecimal() for key in names):  # {"CT": 0}, in the order of "labels"
        names = {number: name for name, number in names.items()} if _are_distinct_numbers(names.values()) else names
    if not all(re.match(r"\s*\d", str(number)) for number in names):
        raise invalid(f'must give "{key}" as {{"0": "CT"}}')
    numbered = dict(sorted((whole_number(number, key), str(name)) for number, name in names.items()))
    if len(numbered) < len(names) or not all(map(str.strip, numbered.values())):
        raise invalid(f'must give each channel in "{key}" its own number, and a name')
    return dict(zip(numbered, distinct_channels(numbered.values()), strict=True))


def _are_distinct_numbers(values: Collection[object]) -> bool:
    return len({str(value).strip() for value in values if str(value).strip().isdecimal()}) == len(values)


def _labels(declared: Any) -> tuple[Labels, int]:
    """Read {"1": "spleen"} (Decathlon) or {"spleen": 1, "whole": [1, 2]} (nnU-Net), and the background's value."""
    if not isinstance(declared, dict):
        raise invalid('must give "labels" as {"background": 0, "liver": 1}')
    labels: dict[str, frozenset[int]] = {}
    backgrounds: set[int] = set()
    for name, numbers in declared.items():
        if isinstance(numbers, str) and name.strip().isdecimal():
            name, numbers = numbers, name
        values = frozenset(_numbers(numbers, "labels"))
        if not values or not name.strip():
            raise invalid('must give each of its "labels" a name and a value')
        if label_name(name) == "background":
            backgrounds |= values
            continue
        name = IGNORE if label_name(name) == IGNORE else name.strip()
        labels[name] = labels.get(name, frozenset()) | values
    ignored = labels.get(IGNORE, frozenset())
    if any(values & ignored for name, values in labels.items() if name != IGNORE):
        raise invalid('gives "ignore" the value of another label; give it its own')
    background = max(backgrounds, default=0)
    if len(backgrounds) > 1 or (background and any(background in values for values in labels.values())):
        raise invalid("gives the background several values, or that of a label; give it one of its own")
    return {name: frozenset(value or background for value in values) for name, values in labels.items()}, background


def _texts(declared: Any, key: str) -> tuple[str, ...]:
    texts = declared if isinstance(declared, list) else [declared]
    if not all(type(text) in (str, int) and re.search(r"[^\W_]", str(text)) for text in texts):
        raise invalid(f'must give "{key}" as a name or a list of names')
    return tuple(str(text).strip() for text in texts)


def _patterns(document: dict[str, Any], key: str, placeholder: str) -> tuple[PathPattern, ...]:
    """Read one pattern, a list of them, or either for each channel or label."""
    if key not in document:
        return ()
    form = f'must give "{key}" as a pattern, a list of patterns, or {{"{placeholder.upper()}": PATTERN}}'
    by_name = document[key] if isinstance(document[key], dict) and document[key] else {"": document[key]}
    patterns = []
    for name, declared in by_name.items():
        texts = declared if isinstance(declared, list) else [declared]
        if not texts or not all(isinstance(text, str) for text in texts):
            raise invalid(form)
        try:
            patterns += [PathPattern.parse(text, {placeholder: name.strip()} if name.strip() else {}) for text in texts]
        except PatternError as error:
            raise invalid(f'has a "{key}" that {error}') from None
    if len({placeholder in pattern.placeholders for pattern in patterns}) > 1:
        raise invalid(f'gives a {placeholder} in only some patterns of "{key}"; give it in all of them')
    return tuple(patterns)


def _placeholders(patterns: Sequence[PathPattern]) -> set[str]:
    return {name for pattern in patterns for name in pattern.placeholders}


def _check_paths(description: Description) -> None:
    if description.case_tables and (description.scan_paths or description.mask_paths):
        raise invalid('has both a "caseTable" and patterns of paths; keep one of the two')
    if description.mask_paths and not description.scan_paths:
        raise invalid('has a "maskPath" without a "scanPath"; add one, such as "images/{case}.png"')
    if LABEL in _placeholders(description.scan_paths):
        raise invalid('has {label} in "scanPath", which only masks have; write {class} for the class of a scan')
    if description.mask_paths and not description.shared_placeholders:
        raise invalid('has a "scanPath" and a "maskPath" without a common placeholder; write {case} in both')


def _mask_names(declared: Any) -> dict[str, tuple[str, ...]]:
    if not isinstance(declared, dict):
        return {"": _texts(declared, "maskNames")}
    if not all(map(str.strip, declared)):
        raise invalid('must give "maskNames" as "WORDS" or as {"LABEL": "WORDS"}')
    return {label.strip(): _texts(texts, "maskNames") for label, texts in declared.items()}


def _columns(document: dict[str, Any]) -> dict[str, str]:
    roles = ("scan", "mask", "patient", "split")
    columns = {role: document[f"{role}Column"] for role in roles if f"{role}Column" in document}
    for role, name in columns.items():
        if not isinstance(name, str) or not name.strip():
            raise invalid(f'must give "{role}Column" as the name of a column')
    return columns


def _level(declared: Any) -> int | None:
    if declared is not None and not re.fullmatch(r"0|[1-9]\d?", str(declared)):
        raise invalid('must give "patientFolder" as a level of folders, such as 1 for those beside it, or 0 for none')
    return None if declared is None else int(declared)


def _cell_values(declared: Any) -> dict[str, dict[str, str]]:
    """Read {"-1": "0"} for all columns, or {"Edema": {"-1": null}} for one."""
    form = 'must give "cellValues" as {"CELL": "CLASS"} or as {"COLUMN": {"CELL": "CLASS"}}'
    if not isinstance(declared, dict):
        raise invalid(form)
    by_column = {column: cells for column, cells in declared.items() if isinstance(cells, dict)}
    by_column[""] = {cell: name for cell, name in declared.items() if not isinstance(name, dict)}
    if any(isinstance(name, list | dict) for cells in by_column.values() for name in cells.values()):
        raise invalid(form)
    return {
        class_name(column): {
            class_name(cell.strip()): "" if name is None else str(name) for cell, name in cells.items()
        }
        for column, cells in by_column.items()
        if cells
    }


def _ending(declared: Any) -> str:
    if declared == "":
        return ""
    ending = "." + str(declared).strip().lower().removeprefix(".")
    if ending not in ENDINGS:
        raise invalid(f'has a "file_ending" that cannot be read; use one of {", ".join(ENDINGS)}')
    return ending


def _undrawn(declared: Any) -> tuple[str, ...]:
    if not isinstance(declared, list) or not all(isinstance(name, str) for name in declared):
        raise invalid('must give "undrawn" as a list of label names')
    return tuple(declared)


def _targets(declared: Any) -> tuple[str, ...]:
    # Data sets that were only segmented may use the key for something else, so other forms are no error.
    names = [declared] if isinstance(declared, str) else declared
    return tuple(name for name in names if isinstance(name, str)) if isinstance(names, list | dict) else ()


def _patients(declared: Any) -> dict[str, str]:
    form = 'must give "patients" as {"CASE": "PATIENT"}, with one patient for each case'
    if type(declared) is int:  # their number, which assigns no case
        return {}
    if not isinstance(declared, dict):
        raise invalid(form)
    patients: dict[str, str] = {}
    for case, given in declared.items():
        patient = normal_name(str(given).strip())
        if type(given) not in (str, int) or not patient or patients.get(normal_name(case), patient) != patient:
            raise invalid(form)
        patients[normal_name(case)] = patient
    return patients


def _pattern(declared: Any) -> str | None:
    if declared is None:
        return None
    try:
        re.compile(declared)
    except (re.error, TypeError, OverflowError, RecursionError) as error:
        raise invalid('must give "patientPattern" as a regular expression, such as "^(P[0-9]+)"') from error
    return str(declared)
