"""Evaluate Kubernetes's label selectors."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_operator.manifests import Manifest


def matches(selector: Manifest, labels: Mapping[str, str]) -> bool:
    """Return whether a selector matches an object's labels. An empty selector matches every object."""
    return all(holds(each, labels) for each in requirements(selector))


def requirements(selector: Manifest) -> list[Manifest]:
    """List a selector's `matchExpressions`, with its `matchLabels` in the same form."""
    labels = selector.get("matchLabels") or {}
    equalities = [{"key": key, "operator": "In", "values": [value]} for key, value in labels.items()]
    return [*equalities, *(selector.get("matchExpressions") or ())]


def holds(requirement: Manifest, labels: Mapping[str, str]) -> bool:
    """Return whether labels meet one requirement. A requirement with an unknown operator counts as met."""
    key = requirement["key"]
    match requirement["operator"]:
        case "In":
            return labels.get(key) in requirement["values"]
        case "NotIn":
            return labels.get(key) not in requirement["values"]
        case "Exists":
            return key in labels
        case "DoesNotExist":
            return key not in labels
        case _:
            return True
