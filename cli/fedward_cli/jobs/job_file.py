"""Read and check a job's file: its FederatedJob, and for a local run its sites, their policies and its code."""

from __future__ import annotations

import functools
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path
from types import MappingProxyType
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError

from fedward_autoconfig.inheritance import EarlierModel, inherited_fields
from fedward_autoconfig.small_sites import SiteSize
from fedward_autoconfig.training.methods import BATCH_NORMS
from fedward_cli.errors import InputError
from fedward_cli.jobs import yaml_text
from fedward_cli.jobs.findings import SiteData
from fedward_cli.jobs.new_job import new_job, site_documents
from fedward_cli.jobs.overrides import Override, apply_overrides, origin_of
from fedward_cli.records import Configuration
from fedward_operator.api import API_VERSION, ConfigMap, FederatedSite, Resource, SitePolicy
from fedward_operator.api.job import FederatedJob, FederatedJobSpec
from fedward_operator.hub.cautions import cautions, other_method, other_split
from fedward_operator.hub.defaults import assumed_direction, with_defaults_of
from fedward_operator.hub.earlier_classes import with_classes_of
from fedward_operator.hub.planning import (
    UnresolvableError,
    capabilities_of,
    check_external_sites,
    code_of,
    configured,
    given_fields,
    resolve,
    selected_sites,
    show_path,
    without_automatic_test,
)
from fedward_operator.hub.withheld_scores import Outlook
from fedward_operator.site.admission import violates_privacy
from fedward_protocol.datasets.traits import DECLARE_PATIENTS
from fedward_protocol.files import digest_file
from fedward_protocol.plan import Ancestor, Plan, Script
from fedward_protocol.plan.evaluation import training_sites
from fedward_protocol.privacy.composition import planned_loss
from fedward_protocol.reasons import Reason, describe
from fedward_protocol.tasks import task_of_job

FEDERATION = "fedward.localhost"
"""Trust domain of local runs; names below .localhost never leave the machine."""
_NO_SOURCE = Path("the job")
"""The placeholder path that messages show for a job without a file. Its parent is the working directory."""
_KINDS: dict[str, type[Resource]] = {
    kind.__name__: kind for kind in (FederatedJob, FederatedSite, SitePolicy, ConfigMap)
}
_METHODS_OF_SITES = {"fedprox": "training.proximal=0.01", "fedbn": f"'model.local=[\"{BATCH_NORMS}\"]'"}
"""The setting for each published method that users look for among the aggregation rules."""
_TEST_OMITTED = (
    "the dataset's own test cases are left out, because model.local or evaluation.externalSites excludes the "
    "external site test; do not compare these scores with published ones"
)
_Kind = TypeVar("_Kind", FederatedSite, SitePolicy, ConfigMap)


