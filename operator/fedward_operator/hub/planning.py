"""Resolve a FederatedJob's spec into its immutable plan. The CLI imports this too, so it needs no API client."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any

from pydantic import ValidationError

from fedward_autoconfig import Choice, ConfigurationError, configure
from fedward_autoconfig.estimate.costs import Machine
from fedward_autoconfig.inheritance import Inheritance, inherit
from fedward_autoconfig.inputs.silent_sites import FieldsNeededError, SilentSites
from fedward_autoconfig.segmentation.step_memory import DEFAULT_MEMORY_GIB
from fedward_autoconfig.small_sites import SiteSize
from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES, Capabilities, Capability
from fedward_autoconfig.spec.draft import Effort
from fedward_autoconfig.spec.earlier import REASON, EarlierModel, UnfitModelError
from fedward_operator.api.job import FederatedJob, FederatedJobSpec, quorum_of
from fedward_operator.hub import evaluation_rules, masking, summing, task_rules
from fedward_operator.hub.defaults import data_of, direction_for, training_of
from fedward_operator.hub.split_choice import choose_split
from fedward_protocol import prediction_checks, step_shares
from fedward_protocol.bundle import MOST_NBYTES
from fedward_protocol.classifier import architecture_of
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import (
    Ancestor,
    Bundle,
    Evaluation,
    JobIdentity,
    Model,
    Plan,
    Rounds,
    Script,
    Transport,
    metric_name,
    secure_quorum,
)
from fedward_protocol.plan.evaluation import MOST_METRICS, needed_metrics, quorum_sites, training_sites
from fedward_protocol.privacy import score_noise, shared_noise
from fedward_protocol.quantities import parse_quantity

_MAX_PLAN_NBYTES = MOST_NBYTES - 64_000
"""The size limit of a plan. It leaves room for the job token, which shares a Secret with it at a hospital."""
_MAX_SITE_JOB_NBYTES = 1_400_000
"""The size limit of a plan once it is escaped as a JSON string in a SiteJob; etcd accepts 1.5 MiB."""
_MAX_SITES = 256
_USE_AN_IMAGE = "put the code into an image and name it in spec.image, by digest"

FieldPath = tuple[str | int, ...]
"""Path of a field from the top of a document: `("spec", "sites", "names", 0)`."""


@dataclass(frozen=True, slots=True)
class FieldError:
    """A problem with a field."""

    path: FieldPath
    message: str

    def __str__(self) -> str:
        return f"{show_path(self.path)}: {self.message}"


class UnresolvableError(ValueError):
    """A job cannot become a plan, because of all these findings."""

    def __init__(self, *findings: FieldError) -> None:
        self.findings = findings
        super().__init__("; ".join(str(finding) for finding in findings))


class StatisticsMissingError(UnresolvableError):
    """An automatic job needs further fields, or else the statistics of sites that keep them."""


def show_path(path: FieldPath) -> str:
    """Format a path: `spec.sites.names[0]`."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        elif text:
            text += f".{part}"
        else:
            text = part
    return text


def _field_errors(conflicts: Iterable[tuple[FieldPath, str]]) -> list[FieldError]:
    return [FieldError(path, message) for path, message in conflicts]


def code_of(data: Mapping[str, str]) -> dict[str, str]:
    """Return the files of a ConfigMap.

    Raises:
        UnresolvableError: there are none, or they are too large.
    """
    nbytes = sum(len(text.encode()) for text in data.values())
    if not data:
        raise UnresolvableError(FieldError(("data",), "holds no file"))
    if nbytes > MOST_NBYTES:
        message = f"holds {nbytes} bytes, but the limit of a ConfigMap is {MOST_NBYTES}; {_USE_AN_IMAGE}"
        raise UnresolvableError(FieldError(("data",), message))
    return dict(sorted(data.items()))


