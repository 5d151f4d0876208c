"""Name what the rows of a comparison differ in besides their own fields, from the plans that were trained."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from fedward_cli.local.compare.variants import ALONE, FEDERATED, Variant, reference_of
from fedward_cli.report.paired.scores import Trained
from fedward_cli.report.settings import settings_of
from fedward_protocol.plan.effects import effect_of
from fedward_protocol.text import listed

_ALGORITHM = "aggregation.algorithm"
_NETWORK = "model.network.name"
_MAX_VALUE_LENGTH = 20


@dataclass(frozen=True, slots=True)
class _Row:
    """A variant, and the settings of one of its runs."""

    variant: Variant
    settings: Mapping[str, str]


def further_changes(variants: Sequence[Variant], runs: Sequence[Trained]) -> Iterator[str]:
    """Yield a note for each row that differs from the reference in more than the fields that either of them sets.

    Args:
        variants: The rows of the comparison.
        runs: Their completed runs.
    """
    by_name = {each.name: each for each in variants}
    rows: dict[str, _Row] = {}
    for run in runs:
        if settings := settings_of(run):
            row = _Row(by_name[run.variant], settings)
            if fields := _further_fields(row, first := rows.setdefault(run.variant, row)):
                yield f"The run ({run}) differs from that row's first seed in {_with_values(fields, row, first)}."
    reference = rows.pop(reference_of(variants), None)
    if reference is None:
        return
    alone: dict[str, list[str]] = {}
    for name, row in rows.items():
        fields = _further_fields(row, reference)
        if fields and row.variant.kind == ALONE:
            alone[name] = fields
        elif fields:
            changes = _with_values(fields, row, reference)
            advice = _fair_reference(row, list(rows.values())) if _ALGORITHM in fields else ""
            yield f"The variant {name} also differs from {reference.variant.name} in {changes}.{advice}"
    if alone:
        fields = sorted(set[str]().union(*alone.values()))
        yield (
            f"A site alone ({listed(alone, 3)}) also differs from {reference.variant.name} in some or all of "
            f"{', '.join(fields)}."
        )


def _further_fields(row: _Row, reference: _Row) -> list[str]:
    """Return the fields in which two runs differ although neither variant sets them."""
    overrides = (*row.variant.overrides, *reference.variant.overrides)
    differing = {
        _whole_feature(field, row, reference)
        for field in {*row.settings, *reference.settings}
        if row.settings.get(field) != reference.settings.get(field) and effect_of(field).method
    }
    return sorted(field for field in differing if not any(each.touches(field) for each in overrides))


def _whole_feature(field: str, *rows: _Row) -> str:
    """Return the feature of which a field is a part, such as the augmentation, if a run lacks it; else the field."""
    feature = ".".join(field.split(".")[:2])
    return field if all(_has_parts(row, feature) for row in rows) else feature


def _has_parts(row: _Row, feature: str) -> bool:
    return any(field.startswith(f"{feature}.") for field in row.settings)


def _with_values(fields: Sequence[str], row: _Row, reference: _Row) -> str:
    """List fields with their two values. Beside another network these say little, so only its name is given."""
    has_same_network = _value(row, _NETWORK) == _value(reference, _NETWORK)
    shown = []
    for field in sorted(fields, key=lambda field: field != _NETWORK):
        own, usual = _value(row, field), _value(reference, field)
        is_short = max(len(own), len(usual)) <= _MAX_VALUE_LENGTH
        has_values = is_short and (has_same_network or field == _NETWORK)
        shown.append(f"{field} ({own} instead of {usual})" if has_values else field)
    return ", ".join(shown)


def _value(row: _Row, field: str) -> str:
    return row.settings.get(field, "set" if _has_parts(row, field) else "unset")


def _fair_reference(row: _Row, others: Sequence[_Row]) -> str:
    """Return how to compare FedProx or FedBN with FedAvg, from which they derive; nothing for another method."""
    is_derived = any(each.touches("training.proximal") or each.touches("model.local") for each in row.variant.overrides)
    if not is_derived or row.variant.kind != FEDERATED or row.settings[_ALGORITHM] != "FedAvg":
        return ""
    options = f"--variant fedavg:{_ALGORITHM}=FedAvg --only fedavg,{row.variant.name}"
    for other in others:
        if other.variant.is_fedavg:
            options = f"--only {other.variant.name},{row.variant.name}"
    return f" As published, it has no momentum, so its fair reference is FedAvg: repeat the command with `{options}`."
