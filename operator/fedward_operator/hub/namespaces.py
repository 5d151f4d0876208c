"""The research namespaces: the only ones in which the hub's operator may read and create the objects of jobs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from fedward_operator import reasons
from fedward_operator.kube.informer import Informer
from fedward_operator.pods import Problem


@dataclass(frozen=True, slots=True)
class ResearchNamespaces:
    """The informers of each research namespace; empty if the operator runs jobs in all namespaces."""

    informers: Mapping[str, Sequence[Informer]] = field(default_factory=dict)

    def obstacle(self, namespace: str) -> Problem | None:
        """Return why no job can run in a namespace, or None if jobs can.

        If there is such a problem, the operator does not watch the namespace, so its caches lack that namespace's
        objects.
        """
        if not self.informers:
            return None
        if namespace not in self.informers:
            text = (
                f"this hub runs no jobs in the namespace {namespace}; apply the job in {' or '.join(self.informers)}, "
                f"or ask the hub's administrator to add {namespace} to the chart's researchNamespaces"
            )
            return Problem(reasons.NAMESPACE_NOT_SERVED, text)
        if refusal := next((each.refusal for each in self.informers[namespace] if each.refusal), None):
            return forbidden(refusal)
        return None


def forbidden(refusal: str) -> Problem:
    """Return the problem to show in a job's status when the API server denies the operator a permission."""
    return Problem(reasons.OPERATOR_FORBIDDEN, f"{refusal}; helm upgrade of the hub restores the operator's rights")