@dataclass(frozen=True, slots=True)
class JobFile:
    """A validated FederatedJob, with the sites, policies and code that its file contains.

    Attributes:
        path: The job's source. Relative paths in the job start at the folder that contains it.
        policies: Each site's SitePolicy, with the settings that apply to the job's dataset; empty in a file for a hub.
        code: The files of the model's ConfigMap; None if the job names none, or the file does not contain it.
        documents: The file's YAML documents, after changes such as `--set` were applied.
        configuration: The settings that were chosen in place of `model.auto`, if any were.
        site_data: The statistics and findings of the sites' data; None if the data were not read yet.
        earlier: What is known about the weights of `model.initial`.
        inherited: The fields that the job has taken from `model.initial`.
        as_in_0_3: The job with only the classes of `model.initial` inherited, for resuming a run of version 0.3.
        is_full_by_default: This command has just chosen the effort `full`, because the machine has a GPU.
        ancestors: The jobs that are known to have trained `model.initial`.
        has_earlier_cohorts: Whether the ancestors' patients are recorded on this machine, so that they keep their
            split.
        omits_declared_test: Whether the folder `test` of its folder of sites is left out.
    """

    path: Path
    job: FederatedJob
    sites: tuple[FederatedSite, ...]
    policies: Mapping[str, SitePolicy]
    code: Mapping[str, str] | None
    documents: tuple[dict[str, Any], ...]
    configuration: Configuration | None = None
    site_data: SiteData | None = None
    earlier: EarlierModel | None = None
    inherited: tuple[str, ...] = ()
    as_in_0_3: FederatedJob | None = None
    is_full_by_default: bool = False
    ancestors: tuple[Ancestor, ...] = ()
    has_earlier_cohorts: bool = False
    omits_declared_test: bool = False

    @property
    def needs_hub(self) -> bool:
        """Whether the plan depends on statistics, sites or code that only a hub has."""
        model = self.job.spec.model
        lacks_code = model.config_map is not None and self.code is None
        return not self.policies and (model.auto is not None or not self.sites or lacks_code)

    @property
    def weights(self) -> Path | None:
        """The local file with the weights that the job starts from."""
        initial = self.job.spec.model.initial
        return (self.path.parent / initial.file).resolve() if initial and initial.file else None

    @property
    def script(self) -> Script | None:
        """The job's training program, or None. It has no files if the job's ConfigMap is not in the job file."""
        source = self.job.spec.model.script
        if source is None:
            return None
        return Script(files=dict(self.code or {}), **source.model_dump(exclude={"config_map"}))

    def plan(self, uid: str = "00000000-0000-0000-0000-000000000000") -> Plan:
        """Resolve the job's plan.

        Raises:
            InputError: the job cannot become a plan.
        """
        initial = self.job.spec.model.initial
        weights = _sha256(self.weights) if self.weights else initial.sha256 if initial else None
        job = self.job.model_copy(update={"metadata": self.job.metadata.model_copy(update={"uid": uid})})
        try:
            labels = {site.metadata.name: site.metadata.labels for site in self.sites}
            return resolve(job, labels, self.code, FEDERATION, weights, self.ancestors)
        except UnresolvableError as error:
            raise InputError(*(f"{self.path}: {finding}" for finding in error.findings)) from error

    def plan_to_resume(self, begun: Plan) -> Plan:
        """Resolve the job's plan with the uid of the stored plan `begun`, and the defaults of that plan's release."""
        plan = with_defaults_of(begun, self.plan(begun.job.uid), self.job.spec)
        if self.as_in_0_3 is not None and plan != begun:
            with suppress(InputError):  # it is incomplete without what it inherits
                older = replace(self, job=self.as_in_0_3, as_in_0_3=None).plan_to_resume(begun)
                if (older.model, older.data, older.training) == (begun.model, begun.data, begun.training):
                    return older
        return plan

    def with_spec(self, spec: Mapping[str, Any]) -> JobFile:
        """Return a copy of this job file with another spec, which is given as camelCase JSON."""
        job = self.job.model_copy(update={"spec": FederatedJobSpec.model_validate(spec)})
        documents = tuple(each | {"spec": spec} if each["kind"] == "FederatedJob" else each for each in self.documents)
        return replace(self, job=job, documents=documents)

    @property
    def given(self) -> dict[str, Any]:
        """The fields of the spec that the user has set, without those that `model.auto` has chosen."""
        return self.configuration.given if self.configuration else given_fields(self.job.spec)

    def cautions(self, plan: Plan | None = None, *, has_run: bool = False) -> list[str]:
        """Return the warnings about doubtful settings in `plan`, which defaults to this job's plan.

        If only a hub can resolve the plan, only the spec is checked, which finds fewer of them. Once the job
        `has_run`, its results show which scores were withheld, so they are no longer predicted.
        """
        of_spec = [warning] if (warning := assumed_direction(self.job.spec)) else []
        if self.omits_declared_test:
            of_spec.append(_TEST_OMITTED)
        if self.site_data and not has_run:
            of_spec += Outlook(plan or self.plan(), self.site_sizes()).warnings()
        if self.needs_hub or self.job.spec.model.script or not (self.earlier or self.configuration):
            return of_spec
        plan = plan or self.plan()
        sites = self.site_data.statistics.values() if self.site_data else ()
        capabilities = capabilities_of(self.job.spec)
        of_split = () if self.has_earlier_cohorts else other_split(plan, self.earlier)
        if self.configuration:
            of_spec += other_method(each.reason for each in self.configuration.choices)
        return [*of_spec, *cautions(self.given, plan, self.earlier, sites, capabilities), *of_split]

    @property
    def min_cases(self) -> dict[str, int]:
        """The `minCases` of each site that has a policy."""
        return {site: policy.spec.privacy.min_cases for site, policy in self.policies.items()}

    def site_sizes(self) -> dict[str, SiteSize]:
        """Return the size of each site whose data have been read."""
        if self.site_data is None:
            return {}
        sizes = {}
        for site, split in self.site_data.splits.items():
            # The data are read without the earlier cohorts, in which patients may have another split.
            counted = None if self.has_earlier_cohorts else split
            sizes[site] = SiteSize(split.patients, self.min_cases[site], self.site_data.statistics.get(site), counted)
        return sizes

    def data_folder(self, site: str) -> Path:
        """Return the folder of the job's dataset at a site.

        Raises:
            InputError: the site's policy offers no folder for it.
        """
        name, policy = self.job.spec.data.dataset, self.policies.get(site)
        if policy is None:
            raise InputError(f"{self.path}: contains no SitePolicy {site}; add it, or name the data with --site")
        dataset = next((each for each in policy.spec.datasets if each.name == name), None)
        if dataset is None or dataset.volume.host_path is None:
            raise InputError(f"{self.path}: SitePolicy {site}: spec.datasets needs {name} with a volume.hostPath")
        return (self.path.parent / dataset.volume.host_path.path).resolve()

    def data_folders(self) -> dict[str, Path]:
        """Return the folder of each site that takes part.

        Raises:
            InputError: a site or its folder is missing.
        """
        try:
            sites = selected_sites(self.job, {site.metadata.name: site.metadata.labels for site in self.sites})
        except UnresolvableError as error:
            raise InputError(*(f"{self.path}: {finding}" for finding in error.findings)) from error
        folders = {site: self.data_folder(site) for site in sites}
        if missing := [site for site, folder in folders.items() if not folder.is_dir()]:
            raise InputError(*(f"{self.path}: {site} has no folder {folders[site]}" for site in missing))
        return folders

    def check_local(self, *, is_new: bool = True) -> JobFile:
        """Check that the job can run on this machine, and return self. The data folders need not exist.

        A run that was begun before, so that `is_new` is false, is left to the gateways' checks of the budgets.

        Raises:
            InputError: with everything that is missing.
        """
        initial = self.job.spec.model.initial
        if not self.policies:
            raise InputError(f"{self.path}: names no data; add --site NAME=DIR for each site")
        if initial and self.weights is None:
            raise InputError(f"{self.path}: spec.model.initial: a local run starts from a file: {{file: PATH}}")
        if initial and self.weights and initial.sha256 not in (None, _sha256(self.weights)):
            raise InputError(f"{self.path}: spec.model.initial.sha256: {self.weights} has another digest")
        plan = self.plan()
        for site in plan.sites:
            self.data_folder(site)
        demands = {site: self.objections(plan, site, is_new=is_new) for site in plan.sites}
        if lacks := [f"{self.path}: SitePolicy {site}: {each}" for site in demands for each in demands[site]]:
            raise InputError(*lacks)
        has_counted_splits = is_new and not self.has_earlier_cohorts
        if has_counted_splits and (missed := Outlook(plan, self.site_sizes()).missed_quorum()):
            raise InputError(f"{self.path}: {missed}")
        return self

    def objections(self, plan: Plan, site: str, *, is_new: bool = True) -> list[str]:
        """Return why the privacy section of a site's policy rejects the plan, given what is known of its data."""
        privacy = self.policies[site].spec.privacy
        found = [each.message for each in violates_privacy(plan, privacy, site, is_new=is_new)]
        is_undeclared = self.site_data is not None and self.site_data.declares_patients.get(site) is False
        if is_new and is_undeclared and privacy.patient_budget and planned_loss(plan, site):
            found.append(f"{describe(Reason.PATIENTS_UNDECLARED)}; {DECLARE_PATIENTS}")
        return found

    def manifest(self) -> str:
        """Return what a hub needs of the file as YAML: the job and its code, without sites and folders."""
        kept = [each for each in self.documents if each["kind"] in ("FederatedJob", "ConfigMap")]
        return yaml_text.dump_all([_for_a_hub(each) for each in kept])


