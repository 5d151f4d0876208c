"""The pydantic types of the fields of dataset.json.

pydantic's own messages quote the value, which may name a patient. Each type therefore raises a `FieldError` instead.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from typing import Annotated, Any

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    PlainValidator,
    StrictBool,
    StrictStr,
    ValidationError,
    WrapValidator,
)

from fedward_imaging.datasets.cases import IGNORE, MOST_LABELS, Labels
from fedward_imaging.datasets.names import distinct_channels, normal_name, plain_channel
from fedward_imaging.datasets.parsing.labels import read_declared
from fedward_imaging.datasets.parsing.path_patterns import CHANNEL, LABEL, PathPattern, PatternError
from fedward_imaging.datasets.parsing.patient_patterns import PatientPatternError, check_pattern
from fedward_imaging.io.formats import ENDINGS
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name

KEY = "<key>"
"""The placeholder for the field's key in the message of a `FieldError`."""


class FieldError(ValueError):
    """A field has an invalid value. The cause continues a sentence that begins with "dataset.json"."""

    def __init__(self, cause: str, remedy: str = "") -> None:
        super().__init__(cause)
        self.remedy = remedy

    def cause(self, key: str) -> str:
        return str(self).replace(KEY, f'"{key}"')


def read_number(value: Any) -> int:
    """Parse a whole number that is written like 1, 1.0 or "1", or raise a `FieldError`."""
    match = re.fullmatch(r"\s*(\d{1,5})(\.0*)?\s*", str(value))
    if match is None or int(match[1]) >= MOST_LABELS:
        raise FieldError(f"must use whole numbers from 0 to {MOST_LABELS - 1} in {KEY}")
    return int(match[1])


def switch(on: str, off: str) -> PlainValidator:
    """Return the validator of a field that must be the word `on`, read as True, or the word `off`, read as False."""

    def validate(value: Any) -> bool:
        if value not in (on, off):
            raise _wrong_form(f'"{on}" or "{off}"')
        return bool(value == on)

    return PlainValidator(validate)


def _expecting(form: str) -> WrapValidator:
    """Return a pydantic validator that replaces any validation error by a message that `form` is expected."""

    def validate(value: Any, handler: Callable[[Any], Any]) -> Any:
        try:
            return handler(value)
        except ValidationError:
            raise _wrong_form(form) from None

    return WrapValidator(validate)


def _wrong_form(form: str) -> FieldError:
    return FieldError(f"must give {KEY} as {form}")


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _name(value: Any) -> str:
    if type(value) not in (str, int) or not re.search(r"[^\W_]", str(value)):
        raise _wrong_form("a name or a list of names")
    return str(value).strip()


def _channels(names: Any) -> dict[int, str]:
    if isinstance(names, str):
        names = [names]
    if isinstance(names, list):
        names = dict(enumerate(names))
    if not isinstance(names, dict) or not all(isinstance(name, str | int) for name in names.values()):
        raise _wrong_form('{"0": "CT"}')
    if not any(str(key).strip().isdecimal() for key in names):  # {"CT": 0}, in the order of "labels"
        names = {number: name for name, number in names.items()} if _are_distinct_numbers(names.values()) else names
    if not all(re.match(r"\s*\d", str(number)) for number in names):
        raise _wrong_form('{"0": "CT"}')
    numbered = dict(sorted((read_number(number), str(name)) for number, name in names.items()))
    if len(numbered) < len(names) or not all(map(str.strip, numbered.values())):
        raise FieldError(f"must give each channel in {KEY} its own number, and a name")
    return dict(zip(numbered, distinct_channels(numbered.values()), strict=True))


def _are_distinct_numbers(values: Collection[object]) -> bool:
    return len({str(value).strip() for value in values if str(value).strip().isdecimal()}) == len(values)


def _labels(declared: Any) -> tuple[Labels, int]:
    """Parse the "labels" of dataset.json, and return each label's values and the value of the background.

    Both {"1": "spleen"} (Decathlon) and {"spleen": 1, "whole": [1, 2]} (nnU-Net) are accepted.
    """
    declared, _ = read_declared(declared)
    if not isinstance(declared, dict):
        raise _wrong_form('{"background": 0, "liver": 1}')
    labels: dict[str, frozenset[int]] = {}
    backgrounds: set[int] = set()
    for name, numbers in declared.items():
        if isinstance(numbers, str) and name.strip().isdecimal():
            name, numbers = numbers, name
        values = frozenset(map(read_number, _as_list(numbers)))
        if not values or not name.strip():
            raise FieldError('must give each of its "labels" a name and a value')
        if label_name(name) == "background":
            backgrounds |= values
            continue
        name = IGNORE if label_name(name) == IGNORE else name.strip()
        labels[name] = labels.get(name, frozenset()) | values
    ignored = labels.get(IGNORE, frozenset())
    if any(values & ignored for name, values in labels.items() if name != IGNORE):
        raise FieldError('gives "ignore" the value of another label', "give it its own")
    background = max(backgrounds, default=0)
    if len(backgrounds) > 1 or (background and any(background in values for values in labels.values())):
        raise FieldError("gives the background several values, or that of a label", "give it one of its own")
    return {name: frozenset(value or background for value in values) for name, values in labels.items()}, background


