"""`fedward plan`: check a job, and print what would run."""

from __future__ import annotations

import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from copy import deepcopy
from pathlib import Path
from typing import Any

from fedward import forkserver, tensor_roles
from fedward_cli.errors import InputError
from fedward_cli.jobs.duration import estimated_duration, estimated_phases, shorter_run
from fedward_cli.jobs.findings import SiteData, in_full, with_details
from fedward_cli.jobs.guarantees import guarantees, privacy_warnings
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.machine import VISIBLE_GPUS
from fedward_cli.jobs.portability import file_notes
from fedward_cli.jobs.raw_labels import raw_label_findings, with_checked_numbering
from fedward_cli.jobs.site_data import opt_out_findings, survey_sites
from fedward_cli.jobs.subgroups import subgroup_warnings
from fedward_cli.jobs.traffic import FirstModel, traffic
from fedward_cli.local.ancestry import with_forgotten_sites
from fedward_cli.local.chosen_model import describe_chosen_model, is_chosen
from fedward_cli.local.preparation import estimated_preparation, memory_warnings
from fedward_cli.local.processes import TRAINER, check_trainer_installed, environment, preloaded, running_shared_server
from fedward_cli.privacy.wording import masking_state
from fedward_cli.tasks import shown_normalization, unused_fields
from fedward_cli.terminal.plan_screen import plan_screen
from fedward_operator.api import migrations
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub.masking import Unmasked
from fedward_operator.hub.planning import evaluation_of
from fedward_protocol.findings import Finding
from fedward_protocol.parsing.yaml_text import dump_all
from fedward_protocol.plan import Plan, needed_metrics
from fedward_protocol.plan.applicability import fields_ignored_by_bundles
from fedward_protocol.privacy.required_filters import added_filter_warning
from fedward_protocol.privacy.utility import can_be_estimated, learning_warning
from fedward_protocol.probes import TERMINATION_LOG
from fedward_protocol.scores.overall import direction_warning
from fedward_protocol.scores.region_metrics import metric_names

_FOR_CLUSTERS = ("resources", "pod_template", "ttl_seconds_after_finished", "suspend")


def plan_document(job: JobFile) -> str:
    """Return the resolved plan and its guarantees as YAML, and for a local run each site's settings.

    The choices of an automatic job come last. Of a job that only a hub can resolve, the spec is shown.

    Raises:
        InputError: the job cannot run, or its program cannot create the first model.
    """
    if job.needs_hub:
        spec = job.job.spec.model_dump(mode="json", by_alias=True, exclude_unset=True)
        return dump_all([{"spec": spec}])
    return dump_all([_document(job)])


def plan_summary(job: JobFile, width: int) -> str:
    """Return the screen that a terminal shows in place of `plan_document`.

    Raises:
        InputError: the job cannot run, or its program cannot create the first model.
    """
    document = _document(job)
    if job.site_data is None:
        document["estimatedDuration"] = estimated_duration(job.plan(), _data_if_present(job))
    inherited = [{"field": field, "value": None, "reason": "as in model.initial"} for field in job.inherited]
    document.setdefault("choices", inherited)
    given = deepcopy(job.given)
    for field in job.inherited:
        _remove(given, field)
    return "\n".join(plan_screen(document, given, width))


def _data_if_present(job: JobFile) -> SiteData | None:
    """Read the data of a built-in job without `model.auto`, which can also be planned without any."""
    if job.job.spec.built_in_task is None or not job.policies or _missing_packages(job):
        return None
    try:
        return survey_sites(job, lambda _: None)
    except InputError:
        return None


def _document(job: JobFile) -> dict[str, Any]:
    plan = with_forgotten_sites(job).check_local().plan() if job.policies else job.plan()
    if job.policies:
        plan = with_checked_numbering(job).plan()
    else:
        job.check_substitutes(plan)
    model = None if _missing_packages(job) else _first_model(job, plan)
    document = plan_with_masking(plan, job.why_unmasked(plan))
    if job.policies:
        document["sites"] = {site: site_settings(job, plan, site) for site in plan.sites}
    if outlook := job.outlook(plan).rows():
        document["outlook"] = outlook
    if model is not None:
        required = {site: policy.spec.privacy.required_filters for site, policy in job.policies.items()}
        document["traffic"] = traffic(plan, model, required)
    if estimates := estimated_preparation(job, plan):
        document["estimatedPreparation"] = estimates
    if job.site_data:
        document["estimatedDuration"] = estimated_duration(plan, job.site_data)
        if phases := estimated_phases(plan, job.site_data):
            document["estimatedPhases"] = phases
    document["guarantees"] = guarantees(job, plan)
    if job.configuration:
        unused = unused_fields(plan)
        choices = (each for each in job.configuration.choices if each.field not in unused)
        document["choices"] = [each.model_dump(mode="json", exclude={"warning"}) for each in choices]
    return document


