"""Answer questions about a gateway's state. `fedward audit` and `fedward review` run this in the gateway's pod."""

from __future__ import annotations

import argparse
import json
import math
import sys
from collections.abc import Collection, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.policies import Policies
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.erasure import Holdings, PendingRecords, RequestedErasures, StoredJob
from fedward_node.gateway.storage.lost_cohorts import LostCohorts
from fedward_protocol.datasets.cohort_names import NameQuery
from fedward_protocol.datasets.cohort_search import Person
from fedward_protocol.datasets.erasure import Cause, Selection, erased_record
from fedward_protocol.datasets.held_out import CohortCounts, is_held_out_intact
from fedward_protocol.kept_models import list_models
from fedward_protocol.plan import JobIdentity
from fedward_protocol.privacy.loss import DEFAULT_DELTA
from fedward_protocol.splits import Split
from fedward_protocol.stripped_copies import digests_of_copies


def uses_of(state: Path, pseudonym: str, query: NameQuery | None = None) -> dict[str, Any]:
    """Return the jobs and splits that have used a patient, and the jobs that continued a model trained on the patient.

    Under "stripped", the result also has the digests of the site's model copies from which statistics were removed.
    Under "keys", it has the ids of the keys from which the cohorts' pseudonyms were derived. "known" lists the
    datasets whose cohorts have the name, and "ambiguous" those in which several patients have it. "namesakes" are
    the jobs that may have used the patient under another name.

    Without the `query` for all spellings of the name, only the one that has the `pseudonym` is searched.
    """
    store = CohortStore(state)
    records = store.records()
    people = store.find(query or NameQuery.exactly(pseudonym))
    uses = list(store.uses_of(people))
    ambiguous = set()
    namesakes = []
    for record in records:
        members = store.cohort(record.job.uid).members
        if people[record.dataset].is_ambiguous(members):
            ambiguous.add(record.dataset)
        if people[record.dataset].has_namesake(members):
            namesakes.append(f"{record.job.namespace}/{record.job.name}")
    trained = {use.record.job.uid for use in uses if use.split == Split.TRAINING}
    heirs = [each.job for each in records if each.job.uid not in trained and trained.intersection(each.continues)]
    return {
        "uses": [use.model_dump(mode="json", by_alias=True) for use in uses],
        # These jobs may have used any patient of their dataset.
        "lost": [asdict(each) for uid, each in LostCohorts(state).read().items() if not store.cohort(uid).members],
        "continued": [f"{job.namespace}/{job.name}" for job in heirs],
        "stripped": digests_of_copies(state / "models"),
        "keys": sorted({store.cohort(record.job.uid).key for record in records} - {""}),
        "known": sorted(dataset for dataset, person in people.items() if person.cases),
        "ambiguous": sorted(ambiguous),
        "namesakes": namesakes,
    }


def copies_of(
    state: Path,
    key: bytes,
    pseudonym: str,
    *,
    erase: bool = False,
    volumes: Collection[str] = (),
    by: str = "",
    datasets: Collection[str] = (),
    other_jobs: Sequence[StoredJob] = (),
    query: NameQuery | None = None,
) -> dict[str, Any]:
    """Find, and optionally erase, the stored copies of a patient's data.

    Returns each copy's path and kind of content, the patient's jobs with their datasets, and unreadable folders.

    The answer also gives the dataset of each job that has a cohort. Any other job may have read the patient.

    Args:
        state: the gateway's folder.
        key: the site's key for pseudonyms. It is not stored.
        pseudonym: the pseudonym of the patient, or of one of their cases.
        erase: also erase the copies, and record that.
        volumes: uids of the jobs whose trainers' volumes the caller has deleted, for the record.
        by: who has asked for the erasure, for the record.
        datasets: the datasets to search; all if empty.
        other_jobs: the jobs of `volumes` of which the gateway may have neither a cohort nor a model.
        query: all spellings of the name, which are then searched in place of `pseudonym`.
    """
    store, holdings = CohortStore(state), Holdings(state)
    query = query or NameQuery.exactly(pseudonym)
    people = store.find(query)
    found = []
    holders = {}
    by_uid = {each.job.uid: each for each in (*other_jobs, *holdings.jobs())}
    jobs = [each for each in by_uid.values() if not datasets or each.dataset in datasets]
    for stored in jobs:
        cohort = store.cohort(stored.job.uid)
        person = people.get(stored.dataset, Person())
        selection = Selection(key, cohort, person.marks(cohort.members, query))
        copies = list(holdings.of_patients(stored, selection))
        found += [(str(copy.path.relative_to(state)), copy.content) for copy in copies]
        if copies or selection.patients:
            holders[stored.job.uid] = stored.dataset
        has_volume = stored.job.uid in volumes
        if erase and (copies or has_volume):
            stored.erase(copies, Cause.REQUEST, RequestedErasures(state).append, by=by or None, volume=has_volume)
    return {
        "copies": found,
        "jobs": holders,
        "cohorts": {uid: each.dataset for uid, each in by_uid.items() if store.cohort(uid).members},
        "unreadable": list_models(state / "models").unreadable,
    }


def _read_query() -> NameQuery | None:
    """Read the next line of standard input. The query comes this way because no log of the cluster shows it."""
    line = "" if sys.stdin.isatty() else sys.stdin.readline().strip()
    return NameQuery.model_validate_json(line) if line else None


def _other_job(text: str) -> StoredJob:
    dataset, namespace, name, uid = text.split("/", 3)
    return StoredJob(JobIdentity(namespace=namespace, name=name, uid=uid), dataset)


