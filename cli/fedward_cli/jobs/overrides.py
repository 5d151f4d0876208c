"""Change fields of a job's spec before it is validated: by `--set`, by a flag, or from Python."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedward_cli.errors import InputError
from fedward_protocol.parsing import yaml_text


@dataclass(frozen=True, slots=True)
class Override:
    """A value for one field.

    Attributes:
        field: The field's path below `spec`, such as `rounds.count` or `privacy.filters[0].maxNorm`.
        value: JSON data, which may also contain tuples, paths and NumPy's numbers.
        origin: What the user wrote, for errors.
    """

    field: str
    value: object
    origin: str

    @property
    def keys(self) -> list[str | int]:
        """The names and positions that lead from the job to the field."""
        parts = re.split(r"[.\[\]]+", f"spec.{self.field}")
        return [int(part) if part.isdecimal() else part for part in parts if part]

    def touches(self, field: str) -> bool:
        """Return whether this override sets a field, a part of it, or a section that has it among its values."""
        own, other = self.keys, Override(field, None, "").keys
        value = self.value
        for key in other[len(own) :]:
            if not (isinstance(value, Mapping) and key in value):
                return False
            value = value[key]
        return own[: len(other)] == other[: len(own)]


def apply_overrides(job: dict[str, Any], overrides: Iterable[Override | str], folder: Path) -> list[Override]:
    """Apply overrides to a FederatedJob document in place.

    An overridden `model.initial.file` is looked up in `folder`, and then in the working directory.

    Returns:
        The overrides, with those in text parsed.

    Raises:
        InputError: an override is malformed, or the job has no place for it.
    """
    before = _initial_file(job)
    parsed = [parse_override(each, f"--set {each:.200}") if isinstance(each, str) else each for each in overrides]
    for override in parsed:
        _apply(job, override)
    file = _initial_file(job)
    if file and file != before and not (folder / file).is_file():
        job["spec"]["model"]["initial"]["file"] = str(Path(file).expanduser().absolute())
    return parsed


def origin_of(error: Mapping[str, Any], job: Mapping[str, Any], applied: Sequence[Override]) -> str | None:
    """Return the `origin` of the last override that set the field of a validation error, or None if none did."""
    keys: list[str | int] = []
    value: Any = job
    for key in error["loc"]:
        with suppress(LookupError, TypeError):  # a missing field, or the name of a union's member
            value = value[key]
            keys.append(key)
    if error["type"] == "union_tag_invalid":
        keys.append(error["ctx"]["discriminator"].strip("'"))
    # An override also creates the maps above its field.
    is_no_map = error["type"] == "extra_forbidden" or error["type"].endswith("_type")
    for override in reversed(applied):
        has_set_it = keys[: len(override.keys)] == override.keys
        leads_through_it = override.keys[: len(keys)] == keys
        if has_set_it or (is_no_map and leads_through_it):
            return override.origin
    return None


def _initial_file(job: dict[str, Any]) -> str | None:
    match job:
        case {"spec": {"model": {"initial": {"file": str(file)}}}}:
            return file
    return None


def parse_override(option: str, origin: str) -> Override:
    """Read a FIELD=VALUE as that of `--set`, whose value is YAML.

    Raises:
        InputError: it is malformed. The message starts with `origin`.
    """
    field, separator, text = option.partition("=")
    if not separator:
        raise _malformed(origin)
    try:
        value = next(iter(yaml_text.load_all(text)), None)
    except yaml_text.YamlError as error:
        raise InputError(f"{origin}: {error}") from error
    return Override(field, value, origin)


def _malformed(origin: str) -> InputError:
    return InputError(f'{origin}: must look like "rounds.count=5"')


def _apply(job: dict[str, Any], override: Override) -> None:
    *parents, last = override.keys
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
