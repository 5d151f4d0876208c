"""Filter the messages that a trainer's session sends to the hub, and audit them before they leave."""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import asdict, dataclass, replace
from functools import partial

from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import JobAudit
from fedward_node.gateway.audit_log.terms import terms_of
from fedward_node.gateway.calls.final_test import FinalTest
from fedward_node.gateway.calls.summed_test import SummedTest
from fedward_node.gateway.limits import egress
from fedward_node.gateway.limits.disclosure import PROGRESS_BURST, PROGRESS_PER_SECOND, Allowance
from fedward_node.gateway.limits.quota import Quota
from fedward_node.gateway.metrics import JobMetrics
from fedward_node.gateway.scores import evaluations
from fedward_node.gateway.scores.noisy_scores import NoisyReleases, take_cases
from fedward_node.gateway.scores.patient_counts import count_facts
from fedward_node.gateway.scores.single_cases import CaseChunks
from fedward_node.gateway.scores.subgroups import ExactSubgroups
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_protocol import rpc
from fedward_protocol.crashes import CrashPlace
from fedward_protocol.datasets.patient_counts import CountsBySplit, count_messages, read_counts
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Request:
    """An evaluation that the hub has requested."""

    model_digest: bytes
    is_test: bool
    is_sample: bool


class _ProgressLimit:
    """A token bucket that limits how often a trainer's progress reports are passed on to the hub.

    These reports are not written to the audit log, so they must not be able to carry much data.
    """

    def __init__(self) -> None:
        self._left = float(PROGRESS_BURST)
        self._counted_at = time.monotonic()

    def take(self) -> bool:
        now = time.monotonic()
        self._left = min(PROGRESS_BURST, self._left + (now - self._counted_at) * PROGRESS_PER_SECOND)
        self._counted_at = now
        if self._left < 1:
            return False
        self._left -= 1
        return True