def configured(
    job: FederatedJob,
    statistics: Mapping[str, Statistics],
    *,
    has_gpu: bool,
    versions: Iterable[str] = (),
    allows_profiles: bool = True,
    starts_from_resnet: bool = False,
    earlier: EarlierModel | None = None,
    sizes: Mapping[str, SiteSize] | None = None,
    shares_machine: bool = False,
    machines: Mapping[str, Machine] | None = None,
    silent: SilentSites | None = None,
) -> tuple[FederatedJob, tuple[Choice, ...]]:
    """Add what a job inherits from `model.initial`, replace `model.auto`, and return the reason for each new field.

    Args:
        job: the job as the user wrote it: every field that is set wins, also one that equals its default.
        statistics: the statistics of the job's dataset, by site.
        has_gpu: whether the trainers have GPUs, which decides the effort unless the job sets it.
        versions: the Fedward versions of the job's sites, external ones included; "" where none was reported.
        allows_profiles: whether the policies of all sites allow scan profiles, as far as that is known.
        starts_from_resnet: whether `model.initial`, of which nothing else is known, has the tensors of a ResNetUNet.
        earlier: the model of `model.initial`, if it is known.
        sizes: the size and the `minCases` of each site.
        shares_machine: whether all sites run on one machine.
        machines: the machine of each site that reports one, for which the rounds' deadline must allow.
        silent: the sites whose policy keeps their statistics, each with its number of cases if it shares that.

    Raises:
        UnresolvableError: the datasets do not fit each other, or the fields that are set.
    """
    check_external_sites(job.spec, set(earlier.training_sites) - earlier.rescored_sites if earlier else ())
    # External sites are test data, which must not shape the model.
    training_statistics = {site: statistics[site] for site in training_sites(statistics, job.spec.evaluation)}
    capabilities = Capabilities.of_sites(versions)

    sizes = sizes or {}
    silent = silent or {}
    min_cases = dict.fromkeys(silent, USUAL_MIN_CASES) | {site: size.min_cases for site, size in sizes.items()}
    job, split_choices = choose_split(job, min_cases, earlier, capabilities)
    job, inherited = _inherit_settings(job, earlier, training_statistics, capabilities)
    _check_capabilities(job.spec, capabilities)
    auto = job.spec.model.auto
    if auto is None:
        return job, (*inherited.choices, *(each for each in split_choices if each.reason == REASON))

    task = job.spec.built_in_task
    default_effort: Effort = "full" if has_gpu else "quick"
    memory_gib = float(parse_quantity(auto.memory)) / 2**30 if auto.memory else DEFAULT_MEMORY_GIB
    try:
        automatic = configure(
            training_statistics,
            inherited.spec,
            effort=auto.effort or default_effort,
            task=task.name if task else None,
            memory_gib=memory_gib,
            capabilities=capabilities,
            allows_profiles=allows_profiles,
            starts_from_resnet=starts_from_resnet,
            kept=inherited.kept,
            earlier_scaling=inherited.scaling,
            site_sizes=[sizes[site] for site in training_sites(sizes, job.spec.evaluation)],
            shares_machine=shares_machine,
            machines=machines,
            silent_sites={site: silent[site] for site in training_sites(silent, job.spec.evaluation)},
        )
        if "aggregation" in automatic.spec:  # where no rule has chosen an algorithm, the given fields imply it
            automatic.spec["aggregation"].setdefault("algorithm", job.spec.aggregation.algorithm)
        spec = FederatedJobSpec.model_validate(automatic.spec)
    except FieldsNeededError as error:
        raise StatisticsMissingError(FieldError(("spec", "model", "auto"), str(error))) from error
    except ConfigurationError as error:
        raise UnresolvableError(FieldError(("spec", "model", "auto"), str(error))) from error
    except ValidationError as error:
        remedy = "model.auto found no valid value, so set it in the job"
        findings = [FieldError(("spec", *detail["loc"]), f"{detail['msg']}; {remedy}") for detail in error.errors()]
        raise UnresolvableError(*findings) from error

    # Here external sites count too, because they need the model's channels to score it.
    if findings := _field_errors(evaluation_rules.channel_conflicts(spec, statistics)):
        raise UnresolvableError(*findings)
    return job.model_copy(update={"spec": spec}), (*inherited.choices, *split_choices, *automatic.choices)


