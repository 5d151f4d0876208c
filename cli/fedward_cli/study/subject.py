"""Load a job and a hospital's policy for a review, from that hospital's cluster or from the job's file."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import cast

from pydantic import ValidationError

from fedward_cli.cluster import gateway
from fedward_cli.cluster.approvals import find_site_job, read_site_jobs, read_spec
from fedward_cli.cluster.kubectl import ClusterError, ForbiddenError, Kubectl, kubectl, listed, within
from fedward_cli.cluster.studies import last_day_of
from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.site_data import survey_sites
from fedward_cli.jobs.traffic import traffic
from fedward_cli.local.plan import create_first_model
from fedward_cli.local.processes import check_trainer_installed
from fedward_operator import conditions, reasons
from fedward_operator.api.job import ModelSource, PodTemplate, Resources, SiteJobSpec
from fedward_operator.api.job.site_job import StartingTerms
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.policy_status import DeviceCheck, InspectedDataset
from fedward_operator.api.site import Devices
from fedward_operator.api.statuses import conditions_of, status_of_policy, status_of_site_job
from fedward_operator.api.typed_dicts import ConditionDict, SiteJobDict
from fedward_operator.hub.masking import Unmasked
from fedward_operator.manifests import Manifest
from fedward_operator.site import isolation
from fedward_operator.site.admission import approval_digest
from fedward_operator.site.devices import offered_devices
from fedward_operator.site.starting_terms import with_summarised_terms
from fedward_operator.site.studies import outlasts_its_job
from fedward_operator.site.study_terms import study_digest
from fedward_operator.site.terms import find_refusal
from fedward_operator.site.views import view_site_job
from fedward_protocol.datasets.held_out import CohortCounts
from fedward_protocol.datasets.split_sizes import SplitSizes
from fedward_protocol.plan import Plan, explain_unreadable
from fedward_protocol.privacy.utility import can_be_estimated


@dataclass(frozen=True, slots=True)
class Subject:
    """A job and what is known about it at one site, from which `fedward review` builds its summary.

    Attributes:
        policy: The site's policy, with the settings that apply to the job's dataset; None if it is not known.
        state: A text on what has been decided about the job so far.
        objection: Why the policy rejects the job.
        inspected: The last inspection of the dataset.
        spent: The ε that the dataset has spent so far; None if that is not known.
        approved_before: The other jobs on this dataset that the hospital has approved.
        traffic: The traffic estimates of `fedward plan`; empty if the model's size is not known.
        parameters: The number of parameters that the job trains; None if the model's size is not known.
        open_network: A text on the NetworkPolicies that weaken the isolation of the site's pods, whether or not the
            hospital has accepted them yet.
        is_network_unknown: The job is at a hospital whose report on its network policies is missing.
        job_losses: What jobs have spent and reserved of the patients' budget, if there is one and that is known.
        backoff_limit: How often a failed trainer is restarted.
        ledger_doubt: Why the gateway's ledger may show too little. `spent` is then None.
        last_day: The last day on which jobs may use the dataset.
        study_digest: The digest of the terms of the job's study; None for a job file.
        study_until: The last day of the approval, if the review is of the job's whole study.
        split: The number of patients in each split, if the data are on this machine and have been split.
        ends_with_job: That approval was given on a sheet by which it ends when this job is deleted.
        has_held_out_changed: The gateway has found that the job's held-out patients differ from its study's.
        earlier_cohorts: The counts of the jobs that have read these patients; None if the gateway cannot be asked.
        other_plans: The plans of the other jobs on this dataset that are approved or have started.
        unmasked: Why the job's updates are not masked. At a hospital, this is the hub's statement.
        devices: What the site has measured of its CPU and GPU.
    """

    plan: Plan
    site: str
    policy: SitePolicySpec | None
    image: str | None
    resources: Resources
    state: str
    digest: str | None = None
    objection: str | None = None
    inspected: InspectedDataset | None = None
    spent: gateway.Spent | None = None
    approved_before: tuple[SiteJobSpec, ...] = ()
    traffic: tuple[tuple[str, str], ...] = ()
    parameters: int | None = None
    open_network: str | None = None
    is_network_unknown: bool = False
    job_losses: gateway.JobLosses | None = None
    pod_template: PodTemplate = field(default_factory=PodTemplate)
    backoff_limit: int | None = None
    ledger_doubt: str | None = None
    last_day: str | None = None
    study_digest: str | None = None
    study_until: str | None = None
    split: SplitSizes | None = None
    ends_with_job: bool = False
    has_held_out_changed: bool = False
    earlier_cohorts: tuple[CohortCounts, ...] | None = None
    other_plans: tuple[Plan, ...] = ()
    unmasked: Unmasked | None = None
    devices: Devices | None = None


def of_site_job(found: Manifest, run: Kubectl = kubectl) -> Subject:
    """Collect what the hospital's cluster knows about a SiteJob, as far as the user may read it.

    Raises:
        ClusterError: this release cannot read the job.
    """
    namespace = found["metadata"]["namespace"]
    spec = read_spec(found)
    try:
        plan = Plan.parse(spec.plan.encode())
    except ValidationError as error:
        raise ClusterError(f"{found['metadata']['name']}: {explain_unreadable(error)}") from error
    if plan.digest().hex() != spec.plan_digest:
        raise ClusterError(f"{found['metadata']['name']}: its plan is not the one that its digest names; decline it")
    policy, inspected, isolated, devices = _read_policy(namespace, spec.dataset, run)
    admitted = conditions.find(conditions_of(found), "Admitted") or {}
    job = view_site_job(cast(SiteJobDict, found))
    if policy and (terms := job.status.get("startingTerms")):
        policy = with_summarised_terms(policy, StartingTerms.model_validate(terms), spec.pod_template)
    is_rejected = admitted.get("status") == "False" and find_refusal(job) is None
    others = list(_others_on_dataset(found, run))
    spent, ledger_doubt = _read_spent(namespace, spec.dataset, policy)
    return Subject(
        plan=plan,
        site=spec.site,
        policy=policy,
        image=spec.image,
        resources=spec.resources,
        state=_state(found, spec, admitted),
        digest=approval_digest(spec),
        objection=admitted.get("message") if is_rejected else None,
        inspected=inspected,
        devices=devices,
        spent=spent,
        ledger_doubt=ledger_doubt,
        approved_before=tuple(_approved_before(others)),
        open_network=isolated["message"] if isolated and isolated["status"] == "False" else None,
        is_network_unknown=isolated is None,
        pod_template=spec.pod_template,
        backoff_limit=spec.backoff_limit,
        job_losses=_read_job_losses(namespace, spec.dataset, policy) if spent else None,
        last_day=last_day_of(found),
        study_digest=study_digest(job),
        study_until=(job.status.get("approvedStudy") or {}).get("until"),
        ends_with_job="approvedStudy" in job.status and not outlasts_its_job(job),
        has_held_out_changed="heldOutChangedSince" in job.status,
        earlier_cohorts=_read_cohorts(namespace, spec.dataset, policy) if spent else None,
        other_plans=tuple(_plans_of_admitted(others)),
        unmasked=Unmasked.read(job.unmasked),
    )


def as_study(subject: Subject) -> Subject:
    """Extend the review of a job to its whole study, whose approval ends with the dataset's last day.

    Raises:
        InputError: The job cannot stand for a study.
    """
    dataset = f'the dataset "{subject.plan.data.dataset}"'
    if subject.plan.model.runs_foreign_code(subject.image):
        raise InputError("--study: the job has its own code or image, which needs an approval each time; leave it out")
    if subject.policy and subject.policy.approval == "automatic":
        raise InputError(f"--study: all jobs on {dataset} start without approval; set approval: manual in the policy")
    if subject.last_day is None or subject.last_day < datetime.now(UTC).date().isoformat():
        raise InputError(f"--study: a study needs a last day that lies ahead; set until for {dataset} in the policy")
    return replace(subject, study_until=subject.last_day, ends_with_job=False)


def at_hospital(name: str, namespace: str | None) -> Subject:
    """Read the job to review from a hospital's cluster."""
    return _measured(of_site_job(find_site_job(name, namespace)))