def _for_a_hub(document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a manifest in which a FederatedJob has `waitForRepair: true`, unless it sets that field itself.

    On a cluster it is better that a job waits until a fault is repaired, because replacing a failed job would need new
    approvals from the hospitals.
    """
    if document["kind"] != "FederatedJob" or "waitForRepair" in document["spec"]:
        return document
    return {**document, "spec": {**document["spec"], "waitForRepair": True}}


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
    return replace(changed, omits_declared_test=job.omits_declared_test)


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
    return replace(loaded, job=job, documents=documents, as_in_0_3=None)


def _inheriting(loaded: JobFile) -> JobFile:
    """Return the job with the settings that it inherits from `model.initial`, and the jobs that trained that model.

    Both are read from the files beside the weights: a run, a bundle, or a site's record of a delivered model.

    A job with `model.auto` inherits only the classification targets here, because they are needed to read its data. Its
    other settings are chosen later, from those data.
    """
    _check_external_sites(loaded)
    if (weights := loaded.weights) is None:
        return loaded
    from fedward_cli.folders.trained_model import earlier_model, has_cohorts, lineage_of

    loaded = replace(loaded, ancestors=lineage_of(weights), has_earlier_cohorts=has_cohorts(weights))
    earlier = earlier_model(weights) if loaded.job.spec.built_in_task else None
    loaded = _without_automatic_test(loaded, earlier)
    if earlier is None:
        return loaded
    try:
        with_classes = with_classes_of(loaded.job, earlier.plan)
        if loaded.job.spec.model.auto:
            return replace(loaded.with_spec(given_fields(with_classes.spec)), earlier=earlier)
        job, choices = configured(loaded.job, {}, has_gpu=False, earlier=earlier)
    except UnresolvableError as error:
        raise InputError(*(f"{loaded.path}: {finding}" for finding in error.findings)) from error
    inheriting = loaded.with_spec(given_fields(job.spec))
    return replace(inheriting, earlier=earlier, inherited=inherited_fields(choices), as_in_0_3=with_classes)


def _without_automatic_test(loaded: JobFile, earlier: EarlierModel | None) -> JobFile:
    if not (loaded.sites and loaded.job.spec.evaluation.external_sites):
        return loaded
    try:
        sites = selected_sites(loaded.job, {site.metadata.name: site.metadata.labels for site in loaded.sites})
        job = without_automatic_test(loaded.job, sites, earlier)
    except UnresolvableError as error:
        raise InputError(*(f"{loaded.path}: {finding}" for finding in error.findings)) from error
    return loaded if job is loaded.job else loaded.with_spec(given_fields(job.spec))


def _check_external_sites(loaded: JobFile) -> None:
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
        check_external_sites(loaded.job.spec, trained_by)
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
        return f"{name} is FedAvg with a change at the sites, and no rule of its own; its setting is `{setting}`"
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


def _sha256(file: Path) -> str:
    status = file.stat()
    return _cached_sha256(file, status.st_ctime_ns, status.st_size)


@functools.cache
def _cached_sha256(file: Path, *_version: int) -> str:
    return digest_file(file).digest.hex()