def described_sites(spec: FederatedJobSpec, sites: Collection[str]) -> Collection[str]:
    """Return those of a job's `sites` whose size it states in `model.auto.patients`.

    Raises:
        UnresolvableError: that field names another site.
    """
    described = (spec.model.auto and spec.model.auto.patients) or {}
    for name in described:
        if name not in sites:
            text = f'"{name}" is not one of the job\'s sites{_suggest(name, dict.fromkeys(sites))}'
            raise UnresolvableError(FieldError(("spec", "model", "auto", "patients"), text))
    return described.keys()


def without_automatic_test(job: FederatedJob, sites: Collection[str], earlier: EarlierModel | None) -> FederatedJob:
    """Remove `model.auto` from a job whose `sites` are all external, and return any other job unchanged.

    Such a job inherits every setting from `model.initial`, because test data must not shape the predictions.

    Raises:
        UnresolvableError: the settings of `model.initial` are not known.
    """
    if job.spec.model.auto is None or training_sites(sites, job.spec.evaluation):
        return job
    if earlier is None or not earlier.plan.model.is_built_in:
        text = (
            "the preprocessing of these weights is unknown; point to the run, bundle or job that they came from, or "
            "write a job without model.auto that sets their network, channels, normalisation, spacing and patch"
        )
        raise UnresolvableError(FieldError(("spec", "model", "initial"), text))
    spec = given_fields(job.spec)
    del spec["model"]["auto"]
    spec["model"].setdefault("network", {})
    if "aggregation" in spec:
        spec["aggregation"].setdefault("algorithm", job.spec.aggregation.algorithm)
    metrics = needed_metrics(len(earlier.plan.data.regions or ()))
    if metrics > MOST_METRICS:
        spec["evaluation"].setdefault("maxMetrics", metrics)
    return job.model_copy(update={"spec": FederatedJobSpec.model_validate(spec)})


def check_external_sites(spec: FederatedJobSpec, trained_by: Collection[str]) -> None:
    """Refuse to present a site as external if it is among those that trained `model.initial`.

    Raises:
        UnresolvableError: with each such site.
    """
    if findings := _field_errors(evaluation_rules.initial_model_conflicts(spec, trained_by)):
        raise UnresolvableError(*findings)


def given_fields(spec: FederatedJobSpec) -> dict[str, Any]:
    """Return the fields of a job's spec that are explicitly set and not None, as camelCase JSON."""
    return spec.model_dump(mode="json", by_alias=True, exclude_unset=True, exclude_none=True)


def has_firm_deadline(given: Mapping[str, Any]) -> bool:
    """Return whether a job's `given_fields` set the deadline, which then ends even an evaluation that advances."""
    return "deadline" in given.get("rounds", {})


def _inherit_settings(
    job: FederatedJob, earlier: EarlierModel | None, statistics: Mapping[str, Statistics], capabilities: Capabilities
) -> tuple[FederatedJob, Inheritance]:
    # Only automatic jobs wait for statistics, and the plan of any other must not depend on whether they have come.
    sites = statistics.values() if job.spec.model.auto else ()
    try:
        inherited = inherit(given_fields(job.spec), earlier, sites, capabilities)
    except UnfitModelError as error:
        raise UnresolvableError(FieldError(("spec", "model", "initial"), str(error))) from error
    except ConfigurationError as error:
        raise UnresolvableError(FieldError(("spec", "data", "targets"), str(error))) from error
    if inherited.choices:
        job = job.model_copy(update={"spec": FederatedJobSpec.model_validate(inherited.spec)})
    return job, inherited


