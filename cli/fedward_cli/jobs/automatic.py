"""Fill in the settings of a job that has `model.auto`, and the channels and labels that any other job leaves out.

They are chosen from the sites' data on this machine, or read from the run that the job resumes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from fedward_autoconfig.inheritance import inherited_fields
from fedward_autoconfig.programs import configure_program
from fedward_autoconfig.segmentation.step_memory import step_memory_gib
from fedward_autoconfig.spec.draft import ConfigurationError
from fedward_cli.errors import InputError, damaged, visible
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_data import digests_folder
from fedward_cli.jobs import machine
from fedward_cli.jobs.findings import SiteData, with_details
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.new_job import plain_spec
from fedward_cli.jobs.sharing import as_shared
from fedward_cli.jobs.site_data import check_command, survey_sites
from fedward_cli.records import (
    CONFIGURATION,
    RESULT,
    Choice,
    Configuration,
    read_closed,
    read_configuration,
    read_result,
    read_rounds,
)
from fedward_imaging.training.pretrained import find_weights
from fedward_operator.api.job import FederatedJob, FederatedJobSpec
from fedward_operator.hub.data_defaults import leaves_data_open, with_data_of_sites
from fedward_operator.hub.planning import UnresolvableError, configured, given_fields
from fedward_operator.hub.split_choice import choose_split
from fedward_operator.hub.withheld_scores import describe_lack
from fedward_protocol.datasets.classes import ABSENT, PRESENT, class_name
from fedward_protocol.datasets.split_sizes import SplitSizes
from fedward_protocol.findings import Finding
from fedward_protocol.networks.row import BuiltInNetwork
from fedward_protocol.networks.table import DEFAULT_FITTED_NETWORK, FALLBACK_SLICE_NETWORK, network_with_tensors
from fedward_protocol.plan import Network
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.plan.evaluation import training_sites
from fedward_protocol.pretrained import PRETRAINED
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import Layout
from fedward_protocol.text import listed

_NOT_IN_PLANS = ("tracking", "backoffLimit", "resources", "podTemplate", "image", "suspend", "ttlSecondsAfterFinished")
"""The fields of a job's spec that are not part of its plan, and so may change between the attempts of a run."""
_DEFAULT_MEMORY_MIB = 8192


def sourceless_spec(out: Path | None = None, targets: Sequence[Mapping[str, object]] = ()) -> dict[str, Any]:
    """Return the spec of a run that has no job file, program or bundle.

    The spec has `model.auto`, unless `out` holds a run that was begun without automatic configuration.
    """
    if targets:
        return {"model": {"auto": {}}, "data": {"dataset": "data", "targets": list(targets)}}
    if out is not None and Folder(out).plan.exists() and read_configuration(out) is None:
        plan = Folder(out).read_plan()
        if not plan.only_tests:  # such a job has `model.auto`, but chooses nothing
            return plain_spec(plan.data.model_dump(mode="json", include={"modalities", "regions"}, exclude_none=True))
    return {"model": {"auto": {}}, "data": {"dataset": "data"}}