def plan_with_masking(plan: Plan, unmasked: Unmasked | None) -> dict[str, Any]:
    """Return the beginning of what `fedward plan` prints: the plan, and whether its updates are masked."""
    document: dict[str, Any] = {"plan": shown_plan(plan)}
    if plan.rounds.count and plan.training_sites:
        document["secureAggregation"] = masking_state(plan, unmasked)
    return document


def shown_plan(plan: Plan) -> dict[str, Any]:
    """Return the fields of a plan that have an effect, with the names of its files instead of their contents."""
    shown = plan.model_dump(mode="json", by_alias=True, exclude_none=True)
    if plan.weight_cap is None:
        shown["training"].pop("weightCap", None)
    if plan.model.is_built_in and plan.training.normalization:
        shown["training"]["normalization"] = shown_normalization(plan)
    for path in fields_ignored_by_bundles(plan.sections) if plan.model.bundle else unused_fields(plan):
        _remove(shown, path)
    for source in ("script", "bundle"):
        if source in shown["model"]:
            shown["model"][source]["files"] = sorted(shown["model"][source]["files"])
    return shown


def _remove(section: Any, path: str) -> None:
    """Remove a field from a JSON document, also from each item of a list."""
    name, _, rest = path.partition(".")
    for item in section if isinstance(section, list) else [section]:
        if not rest:
            item.pop(name, None)
        elif name in item:
            _remove(item[name], rest)


def caveats(job: JobFile) -> Iterator[str]:
    """Yield the lines that follow a plan: warnings about the data, notes, and what was not checked."""
    if job.site_data:
        findings = job.site_data.unsolved(job.job.spec.data.modalities)
        yield from in_full(findings)
    else:
        yield from (each.finding.line(with_details(each)) for each in opt_out_findings(job))
    if job.policies:
        yield from (each.finding.line(with_details(each)) for each in raw_label_findings(job))
    yield from job.unknown_data_note()
    yield from (each.line() for each in job.cautions())
    if warning := direction_warning(evaluation_of(job.job.spec), job.job.spec.data.regions):
        yield warning.line()
    if job.policies and not job.needs_hub and not _missing_packages(job):
        yield from (each.line() for each in learning_warnings(job, job.plan(), job.site_data))
    if not job.needs_hub:
        yield from (each.line() for each in _added_filter_warnings(job, job.plan()))
        yield from (each.line() for each in privacy_warnings(job, job.plan(), job.site_data))
        yield from (each.line() for each in subgroup_warnings(job, job.plan()))
        yield from (each.line() for each in memory_warnings(job, job.plan()))
    yield from (f"note: {note}" for note in notes(job))
    if shorter := shorter_run(job):
        yield f"note: {shorter}"
    if job.needs_hub:
        yield "note: the plan depends on statistics, sites or a ConfigMap at the hub; --site NAME=DIR uses local data"
    elif missing := _missing_packages(job):
        yield f"note: the model was not checked: {missing}"


def learning_warnings(job: JobFile, plan: Plan, found: SiteData | None) -> Iterator[Finding]:
    """Yield a warning if differential privacy would keep the model from learning much.

    `found` holds the sites' statistics. If it is None, they are computed when they are needed.
    """
    if not can_be_estimated(plan):
        return
    statistics = (found or survey_sites(job, lambda _: None)).before_split(plan.data.test_share)
    patients = [each.patients for site, each in statistics.items() if site in plan.training_sites]
    parameters = create_first_model(plan, job.path).trained_parameters(plan)
    if warning := learning_warning(plan, parameters, patients):
        yield warning


