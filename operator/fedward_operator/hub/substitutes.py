"""Refuse a new job whose result would not be what it asks for. The hub and the command line both apply this."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from fedward_autoconfig.initial_weights import unknown_channels
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_autoconfig.tasks import rules_of
from fedward_operator.hub.planning import FieldError, UnresolvableError
from fedward_operator.hub.split_choice import split_conflicts
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.utility import filter_conflict


def check_substitutes(given: Mapping[str, Any], plan: Plan, earlier: EarlierModel | None) -> None:
    """Check a plan that no job has begun with.

    Args:
        given: the job's spec as camelCase JSON, before `model.auto` was replaced.
        plan: the job's resolved plan.
        earlier: the model of `model.initial`; None if there is none, or nothing is known about it.

    Raises:
        UnresolvableError: the job would misread or discard `model.initial`, score patients who have trained it, or
            filter a linear head so that it learns nothing.
    """
    findings = [FieldError(("spec", "model", "initial"), text) for text in _initial_conflicts(given, plan, earlier)]
    if text := filter_conflict(plan, plan.privacy.filters):
        remedy = "remove the filter, and protect the patients with training.differentialPrivacy"
        findings.append(FieldError(("spec", "privacy", "filters"), f"{text}; {remedy}"))
    if findings:
        raise UnresolvableError(*findings)


def _initial_conflicts(given: Mapping[str, Any], plan: Plan, earlier: EarlierModel | None) -> Iterator[str]:
    task = plan.model.built_in_task
    if task is None or plan.model.initial is None:
        return
    yield from rules_of(task).initial_conflicts(plan, earlier)
    is_known = earlier is not None and earlier.plan.model.is_built_in
    has_chosen_channels = "auto" in given.get("model", {}) and not given["data"].get("modalities")
    if has_chosen_channels and not is_known:
        yield from unknown_channels(plan)
    yield from split_conflicts(plan, earlier)
