"""Combine the privacy rules of a policy with those of one of its datasets.

A dataset inherits each rule that it does not write out. The API server stores defaults as if they had been written, so
where a dataset's value equals the default, the stricter of the two values holds.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from typing import Any, TypeVar

from pydantic import BaseModel

from fedward_protocol.plan import Exclude, Filter

_Rules = TypeVar("_Rules", bound=BaseModel)

_STRICTER: Mapping[str, Callable[[Any, Any], Any]] = {
    "clip": min,
    "colluding_sites": max,
    "delta": min,
    "epsilon1": min,
    "epsilon2": min,
    "epsilon3": min,
    "intervals": min,
    "keep": min,
    "threshold": max,
    "train_alone": min,
}
"""The function that chooses the stricter of two values, for each field that has a default."""


def inherit(general: _Rules, own: BaseModel) -> _Rules:
    """Return the policy's rules `general` with the changes that a dataset's `own` rules make.

    Applying the same changes to the result leaves it as it is.
    """
    values = {
        name: _in_force(name, getattr(general, name), getattr(own, name), field.default)
        for name, field in type(own).model_fields.items()
    }
    return general.model_copy(update=values)


def _in_force(name: str, general: Any, own: Any, default: Any) -> Any:
    # Leaving out the subgroups of an evaluation forbids them all, which is the stricter value.
    if general is None or name == "subgroups":
        return own
    if own is None:
        return general
    if name == "required_filters":
        return _filters_in_force(general, own)
    if isinstance(own, BaseModel):
        return inherit(general, own)
    return _STRICTER[name](general, own) if own == default else own


def _filters_in_force(general: Sequence[Filter], own: Sequence[Filter]) -> tuple[Filter, ...]:
    """Return a dataset's filters together with those of the policy that it does not write out.

    An inherited filter runs as late as the policy's order allows. An empty list turns all filters off, because it can
    have no other purpose.
    """
    if not own:
        return ()
    unmatched = dict(enumerate(own))
    places = [[each] for each in own] + [[]]
    place = len(own)
    for rule in reversed(general):
        matches = [index for index, each in unmatched.items() if _replaces(each, rule, general, own)]
        if matches:
            place = matches[-1]
            places[place] = [inherit(rule, unmatched.pop(place))]
        else:
            places[place].insert(0, rule)
    return tuple(chain.from_iterable(places))


def _replaces(written: Filter, rule: Filter, general: Sequence[Filter], own: Sequence[Filter]) -> bool:
    """Return whether a filter that a dataset has written out clearly stands for the policy's `rule`."""
    is_only_one = all(sum(each.name == rule.name for each in filters) == 1 for filters in (general, own))
    # Excluding further tensors does not release those that the policy excludes.
    if is_only_one and not isinstance(rule, Exclude):
        return written.name == rule.name
    return written == rule
