"""What can leave a hospital through its gateway: the rule of each field, and what a job and a policy allow together.

The gateway enforces an `Allowance`, and `fedward review` describes the same one.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum

from fedward_protocol.classifier import MOST_SCORED_CLASSES, scored_classes
from fedward_protocol.crashes import code_lines
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.patient_counts import Characteristic, characteristics_of
from fedward_protocol.healthy_sites import weighs_by_findings
from fedward_protocol.job_token import EvaluationLimits, Export, JobToken
from fedward_protocol.label_check.schedule import is_private
from fedward_protocol.plan import Filter, Plan
from fedward_protocol.plan.deep_supervision import covering_heads
from fedward_protocol.privacy import score_noise
from fedward_protocol.privacy.score_noise import NoisyScores
from fedward_protocol.scores.presence import presence_names
from fedward_protocol.scores.sized_regions import regions_with_smallest_size, sized_regions

PROGRESS_PER_SECOND = 2.0
PROGRESS_BURST = 40
"""Progress reports that may leave at once; a short round has a few for each stage."""


class Rule(Enum):
    """How the gateway keeps a trainer from smuggling data out of the site in a message field that is not audited."""

    CHOSEN = "the gateway chooses the value, or checks it against the job token"
    BOUNDED = "the trainer chooses among few values, at a limited rate"
    DROPPED = "the field does not leave"


@dataclass(frozen=True, slots=True)
class Audited:
    """Marks a field of an outgoing message as one that the gateway writes to the audit log before it is sent.

    `event` is the kind of audit record, and `facts` are the keys in that record that describe the field.
    """

    event: str
    facts: tuple[str, ...]


def _audited(event: str, *facts: str) -> Audited:
    return Audited(event, facts)


_SUMMARIES = (
    "moments",
    "presence",
    "lesion_definition",
    "gains",
    "histograms",
    "marked_sizes",
    "noisy",
    "label_check",
    "validation_revision",
)

RULES: Mapping[str, Rule | Audited] = {
    "Hello.job": Rule.CHOSEN,
    "Hello.site": Rule.CHOSEN,
    "Hello.versions": Rule.BOUNDED,
    "Hello.software": Rule.CHOSEN,
    "Hello.training_cases": _audited("attend", "training_cases"),
    "Hello.validation_cases": _audited("attend", "validation_cases"),
    "Hello.skipped_cases": _audited("attend", "skipped_cases"),
    "Hello.set_aside_cases": _audited("attend", "set_aside_cases"),
    "Hello.traits": _audited("attend", "traits"),
    "Hello.patients": _audited("attend", "patients"),
    "Hello.plan": Rule.DROPPED,
    "Hello.planned_epsilon": Rule.DROPPED,
    "Hello.dataset_patients": Rule.DROPPED,
    "Hello.packs": Rule.BOUNDED,
    "Hello.is_preparing": Rule.BOUNDED,
    "Progress.round": Rule.CHOSEN,
    "Progress.stage": Rule.BOUNDED,
    "Progress.fraction": Rule.BOUNDED,
    "Progress.loss": Rule.DROPPED,
    "Progress.advances": Rule.BOUNDED,
    "Progress.waits_for_gpu": Rule.BOUNDED,
    "SiteMessage.cases_chunk": Rule.DROPPED,
    "UpdatePart.cases_chunk": Rule.DROPPED,
    "Throughput.cases_per_second": Rule.BOUNDED,
    "Throughput.gpu_utilisation": Rule.BOUNDED,
    "Throughput.data_wait_ratio": Rule.DROPPED,
    "Throughput.gpu_memory_used": Rule.DROPPED,
    "Throughput.gpu_memory_size": Rule.DROPPED,
    "Throughput.amp_scale": Rule.DROPPED,
    "Throughput.cases": Rule.DROPPED,
    "Evaluation.round": _audited("evaluation", "round"),
    "Evaluation.model_digest": _audited("evaluation", "model"),
    "Evaluation.metrics": _audited("evaluation", "metrics"),
    "Evaluation.evaluate_seconds": _audited("evaluation", "seconds"),
    "Evaluation.summaries": _audited("evaluation", *_SUMMARIES, "subgroups", "rounded", "unsuitable_scans"),
    "Evaluation.test": _audited("evaluation", "split"),
    "Evaluation.sample": Rule.CHOSEN,
    "Evaluation.is_summed": _audited("evaluation", "is_summed"),
    "Evaluation.main_scores": _audited("evaluation", "main_scores"),
    "Evaluation.patients": _audited("evaluation", "patients"),
    "Refusal.reason": _audited("failure", "reason"),
    "Refusal.message": Rule.CHOSEN,
    "Refusal.crash": _audited("failure", "crash"),
    "SumPost.id": Rule.CHOSEN,
    "SumPost.step": Rule.CHOSEN,
    # But for what it has under masks, which the events `weight`, `test_ready` and `test_sum` record.
    "SumPost.data": Rule.CHOSEN,
    "SumPost.is_out": Rule.CHOSEN,
    "Readiness.length": _audited("ready", "rounded_norm"),
    "Readiness.exceeds_model": _audited("ready", "exceeds_model"),
    "Readiness.missing_bits": _audited("ready", "missing_bits"),
    "Readiness.needs_full_encoding": _audited("ready", "needs_full_encoding"),
    "Readiness.has_changed": _audited("ready", "has_changed"),
    "Roster.members": _audited("ready", "summed_before_with"),
    "Roster.abstaining": Rule.CHOSEN,
    "FetchModelRequest.job": Rule.CHOSEN,
    "FetchModelRequest.digest": _audited("model", "digest"),
    "FetchModelRequest.offset": _audited("model", "offset"),
    "FetchModelRequest.accept_compression": Rule.BOUNDED,
    "FetchModelRequest.header_only": Rule.CHOSEN,
    "Chunk.offset": Rule.CHOSEN,
    "Chunk.data": _audited("update", "digest"),
    "Chunk.digest": Rule.CHOSEN,
    "Chunk.compression": Rule.BOUNDED,
    "UpdateHeader.job": Rule.CHOSEN,
    "UpdateHeader.site": Rule.CHOSEN,
    "UpdateHeader.round": _audited("update", "round"),
    "UpdateHeader.digest": _audited("update", "digest"),
    "UpdateHeader.nbytes": _audited("update", "nbytes"),
    "UpdateHeader.model_digest": _audited("update", "model"),
    "UpdateHeader.samples": _audited("update", "samples"),
    "UpdateHeader.epsilon": Rule.DROPPED,
    "UpdateHeader.delta": Rule.DROPPED,
    "UpdateHeader.rejections": Rule.DROPPED,
    "UpdateHeader.cohort": Rule.DROPPED,
    "UpdateReport.metrics": _audited("update", "metrics"),
    "UpdateReport.train_loss": _audited("update", "loss"),
    "UpdateReport.fetch_seconds": _audited("update", "seconds"),
    "UpdateReport.evaluate_seconds": _audited("update", "seconds"),
    "UpdateReport.train_seconds": _audited("update", "seconds"),
    "UpdateReport.steps": _audited("update", "steps"),
    "UpdateReport.summaries": _audited("update", *_SUMMARIES),
    "Release.filters": Rule.CHOSEN,
    "Release.epsilon": Rule.CHOSEN,
    "Release.delta": Rule.CHOSEN,
    "Release.spent_epsilon": Rule.CHOSEN,
    "Release.meaningful": Rule.CHOSEN,
    "Release.nbytes_in": _audited("update", "nbytes_in"),
    "Release.filter_seconds": Rule.CHOSEN,
}
"""The rule for each "Message.field" of `federation.proto` that a site can send. A test fails if one is missing."""


@dataclass(frozen=True, slots=True)
class Allowance:
    """What may leave one site in one job.

    Attributes:
        has_updates: the site trains, and validates.
        filters: the job's privacy filters, followed by the hospital's.
        is_masked: the hub can read only the sum of the sites' updates.
        has_test: the site tests the final model.
        most_metrics: the most metrics that leave in one evaluation.
        has_moments: the sums from which confidence intervals are computed leave with the metrics.
        has_gains: sums of the score differences to a model that the site trained alone leave with the test.
        most_classes: a classifier with more classes, or a segmentation with more regions, releases no histograms.
        exports: the measurements of the trainer's speed and hardware that may leave.
        noise: the differential privacy of the scores, which then leave only as noisy sums; None if they are exact.
        has_scores: false if the policy requires noise that the job lacks.
        subgroups: the job's subgroup columns, such as sex, that the policy allows, each with the job's values.
        has_label_check: a summary of how well the site's labels agree with the model leaves with the scores.
        has_crash_place: the type of an exception, and a file and a line of the job's code, leave with a failure.
        states_no_findings: a site whose masks show no finding says so, and its weight is lowered.
        counted: the targets and subgroup columns by which the numbers of patients leave; none leave if it is empty.
    """

    min_cases: int
    has_updates: bool
    filters: tuple[Filter, ...]
    is_masked: bool
    has_test: bool
    most_metrics: int
    has_moments: bool
    has_gains: bool
    most_classes: int
    exports: frozenset[Export]
    noise: NoisyScores | None = None
    has_scores: bool = True
    subgroups: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    has_label_check: bool = False
    has_crash_place: bool = False
    states_no_findings: bool = False
    counted: tuple[Characteristic, ...] = ()

    @property
    def has_exact_scores(self) -> bool:
        """Whether scores leave without noise. Otherwise no count, duration or loss may stand in for them."""
        return self.has_scores and self.noise is None

    def states_small_test(self, plan: Plan) -> bool:
        """Return whether the gateway reports to the hub that a test has fewer than `minCases` patients.

        The hub can then average a program's scores over the other sites, because no value has excluded this one.
        """
        if self.sums_test(plan):
            return self.min_cases > 1  # only its size keeps a test out of the sum
        if plan.model.is_built_in:
            # The labels decide there, and the statement would show whether they or the size were the reason.
            return False
        if not self.has_exact_scores:
            # The noise protects the number of patients too.
            return False
        return self.has_test and self.min_cases > 1

    def has_whole_test(self, plan: Plan) -> bool:
        """Return whether nothing but `minCases` limits the scores of a built-in task's test."""
        has_all_metrics = self.has_moments and self.most_metrics == plan.evaluation.most_metrics
        classes = scored_classes(plan.data.targets or ()) or sized_regions(plan)
        return self.has_test and self.has_exact_scores and has_all_metrics and len(classes) <= self.most_classes

    def sums_test(self, plan: Plan) -> bool:
        """Return whether the site adds its test to those of the other training sites, if it has `minCases` patients."""
        return plan.sums_tests and self.has_updates and self.has_whole_test(plan)

    def has_mistakes(self, *, is_test: bool) -> bool:
        """Return whether cells of a classifier's confusion matrix may leave with exact histograms.

        With `minCases` they leave only once, because the matrices of two rounds can differ by one patient. They then do
        not leave beside subgroups either, whose counts of right decisions would divide them further.
        """
        return self.min_cases <= 1 or (is_test and not self.subgroups)

    def presence_sums(self, plan: Plan) -> list[str]:
        """Return the names of a segmentation's sums that may leave for the cases with and without a region.

        With `minCases` there are none. Their counts would show the few patients whom other scores do not single out.
        """
        task = plan.model.built_in_task
        if task is None or not task.has_regions or self.min_cases > 1:
            return []
        if not (self.has_exact_scores and self.has_moments):
            return []
        # No more of them leave than the policy allows means.
        return presence_names(plan.data.region_names)[: self.most_metrics // 2 * 2]

    def sized_regions(self, plan: Plan) -> tuple[str, ...]:
        """Return the names of a segmentation's histograms of marked sizes that may leave.

        With `minCases` they are only those of single regions' scans. The union minus one region would count the
        patients who have only the other, and the scans minus the patients would be the few second scans.
        """
        regions = regions_with_smallest_size(plan) if plan.sends_counts_and_sizes else ()
        allows_more_than_means = self.has_exact_scores and self.has_moments and self.most_metrics > 0
        if not (allows_more_than_means and 0 < len(regions) <= self.most_classes):
            return ()
        return regions if self.min_cases > 1 else sized_regions(plan)

    @property
    def has_unsuitable_scans(self) -> bool:
        """Whether an external test counts the scans that may not suit the model, on the terms of the label check."""
        return self.has_label_check and not self.has_updates

    @classmethod
    def of(
        cls,
        plan: Plan,
        site: str,
        *,
        min_cases: int,
        required_filters: Sequence[Filter],
        limits: EvaluationLimits | None,
        exports: Collection[Export],
        crash_place: bool = False,
        has_budget: bool = False,
        needs_noise: bool = False,
    ) -> Allowance:
        """Work out what may leave `site` in this job. The keyword arguments are the settings of the site's policy."""
        limits = limits or EvaluationLimits()
        most_metrics = plan.evaluation.most_metrics
        # With DP-SGD the load of the GPU depends on the sizes of the batches, which are secret.
        secret = {"gpuUtilisation"} if plan.training.differential_privacy else set()
        noise = score_noise.noisy_scores(plan)
        if noise is not None or needs_noise:
            secret.add("casesPerSecond")
        has_valid_noise = not any(score_noise.conflicts(plan))
        lacks_noise = (needs_noise and noise is None) or not score_noise.meets_limit(plan, limits.max_epsilon)
        allows_exact_scores = not needs_noise and limits.max_epsilon is None
        allows_more_than_means = limits.intervals and limits.max_metrics != 0 and allows_exact_scores
        # A program chooses the line at which it fails, and no ε covers that choice.
        counts_privacy_loss = has_budget or limits.max_epsilon is not None or is_private(plan, required_filters)
        return cls(
            min_cases=min_cases,
            has_updates=not plan.is_external(site),
            filters=tuple(covering_heads(rule, plan.model) for rule in (*plan.privacy.filters, *required_filters)),
            is_masked=plan.aggregation.is_secure,
            has_test=site in plan.test_sites,
            most_metrics=most_metrics if limits.max_metrics is None else min(most_metrics, limits.max_metrics),
            has_moments=limits.intervals,
            has_gains=bool(plan.evaluation.train_alone) and limits.train_alone,
            most_classes=MOST_SCORED_CLASSES if limits.max_classes is None else limits.max_classes,
            exports=frozenset(each for each in exports if each not in secret),
            noise=noise,
            has_scores=has_valid_noise and not lacks_noise,
            subgroups=_listed_subgroups(plan, limits) if site in plan.test_sites and not lacks_noise else {},
            has_label_check=plan.model.is_built_in
            and allows_more_than_means
            and not is_private(plan, required_filters),
            has_crash_place=crash_place and not counts_privacy_loss and bool(code_lines(plan.model)),
            states_no_findings=weighs_by_findings(plan)
            and not plan.is_external(site)
            and allows_exact_scores
            and not counts_privacy_loss,
            counted=_counted(plan, limits, min_cases) if allows_more_than_means and not counts_privacy_loss else (),
        )

    @classmethod
    def of_token(cls, token: JobToken, plan: Plan) -> Allowance:
        """Work out what may leave a site in this job, from the policy settings that the job token carries."""
        return cls.of(
            plan,
            token.site,
            min_cases=token.min_cases,
            required_filters=token.required_filters,
            limits=token.evaluation,
            exports=token.exports,
            crash_place=token.crash_place,
            has_budget=token.budget is not None or token.patient_budget is not None,
            needs_noise=token.noisy_scores,
        )


def _counted(plan: Plan, limits: EvaluationLimits, min_cases: int) -> tuple[Characteristic, ...]:
    if not plan.sends_counts_and_sizes:
        return ()
    columns = _listed_subgroups(plan, limits)
    # A policy that withholds the histograms withholds the classes' sizes with them.
    classes = len(scored_classes(plan.data.targets or ()))
    if limits.max_classes is not None and max(classes, 1) > limits.max_classes:
        return ()
    counted = [each for each in characteristics_of(plan) if each.is_class or each.name in columns]
    if min_cases > 1:
        # The patients of two labels, minus those with a finding, would be the few who have both.
        counted = [each for each in counted if not each.is_of_labels]
    return tuple(counted)


def _listed_subgroups(plan: Plan, limits: EvaluationLimits) -> dict[str, tuple[str, ...]]:
    listed = set(map(class_name, limits.subgroups or ()))
    wanted = plan.evaluation.subgroups if plan.model.is_built_in else None
    return {column: values for column, values in sorted((wanted or {}).items()) if class_name(column) in listed}
