"""Decide whether a hospital's policy lets a job run: it is admitted, pending or rejected.

To add a rule, add its field to `api/policy.py`, and yield `Rejected` or `Pending` in one of the functions below. A new
field of the policy's `Limits` needs no rule: it is compared with the field of the same name in the job's `Resources`.

A new field of the policy must default to None. The API server would add any other default to the stored policies,
which an operator that is not upgraded yet then refuses.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from fedward_operator import naming, reasons
from fedward_operator.api.job import SiteJobSpec, Toleration
from fedward_operator.api.policy import Privacy, SitePolicySpec, Volume
from fedward_operator.schedules import closes_in, next_opening
from fedward_operator.site.placement import covers, gpu_resource, node_selector_of, priority_class_of, tolerations_of
from fedward_operator.site.terms import breaks_terms
from fedward_operator.site.views import SiteJobView
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.job_token import Approval, EvaluationLimits
from fedward_protocol.plan import MOST_METRICS, Plan
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.prediction_checks import sends_profiles
from fedward_protocol.privacy import score_noise, shared_noise
from fedward_protocol.privacy.composition import excess, planned_loss
from fedward_protocol.privacy.utility import filter_conflict
from fedward_protocol.quantities import parse_quantity
from fedward_protocol.reasons import Reason, describe


@dataclass(frozen=True, slots=True)
class Rejected:
    """The job cannot run unless it or the policy changes."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Pending:
    """The decision that a job cannot run yet.

    `seconds` is the time until that may change, or None if a person has to act.
    """

    reason: str
    message: str
    seconds: float | None = None


@dataclass(frozen=True, slots=True)
class Admitted:
    """The job may run.

    Attributes:
        resources: quantity by Kubernetes resource, without GPUs.
        gpus: number of GPUs by extended resource.
        seconds: time until the schedule's window ends; None if it does not.
    """

    volume: Volume
    image: str
    resources: Mapping[str, str] = field(default_factory=dict)
    gpus: Mapping[str, int] | None = None
    node_selector: Mapping[str, str] | None = None
    tolerations: tuple[Toleration, ...] = ()
    runtime_class_name: str | None = None
    priority_class_name: str | None = None
    supplemental_groups: tuple[int, ...] = ()
    seconds: float | None = None


Admission = Admitted | Pending | Rejected


def admit(
    job: SiteJobSpec,
    policy: SitePolicySpec | None,
    installed_image: str,
    approval: Approval | None,
    now: datetime,
    *,
    is_new: bool = True,
    undeclared: Collection[str] = (),
) -> Admission:
    """Apply the policy to a job. Rejected takes precedence over pending, pending over admitted.

    The installed image is always allowed. A job `is_new` until its first trainer has started. `undeclared` names the
    datasets whose last inspection found no declaration of their patients.
    """
    if policy is None:
        return Pending(reasons.NO_SITE_POLICY, "the hospital has no SitePolicy")
    if objection := next(breaks_terms(job, policy, now), None):
        return Rejected(*objection)

    # A dataset can have an approval mode and privacy rules of its own.
    policy = policy.for_dataset(job.dataset)
    if rejected := next(_rejections(job, policy, installed_image, is_new=is_new), None):
        return rejected
    if is_new and job.dataset in undeclared and _may_claim_patients(job, policy):
        remedy = "the hospital must declare them and inspect the dataset again"
        return Rejected(Reason.PATIENTS_UNDECLARED.value, f"{describe(Reason.PATIENTS_UNDECLARED)}; {remedy}")
    if awaits_choice(policy.privacy, is_new=is_new):
        text = "the hospital has to add privacy.patientBudget or privacy.exactResults to its policy"
        return Pending(reasons.PROTECTION_NOT_CHOSEN, text)
    if pending := _find_pending(policy, approval, now):
        return pending
    return _build_admitted(job, policy, installed_image, now)


