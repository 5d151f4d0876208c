"""Read the YAML file with the rules that turn DICOM series and structures into channels and labels."""

from __future__ import annotations

import difflib
from pathlib import Path

from pydantic import ValidationError
from pydantic_core import ErrorDetails

from fedward_cli.errors import InputError
from fedward_import.importing.rules import Rules, SeriesFilter, SeriesRule
from fedward_protocol.parsing.yaml_text import MAX_NBYTES, YamlError, load_all


def load_rules(path: Path) -> Rules:
    """Read and validate a YAML file with the rules that turn DICOM series and structures into channels and labels.

    Raises:
        InputError: with each field that is wrong.
    """
    try:
        with path.open("rb") as file:
            documents = [each for each in load_all(file.read(MAX_NBYTES + 1)) if each is not None]
    except OSError as error:
        raise InputError(f"{path}: {error.strerror}; `fedward data import --dry-run` drafts rules") from None
    except YamlError as error:
        raise InputError(f"{path}: {error}") from None
    if len(documents) != 1 or not isinstance(documents[0], dict):
        raise InputError(f"{path}: expected one map with channels and labels, as `data import --dry-run` drafts it")
    try:
        return Rules.model_validate(documents[0])
    except ValidationError as error:
        raise InputError(*(f"{path}: {_explain(each)}" for each in error.errors())) from None


def _explain(error: ErrorDetails) -> str:
    place = [str(part) for part in error["loc"]]
    message = error["msg"].removeprefix("Value error, ")
    if error["type"] == "extra_forbidden":
        models: dict[str, type[Rules | SeriesFilter]] = {"channels": SeriesRule, "drawings": SeriesFilter}
        known = [str(field.alias) for field in models.get(place[0], Rules).model_fields.values()]
        message = f"there is no such field; use {', '.join(difflib.get_close_matches(place[-1], known, 1) or known)}"
    elif error["type"] == "model_type":
        message = "give conditions on the series, such as {modality: CT}"
    elif error["type"] == "dict_type":
        message = "give a map, with NAME: VALUE for each entry"
    return f"{'.'.join(place)}: {message}" if place else message
