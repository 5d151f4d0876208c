"""Parse the options that `data check` and `data split` share."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from pydantic import ValidationError

from fedward_cli.errors import InputError
from fedward_imaging.datasets import PatientPatternError, check_pattern
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.plan import Data

Progress = Callable[[str, int], None]
"""A callback that receives a task's title and total number of steps. Any thread may call it, once for each step."""


def no_progress(_title: str, _total: int) -> None:
    """Ignore a progress update."""


def wanted_targets(options: Sequence[str]) -> Wanted:
    """Parse the `--target` options. A target that lists no classes takes them from the dataset."""
    if not all(map(str.strip, options)):
        raise InputError("--target needs the name of a column of labels.csv, such as diagnosis")
    return dict({class_name(name): (name, classes) for name, classes in map(parse_target, options)}.values())


def parse_target(option: str) -> tuple[str, tuple[str, ...]]:
    """Parse COLUMN or COLUMN=CLASS,CLASS."""
    name, has_classes, listed = (part.strip() for part in option.partition("="))
    classes = tuple(each.strip() for each in listed.split(",")) if has_classes else ()
    if not name or (has_classes and (len(classes) < 2 or not all(classes))):
        raise InputError(f"--target {option}: write it as diagnosis, or as diagnosis=benign,malignant")
    return name, classes


def data_section(
    layout: str, patient_pattern: str | None, lesion: str | None = None, class_level: str | None = None
) -> Data:
    """Build a job's `data` section from the options of the same names and `--format`, or raise an InputError."""
    if layout == "files":
        raise InputError("--format files: only its training program can read such a dataset; choose another format")
    try:
        if patient_pattern:
            check_pattern(patient_pattern)
        fields = {"dataset": "local", "format": layout, "patientPattern": patient_pattern, "lesion": lesion}
        return Data.model_validate(fields | {"classLevel": class_level})
    except PatientPatternError as error:
        raise InputError(f"--patient-pattern {error}") from None
    except ValidationError as error:
        first = error.errors()[0]
        options = {"format": "--format", "lesion": "--lesion", "classLevel": "--class-level"}
        option = options.get(str(first["loc"][0]), "--patient-pattern")
        raise InputError(f"{option}: {first['msg']}") from None