def awaits_choice(privacy: Privacy, *, is_new: bool) -> bool:
    """Return whether a job must wait until the hospital sets a budget for patients, or agrees to exact results.

    A missing choice stops no job that has started, but `exactResults: false` does.
    """
    return privacy.lacks_choice and (is_new or privacy.exact_results is False)


def _reject_unreadable(job: SiteJobSpec) -> Rejected:
    if job.job.uid.startswith(naming.VERSION_NOTICE):
        return Rejected(reasons.VERSION_SKEW, job.plan[:256])
    return Rejected(reasons.PLAN_INVALID, "this site's version cannot read the plan")


def _rejections(job: SiteJobSpec, policy: SitePolicySpec, installed_image: str, *, is_new: bool) -> Iterator[Rejected]:
    """Yield a rejection for each rule of the policy that the job breaks. The researcher sees the first."""
    try:
        plan = Plan.parse(job.plan.encode())
    except ValueError:
        yield _reject_unreadable(job)
        return
    # An approval covers the SiteJob's fields and the plan's digest, but the trainer runs the plan's text.
    if not _plan_matches_request(plan, job):
        yield Rejected(reasons.PLAN_MISMATCH, "the plan does not match this request")

    dataset = policy.dataset(job.dataset)
    if dataset is None:
        yield Rejected(reasons.DATASET_NOT_OFFERED, f'the site has no dataset "{job.dataset}"')
    elif dataset.format and plan.data.format not in ("auto", "files", UNLABELLED, dataset.format):
        text = f'the dataset "{dataset.name}" has the format {dataset.format}, but the job expects {plan.data.format}'
        yield Rejected(reasons.DATASET_FORMAT_MISMATCH, text)

    has_own_image = job.image not in (None, installed_image)
    if has_own_image and not _is_image_allowed(job.image or "", policy.allowed_images):
        text = f'the site does not allow the image "{job.image}"; leave spec.image out to use the installed one'
        yield Rejected(reasons.IMAGE_NOT_ALLOWED, text)
    if is_new and has_own_image and "@sha256:" not in (job.image or ""):
        text = f'the image "{job.image}" could change after its approval; name it with its digest, as IMAGE@sha256:HEX'
        yield Rejected(reasons.IMAGE_NOT_PINNED, text)

    yield from violates_privacy(plan, policy.privacy, job.site, is_new=is_new)
    # Metrics leave without the privacy filters of updates, so their number is limited.
    if plan.evaluation.most_metrics > plan.allowed_metrics:
        text = f"the site reports at most {plan.allowed_metrics} metrics for this job; lower evaluation.maxMetrics"
        yield Rejected(reasons.TOO_MANY_METRICS, text)

    yield from _check_resources(job, policy)
    yield from _check_tolerations(job, policy)
    # Local tensors never reach the hub, so without a volume they would be lost with the trainer's pod.
    forbids_volume = policy.state_volume is not None and policy.state_volume.enabled is False
    if plan.model.local and forbids_volume:
        yield Rejected(reasons.STATE_VOLUME_REQUIRED, "the site has no volume to store the tensors of model.local")


def violates_privacy(plan: Plan, privacy: Privacy, site: str = "", *, is_new: bool = True) -> Iterator[Rejected]:
    """Yield a rejection for each requirement in the privacy section of a site's policy that the plan does not meet.

    Only a job that `is_new` is compared with the whole budget. The gateway compares every job with what is left of it.
    So a job that has started is left to the gateway, which has the ledger of what it has reserved and spent.
    """
    if is_new:
        yield from _check_budget(plan, privacy, site)
    yield from _check_scores(plan, privacy)
    # The other rules are about training, and the gateway lets no update of an external site leave.
    if not plan.is_external(site):
        yield from _check_training(plan, privacy)
        if is_new and (text := filter_conflict(plan, privacy.required_filters)):
            remedy = "the site requires that filter, so fine-tune with model.auto.effort: full, or remove the site"
            yield Rejected(reasons.PLAN_INVALID, f"{text}; {remedy}")
    if privacy.needs_noisy_scores and plan.evaluation.noise is None:
        yield from _check_exact_scores(plan, site)