class Outgoing:
    """Filters the messages of one trainer's session, so that the hub receives only what the job and the policy allow.

    The methods raise RefusedError for a message with invalid values.
    """

    def __init__(
        self,
        token: JobToken,
        plan: Plan,
        splits: evaluations.Splits,
        audit: JobAudit,
        metrics: JobMetrics,
        cohorts: Cohorts,
        noisy: NoisyReleases,
        subgroups: ExactSubgroups,
        quota: Quota,
        summed: SummedTest,
    ) -> None:
        self._test = FinalTest(token, plan, cohorts, summed)
        self._quota = quota
        self._subgroups = subgroups
        self._noisy = noisy
        self._cohorts = cohorts
        self._token = token
        self._plan = plan
        self._splits = splits
        self._audit = audit
        self._metrics = metrics
        self._allowance = Allowance.of_token(token, plan)
        self._request: _Request | None = None
        self._round = 0  # which the hub has requested from the site
        self._progress_limit = _ProgressLimit()
        self._chunks = CaseChunks()

    @property
    def has_many_cases(self) -> bool:
        """Whether the next evaluation has so many cases that they arrived in chunks."""
        return bool(self._chunks)

    def follow(self, instruction: pb.HubMessage) -> None:
        """Remember the round and the evaluation that the hub has requested. The trainer may answer only those."""
        match instruction.WhichOneof("body"):
            case "train":
                train = instruction.train
                self._round = train.round
                if train.evaluate:
                    is_sample = self._plan.compares_on_samples
                    self._request = _Request(train.model.digest, is_test=False, is_sample=is_sample)
            case "evaluate":
                evaluate = instruction.evaluate
                self._round = evaluate.model.round
                is_sample = evaluate.sample and self._plan.compares_on_samples and not evaluate.test
                self._request = _Request(evaluate.model.digest, evaluate.test, is_sample)
                self._test.thresholds = dict(evaluate.thresholds)
            case "wait":
                self._round = 0

    async def hello(self, received: pb.Hello) -> pb.Hello:
        """Filter a trainer's first message, write it to the audit log, and return the version that the hub may receive.

        Numbers of cases that must not leave the site are set to 0.
        """
        hello = egress.hello(received, self._token.min_cases)
        self._cohorts.announce(self._token, received)
        if self._hides_training_cases():
            hello.training_cases = 0
        if self._hides_validation_cases(hello.validation_cases):
            hello.validation_cases = 0
        if self._allowance.states_small_test(self._plan) and self._cohorts.is_too_small(self._token, Split.TEST):
            hello.traits.append(Trait.TEST_TOO_SMALL)
        if self._allowance.states_no_findings and self._states_no_findings(received):
            hello.traits.append(Trait.NO_FINDINGS)
        counts = ("training_cases", "validation_cases", "skipped_cases", "set_aside_cases")
        cases = {name: getattr(hello, name) for name in counts}
        if hello.traits:
            cases["traits"] = list(hello.traits)
        patients = self._patient_counts(received)
        hello.MergeFrom(pb.Hello(patients=count_messages(patients)))
        facts = {"patients": count_facts(patients, self._plan)} if patients else {}
        await self._audit.write("attend", self._token, **cases, **facts, terms=terms_of(self._token, self._plan))
        _log.info("trainer connected", extra=cases)
        return hello

    async def filter(self, message: pb.SiteMessage) -> pb.SiteMessage | None:
        """Return the version of a trainer's message that the hub may receive, or None if the message is dropped.

        This handles every message of a session except the first, which goes through `hello`.
        """
        match message.WhichOneof("body"):
            case "heartbeat":
                return pb.SiteMessage(heartbeat=pb.Heartbeat())
            case "progress":
                return self._progress(message.progress)
            case "cases_chunk":
                self._chunks.add(message.cases_chunk)  # unanswered, because their number shows that of the cases
            case "evaluation":
                self._chunks.move_to(message.evaluation)
                return await self._evaluation(message.evaluation)
            case "failure":
                return await self._failure(message.failure)
        return None

    def _patients(self, split: Split) -> int:
        return self._cohorts.patients(self._token, split)

    def _patient_counts(self, received: pb.Hello) -> CountsBySplit:
        self._test.given_patients = read_counts(received.patients, self._plan)
        counts = self._cohorts.counts.release(self._test.given_patients, self._token, self._plan)
        if self._hides_training_cases():
            counts.pop(Split.TRAINING, None)
        if self._allowance.sums_test(self._plan):
            self._test.clear_patients = counts.pop(Split.TEST, None)
        return counts

    def _states_no_findings(self, received: pb.Hello) -> bool:
        sizes = (received.training_cases, self._patients(Split.TRAINING))
        is_small = any(is_small_group(size, self._token.min_cases) for size in sizes)
        is_claimed = Trait.NO_FINDINGS in received.traits and not is_small and self._cohorts.is_unchanged(self._token)
        return self._quota.states_no_findings(self._token, is_claimed=is_claimed)

    def _hides_training_cases(self) -> bool:
        if self._allowance.is_masked:
            return True  # secure aggregation reveals only the sum over all sites
        if self._token.hides_training_cases:
            return True
        # Many cases can still be of few patients.
        return is_small_group(self._patients(Split.TRAINING), self._token.min_cases)

    def _hides_validation_cases(self, cases: int) -> bool:
        if is_small_group(cases, self._cohorts.min_count(self._token)):
            return True
        if not self._allowance.has_exact_scores:
            return True  # the number of scored patients leaves only with noise
        return is_small_group(self._patients(Split.VALIDATION), self._token.min_cases)

    def _progress(self, received: pb.Progress) -> pb.SiteMessage:
        progress = egress.progress(received, self._allowance.exports, self._token.min_cases)
        progress.round = self._round
        if self._allowance.is_masked:
            # The first step's share of all steps would reveal the number of training cases.
            progress.fraction = round(progress.fraction, 1)
        if not self._allowance.has_exact_scores and progress.stage == "evaluate":
            progress.fraction = 0.0  # it would count the held-out cases
        self._metrics.show_progress(received)
        if not self._progress_limit.take():
            return pb.SiteMessage(heartbeat=pb.Heartbeat())
        return pb.SiteMessage(progress=progress)

    async def _evaluation(self, received: pb.Evaluation) -> pb.SiteMessage | None:
        """Rebuild and audit an evaluation; return None if it must be dropped."""
        # This comes before any check, because a refusal that depends on an exact score would reveal it.
        cases = take_cases(received, self._allowance)
        split: Split = Split.TEST if received.test else Split.VALIDATION
        self._cohorts.cap_counts(received, self._token, split)
        min_count = self._cohorts.min_count(self._token, split, received)
        evaluation = egress.evaluation(received, min_count, self._plan.evaluation.most_metrics)
        patients = self._patients(split)
        evaluations.release(received, evaluation, self._token, self._plan, patients, min_count)

        if self._request != _Request(evaluation.model_digest, evaluation.test, evaluation.sample):
            _log.warning("dropped an evaluation that the hub did not request")
            return None
        if not self._splits.allow(evaluation, self._token, self._plan):
            _log.warning("dropped an evaluation that the plan does not include, or a second, different test")
            return None
        self._request = None  # each request is answered once

        spent: dict[str, JsonValue] = {}
        if cases is not None:
            model = pb.ModelRef(round=evaluation.round, digest=evaluation.model_digest)
            await self._noisy.add(evaluation, cases, self._token, self._plan, model, patients)
            epsilon, delta = await self._noisy.patient_loss(self._token)
            spent = {"reported_spent_epsilon": epsilon, "reported_spent_delta": delta}
        elif evaluation.test and self._allowance.subgroups:
            await self._add_exact_subgroups(evaluation, received.summaries.cases, min_count)
        if evaluation.test:
            if await self._test.hold(received, evaluation):
                return None
            test, facts = self._test.release(received, evaluation)
            return await self._audited(test, **facts, **spent)
        self._cohorts.protect_validation(
            received, evaluation, self._token, self._plan, evaluation.model_digest, is_sample=evaluation.sample
        )
        self._cohorts.revisions.mark(evaluation, self._token.job.uid, has_noise=self._allowance.noise is not None)
        return await self._audited(evaluation, **spent)

    async def answer_for_test(self, step: pb.SumStep) -> pb.SiteMessage:
        """Return the answer to a step of the sum of the tests, once the trainer has sent its test."""
        # A new session leaves a sum that has begun without waiting for its test. Each step notices an opt-out.
        if self._test.summed.is_held or step.step in (pb.SumStep.READY, pb.SumStep.KEYS, pb.SumStep.RELEASE):
            held = await self._test.held()
            if step.step == pb.SumStep.RELEASE:
                self._test.terms = step.test
                test, facts = self._test.release(held.received, held.clear)
                return await self._audited(test, **facts)
        return pb.SiteMessage(sum=await self._test.summed.answer(step))

    async def _audited(self, evaluation: pb.Evaluation, **facts: JsonValue) -> pb.SiteMessage:
        await self._audit.write(
            "evaluation",
            self._token,
            round=evaluation.round,
            model=evaluation.model_digest.hex(),
            split=Split.TEST if evaluation.test else Split.VALIDATION,
            seconds=evaluation.evaluate_seconds,
            metrics=evaluations.metric_facts(evaluation.metrics),
            **evaluations.summary_facts(evaluation, self._plan),
            **facts,
            **({"sample": True} if evaluation.sample else {}),
        )
        self._metrics.evaluations.inc()
        if not evaluation.test:
            self._metrics.show_evaluation(evaluation)
        return pb.SiteMessage(evaluation=evaluation)

    async def _add_exact_subgroups(self, evaluation: pb.Evaluation, cases: pb.SingleCases, min_count: int) -> None:
        allowance = replace(self._allowance, min_cases=min_count)
        keeps_groups = partial(self._cohorts.subgroups.are_kept, self._token)
        await asyncio.to_thread(self._subgroups.add, evaluation, cases, allowance, self._plan, keeps_groups)

    async def _failure(self, received: pb.Refusal) -> pb.SiteMessage:
        failure = egress.failure(received)
        _log.error("the trainer cannot take part; its log has the details", extra={"reason": failure.reason})
        facts = {}
        if place := self._crash_place(received):
            facts["crash"] = asdict(place)
            failure.crash.CopyFrom(pb.CrashPlace(**asdict(place)))
        await self._audit.write("failure", self._token, reason=failure.reason, **facts)
        return pb.SiteMessage(failure=failure)

    def _crash_place(self, received: pb.Refusal) -> CrashPlace | None:
        """Return the file and line at which the trainer's program crashed, if the hub may receive them; otherwise None.

        The failure itself is reported in any case, or the hub would keep waiting.
        """
        if not self._allowance.has_crash_place:
            return None
        place = rpc.crash_place(received, self._plan.model)
        if place is None:
            return None
        try:
            return place if self._quota.take_crash_place(self._token) else None
        except (OSError, RefusedError):
            _log.warning("the place of a crash could not be counted, so it stays here")
            return None