def _check_capabilities(spec: FederatedJobSpec, capabilities: Capabilities) -> None:
    """Refuse the settings that a site is known to be unable to run."""
    findings = []
    for field, text in capabilities.conflicts(given_fields(spec)):
        findings.append(FieldError(("spec", *field.split(".")), text))
    if findings:
        raise UnresolvableError(*findings)


def selected_sites(job: FederatedJob, sites: Mapping[str, Mapping[str, str]]) -> tuple[str, ...]:
    """Return the sites of a job, sorted, given the labels of every site of the federation.

    Raises:
        UnresolvableError: sites are missing.
    """
    names, findings = _select_sites(job, sites)
    if findings:
        raise UnresolvableError(*findings)
    return names


def matching_sites(job: FederatedJob, sites: Mapping[str, Mapping[str, str]]) -> tuple[str, ...]:
    """Return the sites that a job names or selects, without checking them. `resolve` reports what is wrong."""
    return _match_sites(job, sites)[0]


def resolve(
    job: FederatedJob,
    sites: Mapping[str, Mapping[str, str]],
    code: Mapping[str, str] | None,
    federation: str,
    weights: str | None = None,
    ancestors: tuple[Ancestor, ...] = (),
    trainers: masking.Trainers = masking.CURRENT_TRAINERS,
    capabilities: Capabilities = ALL_CAPABILITIES,
) -> Plan:
    """Make the plan of a job.

    Args:
        job: the job, with its uid; an automatic one as `configured` returns it.
        sites: the labels of every site of the federation.
        code: the files of the ConfigMap that `spec.model` names, if it names one.
        federation: SPIFFE trust domain.
        weights: SHA-256 of the weights that `spec.model.initial` names.
        ancestors: the jobs that have trained these weights.
        trainers: what is known of the training sites, which decides whether the updates can be masked.
        capabilities: what all sites can read in a plan, the external ones too.

    Raises:
        UnresolvableError: sites are missing, the quorum cannot be reached, or the code is too large.
    """
    spec = job.spec
    rounds = spec.rounds
    if spec.model.auto is not None or rounds.count is None:
        raise UnresolvableError(FieldError(("spec", "model", "auto"), "needs the statistics of the sites' data"))

    # The findings are collected, so that the researcher can correct them all at once.
    names, findings = _select_sites(job, sites)
    nsites = len(quorum_sites(names, spec.evaluation))
    quorum = quorum_of(rounds, nsites)
    if not findings:  # with a wrong selection, the number of sites means nothing
        findings = list(_quorum_conflicts(job, nsites, quorum))
    findings += _field_errors(evaluation_rules.conflicts(spec))
    findings += _field_errors(task_rules.conflicts(spec))
    if spec.model.config_map is not None and code is None:
        findings.append(FieldError(("spec", "model"), f'the ConfigMap "{spec.model.config_map}" was not found'))
    evaluation = evaluation_of(spec)
    if rounds.patience is not None and not evaluation.metric:
        text = "needs spec.evaluation.metric: the metric of the training program that decides which model is better"
        findings.append(FieldError(("spec", "rounds", "patience"), text))
    if job.metadata.uid is None:
        findings.append(FieldError(("metadata", "uid"), "the job has no uid yet"))
    if findings or job.metadata.uid is None:
        raise UnresolvableError(*findings)

    aggregation = masking.aggregation_of(spec, names, trainers)
    plan = Plan(
        federation=federation,
        job=JobIdentity(name=job.metadata.name, namespace=job.metadata.namespace, uid=job.metadata.uid),
        sites=names,
        seed=spec.seed,
        model=_build_model(spec, code or {}, weights),
        data=data_of(spec),
        training=masking.without_default_cap(training_of(spec, capabilities), aggregation),
        rounds=Rounds(
            count=rounds.count,
            patience=rounds.patience,
            quorum=quorum,
            deadline_s=rounds.deadline.total_seconds(),
            grace_s=rounds.grace.total_seconds(),
        ),
        aggregation=aggregation,
        privacy=spec.privacy,
        evaluation=evaluation,
        transport=Transport.model_validate(spec.transport.model_dump()),
        active_deadline_s=spec.active_deadline_seconds,
        study=spec.study,
        ancestors=ancestors,
    )
    _check_plan(plan)
    if _keeps_last_model(spec, plan):
        plan = plan.model_copy(update={"keeps_last_model": True})
    if _lacks_channels(spec) and not capabilities.is_ruled_out(Capability.NO_CHANNELS):
        plan = plan.model_copy(update={"lacks_channels": True})
    if plan.model.is_built_in and plan.evaluation.noise is None:
        plan = plan.model_copy(update={"sends_counts_and_sizes": True})
    is_summed = not summing.why_unsummed(spec, names, trainers, capabilities)
    data = summing.with_small_test(plan.data, plan.training_sites, ancestors, is_summed=is_summed)
    return plan.model_copy(update={"sums_tests": is_summed, "data": data})