def configure_job(
    job: JobFile, say: Callable[[str], None], out: Path | None = None, *, runs_here: bool = True
) -> JobFile:
    """Return the job with explicit settings, chosen from the sites' data, in place of `model.auto`.

    A job that needs no automatic settings, or that has no data on this machine, keeps its settings.

    Args:
        job: the job as the user gave it.
        say: called with progress messages.
        out: the run's folder. If this job has a result there, its choices stay, even where data or machine have
            changed. Only a job with a folder fetches pretrained weights.
        runs_here: whether this machine's GPUs set the default effort and limit the memory.

    Raises:
        InputError: a site has no usable data, the sites do not fit each other or the job, or the pretrained
            weights are unavailable.
    """
    if not (_is_automatic(job) and job.policies):
        return job if out and has_begun(out) else _with_counted_patients(job, say)
    if out and has_begun(out) and (resumed := with_stored_choices(job, out)):
        return resumed
    given = _planned_fields(job.job)
    if job.job.spec.model.auto is None:
        if out and has_begun(out) and read_configuration(out) is None:
            return job  # its plan has the channels and labels
        return _configured_program(job, given, say) if job.script else _configured_network(job, given, say)
    has_effort = job.job.spec.model.auto.effort is not None
    found = _survey_usable_sites(job, say)
    shared, silent = as_shared(job, found)
    if not silent:  # a silent site may have further findings
        job = _with_findings_as_targets(job, found, say)
    nsites = len(job.data_folders())
    cards = machine.with_room(machine.gpus(), nsites) if runs_here else []
    limited = _within_gpu_memory(job.job, cards, nsites, in_turns=_can_take_turns(job))
    initial = _slice_network_in(job.weights) if job.earlier is None else None
    starts_from_fallback = initial is FALLBACK_SLICE_NETWORK  # the rules then name it, and choose its head
    if initial and not starts_from_fallback and not _sets_in_network(limited, "name"):
        limited = _with_network(limited, initial.name)
    refuses_profiles = any(job.policies[site].spec.privacy.allow_profiles is False for site in found.statistics)
    split, _ = choose_split(limited, job.min_cases, job.earlier)
    complete = partial(
        configured,
        limited,
        shared.before_split(split.spec.data.test_share),
        starts_from_resnet=starts_from_fallback,
        earlier=job.earlier,
        allows_profiles=not refuses_profiles,
        sizes=replace(job, site_data=shared).site_sizes(),
        silent=silent,
        shares_machine=runs_here,
    )
    try:
        is_full = bool(cards) and not has_effort and _can_plan_full(complete, say)
        explicit, choices = complete(has_gpu=is_full)
    except UnresolvableError as error:
        raise InputError(*(f"{job.path}: {finding}" for finding in error.findings)) from error
    if out:
        _fetch_weights(job.job, explicit, say)
    recorded = tuple(
        Choice(field=each.field, value=each.value, reason=each.reason, warning=each.warning) for each in choices
    )
    chosen = Configuration(given=given, spec=_planned_fields(explicit), choices=recorded)
    completed = _completed(job, chosen, found)
    return replace(completed, inherited=inherited_fields(choices), is_full_by_default=is_full)


def _with_counted_patients(job: JobFile, say: Callable[[str], None]) -> JobFile:
    """Read the data of a built-in job with explicit settings, if a site may be too small for its `minCases`."""
    if job.site_data or job.job.spec.built_in_task is None:
        return job
    if max(job.min_cases.values(), default=0) <= 1:
        return job
    with suppress(InputError, ModuleNotFoundError):  # such a job can be planned without data and their readers
        return replace(job, site_data=survey_sites(replace(job, job=job.fitted_job), say))
    return job


def _survey_with_or_without_labels(job: JobFile, say: Callable[[str], None]) -> tuple[JobFile, SiteData]:
    """Survey the sites. If none has any label, a program that names no labels gets `data.format: unlabelled`."""
    try:
        return job, _survey_usable_sites(job, say)
    except InputError as error:
        data = job.job.spec.data
        if data.format != "auto" or data.names_labels:
            raise
        from fedward_imaging.datasets.opening import has_no_labels

        if not all(map(has_no_labels, job.data_folders().values())):
            hint = f"if the program needs no masks or classes, add --set data.format={UNLABELLED}"
            raise InputError(*error.messages, hint) from error
    say("Fedward finds no masks or classes at any site, so federation.cases() gives the scans without labels")
    spec = _fields(job.job)
    job = job.with_spec(spec | {"data": spec["data"] | {"format": UNLABELLED}})
    return job, _survey_usable_sites(job, say)


def _survey_usable_sites(job: JobFile, say: Callable[[str], None]) -> SiteData:
    folders = job.data_folders()
    min_cases = {site: job.min_cases[site] for site in folders}
    fitted, _ = choose_split(job.job, min_cases, job.earlier)
    found = survey_sites(replace(job, job=fitted), say)
    errors: list[str] = []
    for site, folder in folders.items():
        if site in found.statistics:
            continue
        errors += (with_details(each) for each in found.findings if each.finding.sites == (site,))
        command = check_command(folder, job.job.spec.data)
        if lack := _explain_lack_of_patients(site, found.splits.get(site), min_cases[site]):
            errors.append(lack)
        elif job.script and job.job.spec.model.auto is None:
            # The program's own loader may well be able to use these data.
            errors.append(f"to see how Fedward reads the folder of {site}, run: {command}")
        else:
            errors.append(f"{site} has no usable data; for details run: {command}")
    if errors:
        raise InputError(*errors)
    return found


