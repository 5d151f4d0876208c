"""Compare what a restored state holds of patients with the audit log, and repeat the erasures that it has undone.

The log names no patient. So an erasure is repeated for all patients of its job, which costs the scores of single cases
and the fingerprints, but neither a model nor the list of who took part.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import sealed_records
from fedward_node.gateway.integrity.continuity import SETTLE
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.erasure import ERASURE_ID, Holdings, PendingRecords, RequestedErasures
from fedward_node.gateway.storage.lost_cohorts import LostCohort, LostCohorts
from fedward_protocol.datasets.erasure import Cause, Content

_Facts = Mapping[str, Any]


def explain_undone_erasures(state: Path, log: Path) -> Iterator[str]:
    """Yield a message with the remedy if the state is from before an erasure that the audit log records."""
    if _undone(state, sealed_records(log)):
        yield f"the gateway's state is from before an erasure that the audit log records; repeat it with {SETTLE}"


def settle_patients(state: Path, logs: Sequence[Path]) -> dict[str, JsonValue]:
    """Repeat the undone erasures, note the lost cohorts, and return the names of their jobs as audit fields."""
    records = [each for each in chain.from_iterable(map(sealed_records, logs)) if each["event"] in ("cohort", "erased")]
    records.sort(key=lambda each: each["time"])
    cohorts = {each["facts"]["job_uid"]: each["facts"] for each in records if each["event"] == "cohort"}
    store = CohortStore(state)
    lost = {}
    with_opt_outs = set()
    for uid, facts in cohorts.items():
        stored = store.cohort(uid)
        if not stored.members:
            lost[uid] = LostCohort(facts["job"], facts["dataset"], facts["digest"])
        elif stored.patients_who_left() < facts["left"]:
            with_opt_outs.add(uid)
    LostCohorts(state).add(lost)

    undone = _undone(state, records)
    erased = _erase_again(state, set(undone.values()), with_opt_outs)
    for erasure in undone:
        RequestedErasures(state).add(erasure)
    return {"erased_again": [*erased], "lost_cohorts": [each.job for each in lost.values()]}


def _undone(state: Path, records: Iterable[_Facts]) -> dict[str, str]:
    """Return the job's uid for each recorded erasure that was not done in this state, by the erasure's id."""
    recorded = [each["facts"] for each in records if each["event"] == "erased" and ERASURE_ID in each["facts"]]
    done = RequestedErasures(state).ids()
    return {each[ERASURE_ID]: each["job_uid"] for each in recorded if each[ERASURE_ID] not in done}


def _erase_again(state: Path, with_requests: set[str], with_opt_outs: set[str]) -> list[str]:
    holdings = Holdings(state)
    names = []
    for stored in holdings.jobs():
        if stored.job.uid in with_requests:
            copies = list(holdings.of_all_patients(stored))
        elif stored.job.uid in with_opt_outs:
            copies = [each for each in holdings.of_all_patients(stored) if each.content is Content.FINGERPRINTS]
        else:
            continue
        if copies:
            stored.erase(copies, Cause.RESTORE, PendingRecords(state).append)
            names.append(f"{stored.job.namespace}/{stored.job.name}")
    return names