def of_file(file: Path) -> list[Subject]:
    """Read a job file, and return a `Subject` for each site whose policy it contains, or else one without a policy.

    Raises:
        InputError: the file is no valid job, or only a hub can complete it.
    """
    job = configure_job(load_job(file), lambda _: None)
    if job.needs_hub:
        raise InputError(
            f"{file}: only the hub can complete this job, which has model.auto, a selector or no code; "
            "review the file that fedward run --save writes"
        )
    plan = job.plan()
    sites = [site for site in plan.sites if site in job.policies] or plan.quorum_sites[:1]
    job = _surveyed(job, plan)
    return [_measured(_of_job_file(job, plan, site)) for site in sites]


def _surveyed(job: JobFile, plan: Plan) -> JobFile:
    """Read the data on this machine, if that is still due and the job trains a built-in task with noise."""
    if job.site_data is None and job.policies and can_be_estimated(plan):
        with suppress(InputError):
            return replace(job, site_data=survey_sites(job, lambda _: None))
    return job


def _counted(job: JobFile, plan: Plan, site: str) -> InspectedDataset | None:
    """Return a site's numbers of usable cases and patients, or None if they are not known."""
    found = job.site_data
    if found is None or site not in found.usable:
        return None
    cases, patients = found.usable[site]
    return InspectedDataset(
        name=plan.data.dataset,
        basis="0" * 32,
        complete=cases,
        patients=patients,
        declares_patients=found.declares_patients.get(site),
    )