def _explain_lack_of_patients(site: str, split: SplitSizes | None, min_cases: int) -> str | None:
    if split and split.patients < min_cases:
        return (
            f"{site} cannot take part, because it {describe_lack(min_cases - split.patients)} for its minCases of "
            f"{min_cases}; add patients, or remove {site} from the job"
        )
    if split and 0 < split.training < min_cases:
        return (
            f"{site} cannot train, because its training split {describe_lack(min_cases - split.training)} for its "
            f"minCases of {min_cases}; hold out fewer patients, or remove {site} from the job"
        )
    return None


def _is_automatic(job: JobFile) -> bool:
    """Return whether settings of a job have to be chosen from the sites' data.

    That is so for a job with `model.auto`. A program, and a network without channels or labels, take those from the
    data unless they have been configured.
    """
    spec = job.job.spec
    if spec.model.auto is not None:
        return True
    if job.configuration is not None:
        return False
    return spec.data.format != "files" if spec.model.script else leaves_data_open(spec)


def _configured_network(job: JobFile, given: dict[str, Any], say: Callable[[str], None]) -> JobFile:
    """Give a built-in job without `model.auto` the channels and labels of its data, if those are on this machine."""
    try:
        found = survey_sites(job, say)
    except (InputError, ModuleNotFoundError):  # such a job can be planned without data and their readers
        return job
    job = replace(job, site_data=found)
    shared, silent = as_shared(job, found)
    statistics = {site: shared.statistics[site] for site in training_sites(shared.statistics, job.job.spec.evaluation)}
    try:
        explicit, chosen = with_data_of_sites(job.job, statistics, silent)
    except UnresolvableError as error:
        raise InputError(*(f"{job.path}: {finding}" for finding in error.findings)) from error
    if not chosen:
        return job
    choices = tuple(Choice(field=each.field, value=each.value, reason=each.reason) for each in chosen)
    return _completed(job, Configuration(given=given, spec=_planned_fields(explicit), choices=choices), found)


def _configured_program(job: JobFile, given: dict[str, Any], say: Callable[[str], None]) -> JobFile:
    """Give a program the channels and labels of its data, or else leave the data to it, which may know their layout."""
    try:
        surveyed, found = _survey_with_or_without_labels(job, say)
        return _with_channels_and_labels(surveyed, given, found, say)
    except InputError as error:
        causes = tuple(error.messages)
    except ModuleNotFoundError as error:  # a program also runs without the libraries that read scans
        causes = (f"reading scans needs the package {error.name}",)
    spec = deepcopy(given)
    spec["data"].setdefault("format", "files")
    return replace(_completed(job, Configuration(given=given, spec=spec, choices=()), None), unknown_data=causes)


def _with_channels_and_labels(
    job: JobFile, given: dict[str, Any], found: SiteData, say: Callable[[str], None]
) -> JobFile:
    shared, silent = as_shared(job, found)
    if not silent:
        job = _with_findings_as_targets(job, found, say)
    try:
        chosen = configure_program(shared.statistics, _planned_fields(job.job), silent)
    except ConfigurationError as error:
        raise InputError(f"{job.path}: {error}") from error
    choices = {each.field: Choice(field=each.field, value=each.value, reason=each.reason) for each in chosen.choices}
    spec = deepcopy(chosen.spec)
    for field, value in _order_of_checkpoint(job, spec["data"]).items():
        section, name = field.split(".")
        if name not in given.get(section, {}):
            spec.setdefault(section, {})[name] = value
            choices[field] = Choice(field=field, value=value, reason="in the order that model.initial names")
    return _completed(job, Configuration(given=given, spec=spec, choices=tuple(choices.values())), found)


