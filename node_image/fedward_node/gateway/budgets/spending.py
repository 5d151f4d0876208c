"""What each dataset has spent of its privacy budgets, for the gateway's metrics."""

from __future__ import annotations

import contextlib
from pathlib import Path

from pydantic import TypeAdapter

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.metrics import Budgets, Metrics
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.privacy.loss import DEFAULT_DELTA

_BY_DATASET = TypeAdapter(dict[str, Budgets])


class Spending:
    """Exports each dataset's spent ε and its budgets to Prometheus, reading the ledger at each scrape.

    Computing the ε needs the budget's δ and the datasets that share the budget, which only job tokens carry. Those of
    the latest token are stored in a file, so that the metrics stay the same after a restart. The file enforces nothing,
    so it is no error if it is lost or cannot be written.
    """

    def __init__(self, state: Path, metrics: Metrics) -> None:
        self._ledger = Ledger(state / "ledger.db")
        self._metrics = metrics
        self._path = state / "budgets.json"
        self._budgets: dict[str, Budgets] = {}
        with contextlib.suppress(OSError, ValueError):
            self._budgets = _BY_DATASET.validate_json(self._path.read_bytes())
        metrics.watch_ledger(self._show)

    def remember(self, token: JobToken) -> None:
        """Store the token's budgets for its dataset and for all datasets in `same_patients`."""
        group = {token.dataset, *token.same_patients}
        budgets = dict(self._budgets)  # a scrape may be reading it
        for dataset in group:
            budgets[dataset] = Budgets(dataset, token.budget, token.patient_budget, tuple(sorted(group - {dataset})))
        if budgets != self._budgets:
            self._budgets = budgets
            with contextlib.suppress(OSError):
                write_file(self._path, _BY_DATASET.dump_json(budgets))

    def _show(self) -> None:
        known = {dataset: Budgets(dataset) for dataset in self._ledger.datasets()} | self._budgets
        for dataset, budgets in known.items():
            others = budgets.same_patients
            epsilon = self._ledger.spent(dataset, budgets.budget.delta if budgets.budget else DEFAULT_DELTA, others)
            is_unbounded = self._ledger.has_unbounded_updates(dataset, others)
            reported = self._ledger.reported(dataset, others, budgets.patient_budget)
            self._metrics.show_spent(dataset, epsilon, None if is_unbounded else reported)
            self._metrics.show_budget(budgets)
