"""Record which of a classifier's targets have their classes from the job itself, which then names the positive one."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from fedward_cli.records.preparation import read_configuration
from fedward_cli.records.result import Result
from fedward_protocol.datasets.classes import class_name


def with_own_class_orders(result: Result, out: Path) -> Result:
    """Mark the targets whose classes the local run in `out` has listed, if its result does not record that."""
    rule = result.decision_rule
    if rule is None or result.fetched or any(target.is_order_given is not None for target in rule.targets):
        return result
    if result.only_tests or (result.network and result.network.has_initial_weights):
        return result  # the classes may be those of the earlier model
    configuration = read_configuration(out)
    return with_given_orders(result, listed_targets(configuration.given) if configuration else None)


def listed_targets(spec: Mapping[str, Any]) -> set[str]:
    """Return the targets for which a job's spec lists the classes."""
    return {class_name(target["name"]) for target in spec.get("data", {}).get("targets", ()) if target.get("classes")}


def with_given_orders(result: Result, names: Collection[str] | None = None) -> Result:
    """Mark the targets with these names, or else all of them."""
    rule = result.decision_rule
    if rule is None or result.task is None:
        return result
    targets = tuple(
        target.model_copy(update={"is_order_given": names is None or class_name(target.name) in names})
        for target in rule.targets
    )
    return result.model_copy(update={result.task.name: rule.model_copy(update={"targets": targets})})