def _of_job_file(job: JobFile, plan: Plan, site: str) -> Subject:
    spec = job.job.spec
    policy = job.policies[site].spec if site in job.policies else None
    objections = job.objections(plan, site) if policy else []
    dataset = policy.dataset(plan.data.dataset) if policy else None
    size = job.site_sizes().get(site)
    state = "a draft that has not been submitted"
    return Subject(
        plan,
        site,
        policy,
        spec.image,
        spec.resources,
        state,
        objection="; ".join(objections) or None,
        pod_template=spec.pod_template,
        backoff_limit=spec.backoff_limit,
        inspected=_counted(job, plan, site),
        split=size.counted if size else None,
        last_day=dataset.until if dataset else None,
        unmasked=job.why_unmasked(plan),
    )


def _measured(subject: Subject) -> Subject:
    """Return the subject with the model's parameter count and traffic estimates, if the job uses a built-in task.

    Building the model of any other job would run the code that is under review.
    """
    plan = subject.plan
    if not plan.model.is_built_in:
        return subject
    try:
        check_trainer_installed(ModelSource(network=plan.model.network), None)
        model = create_first_model(plan, Path(plan.job.name))
    except InputError:
        return subject
    required = {subject.site: subject.policy.privacy.required_filters} if subject.policy else {}
    sizes = tuple(traffic(plan, model, required).items())
    return replace(subject, traffic=sizes, parameters=model.trained_parameters(plan))