def _check_exact_scores(plan: Plan, site: str) -> Iterator[Rejected]:
    """Yield the rejection of a job whose scores have no noise, at a site with a budget for patients.

    No noise can be added to the scores of a program or a bundle. It may still train, and the gateway keeps its scores.
    """
    cause = "the site's data has a privacy budget for patients, so scores leave only with noise"
    if plan.model.is_built_in:
        yield Rejected(reasons.SCORE_NOISE_REQUIRED, f"{cause}; set evaluation.noise.epsilon in the job")
    elif plan.is_external(site):
        yield Rejected(reasons.SCORE_NOISE_REQUIRED, f"{cause}, which only built-in tasks have; remove the site")


def _check_scores(plan: Plan, privacy: Privacy) -> Iterator[Rejected]:
    """Yield a rejection for each limit on released scores that the plan breaks."""
    limits = privacy.evaluation or EvaluationLimits()
    requested_metrics = plan.evaluation.max_metrics or 0
    # A job within the default number is admitted under any limit, and the gateway sends only its most important ones.
    if limits.max_metrics is not None and requested_metrics > max(limits.max_metrics, MOST_METRICS):
        text = f"the site releases at most {limits.max_metrics} metrics; lower evaluation.maxMetrics"
        yield Rejected(reasons.TOO_MANY_METRICS, text)
    for text in score_noise.conflicts(plan):
        yield Rejected(reasons.PLAN_INVALID, text)
    if not score_noise.meets_limit(plan, limits.max_epsilon):
        text = f"scores leave this site only with noise; set evaluation.noise.epsilon to {limits.max_epsilon:g} or less"
        yield Rejected(reasons.SCORE_NOISE_REQUIRED, text)


def _check_training(plan: Plan, privacy: Privacy) -> Iterator[Rejected]:
    """Yield a rejection for each protection of the training data that the policy requires and the plan lacks."""
    limits = privacy.evaluation or EvaluationLimits()
    trains = plan.rounds.count != 0
    has_dp_sgd = plan.training.differential_privacy is not None

    if privacy.allow_profiles is False and sends_profiles(plan):
        text = "the site does not share scan profiles; set training.predictionChecks to false in the job"
        yield Rejected(reasons.PROFILES_NOT_ALLOWED, text)

    if plan.evaluation.train_alone and not limits.train_alone:
        text = "the site does not allow evaluation.trainAlone; remove it from the job"
        yield Rejected(reasons.TRAINING_ALONE_NOT_ALLOWED, text)
    if plan.evaluation.train_alone and has_dp_sgd:
        text = "the job's ε does not cover a model that is trained alone, without noise; remove evaluation.trainAlone"
        yield Rejected(reasons.TRAINING_ALONE_NOT_ALLOWED, text)

    # A budget can only account for releases with noise: those of DP-SGD, or the noisy scores of a pure evaluation.
    only_scores_with_noise = not trains and plan.evaluation.noise is not None
    if privacy.patient_budget is not None and not (has_dp_sgd or only_scores_with_noise):
        text = "the site's data has a privacy budget for patients; set training.differentialPrivacy in the job"
        yield Rejected(reasons.DIFFERENTIAL_PRIVACY_REQUIRED, text)

    if privacy.require_secure_aggregation and trains and not plan.aggregation.is_secure:
        text = "the site requires secure aggregation; set aggregation.secure in the job"
        yield Rejected(reasons.SECURE_AGGREGATION_REQUIRED, text)
    yield from _check_shared_noise(plan, privacy)

    # Only built-in tasks are checked, because other programs have their own batch size.
    cases = (plan.training.local_steps or 0) * plan.training.batch_size
    if plan.model.is_built_in and trains and is_small_group(cases, privacy.min_cases):
        text = f"a round trains on {cases} cases, but the site's minCases is {privacy.min_cases}; raise localSteps"
        yield Rejected(reasons.TOO_FEW_CASES, text)


