"""Read and validate what dataset.json declares about channels, labels and patients."""

from __future__ import annotations

import difflib
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import IGNORE, MOST_LABELS, Labels
from fedward_imaging.datasets.json_files import read_json
from fedward_imaging.datasets.names import distinct_channels, normal_name
from fedward_imaging.io.formats import ENDINGS
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import Reason, RefusedError

DESCRIPTION = "dataset.json"
NEEDED = 'must have "labels", and "modality" and "training" (Decathlon) or "channel_names" (nnU-Net)'
VALIDATION_KEYS = ("validation", "val", "valid")
TEST_KEYS = ("test", "testing")

# A misspelling of one of these would change the result without any other sign.
_OPTIONAL_KEYS = (
    "patients",
    "patientPattern",
    "undrawn",
    "missingMasks",
    "validation",
    "validationFold",
    "regions_class_order",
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
        fold: the cross-validation fold that is held out.
        targets: the columns of the table of labels that jobs may use, and whose classes may be shared.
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
    targets: tuple[str, ...] = ()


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
    document = read_json(path, Reason.DATASET_FORMAT_UNKNOWN)
    if not isinstance(document, dict):
        raise invalid(NEEDED)
    document = {key: value for key, value in document.items() if value is not None}
    _check_spelling(document)
    missing = document.get("missingMasks", "unusable")
    if missing not in ("empty", "unusable"):
        raise invalid('must give "missingMasks" as "empty" or "unusable"')
    fold = document.get("validationFold")
    return Description(
        folder=path.parent,
        document=document,
        channels=_channels(document),
        labels=_labels(document.get("labels", {})),
        class_order=tuple(_numbers(document.get("regions_class_order", []), "regions_class_order")),
        ending=_ending(document.get("file_ending", "")),
        undrawn=_undrawn(document.get("undrawn", [])),
        missing_is_empty=missing == "empty",
        patients=_patients(document.get("patients", {})),
        patient_pattern=_pattern(document.get("patientPattern")),
        fold=None if fold is None else whole_number(fold, "validationFold"),
        targets=_targets(document.get("targets")),
    )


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
    for key in document.keys() - set(_OPTIONAL_KEYS):
        if close := difflib.get_close_matches(key[:64].strip().lower(), spellings, n=1, cutoff=0.9):
            raise invalid(f'has the key "{key[:64]}"; spell it "{spellings[close[0]]}"')


def _channels(document: dict[str, Any]) -> dict[int, str]:
    key = "channel_names" if "channel_names" in document else "modality"
    names = document.get(key, {})
    if isinstance(names, str):
        names = [names]
    if isinstance(names, list):
        names = dict(enumerate(names))
    if not isinstance(names, dict) or not all(isinstance(name, str | int) for name in names.values()):
        raise invalid(f'must give "{key}" as {{"0": "CT"}}')
    numbered = dict(sorted((whole_number(number, key), str(name)) for number, name in names.items()))
    if len(numbered) < len(names) or not all(map(str.strip, numbered.values())):
        raise invalid(f'must give each channel in "{key}" its own number, and a name')
    return dict(zip(numbered, distinct_channels(numbered.values()), strict=True))


def _labels(declared: Any) -> Labels:
    """Read {"1": "spleen"} (Decathlon) or {"spleen": 1, "whole": [1, 2]} (nnU-Net)."""
    if not isinstance(declared, dict):
        raise invalid('must give "labels" as {"background": 0, "liver": 1}')
    labels: dict[str, frozenset[int]] = {}
    for name, numbers in declared.items():
        if isinstance(numbers, str) and name.strip().isdecimal():
            name, numbers = numbers, name
        values = frozenset(_numbers(numbers, "labels"))
        if not values or not name.strip():
            raise invalid('must give each of its "labels" a name and a value')
        if label_name(name) == "background":
            if values != {0}:
                raise invalid("gives the background another value than 0; relabel the maps, or rename that label")
            continue
        name = IGNORE if label_name(name) == IGNORE else name.strip()
        labels[name] = labels.get(name, frozenset()) | values
    ignored = labels.get(IGNORE, frozenset())
    if any(values & ignored for name, values in labels.items() if name != IGNORE):
        raise invalid('gives "ignore" the value of another label; give it its own')
    return labels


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
