"""Read and validate a job's documents, apply changes such as `--set`, and add what it inherits from a model."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from difflib import get_close_matches
from pathlib import Path
from types import MappingProxyType
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError

from fedward_autoconfig.inheritance import inherited_fields
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_cli.errors import InputError
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.new_job import new_job, site_documents
from fedward_cli.jobs.overrides import Override, apply_overrides, origin_of
from fedward_operator.api import API_VERSION, ConfigMap, FederatedSite, Resource, SitePolicy
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.earlier_classes import with_classes_of
from fedward_operator.hub.planning import (
    UnresolvableError,
    check_external_sites,
    code_of,
    configured,
    given_fields,
    selected_sites,
    show_path,
    without_automatic_test,
)
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.parsing import yaml_text
from fedward_protocol.plan.evaluation import training_sites
from fedward_protocol.plan.model import BATCH_NORMS
from fedward_protocol.tasks import task_of_job

_NO_SOURCE = Path("the job")
"""The placeholder path that messages show for a job without a file. Its parent is the working directory."""
_KINDS: dict[str, type[Resource]] = {
    kind.__name__: kind for kind in (FederatedJob, FederatedSite, SitePolicy, ConfigMap)
}
_METHODS_OF_SITES = {"fedprox": "training.proximal=0.01", "fedbn": f"'model.local=[\"{BATCH_NORMS}\"]'"}
"""The setting for each published method that users look for among the aggregation rules."""
_Kind = TypeVar("_Kind", FederatedSite, SitePolicy, ConfigMap)


def load_job(
    source: Path | None,
    overrides: Sequence[Override | str] = (),
    folders: Mapping[str, Path] = MappingProxyType({}),
    arguments: Sequence[str] = (),
    *,
    spec: Mapping[str, Any] | None = None,
    include: Sequence[str] = (),
    root: Path | None = None,
) -> JobFile:
    """Read a job's file, or build the job of a training program, a bundle or data alone.

    Args:
        source: A YAML file, a `.py` file, or the folder of a bundle; None for data alone.
        overrides: Changes of the job's spec, in order. Text is read like `--set rounds.count=5`.
        folders: The data of each site, in place of the sites in the file.
        arguments: Arguments of the training program.
        spec: The spec to use if `source` is None, as in `new_job`.
        include: Patterns of further files of a training program.
        root: The top folder of a training program's project.

    Raises:
        InputError: With everything that is wrong.
    """
    documents = _documents(source, folders, arguments, spec, include, root)
    return _load(source or _NO_SOURCE, documents, overrides, folders)


def changed_job(job: JobFile, overrides: Sequence[Override | str], folders: Mapping[str, Path]) -> JobFile:
    """Return a job with further changes of its spec. Unless `folders` is empty, it replaces the sites and policies.

    Raises:
        InputError: With everything that is wrong.
    """
    changed = _load(job.path, deepcopy(list(job.documents)), overrides, folders)
    has_own_folders = job.has_own_folders or changed.has_own_folders
    return replace(
        changed,
        omits_declared_test=job.omits_declared_test,
        has_own_folders=has_own_folders,
        unordered_targets=job.unordered_targets | changed.unordered_targets,
    )


def _load(
    path: Path, documents: list[dict[str, Any]], overrides: Sequence[Override | str], folders: Mapping[str, Path]
) -> JobFile:
    jobs = [each for each in documents if each["kind"] == "FederatedJob"]
    if len(jobs) != 1:
        raise InputError(f"{path}: must contain one FederatedJob, not {len(jobs)}")
    if folders:
        documents = [each for each in documents if each["kind"] in ("FederatedJob", "ConfigMap")]
        overrides = [Override("sites", {"names": sorted(folders)}, "--site"), *overrides]
    applied = apply_overrides(jobs[0], overrides, path.parent)
    if isinstance(changed := jobs[0].get("spec"), dict) and changed.get("sites") == {}:
        raise InputError(f"{path}: names no data; add --site NAME=DIR for each site")
    found = _validate(path, documents, applied)
    job = next(each for each in found if isinstance(each, FederatedJob))
    _check_network_arguments(path, job)
    if folders:
        private = job.spec.training.differential_privacy
        shares_noise = private is not None and private.shared_noise is not None
        subgroups = tuple(job.spec.evaluation.subgroups or ())
        added = list(site_documents(folders, job.spec.data.dataset, shares_noise=shares_noise, subgroups=subgroups))
        documents, found = documents + added, found + _validate(path, added)
    sites, policies = _by_name(path, FederatedSite, found), _by_name(path, SitePolicy, found)
    policies = {name: _for_dataset(policy, job) for name, policy in policies.items()}
    if not sites:  # a hub checks that it has them, a local run that each has a policy
        sites = {name: _site(name) for name in job.spec.sites.names or ()}
    config_maps = _by_name(path, ConfigMap, found)
    loaded = JobFile(path, job, tuple(sites.values()), policies, _code(path, job, config_maps), tuple(documents))
    loaded = replace(loaded, has_own_folders=bool(folders))
    if loaded.weights and not loaded.weights.is_file():
        raise InputError(f"{path}: spec.model.initial.file: there is no file {loaded.weights}")
    loaded = _inheriting(loaded)
    if path is _NO_SOURCE and not training_sites(sites, job.spec.evaluation):
        return _renamed(loaded, "evaluation")
    task = loaded.job.spec.built_in_task
    is_implied = task is task_of_job(None, has_targets=bool(job.spec.data.targets))
    return _renamed(loaded, task.name) if path is _NO_SOURCE and task and not is_implied else loaded


def _renamed(loaded: JobFile, name: str) -> JobFile:
    """Return a copy of a job file whose FederatedJob has another name."""
    job = loaded.job.model_copy(update={"metadata": loaded.job.metadata.model_copy(update={"name": name})})
    documents = tuple(
        each | {"metadata": {"name": name}} if each["kind"] == "FederatedJob" else each for each in loaded.documents
    )
    return replace(loaded, job=job, documents=documents)


def _inheriting(loaded: JobFile) -> JobFile:
    """Return the job with the settings that it inherits from `model.initial`, and the jobs that trained that model.

    Both are read from the files beside the weights: a run, a bundle, or a site's record of a final model.

    A job with `model.auto` inherits only the classification targets here, because they are needed to read its data. Its
    other settings are chosen later, from those data.
    """
    rescored = _rescored_sites(loaded)
    _check_external_sites(loaded, rescored)
    if (weights := loaded.weights) is None:
        return loaded
    from fedward_cli.folders.model_history import sites_that_trained
    from fedward_cli.folders.trained_model import earlier_model, has_cohorts, lineage_of, ordered_targets_of

    loaded = replace(loaded, ancestors=lineage_of(weights), has_earlier_cohorts=has_cohorts(weights))
    if not loaded.job.spec.built_in_task:
        loaded = replace(loaded, earlier_split=earlier_model(weights))
    earlier = earlier_model(weights) if loaded.job.spec.built_in_task else None
    if earlier:
        absent = frozenset(earlier.training_sites).difference(sites_that_trained(weights))
        earlier = replace(earlier, absent_sites=absent, has_cohorts=loaded.has_earlier_cohorts, rescored_sites=rescored)
    loaded = _without_automatic_test(loaded, earlier)
    if earlier is None:
        return loaded
    copied = {class_name(target.name) for target in earlier.plan.data.targets or ()} - loaded.ordered_targets
    if copied:
        loaded = replace(loaded, unordered_targets=frozenset(copied - ordered_targets_of(weights)))
    try:
        if loaded.job.spec.model.auto:
            with_classes = with_classes_of(loaded.job, earlier.plan)
            return replace(loaded.with_spec(given_fields(with_classes.spec)), earlier=earlier)
        job, choices = configured(loaded.job, {}, has_gpu=False, earlier=earlier)
    except UnresolvableError as error:
        raise InputError(*(f"{loaded.path}: {finding}" for finding in error.findings)) from error
    inheriting = loaded.with_spec(given_fields(job.spec))
    return replace(inheriting, earlier=earlier, inherited=inherited_fields(choices), before_inheriting=loaded.job.spec)


def _without_automatic_test(loaded: JobFile, earlier: EarlierModel | None) -> JobFile:
    if not (loaded.sites and loaded.job.spec.evaluation.external_sites):
        return loaded
    try:
        sites = selected_sites(loaded.job, {site.metadata.name: site.metadata.labels for site in loaded.sites})
        job = without_automatic_test(loaded.job, sites, earlier)
    except UnresolvableError as error:
        raise InputError(*(f"{loaded.path}: {finding}" for finding in error.findings)) from error
    return loaded if job is loaded.job else loaded.with_spec(given_fields(job.spec))


def _rescored_sites(loaded: JobFile) -> frozenset[str]:
    """Return the sites of an evaluation that trained its model, in runs that have recorded which patients they used."""
    spec = loaded.job.spec
    only_tests = spec.rounds.count == 0 and set(spec.evaluation.external_sites or ()) >= loaded.policies.keys()
    if not (loaded.weights and only_tests and spec.built_in_task):
        return frozenset()
    from fedward_cli.folders.model_history import ModelHistory
    from fedward_cli.folders.trained_model import has_cohorts, lineage_of

    if not has_cohorts(loaded.weights):
        return frozenset()
    history = ModelHistory.of(loaded.weights)
    recorded = {site.plan.job.uid for site in history.sites}
    # These sites have also trained on a cluster, or in a run that has been deleted.
    unrecorded = {site for each in lineage_of(loaded.weights) if each.job.uid not in recorded for site in each.sites}
    trained = history.folders() - {site.data for site in history.sites if site.name in unrecorded}
    try:
        return frozenset(site for site, folder in loaded.data_folders().items() if folder in trained) - unrecorded
    except InputError:  # a job for a cluster has no folders
        return frozenset()


def _check_external_sites(loaded: JobFile, rescored: frozenset[str]) -> None:
    """Raise InputError if an external site has the name or data folder of a site that trained `model.initial`."""
    external = loaded.job.spec.evaluation.external_sites
    if loaded.weights is None or not external:
        return
    from fedward_cli.folders.model_history import ModelHistory, sites_that_trained

    earlier = sites_that_trained(loaded.weights)
    trained_by = set(earlier)
    folders = ModelHistory.of(loaded.weights).folders()
    hints = []
    for site in external:
        with suppress(InputError):  # a job for a cluster has no folders
            folder = loaded.data_folder(site)
            if folder in folders:
                trained_by.add(site)
            elif site in earlier:
                hints.append(f"if {site} has only other patients now, give it another name: {site}-new={folder}")
    try:
        check_external_sites(loaded.job.spec, trained_by - rescored)
    except UnresolvableError as error:
        raise InputError(*(f"{loaded.path}: {finding}" for finding in error.findings), *hints) from error


def _documents(
    source: Path | None,
    folders: Mapping[str, Path],
    arguments: Sequence[str],
    spec: Mapping[str, Any] | None,
    include: Sequence[str],
    root: Path | None,
) -> list[dict[str, Any]]:
    if (include or root) and (source is None or source.suffix != ".py"):
        raise InputError(
            f"--{'include' if include else 'root'}: applies to a training program (.py) only; leave it out"
        )
    if source is None or source.suffix == ".py" or source.is_dir():
        return new_job(source, folders, arguments, spec, include, root)
    if arguments:
        raise InputError(f"{source}: takes no arguments, but got {' '.join(arguments)}")
    return _read_yaml(source)


def _check_network_arguments(file: Path, job: FederatedJob) -> None:
    """Raise InputError if an argument in `model.network.args` is a YAML 1.1 boolean such as `no` or `off`.

    Such a word is read as a string, which the network would take for true.
    """
    network = job.spec.model.network
    for name, value in network.args.items() if network else ():
        if isinstance(value, str) and value.lower() in yaml_text.OLD_BOOLEANS:
            raise InputError(f'{file}: spec.model.network.args.{name}: write true or false, not "{value}"')


def _for_dataset(policy: SitePolicy, job: FederatedJob) -> SitePolicy:
    return policy.model_copy(update={"spec": policy.spec.for_dataset(job.spec.data.dataset)})


def _site(name: str) -> FederatedSite:
    document = {"apiVersion": API_VERSION, "kind": "FederatedSite", "metadata": {"name": name}}
    return FederatedSite.model_validate(document)


def _read_yaml(file: Path) -> list[dict[str, Any]]:
    try:
        with file.open("rb") as opened:
            text = opened.read(yaml_text.MAX_NBYTES + 1)
        documents = [each for each in yaml_text.load_all(text) if each is not None]
    except OSError as error:
        raise InputError(f"{file}: {error.strerror}") from error
    except yaml_text.YamlError as error:
        raise InputError(f"{file}: {error}") from error
    for each in documents:
        kind = each.get("kind") if isinstance(each, dict) else None
        if str(kind) not in _KINDS:
            raise InputError(
                f"{file}: unknown kind {kind!r}{_suggestion(str(kind), _KINDS)}; known: {', '.join(_KINDS)}"
            )
    return documents


def _validate(file: Path, documents: Sequence[dict[str, Any]], applied: Sequence[Override] = ()) -> list[Resource]:
    found, messages = [], []
    for each in documents:
        kind = _KINDS[each["kind"]]
        try:
            # Strictly and from JSON, so that a value means what it means to the API server.
            found.append(kind.model_validate_json(json.dumps(each), strict=True, by_alias=True, by_name=False))
        except ValidationError as error:
            for details in error.errors():
                option = origin_of(details, each, applied) if kind is FederatedJob else None
                origin = option or f"{file}: {each['kind']}"
                message = _explain(details, kind)
                if option:  # options name a field from below `spec`
                    message = message.replace("did you mean spec.", "did you mean ")
                messages.append(f"{origin}: {message}")
    if messages:
        raise InputError(*messages)
    return found


def _explain(error: Any, kind: type[BaseModel]) -> str:
    """Format a pydantic error with its field and value, and suggest the closest name for an unknown field."""
    field, value = show_path(error["loc"]), error["input"]
    if error["type"] == "extra_forbidden":
        *parents, name = (each for each in error["loc"] if isinstance(each, str))
        schema = kind.model_json_schema(by_alias=True)
        paths = list(_field_paths(schema, schema["$defs"]))
        misplaced = [".".join(path) for path in paths if path[-1] == name]
        near = [path[-1] for path in paths if list(path[:-1]) == parents]
        longer = [each for each in near if each.endswith(name.capitalize())]  # targetEpsilon for epsilon
        longer_elsewhere = [
            ".".join(path) for path in paths if path[0] == "spec" and path[-1].endswith(name.capitalize())
        ]
        candidates = (longer, misplaced, longer_elsewhere, near, map(".".join, paths))
        suggestions = (_suggestion(name, known) for known in candidates)
        return f"{field}: unknown field{next(filter(None, suggestions), '')}"
    if error["type"] == "union_tag_invalid":
        known = error["ctx"]["expected_tags"].replace("'", "").split(", ")
        return f"{field}: {_unknown_choice(error['ctx']['tag'], known)}"
    message = error["msg"].removeprefix("Value error, ")
    shown = "" if isinstance(value, dict | list) or error["type"] == "value_error" else f", not {json.dumps(value)}"
    return f"{field}: {message}{shown}"


def _unknown_choice(name: str, known: Sequence[str]) -> str:
    """Explain that `name` is none of the `known` aggregation rules or filters."""
    if "FedAvg" in known and (setting := _METHODS_OF_SITES.get(name.lower())):
        return (
            f"{name} is FedAvg with a change at the sites, not a separate aggregation rule; its setting is `{setting}`"
        )
    return f"unknown choice {name!r}{_suggestion(name, known)}; known: {', '.join(known)}"


def _field_paths(schema: Mapping[str, Any], definitions: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the path of each field in a JSON schema."""
    for part in (schema, *schema.get("anyOf", ()), *schema.get("oneOf", ())):
        found = definitions[part["$ref"].rpartition("/")[2]] if "$ref" in part else part
        for name, field in found.get("properties", {}).items():
            yield (name,)
            yield from ((name, *path) for path in _field_paths(field, definitions))


def _suggestion(name: str, known: Iterable[str]) -> str:
    """Return ", did you mean X?" for the closest known name or dotted path, or an empty string if none is close."""
    by_lower = {each.rpartition(".")[2].lower(): each for each in known}
    close = get_close_matches(name.replace("_", "").lower(), by_lower, n=1)
    return f", did you mean {by_lower[close[0]]}?" if close else ""


def _by_name(file: Path, kind: type[_Kind], found: Sequence[Resource]) -> dict[str, _Kind]:
    by_name: dict[str, _Kind] = {}
    for each in found:
        if isinstance(each, kind):
            if each.metadata.name in by_name:
                raise InputError(f"{file}: contains a second {kind.__name__} {each.metadata.name}; remove one")
            by_name[each.metadata.name] = each
    return by_name


def _code(file: Path, job: FederatedJob, config_maps: Mapping[str, ConfigMap]) -> Mapping[str, str] | None:
    name = job.spec.model.config_map
    if name is None or name not in config_maps:
        return None
    try:
        return code_of(config_maps[name].data)
    except UnresolvableError as error:
        raise InputError(*(f"{file}: ConfigMap {name}: {finding}" for finding in error.findings)) from error