def _lacks_channels(spec: FederatedJobSpec) -> bool:
    """Return whether a job leaves its data to a program, and names neither channels nor regions."""
    if spec.model.script is None or spec.image:  # an own image may be of the last release, which lacks the field
        return False
    return spec.data.format == "files" and spec.data.model_fields_set.isdisjoint({"modalities", "regions"})


def _keeps_last_model(spec: FederatedJobSpec, plan: Plan) -> bool:
    """Return whether a job fine-tunes a new classifier, and asks for no choice by score.

    The AUC of a usual validation set would pick the luckiest round, which is worse than the last.
    """
    task = plan.model.built_in_task
    if not (task and task.has_targets and plan.rounds.count):
        return False
    if spec.evaluation.metric or plan.rounds.patience is not None or plan.model.initial is not None:
        return False
    return not architecture_of(plan.model).is_frozen


def _check_plan(plan: Plan) -> None:
    """Apply the rules that need the finished plan: on noise, on steps, on the number of metrics, and on its size."""
    findings = list(_noise_conflicts(plan))
    findings += [FieldError(("spec", "training", "stepShares"), text) for text in step_shares.conflicts(plan)]
    if findings:
        raise UnresolvableError(*findings)
    if plan.evaluation.most_metrics > plan.allowed_metrics:
        message = (
            f"lower it to {plan.allowed_metrics}: metrics leave the sites without noise, so only the built-in task may "
            "raise the limit, to two for each region plus three"
        )
        raise UnresolvableError(FieldError(("spec", "evaluation", "maxMetrics"), message))
    text = plan.canonical().decode()
    nbytes = len(text.encode())
    escaped_nbytes = len(json.dumps(text, ensure_ascii=False).encode())
    if nbytes > _MAX_PLAN_NBYTES or escaped_nbytes > _MAX_SITE_JOB_NBYTES:
        message = f"the plan with all code has {nbytes} bytes, too many for Kubernetes; {_USE_AN_IMAGE}"
        raise UnresolvableError(FieldError(("spec", "model"), message))


def _noise_conflicts(plan: Plan) -> Iterator[FieldError]:
    for text in shared_noise.conflicts(plan):
        yield FieldError(("spec", "training", "differentialPrivacy", "sharedNoise"), text)
    for text in score_noise.conflicts(plan):
        yield FieldError(("spec", "evaluation", "noise"), text)
    for text in prediction_checks.conflicts(plan):
        yield FieldError(("spec", "training", "predictionChecks"), text)


def _build_model(spec: FederatedJobSpec, code: Mapping[str, str], weights: str | None) -> Model:
    source = spec.model
    script = source.script
    task = spec.built_in_task
    return Model(
        task=task.name_in_plans if task else None,
        network=source.network,
        bundle=Bundle(files=dict(code)) if source.bundle else None,
        script=Script(files=dict(code), **script.model_dump(exclude={"config_map"})) if script else None,
        initial=weights,
        local=source.local,
        trainable=source.trainable,
    )


