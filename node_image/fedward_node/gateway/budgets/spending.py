"""What each dataset has spent of its privacy budgets, for the gateway's metrics."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.metrics import Metrics
from fedward_protocol.privacy.loss import DEFAULT_DELTA
from fedward_protocol.site_events import DatasetBudgets


def show_spending(ledger: Ledger, in_policy: Mapping[str, DatasetBudgets], metrics: Metrics) -> None:
    """Export the spent ε and the budgets of each dataset in the ledger or the policy.

    The ε depends on the budget's δ and on the datasets that share the budget, so it follows a change of the policy.
    """
    for dataset in sorted({*ledger.datasets(), *in_policy}):
        budgets = in_policy.get(dataset, DatasetBudgets())
        others = budgets.same_patients
        epsilon = ledger.spent(dataset, budgets.budget.delta if budgets.budget else DEFAULT_DELTA, others)
        is_unbounded = ledger.has_unbounded_updates(dataset, others)
        reported = ledger.reported(dataset, others, budgets.patient_budget)
        metrics.show_spent(dataset, epsilon, None if is_unbounded else reported)
        metrics.show_budget(dataset, budgets)
