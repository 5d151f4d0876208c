"""Record each change of the site's policy, and keep a renamed data set from getting a new privacy budget."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from pydantic import JsonValue

from fedward_node.gateway.continuity import SETTLE
from fedward_node.gateway.erasure import Append
from fedward_node.gateway.ledger import Ledger, Note
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.reasons import Reason, RefusedError


class Policies:
    """The policy that the operator has sent last, and the order in which data sets entered it.

    A budget belongs to a data set's name. If a name leaves the policy after it has spent something, any data set that
    came later may be the same one. Nothing leaves these under a budget until a person has said whether it is.
    """

    def __init__(self, state: Path) -> None:
        self._path = state / "policy.json"
        self._ledger = Ledger(state / "ledger.db")

    def last(self) -> dict[str, Any] | None:
        """Return the facts of the last record `policy`."""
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
        """Return the names of the policy's data sets; None if no policy was recorded."""
        facts = self.last()
        return None if facts is None else _datasets(facts)

    def removed(self) -> dict[str, list[str]]:
        """Return the unsettled names that have left the policy, each with the data sets that it may now be."""
        offered, order = self.offered(), self._order()
        if offered is None or order.keys() <= offered:
            return {}
        gone = (name for name in self._ledger.datasets() if name in order and name not in offered)
        later = {name: sorted(each for each in offered if order.get(each, 0) > order[name]) for name in gone}
        return {name: others for name, others in later.items() if others}

    def check(self, token: JobToken) -> None:
        """Refuse a job under a budget whose data set may have spent it under another name.

        Raises:
            RefusedError: AUDIT_FAILED, after which a trainer tries again.
        """
        offered = self.offered()
        if offered is not None and token.dataset not in offered:
            raise RefusedError(Reason.AUDIT_FAILED, f"no recorded policy has the data set {token.dataset} yet")
        for name, others in self.removed().items():
            if {token.dataset, *token.same_patients}.intersection(others):
                raise RefusedError(Reason.AUDIT_FAILED, explain_removal(name, others))

    def remember(self, names: Iterable[str]) -> None:
        """Note data sets of a lost ledger as older than all that the policy has."""
        self._ledger.set_note(Note.DATASETS, dict.fromkeys(names, 0) | self._order())

    def settle(self, name: str, successor: str | None) -> None:
        """Move what a removed data set has spent to its new name. Without one, its patients are offered no more."""
        if successor is not None:
            self._ledger.rename(name, successor)
        self._ledger.set_note(Note.DATASETS, {each: place for each, place in self._order().items() if each != name})

    def _order(self) -> dict[str, int]:
        return self._ledger.note(Note.DATASETS) or {}


def explain_removal(name: str, others: Iterable[str]) -> str:
    return (
        f"the data set {name} has left the policy, and its spent budget may belong to {' or '.join(others)}; "
        f"their jobs under a budget wait for {SETTLE} with --renamed {name}=NAME or --retired {name}"
    )


def _datasets(facts: Mapping[str, Any]) -> set[str]:
    return {dataset["name"] for policy in facts["policies"] for dataset in policy["spec"].get("datasets") or ()}
