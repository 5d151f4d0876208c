"""Store each job's cohort: the pseudonymised cases that it uses at this site, with their patients and splits.

A cohort outlives the trainer's pod and the job, and never leaves the site.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterable, Collection
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path

from fedward_node.gateway.audit_log.audit import JobAudit
from fedward_node.gateway.scores.departures import Departures, SplitSize
from fedward_node.gateway.scores.evaluations import Report
from fedward_node.gateway.scores.patient_counts import ReleasedCounts
from fedward_node.gateway.scores.revisions import Revisions
from fedward_node.gateway.scores.samples import Coverage, Remainders, reduce_to_mean, sample_weight
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.lost_cohorts import LostCohorts
from fedward_node.gateway.storage.study_cohorts import StudyCohorts
from fedward_node.gateway.storage.study_subgroups import StudySubgroups
from fedward_protocol.datasets.cohort import MOST_NBYTES, Cohort, CohortRecord, Member
from fedward_protocol.datasets.erasure import Cause
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import USED_SPLITS, Split
from fedward_protocol.stripped_copies import digests_of_copies
from fedward_protocol.wire import federation_pb2 as pb


class Cohorts:
    """Serves cohorts to trainers, and records each change in the audit log before it is stored."""

    def __init__(self, state: Path, audit: JobAudit) -> None:
        self._store = CohortStore(state)
        self._lost = LostCohorts(state)
        self._studies = StudyCohorts(state)
        self.subgroups = StudySubgroups(state)
        self._models = state / "models"
        self._audit = audit
        self._writing = asyncio.Lock()
        self._departures = Departures(state)
        self.counts = ReleasedCounts(state)
        self.revisions = Revisions(state)
        self._remainders = Remainders(state)
        self._sizes: dict[str, dict[Split, SplitSize]] = {}
        self._announced: dict[str, pb.Hello] = {}

    async def read(self, token: JobToken, initial: str, ancestors: Collection[str] = ()) -> Cohort:
        """Return a job's cohort. If it has none yet, return the cases of the earlier jobs whose model it continues.

        `initial` is the digest of the model that the job starts from. `ancestors` are the uids of the jobs that trained
        that model, which also leads to earlier jobs if this site took no part in the last one.
        """
        async with self._writing:
            return await asyncio.to_thread(self._read, token, initial, ancestors)

    async def keep(self, token: JobToken, chunks: AsyncIterable[pb.Chunk]) -> None:
        """Store the cohort that a trainer uploads in `chunks`, after recording any change in the audit log.

        Raises:
            RefusedError: the upload is too large, is not a cohort, or does not follow the job's fixed cohort. With
                HELD_OUT_CHANGED, the approval of the job's study does not cover its held-out patients.
        """
        cohort = await _receive(chunks)
        async with self._writing:
            before = await asyncio.to_thread(self._store.cohort, token.job.uid)
            if before.members and not cohort.follows(before):
                raise RefusedError(Reason.PLAN_MISMATCH, "the job's cohort is fixed; its patients can only leave")
            cohort = await asyncio.to_thread(before.updated_by, cohort)
            lost = None if before.members else self._lost.read().get(token.job.uid)
            if lost and lost.digest != cohort.digest():
                detail = "a restore has lost the job's cohort, and the data have changed since; start a new job"
                raise RefusedError(Reason.PLAN_MISMATCH, detail)
            is_covered = await asyncio.to_thread(self._studies.admit, token, cohort)
            # A refused start fixes no cohort, but an opt-out from a fixed one is always recorded.
            if cohort != before and (is_covered or before.members):
                await self._store_change(token, before, cohort)
            if not is_covered:
                raise RefusedError(Reason.HELD_OUT_CHANGED)
            self._sizes[token.job.uid] = await asyncio.to_thread(self._sizes_of, token, cohort)

    async def _store_change(self, token: JobToken, before: Cohort, cohort: Cohort) -> None:
        record = self._store.record(token.job.uid) or self._new_record(token, "")
        await self._audit.write(
            "cohort",
            token,
            digest=cohort.digest(),
            patients={split: cohort.patients(split) for split in USED_SPLITS},
            cases={split: cohort.cases(split) for split in USED_SPLITS},
            left=cohort.patients_who_left(),
            continues=list(record.continues),
            **asdict(cohort.changes),
        )
        if departed := cohort.departed() - before.departed():
            await self._audit.write("erased", token, cause=Cause.OPT_OUT, patients=len(departed))
        self.revisions.follow(token.job.uid, before, cohort)
        if not before.members:
            self._store.write_record(record.model_copy(update={"fixed_at": datetime.now(UTC)}))
        await asyncio.to_thread(self._store.change_cohort, token.job.uid, lambda stored: stored.updated_by(cohort))
        self._sizes.pop(token.job.uid, None)

    def patients(self, token: JobToken, split: Split) -> int:
        """Return the number of patients in one split of a job's cohort; 0 if the job has no cohort."""
        return self._size(token, split).patients

    def digest(self, token: JobToken, split: Split) -> str:
        """Return a text that changes when a case of this split leaves or is corrected."""
        return self._size(token, split).digest

    def shares_test_patients(self, token: JobToken, other_job: str) -> bool:
        """Return whether a job tests any patient whom the job with the uid `other_job` has tested."""
        own, others = (
            {member.patient for member in self._store.cohort(job).members if member.split == Split.TEST}
            for job in (token.job.uid, other_job)
        )
        return not own.isdisjoint(others)

    def is_too_small(self, token: JobToken, split: Split) -> bool:
        """Return whether a job has a cohort in which this split has fewer than `minCases` patients, or none."""
        size = self._size(token, split)
        return size.cases_by_patient is not None and size.patients < token.min_cases

    def is_unchanged(self, token: JobToken) -> bool:
        """Return whether a job's cases, scans and labels are all those with which it began."""
        size = self._size(token, Split.TRAINING)
        return size.is_cohort_whole and not size.is_cohort_corrected

    def announce(self, token: JobToken, hello: pb.Hello) -> None:
        """Remember the numbers of cases and patients that a trainer has reported when it connected."""
        self._announced[token.job.uid] = hello

    def may_be_few_patients(self, token: JobToken, cases: int) -> bool:
        """Return whether a script without a cohort may train on fewer than `minCases` of its dataset's patients."""
        size, total = self._size_of_dataset(token)
        if size is None:
            return False
        # A count that does not exceed the number of patients may be a count of patients.
        return size.patients < token.min_cases or size.patients < cases < size.count_for(token.min_cases, total)

    def cap_counts(self, received: Report, token: JobToken, split: Split = Split.VALIDATION) -> None:
        """Lower each metric's count in a trainer's message to at most the number of cases in the split `split`.

        The message is changed in place, and the means keep their values. Without this, a program that counts labels or
        voxels would pass the check of `minCases` with too few patients. A program may cut a validation case into
        slices, so the number of cases that it reported when it connected is accepted too. Messages with statistics of
        single cases stay as they are, because they count their own patients.
        """
        announced = self._announced_in(token, split)
        most = max(self._size(token, split).cases, announced)
        if not most or received.summaries.moments:
            return
        largest = max((mean.count for mean in received.metrics.values()), default=0)
        # Capped alone, the slices of one patient would count as much as those of all.
        shrinks_all = token.min_cases > 1 and not announced and largest > most
        for mean in received.metrics.values():
            count = max(1, mean.count * most // largest) if shrinks_all else most
            if mean.count > count:
                mean.sum *= count / mean.count
                mean.count = count

    def min_count(self, token: JobToken, split: Split = Split.VALIDATION, received: Report | None = None) -> int:
        """Return the smallest count with which a score of the split `split` may leave the site.

        This is the policy's `minCases`, converted into what the trainer counts: patients, cases or slices. `received`
        is the trainer's message with scores. Its numbers of patients are trusted only up to the number in the cohort.
        """
        of_dataset, total = self._size_of_dataset(token)
        if of_dataset is not None:
            if of_dataset.patients < token.min_cases:
                return sys.maxsize
            moments = received.summaries.moments.values() if received else ()
            # Otherwise the script may take each slice for a patient.
            groups_cases = any(each.patients < each.cases and each.patients <= of_dataset.patients for each in moments)
            return token.min_cases if groups_cases else of_dataset.count_for(token.min_cases, total)
        size = self._size(token, split)
        if received is None or not (received.summaries.moments or received.summaries.histograms):
            return size.count_for(token.min_cases, self._announced_in(token, split))
        claimed = max((each.patients for each in received.summaries.moments.values()), default=0)
        is_plausible = size.patients >= max(claimed, 1)
        return token.min_cases if is_plausible else size.count_for(token.min_cases, claimed)

    def hide_departures(self, received: Report, leaving: Report, token: JobToken, split: Split) -> None:
        """Remove the exact scores from the outgoing message `leaving` if they could reveal a patient who has left.

        That is so if the patients of the split `split` have changed since its first scores were sent to the hub.
        `received` is the trainer's original message.
        """
        self._departures.hide(received, leaving, token, split, self._size(token, split))

    def protect_validation(
        self, received: Report, leaving: Report, token: JobToken, plan: Plan, model_digest: bytes, *, is_sample: bool
    ) -> None:
        """Remove from an outgoing validation whatever would describe a few patients if another one is subtracted.

        Two validations can differ by the patients who have left, and by those outside the site's sample.
        """
        size = self._size(token, Split.VALIDATION)
        if is_sample:
            all_cases = self._announced_in(token, Split.VALIDATION) or size.cases or 1
            if plan.data.classifies_patients:
                all_cases = size.patients or 1  # a site with more scans of each patient must not weigh more
            weight = sample_weight(received, leaving, plan.evaluation.metric, all_cases, token.min_cases)
            reduce_to_mean(leaving, plan.evaluation.metric, weight)
        self._departures.hide(received, leaving, token, Split.VALIDATION, size, is_sample=is_sample)
        if plan.compares_on_samples:
            coverage = Coverage.of(received, plan.evaluation.metric, model_digest, is_sample=is_sample)
            self._remainders.hide(leaving, coverage, token, self.min_count(token, Split.VALIDATION, received))

    def note_use(self, token: JobToken) -> None:
        """Record that a job is still running. The retention period of its data begins only after its last use."""
        self._store.note_use(token.job.uid)

    def note_model(self, token: JobToken, model: pb.ModelRef) -> None:
        """Remember a job's final model, from which a later job may start."""
        if model.round > 0 and (record := self._store.record(token.job.uid)):
            self._store.write_record(record.model_copy(update={"model": model.digest.hex()}))

    def _announced_in(self, token: JobToken, split: Split) -> int:
        return self._announced.get(token.job.uid, pb.Hello()).validation_cases if split == Split.VALIDATION else 0

    def _size_of_dataset(self, token: JobToken) -> tuple[SplitSize | None, int]:
        """Return the size of the whole dataset if it stands in for a cohort, and the items that the script counts."""
        hello = self._announced.get(token.job.uid, pb.Hello())
        found = hello.dataset_patients
        if not found.patients or self._size(token, Split.TRAINING).cases_by_patient is not None:
            return None, 0
        size = SplitSize(found.patients, False, 0, cases=found.cases, cases_by_patient=tuple(found.most_cases))
        return size, hello.training_cases + hello.validation_cases

    def _size(self, token: JobToken, split: Split) -> SplitSize:
        if token.job.uid not in self._sizes:
            self._sizes[token.job.uid] = self._sizes_of(token, self._store.cohort(token.job.uid))
        return self._sizes[token.job.uid][split]

    def _sizes_of(self, token: JobToken, cohort: Cohort) -> dict[Split, SplitSize]:
        changed = self._studies.least_change_of_training(token, cohort)
        return {split: replace(SplitSize.of(cohort, split), changed_in_study=changed) for split in USED_SPLITS}

    def _read(self, token: JobToken, initial: str, ancestors: Collection[str]) -> Cohort:
        cohort = self._store.cohort(token.job.uid)
        if cohort.members:
            return cohort
        record = self._new_record(token, initial, ancestors)
        self._store.write_record(record)
        earlier: list[Member] = []
        key = ""
        for other in self._store.records():
            found = self._store.cohort(other.job.uid) if other.job.uid in record.continues else Cohort()
            key = key or found.key
            earlier += found.as_earlier(is_same_dataset=other.dataset == token.dataset)
        study = self._studies.first_cohort(token).without_other_names().members
        return Cohort(key, earlier=tuple(earlier), study=study)

    def _new_record(self, token: JobToken, initial: str, ancestors: Collection[str] = ()) -> CohortRecord:
        # Also by name: a site that was lost before the end of a job does not know its model.
        name = (token.job.namespace, token.initial_job)
        copies = digests_of_copies(self._models) if initial else {}
        digests = {initial, *(original for original, copy in copies.items() if copy == initial)}
        parents = [
            each
            for each in self._store.records()
            if each.model in digests or each.job.uid in ancestors or (each.job.namespace, each.job.name) == name
        ]
        continues = {uid for each in parents for uid in (each.job.uid, *each.continues)} - {token.job.uid}
        return CohortRecord(
            job=token.job, dataset=token.dataset, fixed_at=datetime.now(UTC), continues=tuple(sorted(continues))
        )


async def _receive(chunks: AsyncIterable[pb.Chunk]) -> Cohort:
    text = bytearray()
    async for chunk in chunks:
        text += chunk.data
        if len(text) > MOST_NBYTES:
            raise RefusedError(Reason.TOO_LARGE, f"a cohort takes {MOST_NBYTES} bytes at most; offer fewer cases")
    try:
        cohort = await asyncio.to_thread(Cohort.parse, bytes(text))
    except ValueError as error:
        raise RefusedError(Reason.MALFORMED, "a cohort holds only pseudonyms and counts") from error
    return replace(cohort, earlier=(), study=())