def _added_filter_warnings(job: JobFile, plan: Plan) -> Iterator[Finding]:
    """Yield a warning for each filter of the sites' policies with which the job's model may learn much less.

    Sites with the same warning are named together. Once a job runs, the aggregator gives these warnings.
    """
    sites: dict[Finding, list[str]] = {}
    for site, policy in job.policies.items():
        applied = [each.name for each in (*plan.privacy.filters, *policy.spec.privacy.required_filters)]
        if site in plan.training_sites and (warning := added_filter_warning(plan, applied)):
            sites.setdefault(warning, []).append(site)
    yield from (warning.changed(sites=tuple(names)) for warning, names in sites.items())


def _missing_packages(job: JobFile) -> str | None:
    try:
        check_trainer_installed(job.job.spec.model, job.code)
    except InputError as error:
        return str(error)
    return None


def notes(job: JobFile) -> list[str]:
    """Return notes on a job's deprecated or ineffective fields, its missing files, and checks that need a hub."""
    spec = job.job.spec
    found = [line for document in job.documents for line in migrations.warnings(document)]
    found += _scores_left_out(spec)
    found += file_notes(job)
    for path in fields_ignored_by_bundles(spec.sections, only_given=True) if spec.model.bundle else ():
        found.append(f"spec.{path} has no effect; the bundle's configuration decides")
    if spec.model.script and spec.training.differential_privacy:
        found.append(
            "spec.training.differentialPrivacy configures the built-in program only; yours has to add the noise and "
            "report ε itself"
        )
    if job.policies:
        return found + [f"a local run ignores spec.{name}" for name in _FOR_CLUSTERS if name in spec.model_fields_set]
    file = shlex.quote(str(job.path))
    hub = f"sites, data and privacy budgets are checked by the hub: kubectl apply --dry-run=server -f {file}"
    return [*found, hub]


def _scores_left_out(spec: FederatedJobSpec) -> Iterator[str]:
    if spec.model.network is None or spec.model.auto or not spec.data.regions:
        return
    regions = list(spec.data.regions)
    evaluation = spec.evaluation
    has_surface_dice = bool(spec.data.test_share or evaluation.external_sites or evaluation.surface_tolerance)
    scores = len(metric_names(regions, needed_metrics(len(regions)), has_surface_dice))
    if scores > spec.evaluation.most_metrics:
        yield (
            f"{len(spec.data.regions)} regions have {scores} scores, and a site may report "
            f"{spec.evaluation.most_metrics}; to get them all, set evaluation.maxMetrics to {scores}"
        )


def _first_model(job: JobFile, plan: Plan) -> FirstModel:
    try:
        return describe_chosen_model(job, plan) if is_chosen(job, plan) else create_first_model(plan, job.path)
    except InputError as error:
        raise InputError(*error.messages, *job.unknown_data) from error


def create_first_model(plan: Plan, source: Path) -> FirstModel:
    """Let the training program create the first model, which needs no data.

    Raises:
        InputError: it failed.
    """
    with tempfile.TemporaryDirectory(prefix="fedward-") as name:
        plan_file, termination_log = Path(name, "plan.json"), Path(name, "ended")
        plan_file.write_bytes(plan.canonical())
        termination_log.touch()
        first = Path(name, "first.safetensors")
        roles = Path(name, "roles.json")
        variables = {TERMINATION_LOG: str(termination_log), VISIBLE_GPUS: "", tensor_roles.VARIABLE: str(roles)}
        if plan.model.is_built_in:  # a reviewer's working folder may hold a researcher's modules
            variables["PYTHONSAFEPATH"] = "1"
        if server := running_shared_server(preloaded(plan)):
            variables[forkserver.VARIABLE] = str(server)
        done = subprocess.run(  # noqa: S603 - our own program
            [*TRAINER, "initialise", "--plan", str(plan_file), "--out", str(first)],
            env=environment(1) | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        if done.returncode:
            _, _, detail = termination_log.read_text().partition(": ")
            raise InputError(f"{source}: spec.model: {detail or done.stdout[-2000:]}")
        return FirstModel.read(first, roles)


def site_settings(job: JobFile, plan: Plan, site: str) -> dict[str, Any]:
    """Return a site's folder, all filters that run there, and its privacy budget."""
    privacy = job.policies[site].spec.privacy
    filters = [
        each.model_dump(mode="json", by_alias=True) for each in (*plan.privacy.filters, *privacy.required_filters)
    ]
    budget = privacy.budget.model_dump(mode="json", by_alias=True) if privacy.budget else None
    return {"data": str(job.data_folder(site)), "filters": filters, "budget": budget}