def _check_budget(plan: Plan, privacy: Privacy, site: str) -> Iterator[Rejected]:
    """Yield a rejection if the job could not finish even within an unspent `patientBudget`."""
    if not privacy.patient_budget:
        return
    loss = planned_loss(plan, site)
    if not loss:
        return
    if problem := excess([loss], privacy.patient_budget):
        remedy = "keep training.differentialPrivacy and evaluation.noise within it"
        yield Rejected(reasons.BUDGET_TOO_SMALL, f"the job cannot finish: {problem}; {remedy}")


def _may_claim_patients(job: SiteJobSpec, policy: SitePolicySpec) -> bool:
    """Return whether a job would spend a `patientBudget`, and could itself claim that the patients are declared.

    The gateway relies on the trainer's report, which a job's pattern or code can change. Only the hospital may declare
    its patients, so its inspection of the dataset decides for such a job. The job's plan must be readable.
    """
    if policy.privacy.patient_budget is None:
        return False
    plan = Plan.parse(job.plan.encode())
    groups_cases_itself = plan.data.patient_pattern or plan.model.runs_foreign_code(job.image)
    return bool(groups_cases_itself and planned_loss(plan, job.site))


def _check_shared_noise(plan: Plan, privacy: Privacy) -> Iterator[Rejected]:
    """Yield the rejections of a job in which each site adds only a part of the noise, and relies on the others."""
    requested = shared_noise.settings_of(plan)
    if requested is None:
        return
    allowed = privacy.shared_noise
    problems = list(shared_noise.conflicts(plan))
    if allowed is None:
        problems.append("the site's policy has no privacy.sharedNoise; remove sharedNoise from the job")
    elif requested.colluding_sites < allowed.colluding_sites:
        problems.append(f"the site assumes that {allowed.colluding_sites} sites may collude; raise colludingSites")
    if privacy.required_filters:
        problems.append("the site's requiredFilters could remove its part of the noise; remove sharedNoise")
    for problem in problems:
        yield Rejected(reasons.SHARED_NOISE_NOT_ALLOWED, problem)


def _check_resources(job: SiteJobSpec, policy: SitePolicySpec) -> Iterator[Rejected]:
    gpus = job.gpus
    if gpus and policy.gpus is None and not policy.cpu_fallback:
        yield Rejected(reasons.GPU_NOT_ALLOCATED, "the site allocates no GPUs")
    if policy.gpus is not None and gpus > policy.gpus.count:
        text = f"the job requests {gpus} GPUs, but the site allocates {policy.gpus.count}"
        yield Rejected(reasons.TOO_MANY_GPUS, text)
    for name, request, limit in _quantities(job, policy):
        if request and limit and parse_quantity(request) > parse_quantity(limit):
            yield Rejected(reasons.LIMIT_EXCEEDED, f"the job requests {request} of {name}, but the limit is {limit}")


def _check_tolerations(job: SiteJobSpec, policy: SitePolicySpec) -> Iterator[Rejected]:
    # Every trainer gets the policy's own tolerations anyway.
    allowed = (policy.allowed_tolerations or ()) + tolerations_of(policy)
    for index, requested in enumerate(job.pod_template.tolerations):
        if not any(covers(toleration, requested) for toleration in allowed):
            text = f"the site does not allow podTemplate.tolerations[{index}]; remove it from the job"
            yield Rejected(reasons.TOLERATION_NOT_ALLOWED, text)


def _quantities(job: SiteJobSpec, policy: SitePolicySpec) -> Iterator[tuple[str, str | None, str | None]]:
    """Yield the name, the job's request and the policy's limit for each resource that a policy can limit."""
    for name, limit in policy.limits:
        yield name.replace("_", "-"), getattr(job.resources, name, None), limit