def _paths(declared: Any, placeholder: str) -> tuple[PathPattern, ...]:
    """Parse a field of dataset.json that holds a path pattern, a list of patterns, or a mapping from names to patterns.

    `placeholder` says whether the names of a mapping are channels or labels.
    """
    by_name = declared if isinstance(declared, dict) and declared else {"": declared}
    patterns = []
    for name, given in by_name.items():
        texts = _as_list(given)
        if not texts or not all(isinstance(text, str) for text in texts):
            raise _wrong_form(f'a pattern, a list of patterns, or {{"{placeholder.upper()}": PATTERN}}')
        try:
            patterns += [PathPattern.parse(text, {placeholder: name.strip()} if name.strip() else {}) for text in texts]
        except PatternError as error:
            raise FieldError(f"has a {KEY} that {error.cause}", error.remedy) from None
    if len({placeholder in pattern.placeholders for pattern in patterns}) > 1:
        raise FieldError(f"gives a {placeholder} in only some patterns of {KEY}", "give it in all of them")
    return tuple(patterns)


def _by_label(declared: Any) -> dict[str, Any]:
    if not isinstance(declared, dict):
        return {"": declared}
    if not all(map(str.strip, declared)):
        raise _wrong_form('"WORDS" or as {"LABEL": "WORDS"}')
    return {label.strip(): words for label, words in declared.items()}


def _level(declared: Any) -> int:
    if not re.fullmatch(r"0|[1-9]\d?", str(declared)):
        raise _wrong_form("a level of folders, such as 1 for those beside it, or 0 for none")
    return int(declared)


def _cell_values(declared: Any) -> dict[str, dict[str, str]]:
    """Parse the "cellValues" of dataset.json, which say what class a cell in the table of labels stands for.

    {"-1": "0"} applies to all columns, and {"Edema": {"-1": null}} to one. The result maps a column, or "" for all
    columns, to the class of each cell. A null becomes "", which means that the class is unknown.
    """
    form = '{"CELL": "CLASS"} or as {"COLUMN": {"CELL": "CLASS"}}'
    if not isinstance(declared, dict):
        raise _wrong_form(form)
    by_column = {column: cells for column, cells in declared.items() if isinstance(cells, dict)}
    by_column[""] = {cell: name for cell, name in declared.items() if not isinstance(name, dict)}
    if any(isinstance(name, list | dict) for cells in by_column.values() for name in cells.values()):
        raise _wrong_form(form)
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
        raise FieldError(f"has a {KEY} that cannot be read", f"use one of {', '.join(ENDINGS)}")
    return ending


def _targets(declared: Any) -> tuple[str, ...]:
    # Datasets that were only segmented may use the key for something else, so other forms are no error.
    names = [declared] if isinstance(declared, str) else declared
    return tuple(name for name in names if isinstance(name, str)) if isinstance(names, list | dict) else ()


def _patients(declared: Any) -> dict[str, str]:
    form = '{"CASE": "PATIENT"}, with one patient for each case'
    if type(declared) is int:  # their number, which assigns no case
        return {}
    if not isinstance(declared, dict):
        raise _wrong_form(form)
    patients: dict[str, str] = {}
    for case, given in declared.items():
        patient = normal_name(str(given).strip())
        if type(given) not in (str, int) or not patient or patients.get(normal_name(case), patient) != patient:
            raise _wrong_form(form)
        patients[normal_name(case)] = patient
    return patients


def _pattern(declared: Any) -> str:
    form = 'a regular expression, such as "^(P[0-9]+)"'
    if not isinstance(declared, str):
        raise _wrong_form(form)
    try:
        check_pattern(declared)
    except PatientPatternError as error:
        raise _wrong_form(f"{form}, without lookahead, lookbehind or backreferences") from error
    return declared


_Text = Annotated[StrictStr, Field(pattern=r"\S")]

Number = Annotated[int, PlainValidator(read_number)]
Numbers = Annotated[tuple[Number, ...], BeforeValidator(_as_list)]
Names = Annotated[tuple[Annotated[str, PlainValidator(_name)], ...], BeforeValidator(_as_list)]
NamesByLabel = Annotated[dict[str, Names], BeforeValidator(_by_label)]
LabelNames = Annotated[tuple[StrictStr, ...], _expecting("a list of label names")]
Flag = Annotated[StrictBool, _expecting("true or false")]
FlagsByColumn = Annotated[
    dict[Annotated[_Text, AfterValidator(class_name)], StrictBool], _expecting('{"COLUMN": true} or {"COLUMN": false}')
]
Column = Annotated[_Text, _expecting("the name of a column")]
Channel = Annotated[_Text, AfterValidator(plain_channel), _expecting('the name of a channel, such as "t2w"')]
Channels = Annotated[dict[int, str], PlainValidator(_channels)]
LabelValues = Annotated[Labels, PlainValidator(lambda declared: _labels(declared)[0])]
Background = Annotated[int, PlainValidator(lambda declared: _labels(declared)[1])]
Ending = Annotated[str, PlainValidator(_ending)]
Patients = Annotated[dict[str, str], PlainValidator(_patients)]
Expression = Annotated[str, PlainValidator(_pattern)]
Level = Annotated[int, PlainValidator(_level)]
Targets = Annotated[tuple[str, ...], PlainValidator(_targets)]
CellValues = Annotated[dict[str, dict[str, str]], PlainValidator(_cell_values)]
ScanPaths = Annotated[tuple[PathPattern, ...], PlainValidator(lambda declared: _paths(declared, CHANNEL))]
MaskPaths = Annotated[tuple[PathPattern, ...], PlainValidator(lambda declared: _paths(declared, LABEL))]
