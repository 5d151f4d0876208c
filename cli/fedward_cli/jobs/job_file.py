"""A validated job with its sites, their policies and its code, and the plan that follows. `loading` creates one."""

from __future__ import annotations

import functools
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from fedward_autoconfig.small_sites import SiteSize
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_cli.errors import InputError
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.findings import SiteData
from fedward_cli.records import Configuration
from fedward_cli.records.class_orders import listed_targets
from fedward_operator.api import FederatedSite, SitePolicy
from fedward_operator.api.job import FederatedJob, FederatedJobSpec
from fedward_operator.api.policy import explain_missing_choice
from fedward_operator.hub.cautions import cautions
from fedward_operator.hub.defaults import assumed_direction
from fedward_operator.hub.masking import Trainers, Unmasked, why_unmasked
from fedward_operator.hub.planning import (
    UnresolvableError,
    given_fields,
    matching_sites,
    resolve,
    selected_sites,
)
from fedward_operator.hub.split_choice import choose_fitted_split, has_min_cases
from fedward_operator.hub.substitutes import check_substitutes
from fedward_operator.hub.summing import Unsummed, why_unsummed, with_small_test
from fedward_operator.hub.withheld_scores import Outlook, with_earlier_splits
from fedward_operator.site.admission import awaits_choice, violates_privacy
from fedward_protocol.datasets.scored_masks import ScoredMasks
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.datasets.traits import DECLARE_PATIENTS
from fedward_protocol.files import digest_file
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.parsing import yaml_text
from fedward_protocol.plan import Ancestor, Data, Plan, Script
from fedward_protocol.plan.evaluation import training_sites
from fedward_protocol.privacy.composition import planned_loss
from fedward_protocol.reasons import Reason, describe