def _find_pending(policy: SitePolicySpec, approval: Approval | None, now: datetime) -> Pending | None:
    """Return what an acceptable job still waits for: first a person's approval, then the schedule's next window."""
    if policy.approval == "manual" and approval is None:
        return Pending(reasons.APPROVAL_PENDING, "someone at the hospital has to approve the job")
    if policy.schedule is None:
        return None
    opens = next_opening(policy.schedule, now)
    if opens is None:
        return None
    text = f"trainers may run from {opens.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    return Pending(reasons.OUTSIDE_WINDOW, text, (opens - now).total_seconds())


def _build_admitted(job: SiteJobSpec, policy: SitePolicySpec, installed_image: str, now: datetime) -> Admitted:
    """Combine the job's requests and the policy into the settings of the trainer's pod."""
    resources = {}
    for name, request, limit in _quantities(job, policy):
        # The policy's limit is also the default for a job that requests nothing.
        if quantity := request or limit:
            resources[name] = quantity

    pod = job.pod_template
    dataset = next(dataset for dataset in policy.datasets if dataset.name == job.dataset)
    admitted = Admitted(
        volume=dataset.volume,
        supplemental_groups=dataset.supplemental_groups,
        image=job.image or installed_image,
        resources=resources,
        priority_class_name=priority_class_of(policy, pod.priority_class_name),
        seconds=closes_in(policy.schedule, now) if policy.schedule else None,
        node_selector=node_selector_of(policy, pod.node_selector),
        tolerations=tolerations_of(policy, pod.tolerations),
    )
    gpus = job.gpus
    if policy.gpus is None or gpus == 0:
        return admitted
    return replace(admitted, gpus={gpu_resource(policy.gpus): gpus}, runtime_class_name=policy.gpus.runtime_class_name)


def approval_digest(job: SiteJobSpec) -> str:
    """Return the digest that a person approves; a new attempt of the same job needs no new approval."""
    content = job.model_dump(mode="json", exclude={"attempt", "suspend", "aggregator", "plan"}, exclude_defaults=True)
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def find_approval(job: SiteJobView, spec: SiteJobSpec, now: datetime | None = None) -> Approval | None:
    """Return the approval of the job's current spec; None if there is none.

    An approval takes effect once it is in the job's status, so that the audit log has the same time. Before that, it is
    returned only if `now` is given.
    """
    if not job.approver or job.approved != approval_digest(spec):
        return None
    recorded = job.status.get("approval") or {}
    if recorded.get("user") == job.approver:
        return Approval.model_validate(recorded)
    if now is None:
        return None
    return Approval(user=job.approver, time=now.replace(microsecond=0))


def runs_own_code(job: SiteJobSpec) -> bool:
    """Return whether a job runs the researcher's own code or image, which could send scans over any open connection."""
    if job.image is not None:
        return True
    try:
        return not Plan.parse(job.plan.encode()).model.is_built_in
    except ValueError:
        return True  # an unreadable plan may hold any code


def is_approval_outdated(job: SiteJobView, spec: SiteJobSpec, accepted: Collection[str]) -> bool:
    """Return whether a job with the researcher's own code needs a new approval, because its network access has grown.

    That is so if `accepted`, the NetworkPolicies that the hospital tolerates, has gained one since the approval.
    An approval without a recorded list covers the one that the operator first finds.
    """
    accepted_at_approval = job.status.get("acceptedNetworkPolicies", accepted)
    if set(accepted) <= set(accepted_at_approval):
        return False
    return find_approval(job, spec) is not None and runs_own_code(spec)


def _plan_matches_request(plan: Plan, job: SiteJobSpec) -> bool:
    return (
        plan.digest().hex() == job.plan_digest
        and (plan.job.namespace, plan.job.name, plan.job.uid) == (job.job.namespace, job.job.name, job.job.uid)
        and job.site in plan.sites
        and plan.data.dataset == job.dataset
    )


def _is_image_allowed(image: str, patterns: Sequence[str]) -> bool:
    for pattern in patterns:
        # A star matches no slash, so it stands for a part of one path component at most.
        expression = "[^/]*".join(re.escape(literal) for literal in pattern.split("*"))
        if re.fullmatch(expression, image):
            return True
    return False
