"""Decide which of a site's numbers of patients by split, class and subgroup may leave."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Iterable, Mapping
from pathlib import Path

from pydantic import JsonValue

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.patient_counts import (
    WITHOUT_FINDING,
    Characteristic,
    CountsBySplit,
    PatientCounts,
    characteristics_of,
)
from fedward_protocol.datasets.small_groups import FEWEST_CHANGES, is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.records import Record
from fedward_protocol.splits import Split

_log = logging.getLogger(__name__)


class _Release(Record):
    """The counts of one job.

    Attributes:
        patients: The patients of all splits together.
        totals: Those of each class and subgroup, under a name that is the same in all jobs.
        counts: What the policy lets leave. Secure aggregation still keeps the training patients from the hub.
    """

    dataset: str
    patients: int
    totals: dict[str, int]
    counts: CountsBySplit


class ReleasedCounts:
    """Stores each job's counts in a gateway's state, so that later ones cannot differ from them by a few patients."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "scored"

    def release(self, given: CountsBySplit, token: JobToken, plan: Plan) -> CountsBySplit:
        """Return what may leave of a trainer's counts. A job sends the same counts again, or none."""
        allowance = Allowance.of_token(token, plan)
        counts = _protected(given, allowance, plan)
        if allowance.sums_test(plan) and Split.VALIDATION in counts:
            # A class that the validation's counts lack must not show that the test has a few such patients.
            counts[Split.VALIDATION] = _protected(_with_test_in_training(given), allowance, plan)[Split.VALIDATION]
        if not counts:
            return {}
        patients = sum(each.patients for each in given.values())
        totals = _totals(given, allowance.counted)
        release = _Release(dataset=token.dataset, patients=patients, totals=totals, counts=counts)
        record = self._record(token.job.uid)
        if record.exists():
            first = _read(record)
            return first.counts if _repeats(release, first) else {}
        fewest = max(token.min_cases, FEWEST_CHANGES)
        if any(_differs_by_few(release, _read(other), fewest) for other in self._folder.glob("*.patients")):
            _log.warning("the numbers of patients stay at the site, because they differ little from an earlier job's")
            return {}
        write_file(record, release.model_dump_json(by_alias=True))
        return counts

    def of_job(self, job: str) -> CountsBySplit:
        """Return the counts that the policy has allowed for the job with this uid."""
        record = self._record(job)
        return _read(record).counts if record.exists() else {}

    def _record(self, job: str) -> Path:
        return self._folder / f"{hashlib.sha256(job.encode()).hexdigest()[:32]}.patients"


def _protected(given: CountsBySplit, allowance: Allowance, plan: Plan) -> CountsBySplit:
    """Remove the counts that the policy does not allow, and those that describe fewer than `minCases` patients."""
    if not allowance.counted:
        return {}
    min_cases = allowance.min_cases
    large = {split: each for split, each in given.items() if not is_small_group(each.patients, min_cases)}
    if Split.TEST in large and is_small_group(_count_healthy(large[Split.TEST], plan), min_cases):
        # The Dice's count leaves them out, so the test's size would reveal them.
        del large[Split.TEST]
    kept: dict[Split, set[int]] = {split: set() for split in large}
    for characteristic in allowance.counted:
        if characteristic.is_class:
            # The dataset's statistics have a class's total, so the other splits would give away a withheld one.
            rows = _safe_rows(characteristic.rows, given.values(), min_cases)
            for split in large:
                # With a Dice's count, the patients who have a finding would give away a few false positives.
                if plan.data.has_classes or min_cases <= 1 or split is Split.TRAINING:
                    kept[split] |= rows
            continue
        for split, counts in large.items():
            # The whole column stays, because the other subgroups would give away a withheld one's size.
            unscored = [counts.unscored.get(row, 0) for row in characteristic.rows if split is Split.TEST]
            if not any(_may_be_few(patients, plan, min_cases) for patients in unscored):
                kept[split] |= _safe_rows(characteristic.rows, [counts], min_cases)
    return {
        split: PatientCounts(patients=each.patients, by_row={row: each.by_row[row] for row in sorted(kept[split])})
        for split, each in large.items()
    }


