"""Decide in which form a site's test leaves: in the clear, or inside the secure sum and beside it as main scores."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from google.protobuf.json_format import MessageToDict
from pydantic import JsonValue

from fedward_node.gateway.calls.summed_test import HeldTest, SummedTest
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.main_scores import main_scores
from fedward_node.gateway.scores.patient_counts import count_facts
from fedward_node.gateway.scores.summands import Contribution
from fedward_node.gateway.scores.ways import Way
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_protocol.datasets.patient_counts import CountsBySplit, PatientCounts
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb


class FinalTest:
    """The test of one trainer's session.

    In the methods, `received` is the trainer's message, and `clear` is what the policy lets leave of it without a sum.

    Attributes:
        thresholds: Those of the hub's request.
        terms: Those of the hub's step RELEASE.
        given_patients: The numbers of patients, as the trainer has counted them.
        clear_patients: The test's numbers that may leave with a clear test, if the hello has not had them.
    """

    def __init__(self, token: JobToken, plan: Plan, cohorts: Cohorts, summed: SummedTest) -> None:
        self.thresholds: Mapping[str, float] = {}
        self.terms = pb.TestTerms()
        self.given_patients: CountsBySplit = {}
        self.clear_patients: PatientCounts | None = None
        self.summed = summed
        self._token = token
        self._plan = plan
        self._cohorts = cohorts
        self._allowance = Allowance.of_token(token, plan)

    async def hold(self, received: pb.Evaluation, clear: pb.Evaluation) -> bool:
        """Keep the test for the secure sum if it can enter one, and return whether it is kept."""
        if not (self._allowance.sums_test(self._plan) and self._count_patients(received)):
            return False
        contribution = await asyncio.to_thread(
            Contribution, received.summaries, clear.summaries, self.given_patients, self._allowance, self._plan
        )
        if not contribution.layout.has_counted_at(Summaries.read(received.summaries), self.thresholds):
            return False
        earlier = self.summed.ways.earlier(clear.model_digest)
        if earlier is not None and earlier.digest != contribution.digest:
            return False
        cohort = self._cohorts.digest(self._token, Split.TEST)
        self.summed.hold(HeldTest(received, clear, contribution, self.thresholds, cohort))
        return True

    async def held(self) -> HeldTest:
        """Return the kept test, once there is one.

        Raises:
            RefusedError: HUB_UNREACHABLE, a patient has opted out meanwhile. The next session brings a new test.
        """
        test = await self.summed.held()
        if test.cohort != self._cohorts.digest(self._token, Split.TEST):
            raise RefusedError(Reason.HUB_UNREACHABLE, "the test's patients have changed while it was waiting")
        return test

    def release(self, received: pb.Evaluation, clear: pb.Evaluation) -> tuple[pb.Evaluation, dict[str, JsonValue]]:
        """Return the message that leaves, and what its audit record needs besides the scores of any evaluation.

        This awaits nothing, so that no other session can open a sum between the decision and its record.
        """
        self._cohorts.hide_departures(received, clear, self._token, Split.TEST)
        facts: dict[str, JsonValue] = {}
        way = self.summed.ways.earlier(clear.model_digest)
        if way is not None and way.members:
            test = self._beside_sum(received, clear, way)
            scores = [MessageToDict(score, preserving_proto_field_name=True) for score in test.main_scores]
            facts |= {"is_summed": True, "main_scores": [*scores]}
            patients = self._count_patients(received) if self._allowance.counted else 0
            counts = PatientCounts(patients=patients) if patients else None
        else:
            test = clear
            counts = self.clear_patients
            if self._plan.sums_tests:
                self.summed.ways.add(clear.model_digest, Way(job=self._token.job.uid))
        if counts is not None and WITHHELD not in test.metrics:
            test.patients.CopyFrom(pb.PatientCounts(**dict(counts)))
            facts["patients"] = count_facts({Split.TEST: counts}, self._plan)
        return test, facts

    def _count_patients(self, received: pb.Evaluation) -> int:
        """Return the number of test patients; 0 if they are fewer than `minCases`."""
        scored = max((each.patients for each in received.summaries.moments.values()), default=0)
        # A healthy patient need not have a score, so the other numbers come first.
        given = self.given_patients.get(Split.TEST)
        known = [self._cohorts.patients(self._token, Split.TEST), given.patients if given else 0]
        patients = min(filter(None, known), default=scored)
        return patients if patients >= self._token.min_cases else 0

    def _beside_sum(self, received: pb.Evaluation, clear: pb.Evaluation, way: Way) -> pb.Evaluation:
        test = pb.Evaluation(
            round=clear.round,
            model_digest=clear.model_digest,
            evaluate_seconds=clear.evaluate_seconds,
            test=True,
            is_summed=True,
        )
        if clear.summaries.HasField("label_check"):
            test.summaries.label_check.CopyFrom(clear.summaries.label_check)
        patients = self._count_patients(received)
        if WITHHELD in clear.metrics:
            test.metrics[WITHHELD].SetInParent()
        elif patients and way.job == self._token.job.uid and self._allowance.has_whole_test(self._plan):
            # Another job lacks the total, which decides what may leave beside it.
            given = Summaries.read(received.summaries)
            test.main_scores.extend(main_scores(given, patients, self.terms, self._allowance, self._plan))
        return test
