"""Record each change of the site's policy, and keep a renamed dataset from getting a new privacy budget."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import sealed_records
from fedward_node.gateway.budgets.ledger import Ledger, Note
from fedward_node.gateway.integrity.continuity import SETTLE, count_rounds, find_uncharged
from fedward_node.gateway.storage.erasure import Append
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.site_events import DatasetBudgets


class Policies:
    """Stores the site's latest policy, and the order in which datasets were added to it.

    A privacy budget belongs to a dataset's name. If a name is removed after it has spent some budget, any dataset
    that was added later may be the same one, renamed. Jobs under a budget cannot use these later datasets until an
    administrator has stated whether that is so.
    """

    def __init__(self, state: Path) -> None:
        self._path = state / "policy.json"
        self._ledger = Ledger(state / "ledger.db")

    def last(self) -> dict[str, Any] | None:
        """Return the policy as it was last written to the audit log; None if it never was."""
        return json.loads(self._path.read_text()) if self._path.exists() else None

    def record(self, facts: Mapping[str, JsonValue], append: Append) -> None:
        """Write the policy to the audit log, unless it is the same as the last."""
        is_new = facts != self.last()
        if is_new:
            append("policy", facts)
        order = self._order()
        following = max(order.values(), default=0) + 1
        self._ledger.set_note(Note.DATASETS, dict.fromkeys(_datasets(facts), following) | order)
        if is_new:
            write_file(self._path, json.dumps(facts))

    def offered(self) -> set[str] | None:
        """Return the names of the policy's datasets; None if no policy was recorded."""
        facts = self.last()
        return None if facts is None else _datasets(facts)

    def budgets(self) -> dict[str, DatasetBudgets]:
        """Return the privacy budgets of the recorded policy, by dataset."""
        recorded = (self.last() or {}).get("budgets", {})
        return {dataset: DatasetBudgets.model_validate(each) for dataset, each in recorded.items()}

    def removed(self) -> dict[str, list[str]]:
        """Map each dataset that left the policy after spending privacy budget to the datasets added after it.

        Any of those could be the removed dataset under a new name. A dataset is no longer listed once an
        administrator has stated its new name, or that it has none.
        """
        offered, order = self.offered(), self._order()
        if offered is None or order.keys() <= offered:
            return {}
        gone = (name for name in self._ledger.datasets() if name in order and name not in offered)
        later = {name: sorted(each for each in offered if order.get(each, 0) > order[name]) for name in gone}
        return {name: others for name, others in later.items() if others}

    def check(self, token: JobToken) -> None:
        """Refuse a job if its dataset may be a renamed one whose spent privacy budget has not been carried over.

        A job whose dataset is not in the recorded policy yet is refused too.

        Raises:
            RefusedError: AUDIT_FAILED, after which a trainer tries again.
        """
        offered = self.offered()
        if offered is not None and token.dataset not in offered:
            raise RefusedError(Reason.AUDIT_FAILED, f"no recorded policy has the dataset {token.dataset} yet")
        if doubt := self.doubt_about({token.dataset, *token.same_patients}):
            raise RefusedError(Reason.AUDIT_FAILED, doubt)

    def doubt_about(self, datasets: set[str]) -> str | None:
        """Explain that one of these datasets may have spent budget under an earlier name; None if none may."""
        for name, others in self.removed().items():
            if datasets.intersection(others):
                return explain_removal(name, others)
        return None

    def remember(self, names: Iterable[str]) -> None:
        """Record dataset names that only a lost ledger knew, as if they had been added before all current datasets.

        Any current dataset is then treated as possibly being one of them under a new name.
        """
        self._ledger.set_note(Note.DATASETS, dict.fromkeys(names, 0) | self._order())

    def settle(self, name: str, successor: str | None) -> None:
        """Resolve a dataset's removal from the policy: add its spent privacy budget to its new name, `successor`.

        A `successor` of None states that the site no longer offers these patients under any name.
        """
        if successor is not None:
            self._ledger.rename(name, successor)
        self._ledger.set_note(Note.DATASETS, {each: place for each, place in self._order().items() if each != name})

    def _order(self) -> dict[str, int]:
        return self._ledger.note(Note.DATASETS) or {}


def charge_missing(state: Path, logs: Sequence[Path]) -> dict[str, JsonValue]:
    """Add to the privacy ledger what these audit logs record as sent and the ledger lacks.

    Return the number of added rounds for each dataset.
    """
    ledger = Ledger(state / "ledger.db")
    missing = find_uncharged(ledger, chain.from_iterable(map(sealed_records, logs)))
    Policies(state).remember(each.dataset for each in missing)
    ledger.charge_sent(missing)
    return dict(count_rounds(missing))


def explain_removal(name: str, others: Iterable[str]) -> str:
    return (
        f"the dataset {name} has left the policy, and its spent budget may belong to {' or '.join(others)}; "
        f"their jobs under a budget wait for {SETTLE} with --renamed {name}=NAME or --retired {name}"
    )


def _datasets(facts: Mapping[str, Any]) -> set[str]:
    return {dataset["name"] for policy in facts["policies"] for dataset in policy["spec"].get("datasets") or ()}