def _state(found: Manifest, spec: SiteJobSpec, admitted: ConditionDict) -> str:
    job = view_site_job(cast(SiteJobDict, found))
    if job.decliner:
        return f"declined by {job.decliner}" + (f": {job.decline_reason}" if job.decline_reason else "")
    if find_refusal(job):
        return "declined before your site was restored"
    if job.kept_from and (kept := job.status.get("approvedStudy")):
        return f"deleted, but {kept['user']} has approved its study until {kept['until']}"
    if job.approver and job.approved == approval_digest(spec):
        study = job.status.get("approvedStudy")
        return f"approved by {job.approver}" + (f", with its study until {study['until']}" if study else "")
    if cover := job.status.get("coveredBy"):
        return f"covered by the study of {cover['job']}, which {cover['user']} approved"
    if job.turn is not None and job.turn.ended and admitted.get("status") == "Unknown":
        return "the job has ended, and needs no approval"
    if admitted.get("reason") == reasons.APPROVAL_PENDING:
        _, separator, outside_study = admitted.get("message", "").partition("; ")
        return f"waiting for your approval{separator}{outside_study}"
    states = {"True": "admitted by your policy without an approval", "False": "rejected by your policy"}
    return states.get(admitted.get("status", ""), "not decided yet")


def _read_policy(
    namespace: str, dataset: str, run: Kubectl
) -> tuple[SitePolicySpec | None, InspectedDataset | None, ConditionDict | None, Devices | None]:
    """Return the site's policy for a dataset, its last inspection, the condition Isolated, and the measured devices.

    That condition says whether the trainers' network is isolated. All four are None if the policy cannot be read.
    """
    try:
        (found,) = listed(run, "sitepolicies.fedward.io", *within(namespace))
        policy = SitePolicySpec.model_validate(found.get("spec")).for_dataset(dataset)
        status = status_of_policy(found)
        results = map(InspectedDataset.model_validate, status.get("datasets") or ())
        isolated = conditions.find(status.get("conditions") or (), isolation.CONDITION)
        check = DeviceCheck.model_validate(status["devices"]) if "devices" in status else None
        inspected = next((each for each in results if each.name == dataset), None)
        return policy, inspected, isolated, offered_devices(policy, check)
    except (ForbiddenError, ValueError):  # also for none, or several
        return None, None, None, None


def _read_spent(namespace: str, dataset: str, policy: SitePolicySpec | None) -> tuple[gateway.Spent | None, str | None]:
    """Return what a dataset has spent, if that is known, and any reason to doubt the gateway's ledger."""
    if policy is None:
        return None, None
    try:
        return gateway.spent(namespace, dataset, policy.privacy.budget, policy.same_patients(dataset)), None
    except gateway.LedgerDoubtfulError as error:
        return None, str(error)
    except ClusterError:
        return None, None


def _read_job_losses(namespace: str, dataset: str, policy: SitePolicySpec | None) -> gateway.JobLosses | None:
    if policy is None or policy.privacy.patient_budget is None:
        return None
    try:
        return gateway.job_losses(namespace, dataset, policy.same_patients(dataset))
    except ClusterError:
        return None


def _read_cohorts(namespace: str, dataset: str, policy: SitePolicySpec | None) -> tuple[CohortCounts, ...] | None:
    same_patients = policy.same_patients(dataset) if policy else ()
    try:
        return gateway.cohort_counts(namespace, (dataset, *same_patients))
    except ClusterError:
        return None


def _others_on_dataset(found: Manifest, run: Kubectl) -> Iterator[Manifest]:
    for other in read_site_jobs(found["metadata"]["namespace"], run):
        is_other = other["metadata"]["uid"] != found["metadata"]["uid"]
        if is_other and other["spec"]["dataset"] == found["spec"]["dataset"]:
            yield other


def _plans_of_admitted(jobs: Sequence[Manifest]) -> Iterator[Plan]:
    for job in jobs:
        status = status_of_site_job(job)
        if "approval" in status or "startedAt" in status:
            with suppress(ValueError):  # the plan of a later release
                yield Plan.parse(job["spec"]["plan"].encode())


def _approved_before(others: Sequence[Manifest]) -> Iterator[SiteJobSpec]:
    """Yield the specs of the SiteJobs that a person has reviewed and approved."""
    for other in others:
        status = status_of_site_job(other)
        if "approval" in status and "coveredBy" not in status:  # nobody has reviewed a covered job
            with suppress(ClusterError):
                yield read_spec(other)