FEDERATION = "fedward.localhost"
"""Trust domain of local runs; names below .localhost never leave the machine."""
_TEST_OMITTED = (
    "the dataset's own test cases are left out, because model.local or evaluation.externalSites excludes the "
    "held-out test set; do not compare these scores with published ones"
)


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
        earlier_split: The same for a program or bundle, which inherits only whether its split is fitted.
        inherited: The fields that the job has taken from `model.initial`.
        before_inheriting: The job's spec without those fields; None if it has taken none.
        begun: The run that the job resumes, whose plan supplies all that the job does not set.
        is_full_by_default: This command has just chosen the effort `full`, because the machine has a GPU.
        ancestors: The jobs that are known to have trained `model.initial`.
        has_earlier_cohorts: Whether the ancestors' patients are recorded on this machine, so that they keep their
            split.
        is_baseline: Whether a comparison has derived the job from its federated one, for a pool or a site alone.
        shared_features: The folder in which the runs of a comparison share the features of their linear heads.
        omits_declared_test: Whether the folder `test` of its folder of sites is left out.
        has_own_folders: Whether the sites are folders that the user has named, and no hospitals with policies.
        masks: What each site scores, if the job evaluates a folder of masks.
        unordered_targets: The targets whose classes were copied into the spec, in an order that no user has chosen.
        numbering_clash: The field of that name for a new plan, once the sites' numbers were compared.
        unknown_data: Why a program's channels and labels could not be taken from the sites' data.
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
    earlier_split: EarlierModel | None = None
    inherited: tuple[str, ...] = ()
    before_inheriting: FederatedJobSpec | None = None
    begun: BegunRun | None = None
    is_full_by_default: bool = False
    ancestors: tuple[Ancestor, ...] = ()
    has_earlier_cohorts: bool = False
    is_baseline: bool = False
    shared_features: Path | None = None
    omits_declared_test: bool = False
    has_own_folders: bool = False
    masks: Mapping[str, ScoredMasks] = field(default_factory=dict)
    unordered_targets: frozenset[str] = frozenset()
    numbering_clash: str = ""
    unknown_data: tuple[str, ...] = ()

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

    def unknown_data_note(self) -> Iterator[str]:
        """Yield the lines that say why a program gets no cases, channels or labels, if that is so."""
        if self.unknown_data:
            yield "note: the program must find its cases, channels and labels by itself, because Fedward cannot:"
            yield from (f"  {cause}" for cause in self.unknown_data)

    @property
    def is_named_after_folder(self) -> bool:
        """Whether the job is a `train.py`, which takes its name from the folder that it lies in."""
        return self.path.name == "train.py"

    def plan(self, uid: str = "00000000-0000-0000-0000-000000000000") -> Plan:
        """Resolve the job's plan. That of a job which resumes a run equals the stored plan, unless the jobs differ.

        Raises:
            InputError: the job cannot become a plan.
        """
        if self.begun is None:
            return self._resolve(uid).model_copy(update={"numbering_clash": self.numbering_clash})
        plan = self._resolve(self.begun.plan.job.uid)
        if self.is_named_after_folder:
            # Renaming that folder does not make it another job.
            plan = plan.model_copy(update={"job": self.begun.plan.job})
        return self.begun.with_given(plan, self.set_fields)

    def resuming(self, begun: BegunRun | None) -> JobFile:
        """Return the job as one that resumes a run, or as a new one for None."""
        return replace(self, begun=begun)

    @property
    def fitted_job(self) -> FederatedJob:
        """The job with `data.fitSplit`, if a hub would choose that and a site's `minCases` gives it an effect."""
        if self.policies and not has_min_cases(self.job.spec, self.min_cases):
            return self.job
        return choose_fitted_split(self.job, self.min_cases, self.earlier or self.earlier_split)[0]

    def _resolve(self, uid: str) -> Plan:
        initial = self.job.spec.model.initial
        weights = _sha256(self.weights) if self.weights else initial.sha256 if initial else None
        job = self.fitted_job.model_copy(update={"metadata": self.job.metadata.model_copy(update={"uid": uid})})
        try:
            labels = {site.metadata.name: site.metadata.labels for site in self.sites}
            trainers = self._trainers(matching_sites(job, labels))
            return resolve(job, labels, self.code, FEDERATION, weights, self.ancestors, trainers)
        except UnresolvableError as error:
            raise InputError(*(f"{self.path}: {finding}" for finding in error.findings)) from error

    def why_unmasked(self, plan: Plan) -> Unmasked | None:
        """Return why the job's updates are not masked; None if they are, or if it has none."""
        return why_unmasked(self.job.spec, plan.sites, self._trainers(plan.sites))

    @property
    def unsummed(self) -> tuple[Unsummed, ...]:
        """Why a new run of the job would not add its tests in a secure sum; empty if it would."""
        sites = self._matching_sites
        return why_unsummed(self.job.spec, sites, self._trainers(sites))

    def with_small_test(self, data: Data) -> Data:
        """Return a `data` section with the `smallTest` of the job's plan, which an automatic job does not have yet."""
        if self.begun:
            return data.model_copy(update={"small_test": self.begun.plan.data.small_test})
        spec = self.job.spec
        gets_noisy_scores = spec.model.auto is not None and spec.training.differential_privacy is not None
        data = data.model_copy(update={"small_test": self.fitted_job.spec.data.small_test})
        sites = training_sites(self._matching_sites, spec.evaluation)
        return with_small_test(data, sites, self.ancestors, is_summed=not (self.unsummed or gets_noisy_scores))

    @property
    def _matching_sites(self) -> tuple[str, ...]:
        return matching_sites(self.job, {site.metadata.name: site.metadata.labels for site in self.sites})

    def outlook(self, plan: Plan) -> Outlook:
        """Return the forecast of what each site whose data have been read can contribute to the job's plan."""
        return Outlook(plan, self.site_sizes(), self.unsummed)

    def _trainers(self, sites: Collection[str]) -> Trainers:
        names = training_sites(sites, self.job.spec.evaluation)
        schedules = (self.policies[site].spec.schedule for site in names if site in self.policies)
        withholds = any(self.min_cases.get(site, 0 if self.has_own_folders else USUAL_MIN_CASES) > 1 for site in names)
        return Trainers(tuple(filter(None, schedules)), self.has_own_folders, release_small_groups=not withholds)

    def with_spec(self, spec: Mapping[str, Any]) -> JobFile:
        """Return a copy of this job file with another spec, which is given as camelCase JSON."""
        job = self.job.model_copy(update={"spec": FederatedJobSpec.model_validate(spec)})
        documents = tuple(each | {"spec": spec} if each["kind"] == "FederatedJob" else each for each in self.documents)
        return replace(self, job=job, documents=documents, before_inheriting=None)

    @property
    def set_fields(self) -> dict[str, Any]:
        """The fields of the spec that the user or `model.auto` has set. All others are defaults, or inherited."""
        return given_fields(self.before_inheriting or self.job.spec)

    @property
    def given(self) -> dict[str, Any]:
        """The fields of the spec that the user has set, without those that `model.auto` has chosen."""
        return self.configuration.given if self.configuration else given_fields(self.job.spec)

    @property
    def ordered_targets(self) -> set[str]:
        """The targets whose classes a user has listed, here or for `model.initial`, which names the positive one."""
        return listed_targets(self.given) - self.unordered_targets

    def cautions(self, plan: Plan | None = None, *, has_run: bool = False) -> list[Finding]:
        """Return the warnings about doubtful settings in `plan`, which defaults to this job's plan.

        If only a hub can resolve the plan, only the spec is checked, which finds fewer of them. Once the job
        `has_run`, its results show which scores were withheld, so they are no longer predicted.
        """
        of_spec = [doubt(warning)] if (warning := assumed_direction(self.job.spec)) else []
        if self.omits_declared_test:
            of_spec.append(doubt(_TEST_OMITTED))
        if self.site_data and not has_run:
            of_spec += self.outlook(plan or self.plan()).warnings()
        if self.needs_hub or self.job.spec.model.script or not (self.weights or self.configuration):
            return of_spec
        plan = plan or self.plan()
        sites = self.site_data.statistics.values() if self.site_data else ()
        if self.configuration:
            of_spec += [each.warning for each in self.configuration.choices if each.warning]
        return [*of_spec, *cautions(self.given, plan, self.earlier, sites, has_run=has_run)]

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
            size = SiteSize(split.patients, self.min_cases[site], self.site_data.statistics.get(site))
            # The data are read without the earlier cohorts, in which patients may have another split.
            if not self.has_earlier_cohorts:
                size = replace(size, counted=split, with_small_class=self.site_data.with_small_class.get(site))
            sizes[site] = size
        return with_earlier_splits(sizes, self.earlier) if self.has_earlier_cohorts else sizes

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
        if is_new and not self.is_baseline:
            self.check_substitutes(plan)
        demands = {site: self.objections(plan, site, is_new=is_new) for site in plan.sites}
        if lacks := [f"{self.path}: SitePolicy {site}: {each}" for site in demands for each in demands[site]]:
            raise InputError(*lacks)
        has_counted_splits = is_new and not self.has_earlier_cohorts
        if has_counted_splits and (missed := self.outlook(plan).missed_quorum()):
            raise InputError(f"{self.path}: {missed}")
        return self

    def check_substitutes(self, plan: Plan) -> None:
        """Check that a new job with this plan would deliver what it asks for.

        Raises:
            InputError: with each cause and the setting that removes it.
        """
        if self.weights is None:  # only a hub knows what has trained the weights of a job or a volume
            plan = plan.model_copy(update={"model": plan.model.model_copy(update={"initial": None})})
        try:
            check_substitutes(self.given, plan, self.earlier)
        except UnresolvableError as error:
            raise InputError(*(f"{self.path}: {finding}" for finding in error.findings)) from error

    def objections(self, plan: Plan, site: str, *, is_new: bool = True) -> list[str]:
        """Return why the privacy section of a site's policy rejects the plan, given what is known of its data."""
        privacy = self.policies[site].spec.privacy
        found = [each.message for each in violates_privacy(plan, privacy, site, is_new=is_new)]
        if awaits_choice(privacy, is_new=is_new):
            found.append(explain_missing_choice([plan.data.dataset]))
        is_undeclared = self.site_data is not None and self.site_data.declares_patients.get(site) is False
        if is_new and is_undeclared and privacy.patient_budget and planned_loss(plan, site):
            found.append(f"{describe(Reason.PATIENTS_UNDECLARED)}; {DECLARE_PATIENTS}")
        return found

    def manifest(self) -> str:
        """Return what a hub needs of the file as YAML: the job and its code, without sites and folders."""
        kept = [each for each in self.documents if each["kind"] in ("FederatedJob", "ConfigMap")]
        return yaml_text.dump_all(kept)


def _sha256(file: Path) -> str:
    status = file.stat()
    return _cached_sha256(file, status.st_ctime_ns, status.st_size)


@functools.cache
def _cached_sha256(file: Path, *_version: int) -> str:
    return digest_file(file).digest.hex()
