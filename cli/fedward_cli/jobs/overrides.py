"""Change fields of a job's spec before it is validated: by `--set`, by a flag, or from Python."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedward_cli.errors import InputError
from fedward_cli.jobs import yaml_text


@dataclass(frozen=True, slots=True)
class Override:
    """A value for one field.

    Attributes:
        field: its path below `spec`, such as `rounds.count` or `privacy.filters[0].maxNorm`.
        value: JSON data, which may also contain tuples, paths and NumPy's numbers.
        origin: what the user wrote, for errors.
    """

    field: str
    value: object
    origin: str


def apply_overrides(job: dict[str, Any], overrides: Iterable[Override | str], folder: Path) -> None:
    """Change a job in place. Weights that this names are in the source's `folder`, or else in the working directory.

    Raises:
        InputError: an override is malformed, or the job has no place for it.
    """
    before = _initial_file(job)
    for override in overrides:
        _apply(job, _parse(override) if isinstance(override, str) else override)
    file = _initial_file(job)
    if file and file != before and not (folder / file).is_file():
        job["spec"]["model"]["initial"]["file"] = str(Path(file).expanduser().absolute())


def _initial_file(job: dict[str, Any]) -> str | None:
    match job:
        case {"spec": {"model": {"initial": {"file": str(file)}}}}:
            return file
    return None


def _parse(option: str) -> Override:
    """Read the FIELD=VALUE of `--set`, whose value is YAML."""
    field, separator, text = option.partition("=")
    if not separator:
        raise _malformed(f"--set {option}")
    try:
        value = next(iter(yaml_text.load_all(text)), None)
    except yaml_text.YamlError as error:
        raise InputError(f"--set {option:.200}: {error}") from error
    return Override(field, value, f"--set {option}")


def _malformed(origin: str) -> InputError:
    return InputError(f'{origin}: must look like "rounds.count=5"')


def _apply(job: dict[str, Any], override: Override) -> None:
    parts = re.split(r"[.\[\]]+", f"spec.{override.field}")
    *parents, last = (int(part) if part.isdecimal() else part for part in parts if part)
    if not 0 < len(parents) < yaml_text.MAX_DEPTH:
        raise _malformed(override.origin)
    value = _plain(override.value, override.origin)
    target: Any = job
    try:
        for key in parents:
            if isinstance(target, dict) and target.get(key) is None:
                target[key] = {}
            target = target[key]
        target[last] = value
    except (KeyError, IndexError, TypeError) as error:
        raise InputError(f"{override.origin}: the job has no such field") from error


def _plain(value: object, origin: str) -> object:
    """Return a copy as JSON data, so that later overrides do not change the caller's lists and maps."""
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, Mapping):
        return {str(key): _plain(each, origin) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(each, origin) for each in value]
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if isinstance(value, float) and not math.isfinite(value):
        raise InputError(f"{origin}: must be a finite number, not {value}")
    return value
