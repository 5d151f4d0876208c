"""Apply a variant to the plan with which its comparison has begun.

That plan may stem from another release, from other free GPU memory, or from a day without pretrained weights. A variant
that was planned by itself would then differ from it in more than its own fields. Only the configuration rules define
what depends on a field. So they plan the job with and without the variant, and the difference between these two
results is applied to the begun plan, as in a three-way merge.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import deepcopy
from dataclasses import replace
from typing import Any

from pydantic import ValidationError

from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.training.methods import wants_plain_mean
from fedward_cli.errors import InputError
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.records import Choice, Configuration
from fedward_operator.hub.planning import given_fields

_Keys = tuple[str, ...]

_NETWORK = ("model.network.name", "model.network.pretrained", "model.network.args.trained_blocks")
_LENGTH = ("training.localEpochs", "training.localSteps", "rounds.count")
_STAGES = ("filters", "kernel_size", "strides", "upsample_kernel_size", "deep_supr_num")
_TAKEN_TOGETHER = {
    "aggregation.algorithm": ("aggregation",),
    "training.optimizer.name": ("training.optimizer",),
    "training.localEpochs": _LENGTH,
    "training.localSteps": _LENGTH,
    "training.patch": ("training.batchSize", *(f"model.network.args.{name}" for name in _STAGES)),
}
"""For a changed field, the values of the begun plan that would mean something else beside it."""


def applied_to(begun: Configuration, replanned: Configuration, variant: JobFile) -> JobFile:
    """Return a variant with the settings of a begun run, except its own fields and those that depend on them.

    A variant that needs another recipe, or that cannot work with the begun run's settings, is returned unchanged.

    Args:
        begun: The stored configuration of the run.
        replanned: The configuration that the run's job would get now.
        variant: The variant's job, configured by itself.
    """
    own = variant.configuration
    if own is None or begun.spec == replanned.spec or _recipe(own) != _recipe(replanned):
        return variant
    changed = _changed_fields(replanned, own)
    if _network(begun) != _network(own) and any(keys[0] == "model" for keys in changed):
        return variant  # arguments and names of tensors suit only one network
    spec = deepcopy(begun.spec)
    for keys in changed:
        _copy_field(keys, own.spec, spec)

    new = {each.field: each for each in own.choices if _sets_any(each, changed) or each not in replanned.choices}
    kept = [each for each in begun.choices if not _sets_any(each, changed) and each.field not in new]
    merged = {"spec": spec, "choices": (*kept, *new.values()), "lacks_weights": begun.lacks_weights}
    unplanned = {name: value for name, value in given_fields(variant.job.spec).items() if name not in own.spec}
    try:
        applied = variant.with_spec(unplanned | spec)
        applied.plan()
    except (ValidationError, InputError):
        return variant
    return replace(applied, configuration=own.model_copy(update=merged), is_full_by_default=False)


def _recipe(configuration: Configuration) -> tuple[object, ...]:
    """Return what two jobs must share to have one plan. A private job must take no value that depends on masks."""
    given = Draft(configuration.given, "quick")
    start = (given.get("model.auto"), given.get("model.initial"))
    return start, given.is_private, given.has_noise, _network(configuration)


def _network(configuration: Configuration) -> list[object]:
    return [Draft(configuration.spec, "quick").get(field) for field in _NETWORK]


def _changed_fields(reference: Configuration, variant: Configuration) -> list[_Keys]:
    """Return the fields that a variant sets, and those that depend on them."""
    changed = [*_differences(reference.given, variant.given), *_differences(reference.spec, variant.spec)]
    together = [field for keys in changed for field in _TAKEN_TOGETHER.get(".".join(keys), ())]
    if wants_plain_mean(Draft(reference.given, "quick")) != wants_plain_mean(Draft(variant.given, "quick")):
        together.append("aggregation")  # the begun plan may have a momentum that the rules would no longer choose
    return [*changed, *(tuple(field.split(".")) for field in together)]


def _differences(first: Mapping[str, Any], second: Mapping[str, Any]) -> list[_Keys]:
    before = dict(_leaves(first))
    after = dict(_leaves(second))
    return [keys for keys in after | before if before.get(keys) != after.get(keys)]


def _leaves(value: Any, keys: _Keys = ()) -> Iterator[tuple[_Keys, Any]]:
    """Yield each single value with its keys. An empty map within a section counts, as it turns a feature on."""
    if isinstance(value, Mapping) and (value or len(keys) <= 1):
        for key, inner in value.items():
            yield from _leaves(inner, (*keys, key))
    else:
        yield keys, value


def _copy_field(keys: _Keys, source: Mapping[str, Any], target: dict[str, Any]) -> None:
    """Give a field of `target` the value that it has in `source`, or remove it if it has none there."""
    key = keys[0]
    if len(keys) > 1 and isinstance(target.setdefault(key, {}), dict) and isinstance(source.get(key, {}), dict):
        _copy_field(keys[1:], source.get(key, {}), target[key])
        if not target[key] and key not in source:
            del target[key]
    elif key in source:
        target[key] = deepcopy(source[key])
    else:
        target.pop(key, None)


def _sets_any(choice: Choice, fields: list[_Keys]) -> bool:
    chosen = _leaves(choice.value, tuple(choice.field.split(".")))
    return any(keys[: len(field)] == field for keys, _ in chosen for field in fields)