def _order_of_checkpoint(job: JobFile, data: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the fields that give a program the labels and channels of `data` as an nnU-Net checkpoint has them."""
    if job.weights is None or not data.get("regions"):
        return {}
    from fedward.checkpoint_names import CheckpointNames

    try:
        names = CheckpointNames.read(job.weights)
    except (RefusedError, ModuleNotFoundError):  # creating the first model reports that
        return {}
    fields = {}
    regions = sorted(data["regions"])
    # With another number of labels, a program usually builds new output layers.
    if len(regions) == len(names.labels) and (outputs := names.outputs_for(regions)):
        fields["training.initialOutputs"] = outputs
    if (channels := names.order_of(data["modalities"])) != data["modalities"]:
        fields["data.modalities"] = channels
    return fields


def _can_plan_full(complete: Callable[..., object], say: Callable[[str], None]) -> bool:
    """Return whether automatic configuration finds a plan for the effort `full`, and print a warning if not.

    The caller then falls back to `quick`, so that a small GPU does not fail a command that works without a GPU.

    Raises:
        UnresolvableError: The effort `quick` gives no plan either.
    """
    try:
        complete(has_gpu=True)
    except UnresolvableError as error:
        complete(has_gpu=False)
        causes = "; ".join(map(str, error.findings))
        message = f"using quick effort, because full effort is not possible here: {causes}"
        say(Finding(code="EffortLowered", message=message).line())
        return False
    return True


def _with_findings_as_targets(job: JobFile, found: SiteData, say: Callable[[str], None]) -> JobFile:
    """Turn each multi-label column of the label table into one binary classification target for each label.

    Such a column lists several medical findings in one cell.

    Raises:
        InputError: no site may name one of the findings.
    """
    spec = _fields(job.job)
    given = {class_name(target["name"]): target for target in spec.get("data", {}).get("targets", ())}
    lists = {key for key in given if not all(site.target(key) for site in found.statistics.values())}
    if not (lists and found.targets()):  # statistics have only the targets with classes
        return job
    names = [name for name in found.targets() if class_name(name) not in lists]
    known = set(map(class_name, names))
    if sites := [site for site, own in found.unnamed_findings.items() if not known.issuperset(map(class_name, own))]:
        raise InputError(
            f"some findings have too few patients at {listed(sites)} for their names to be shared, and the model "
            f"would lack them; name each finding to learn in data.targets, or with --target FINDING={ABSENT},{PRESENT}"
        )
    say(visible(f"the column lists several findings per case, so each finding becomes a target: {', '.join(names)}"))
    targets = [given.get(class_name(name), {"name": name, "classes": [ABSENT, PRESENT]}) for name in names]
    return job.with_spec(spec | {"data": spec["data"] | {"targets": targets}})


def _slice_network_in(weights: Path | None) -> BuiltInNetwork | None:
    """Return the slice network whose tensors a weights file has, or else None."""
    try:
        tensors = Layout.read(weights).offsets if weights else {}
    except RefusedError:  # of another format, which the trainer reads
        return None
    return network_with_tensors(tensors)


def _sets_in_network(job: FederatedJob, *fields: str) -> bool:
    """Return whether the user has set one of these fields of `model.network`."""
    return any(field in _fields(job)["model"].get("network", {}) for field in fields)


def _with_network(job: FederatedJob, name: str) -> FederatedJob:
    spec = _fields(job)
    spec["model"].setdefault("network", {})["name"] = name
    return job.model_copy(update={"spec": FederatedJobSpec.model_validate(spec)})


def _network_of(job: FederatedJob) -> BuiltInNetwork:
    return (job.spec.model.network or Network()).row


def _fetch_weights(given: FederatedJob, explicit: FederatedJob, say: Callable[[str], None]) -> None:
    """Fetch the pretrained weights of an automatically chosen network.

    Raises:
        InputError: The weights are unavailable.
    """
    network = explicit.spec.model.network
    if _sets_in_network(given, "name", "pretrained") or not (network and network.pretrained):
        return
    if explicit.spec.model.initial and network.row.slices:  # its encoder is among those weights
        return
    weights = PRETRAINED[network.pretrained]
    say(f"looking for the pretrained weights {weights.credit()}")
    try:
        find_weights(weights)
    except RefusedError as refused:
        if not network.row.slices:  # every classifier needs pretrained weights
            raise InputError(refused.detail) from refused
        alternative = (
            "or train a network from random weights, which is less accurate: "
            f"--set model.network.name={DEFAULT_FITTED_NETWORK.name}"
        )
        raise InputError(refused.detail, alternative) from refused


def has_begun(out: Path) -> bool:
    """Return whether a folder holds a run that must keep its plan. One without any result is planned anew."""
    return Folder(out).plan.exists() and not is_false_start(out)


def is_false_start(out: Path) -> bool:
    """Return whether a local run has not come as far as a single round or score. It may still be running."""
    folder = Folder(out)
    try:
        if read_rounds(out) or read_closed(out) or folder.model.exists():
            return False
        if not (out / RESULT).exists():
            # It was stopped before its processes started.
            return digests_folder(folder).exists()
        result = read_result(out)
    except (OSError, InputError):
        return False
    return result.state != "Completed" and not result.fetched and not result.rounds_done


def with_stored_choices(job: JobFile, out: Path) -> JobFile | None:
    """Complete an automatic job with the choices that are stored in the run `out`.

    That run may have had fewer rounds. Return None if the job is not automatic, or if `out` holds no run of it.

    Raises:
        InputError: the stored choices are damaged.
    """
    stored = read_configuration(out) if _is_automatic(job) and Folder(out).plan.exists() else None
    if stored is None:
        return None
    given = _planned_fields(job.job)
    count = job.job.spec.rounds.count
    if not stored.is_for(given) and count and read_closed(out):
        # The run may have got more rounds than it was given, so that its linear head converges.
        asks_for_more = count > stored.given.get("rounds", {}).get("count", count)
        planned = max(count, stored.spec["rounds"]["count"]) if asks_for_more else count
        stored = Configuration(
            schema_version=stored.schema_version,
            given=_with_rounds(stored.given, count),
            spec=_with_rounds(stored.spec, planned),
            choices=tuple(each for each in stored.choices if each.field != "rounds.count"),
            lacks_weights=stored.lacks_weights,
        )
    try:
        return _completed(job, stored, None) if stored.is_for(given) else None
    except ValidationError as error:
        raise damaged(f"{out}/{CONFIGURATION}", error) from error


def _with_rounds(spec: dict[str, Any], count: int) -> dict[str, Any]:
    return spec | {"rounds": spec.get("rounds", {}) | {"count": count}}


def _fields(job: FederatedJob) -> dict[str, Any]:
    return given_fields(job.spec)


def _planned_fields(job: FederatedJob) -> dict[str, Any]:
    return {name: value for name, value in _fields(job).items() if name not in _NOT_IN_PLANS}


def _completed(job: JobFile, configuration: Configuration, found: SiteData | None) -> JobFile:
    explicit = job.with_spec(_fields(job.job) | configuration.spec)
    return replace(explicit, configuration=configuration, site_data=found)


def _can_take_turns(job: JobFile) -> bool:
    """Return whether the memory of the job's steps will be known, from which `machine.takes_turns` decides."""
    spec = job.job.spec
    if job.earlier and step_memory_gib(job.earlier.plan) is None:
        return False
    segments = spec.built_in_task is not None and spec.built_in_task.has_regions
    return segments and not (spec.training.differential_privacy or _network_of(job.job).is_probe)


def _within_gpu_memory(job: FederatedJob, cards: Sequence[machine.Gpu], nsites: int, *, in_turns: bool) -> FederatedJob:
    """Set `model.auto.memory`, unless the job sets it, to at most what one site can have of a GPU's memory."""
    if not cards:
        return job
    share_mib = machine.memory_share(cards, nsites, in_turns=in_turns) // 2**20
    spec = _fields(job)
    spec["model"]["auto"].setdefault("memory", f"{min(share_mib, _DEFAULT_MEMORY_MIB)}Mi")
    return job.model_copy(update={"spec": FederatedJobSpec.model_validate(spec)})
