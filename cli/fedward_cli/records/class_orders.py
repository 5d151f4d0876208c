"""Record which of a classifier's targets have their classes from the job itself, which then names the positive one."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from fedward_cli.records.preparation import read_configuration
from fedward_cli.records.result import Result
from fedward_protocol.datasets.classes import class_name


def with_own_class_orders(result: Result, out: Path) -> Result:
    """Mark the targets whose classes the local run in `out` has listed. Only an automatic job can leave them out."""
    if result.decision_rule is None or result.fetched:
        return result
    configuration = read_configuration(out)
    if configuration is None:
        # An evaluation takes its classes from the model.
        return result if result.only_tests else with_given_orders(result)
    targets = configuration.given.get("data", {}).get("targets", ())
    return with_given_orders(result, {class_name(target["name"]) for target in targets if target.get("classes")})


def with_given_orders(result: Result, names: Collection[str] | None = None) -> Result:
    """Mark the targets with these names, or else all of them."""
    rule = result.decision_rule
    if rule is None or result.task is None:
        return result
    targets = tuple(
        target.model_copy(update={"is_order_given": True})
        if names is None or class_name(target.name) in names
        else target
        for target in rule.targets
    )
    return result.model_copy(update={result.task.name: rule.model_copy(update={"targets": targets})})