def evaluation_of(spec: FederatedJobSpec) -> Evaluation:
    """Return the job's `evaluation` section with `metric` and `direction` filled in.

    The metric defaults to that of the built-in task. The direction, to maximise or minimise, is inferred for well-known
    metrics.
    """
    task = spec.built_in_task
    if spec.evaluation.metric:
        # A program's "val/dice" arrives as val_dice.
        metric = metric_name(spec.evaluation.metric)
    elif task:
        metric = task.default_metric
    else:
        metric = ""
    return spec.evaluation.model_copy(update={"metric": metric, "direction": direction_for(metric, spec)})


def _select_sites(
    job: FederatedJob, known: Mapping[str, Mapping[str, str]]
) -> tuple[tuple[str, ...], list[FieldError]]:
    """Return the selected sites, sorted, and what is wrong with the selection."""
    names, findings = _match_sites(job, known)
    if not findings:
        findings = _field_errors(evaluation_rules.site_conflicts(job.spec, names))
    return names, findings


def _match_sites(job: FederatedJob, known: Mapping[str, Mapping[str, str]]) -> tuple[tuple[str, ...], list[FieldError]]:
    selection = job.spec.sites
    if selection.names is not None:
        missing = []
        for index, name in enumerate(selection.names):
            if name not in known:
                text = f'no FederatedSite is called "{name}"{_suggest(name, known)}'
                missing.append(FieldError(("spec", "sites", "names", index), text))
        return tuple(sorted(set(selection.names))), missing

    names: tuple[str, ...] = ()
    # Unlike in Kubernetes, an empty selector selects nothing.
    if selection.selector and selection.selector.match_labels:
        required = selection.selector.match_labels.items()
        names = tuple(sorted(name for name, labels in known.items() if required <= labels.items()))
    path = ("spec", "sites", "selector")
    if not names:
        return names, [FieldError(path, "selects no FederatedSite")]
    if len(names) > _MAX_SITES:
        return names, [FieldError(path, f"selects {len(names)} sites; a job can have {_MAX_SITES} at most")]
    return names, []


def _suggest(name: str, known: Mapping[str, object]) -> str:
    close = get_close_matches(name, known, n=1)
    return f', did you mean "{close[0]}"?' if close else ""


def _quorum_conflicts(job: FederatedJob, nsites: int, quorum: int) -> Iterator[FieldError]:
    """Yield an error for each setting that `nsites` sites with this quorum cannot meet."""
    min_sites = job.spec.rounds.min_sites
    rule = job.spec.aggregation
    if min_sites > nsites:
        yield FieldError(("spec", "rounds", "minSites"), f"asks for {min_sites} sites, and there are {nsites}")
    if quorum > nsites:
        yield FieldError(("spec", "rounds", "quorum"), f"asks for {quorum} sites, and there are {nsites}")
    if quorum < rule.fewest_updates:
        text = f"{rule.algorithm} as configured needs {rule.fewest_updates} updates a round, and the quorum is {quorum}"
        yield FieldError(("spec", "aggregation"), text)
    if not rule.is_secure:
        return

    min_quorum = secure_quorum(nsites)
    if quorum < min_quorum:
        if nsites < min_quorum:
            text = f"secure aggregation needs at least {min_quorum} sites, and there are {nsites}"
        else:
            text = f"with {nsites} sites secure aggregation needs a quorum of {min_quorum} or more, not {quorum}"
        yield FieldError(("spec", "rounds", "quorum"), text)
    if nsites > masking.MAX_SITES:
        text = f"secure aggregation supports {masking.MAX_SITES} sites at most, not {nsites}"
        yield FieldError(("spec", "aggregation", "secure"), text)
