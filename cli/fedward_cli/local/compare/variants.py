"""The variants of a comparison: the default ones, and those of `--variant` and `--variants`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field, StrictInt, ValidationError

from fedward_cli.errors import InputError
from fedward_cli.jobs.overrides import Override, parse_override
from fedward_protocol.parsing import yaml_text
from fedward_protocol.plan.effects import SplitEffect, fields_where
from fedward_protocol.text import listed

Kind = Literal["federated", "pooled", "alone"]
FEDERATED: Kind = "federated"
POOLED: Kind = "pooled"
ALONE: Kind = "alone"
_KINDS: dict[str, Kind] = {FEDERATED: FEDERATED, POOLED: POOLED, ALONE: ALONE}

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
_OF_ALL_VARIANTS = fields_where(lambda effect: effect.split in (SplitEffect.SITES, SplitEffect.TEST) or effect.outputs)
"""The fields that no variant may change."""
_USUAL_REMEDY = "all variants have the same test patients; use --set"
_REMEDIES = {
    "seed": "use --seeds, or --set seed for the first of them",
    "sites": "all variants have the same sites",
    "data.dataset": "all variants have the same data",
    "data.format": "all variants have the same data",
    "data.testFraction": "all variants have the same test patients; use --test-fraction",
    "data.fold": "all variants have the same test patients; use --folds",
    "data.targets": "all variants predict the same; use --target",
    "data.regions": "all variants predict the same; use --set",
    "evaluation.externalSites": "all variants have the same test patients; use --external-site",
}
_SECTIONS_OF_PATIENTS = ("data", "evaluation")


@dataclass(frozen=True, slots=True)
class Variant:
    """One row of a comparison, or with `ALONE` and without a site, a row for each site.

    Attributes:
        name: the beginning of the names of its runs' folders.
        kind: whether the sites train together, their data are pooled, or one site trains alone.
        site: the site that trains alone: its name, or its rank by the number of patients, 1 for the largest.
            A number below 1 gives the rank as a share of the number of sites, rounded up.
        overrides: its changes of the job's spec.
        title: its name in tables and figures, if that is not `name`.
    """

    name: str
    kind: Kind = FEDERATED
    site: str | int | float | None = None
    overrides: tuple[Override, ...] = ()
    title: str = ""

    @property
    def is_fedavg(self) -> bool:
        """Whether this is the federated training with plain FedAvg, and with no other change."""
        changes = [(each.field, each.value) for each in self.overrides]
        spellings = ([("aggregation.algorithm", "FedAvg")], [("aggregation", {"algorithm": "FedAvg"})])
        return self.kind == FEDERATED and changes in spellings


DEFAULT_VARIANTS = tuple(Variant(name, kind) for name, kind in _KINDS.items())


class _Entry(BaseModel):
    """A variant in a file."""

    model_config = ConfigDict(extra="forbid")

    title: str = ""
    training: Kind | None = None
    site: str | Annotated[StrictInt, Field(ge=1)] | Annotated[float, Field(gt=0, lt=1)] | None = None
    set: dict[str, Any] = {}


def choose_variants(file: Path | None, added: Mapping[str, Sequence[Override]], only: Sequence[str]) -> list[Variant]:
    """Return the variants of a file, or else the default ones, followed by the added ones.

    Args:
        file: a YAML map from each variant's name to its `title`, `training`, `site` and `set`.
        added: the settings of further variants by name. Those of a name that exists already are added to it.
        only: shell patterns of the names to keep; all are kept if there is none.

    Raises:
        InputError: the file, a name or a setting cannot be used, or a pattern fits no variant.
    """
    variants = {each.name: each for each in (_read_variants(file) if file else DEFAULT_VARIANTS)}
    for name, overrides in added.items():
        known = variants.get(name) or Variant(name, _KINDS.get(name, FEDERATED))
        variants[name] = replace(known, overrides=(*known.overrides, *overrides))
    for variant in variants.values():
        _check(variant)
    patterns = [pattern.strip() for each in only for pattern in each.split(",")]
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in variants):
            remedy = f"choose among {listed(variants, 20)}, or add it with --variant NAME:FIELD=VALUE"
            raise InputError(f"--only {pattern}: there is no such variant; {remedy}")
    return [each for name, each in variants.items() if any(fnmatchcase(name, pattern) for pattern in patterns or "*")]


def reference_of(variants: Sequence[Variant]) -> str:
    """Return the name of the variant to subtract from the others: `federated`, or else the first federated training."""
    ranked = sorted(variants, key=lambda each: (each.name != FEDERATED, each.kind != FEDERATED))
    return ranked[0].name


def parse_variants(options: Sequence[str]) -> dict[str, list[Override]]:
    """Read the NAME:FIELD=VALUE options of `--variant`, and return the settings of each name.

    Raises:
        InputError: an option is malformed.
    """
    found: dict[str, list[Override]] = {}
    for option in options:
        name, _, setting = option.partition(":")
        origin = f"--variant {option:.200}"
        if "=" in name or "=" not in setting:
            raise InputError(f"{origin}: must look like --variant fedprox:training.proximal=0.01")
        found.setdefault(name, []).append(parse_override(setting, origin))
    return found


def _read_variants(file: Path) -> list[Variant]:
    try:
        documents = [each for each in yaml_text.load_all(file.read_bytes()) if each is not None]
    except OSError as error:
        raise InputError(f"--variants {file}: {error.strerror}") from error
    except yaml_text.YamlError as error:
        raise InputError(f"--variants {file}: {error}") from error
    if len(documents) != 1 or not (documents[0] and isinstance(documents[0], dict)) or "apiVersion" in documents[0]:
        example = "fedprox: {set: {training.proximal: 0.01}}"
        raise InputError(f"--variants {file}: must have a line for each variant, such as `{example}`")
    return [_variant(name, fields, f"{file}: {name}") for name, fields in documents[0].items()]


def _variant(name: str, fields: object, origin: str) -> Variant:
    try:
        entry = _Entry.model_validate({} if fields is None else fields)
    except ValidationError as error:
        first = error.errors()[0]
        if first["type"] in ("extra_forbidden", "model_type"):
            raise InputError(f"{origin}: may have title, training, site and set; put settings below set") from None
        raise InputError(f"{origin}: {first['loc'][0]}: {first['msg']}") from None
    kind = entry.training or _KINDS.get(name, FEDERATED)
    if entry.site is not None and kind != ALONE:
        raise InputError(f"{origin}: site names the one that trains alone; add `training: alone`")
    overrides = tuple(Override(field, value, f"{origin}: {field}") for field, value in entry.set.items())
    return Variant(name, kind, entry.site, overrides, entry.title)


def _check(variant: Variant) -> None:
    if not _NAME.fullmatch(variant.name):
        raise InputError(f"variant {variant.name!r}: use up to 63 letters, digits, dots and hyphens in its name")
    for override in variant.overrides:
        for field in _OF_ALL_VARIANTS:
            if override.touches(field):
                remedy = _REMEDIES.get(field, _USUAL_REMEDY)
                raise InputError(f"{override.origin}: a variant cannot change {field}: {remedy}")
        if (section := override.keys[-1]) in _SECTIONS_OF_PATIENTS and override.keys == ["spec", section]:
            raise InputError(
                f"{override.origin}: would replace all of {section}, which also says who is tested; "
                f"name each setting as {section}.FIELD"
            )