def spent_of(state: Path, dataset: str, delta: float, same_patients: Sequence[str]) -> dict[str, float | None]:
    """Return the ε that a dataset has spent: "updates" for the gateway's noise, and "patients" for a single patient.

    "updates" is None once an update has left without a guarantee from the gateway's noise. "patients" is infinite once
    an update has left without a guarantee for single patients.
    """
    ledger = Ledger(state / "ledger.db")
    is_unbounded = ledger.has_unbounded_updates(dataset, same_patients)
    patients = math.inf if is_unbounded else ledger.reported(dataset, same_patients)
    return {"updates": ledger.spent(dataset, delta, same_patients), "patients": patients}


def losses_of(state: Path, dataset: str, same_patients: Sequence[str]) -> dict[str, Any]:
    """Return what each job has "spent" and "reserved" of the budget for a dataset's patients, by the job's uid."""
    ledger = Ledger(state / "ledger.db")
    return {
        "spent": {job: asdict(loss) for job, loss in ledger.job_losses(dataset, same_patients).items()},
        "reserved": {job: asdict(loss) for job, loss in ledger.reservations(dataset, same_patients).items()},
    }


def counts_of(state: Path, datasets: Collection[str]) -> list[CohortCounts]:
    """Return the numbers of patients of each job that has read one of these datasets, the oldest first."""
    store = CohortStore(state)
    found = []
    for record in store.records():
        if record.dataset not in datasets:
            continue
        cohort = store.cohort(record.job.uid)
        if not cohort.members:
            continue
        # An unused case without a fingerprint was unreadable, and an inspection does not count it either.
        readable = [member for member in cohort.members if member.split != Split.UNUSED or member.image]
        counts = CohortCounts(
            job=f"{record.job.namespace}/{record.job.name}",
            uid=record.job.uid,
            patients=len({member.patient for member in readable}),
            training=cohort.patients(Split.TRAINING),
            validation=cohort.patients(Split.VALIDATION),
            test=cohort.patients(Split.TEST),
            is_intact=is_held_out_intact(cohort),
            fixed_at=record.fixed_at.timestamp(),
        )
        found.append(counts)
    return found


def main(arguments: Sequence[str] | None = None) -> int:
    """Answer one question as JSON on standard output, and return the exit code."""
    parser = argparse.ArgumentParser(prog="fedward_node.gateway.records", description=__doc__)
    parser.add_argument("state", type=Path, help="the gateway's state folder")
    questions = parser.add_subparsers(dest="question", required=True)
    patient = questions.add_parser("patient", help="which jobs have used a patient")
    patient.add_argument("pseudonym")
    copies = questions.add_parser("copies", help="what is held of a patient; reads the key, in hexadecimal, from stdin")
    copies.add_argument("pseudonym")
    copies.add_argument("--erase", action="store_true")
    copies.add_argument("--volume", action="append", default=[], help="uid of a job whose volume was deleted")
    copies.add_argument("--job", action="append", default=[], type=_other_job, help="its DATASET/NAMESPACE/NAME/UID")
    copies.add_argument("--dataset", action="append", default=[], help="search only this dataset")
    copies.add_argument("--by", default="", help="who asks for the erasure")
    erased = questions.add_parser("erased-record", help="log that a dataset's record of checked cases was deleted")
    erased.add_argument("dataset")
    erased.add_argument("--by", required=True, help="who has deleted it")
    spent = questions.add_parser("spent", help="the ε that a dataset has spent")
    spent.add_argument("dataset")
    spent.add_argument("same_patients", nargs="*", help="the datasets that share its budgets")
    spent.add_argument("--delta", type=float, default=DEFAULT_DELTA)
    losses = questions.add_parser("losses", help="what each job has spent and reserved of the patients' budget")
    losses.add_argument("dataset")
    losses.add_argument("same_patients", nargs="*", help="the datasets that share its budgets")
    cohorts = questions.add_parser("cohorts", help="how many patients each job has had in each split")
    cohorts.add_argument("datasets", nargs="+")
    chosen = parser.parse_args(arguments)
    if chosen.question == "patient":
        json.dump(uses_of(chosen.state, chosen.pseudonym, _read_query()), sys.stdout)
    elif chosen.question == "copies":
        key = bytes.fromhex(sys.stdin.readline())
        found = copies_of(
            chosen.state,
            key,
            chosen.pseudonym,
            erase=chosen.erase,
            volumes=chosen.volume,
            by=chosen.by,
            datasets=chosen.dataset,
            other_jobs=chosen.job,
            query=_read_query(),
        )
        json.dump(found, sys.stdout)
    elif chosen.question == "erased-record":
        facts = erased_record(chosen.dataset, Cause.REQUEST) | {"by": chosen.by}
        PendingRecords(chosen.state).append("erased", facts)
        json.dump(facts, sys.stdout)
    elif chosen.question == "cohorts":
        json.dump([asdict(each) for each in counts_of(chosen.state, chosen.datasets)], sys.stdout)
    elif doubt := Policies(chosen.state).doubt_about({chosen.dataset, *chosen.same_patients}):
        sys.stderr.write(f"{doubt}\n")
        return 1
    elif chosen.question == "losses":
        json.dump(losses_of(chosen.state, chosen.dataset, chosen.same_patients), sys.stdout)
    else:
        json.dump(spent_of(chosen.state, chosen.dataset, chosen.delta, chosen.same_patients), sys.stdout)
    return 0


if __name__ == "__main__":
    sys.exit(main())