def _with_test_in_training(given: CountsBySplit) -> CountsBySplit:
    others = [counts for split, counts in given.items() if split is not Split.VALIDATION]
    rows = given[Split.VALIDATION].by_row
    by_row = {row: sum(counts.by_row.get(row, 0) for counts in others) for row in rows}
    training = PatientCounts(patients=sum(counts.patients for counts in others), by_row=by_row)
    return {Split.TRAINING: training, Split.VALIDATION: given[Split.VALIDATION]}


def _count_healthy(counts: PatientCounts, plan: Plan) -> int:
    """Return the number of a segmentation's patients without a finding; 0 for a classifier."""
    if plan.data.has_classes:
        return 0
    finding = characteristics_of(plan)[0]
    return counts.by_row.get(finding.rows[finding.values.index(WITHOUT_FINDING)], 0)


def _may_be_few(unscored: int, plan: Plan, min_cases: int) -> bool:
    """Return whether a subgroup's size, minus the count of its test scores, can describe a few patients.

    A healthy patient has a Dice only if the model marks them, so any number of them can leave just one without it.
    """
    return is_small_group(unscored if plan.data.has_classes else min(unscored, 1), min_cases)


def _safe_rows(candidates: Iterable[int], splits: Iterable[PatientCounts], min_cases: int) -> set[int]:
    """Return the rows of one characteristic that single out no small group in any of these splits."""
    splits = list(splits)
    rows = set(candidates)
    for split in splits:
        for row in list(rows):
            count = split.by_row.get(row)
            if count is None or is_small_group(count, min_cases, others=split.patients - count):
                rows.remove(row)
    while revealing := next((split for split in splits if _leaves_few(split, rows, min_cases)), None):
        # As in the histograms, the next smallest count is withheld too.
        _, smallest = min((revealing.by_row[row], row) for row in rows if revealing.by_row[row])
        rows.remove(smallest)
    return rows


def _leaves_few(split: PatientCounts, rows: Iterable[int], min_cases: int) -> bool:
    """Return whether subtracting these rows from the total leaves a few patients, or a few who have two classes."""
    counted = sum(split.by_row[row] for row in rows)
    return counted > 0 and is_small_group(abs(split.patients - counted), min_cases)


def _totals(given: CountsBySplit, characteristics: Iterable[Characteristic]) -> dict[str, int]:
    totals = {}
    for each in characteristics:
        for row, value in zip(each.rows, each.values, strict=True):
            name = repr((each.is_class, class_name(each.name), class_name(value)))
            totals[name] = sum(split.by_row.get(row, 0) for split in given.values())
    return totals


def _repeats(release: _Release, first: _Release) -> bool:
    """Return whether a job has the counts that it had first. One that began with release 0.13 then had fewer rows."""
    if (release.dataset, release.patients) != (first.dataset, first.patients):
        return False
    if release.counts.keys() != first.counts.keys() or not first.totals.items() <= release.totals.items():
        return False
    pairs = ((counts, release.counts[split]) for split, counts in first.counts.items())
    return all(old.patients == new.patients and old.by_row.items() <= new.by_row.items() for old, new in pairs)


def _differs_by_few(release: _Release, earlier: _Release, fewest: int) -> bool:
    """Return whether two jobs' counts would show the class or subgroup of a few who came, left or were corrected."""
    difference = abs(release.patients - earlier.patients)
    if release.dataset != earlier.dataset or difference >= fewest:
        return False
    common = release.totals.keys() & earlier.totals.keys()
    differences = [difference, *(abs(release.totals[name] - earlier.totals[name]) for name in common)]
    return any(is_small_group(each, fewest) for each in differences)


def _read(record: Path) -> _Release:
    return _Release.model_validate_json(record.read_bytes())


def count_facts(counts: Mapping[Split, PatientCounts], plan: Plan) -> JsonValue:
    """Return the counts as the audit log has them: by split, with the names of the classes and subgroups."""
    facts: dict[str, JsonValue] = {}
    for split, each in counts.items():
        named: list[JsonValue] = []
        for characteristic in characteristics_of(plan):
            rows = zip(characteristic.rows, characteristic.values, strict=True)
            named += [[characteristic.name, value, each.by_row[row]] for row, value in rows if row in each.by_row]
        facts[split.value] = {"patients": each.patients, "counts": named}
    return facts
