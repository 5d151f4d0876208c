"""Build the job with which `fedward evaluate` scores a folder of masks instead of a model.

It is an evaluation like any other, so that its scores, its report and its pairing with a run follow the same rules.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from fedward_autoconfig.programs import configure_program
from fedward_autoconfig.spec.draft import ConfigurationError
from fedward_cli.errors import InputError
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.overrides import Override
from fedward_cli.prediction.lesion_masks import read_regions
from fedward_cli.prediction.output import VOLUMES
from fedward_cli.report.paired.cases import held_out_cases
from fedward_cli.report.wording import plural
from fedward_cli.runs import Run
from fedward_imaging.cpu import reading_threads
from fedward_imaging.datasets import DESCRIPTION, Case, Selection
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_imaging.datasets.regions import used_labels
from fedward_imaging.io.reading import companions
from fedward_imaging.segmentation.given_masks import DECLARE_LABELS, LABEL_MAP, MaskFolder
from fedward_imaging.survey.site import survey
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.pools import case_key
from fedward_protocol.datasets.scored_masks import ScoredMasks
from fedward_protocol.files import digest_file
from fedward_protocol.plan import Plan
from fedward_protocol.plan.model import GIVEN_MASKS
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.tasks import task_of_job
from fedward_protocol.text import listed

_SETTINGS_OF_SCORES = {
    "data": {"format", "modalities", "regions", "patient_pattern"},
    "training": {"patch", "resize", "picture_size", "activation", "channel_dropout"},
    "evaluation": {"surface_tolerance", "subgroups", "max_metrics"},
}
"""The fields of a run's plan that decide what its scores mean, such as the pixels in which distances are measured."""
_UNUSED_PATCH = 32

_Found = dict[str, dict[str, Path]]
"""The files of each of a site's cases, as `MaskFolder.files_of` returns them."""


def masks_job(
    path: Path, folders: Mapping[str, Path], overrides: Sequence[str | Override], patients_of: Path | None
) -> JobFile:
    """Return the job that scores the masks in `path` against the datasets in `folders`.

    Args:
        patients_of: A run whose held-out patients are scored, with its settings. Without it, all cases are.

    Raises:
        InputError: A dataset cannot be read, a case has no mask, or the masks' label values are not known.
    """
    try:
        masks = MaskFolder(path.absolute())
    except RefusedError as error:
        raise InputError(f"{path}: {error}") from error
    if not masks.names:
        raise InputError(f"No trained model and no masks found in {path}.")
    wanted = None
    external_to_run: set[str] = set()
    if patients_of:
        run = Run.open(patients_of)
        spec = _settings_of(run)
        wanted, external_to_run = _held_out_by(run, folders)
        folders = {site: folder for site, folder in folders.items() if site in wanted}
    else:
        spec = _settings_from_data(folders)

    def load(arguments: Mapping[str, Any]) -> JobFile:
        network = {"name": GIVEN_MASKS, "args": arguments}
        external = Override("evaluation.externalSites", sorted(folders), "DATASET")
        given = spec | {"model": {"network": network}, "rounds": {"count": 0}}
        return load_job(None, [external, *overrides], folders, spec=given)

    plan = load({}).plan()
    sites = {site: _Site.open(site, folder, plan) for site, folder in folders.items()}
    found = {name: _masks_at(masks, site, wanted[name] if wanted else None) for name, site in sites.items()}
    _check_one_case_each(found)
    with_label_maps = [sites[name] for name, own in found.items() if any(LABEL_MAP in each for each in own.values())]
    if masks.labels:
        _check_named_labels(masks, with_label_maps, plan)
    else:
        _check_values(with_label_maps)
        for site in with_label_maps:
            _check_predicted_values(site, found[site.name])
    scored = {site: ScoredMasks(folder=masks.root, cases=frozenset(map(case_key, own))) for site, own in found.items()}
    arguments: dict[str, Any] = {"folder": masks.root.name, "digest": _digest(masks, found)}
    if external_to_run and external_to_run != scored.keys():
        arguments["external"] = sorted(external_to_run)
    return replace(load(arguments), masks=scored)


def _settings_of(run: Run) -> dict[str, Any]:
    if run.plan is None or not run.result.regions:
        raise InputError(f"--patients-of {run.folder}: is no local run of the built-in segmentation")
    settings = run.plan.model_dump(mode="json", by_alias=True, include=_SETTINGS_OF_SCORES, exclude_none=True)
    return settings | {"data": settings["data"] | {"dataset": "data"}}


def _held_out_by(run: Run, folders: Mapping[str, Path]) -> tuple[dict[str, set[str]], set[str]]:
    """Return the names of the cases that a run has held out, for each site that has the same folder or name.

    The second result has those of these sites that were external to the run.
    """
    by_folder = {folder.resolve(): site for site, folder in folders.items()}
    wanted = defaultdict(set)
    external_to_run = set()
    for key, case in held_out_cases(run).items():
        site = by_folder.get(key.data.resolve(), case.site)
        if site in folders:
            wanted[site].add(key.case)
            if case.split == "external":
                external_to_run.add(site)
    if not wanted:
        raise InputError(f"--patients-of {run.folder}: has scored no held-out patient of {listed(folders)}")
    return wanted, external_to_run


def _settings_from_data(folders: Mapping[str, Path]) -> dict[str, Any]:
    """Choose the channels and regions as an automatic job does."""
    task = task_of_job(None, has_targets=False)
    statistics = {}
    for site, folder in folders.items():
        try:
            surveyed = survey(folder, Selection(task=task, min_cases=1, is_external=True), threads=reading_threads())
        except RefusedError as error:
            if error.reason == Reason.DATASET_FORMAT_UNKNOWN:
                hint = "If this is the model, or these are the masks to score, name them first."
                raise InputError(f"{site}: {error}", hint) from error
            raise InputError(f"{site}: {error}") from error
        if surveyed.statistics is None:
            raise InputError(f"{site} has no usable data; for details run: fedward data check {folder}")
        statistics[site] = surveyed.statistics
    try:
        spec = configure_program(statistics, {"data": {"dataset": "data"}}).spec
    except ConfigurationError as error:
        raise InputError(str(error)) from error
    dimensions = len(next(iter(statistics.values())).spacing)
    return {**spec, "training": {"patch": [_UNUSED_PATCH] * dimensions}}


@dataclass(frozen=True, slots=True)
class _Site:
    """A dataset's usable cases, those of them that it declares as its test, and its labels."""

    name: str
    cases: Sequence[Case]
    declared_test: set[str]
    labels: Mapping[str, frozenset[int]]
    scored_labels: set[str]

    @classmethod
    def open(cls, name: str, folder: Path, plan: Plan) -> _Site:
        try:
            dataset = open_dataset(folder, Selection.for_job(plan, is_external=True))
            checked = dataset.check(case_reader(dataset.channels, reading_threads()))
            declared_test = {case.name for case in dataset.declared() if case.split is Split.TEST}
            scored_labels = used_labels(dataset.table.labels, plan.data)
        except RefusedError as error:
            raise InputError(f"{name}: {error}") from error
        cases = [each.case for each in checked.cases if each.split is Split.TEST]
        return cls(name, cases, declared_test & {case.name for case in cases}, dataset.table.labels, scored_labels)


def _check_named_labels(masks: MaskFolder, sites: Sequence[_Site], plan: Plan) -> None:
    for site in sites:
        try:
            used_labels(masks.labels_named_like(site.labels), plan.data)
        except RefusedError as error:
            raise InputError(
                f"{masks.root / DESCRIPTION}: names the labels {listed(masks.labels)}, but the ground truth has "
                f"{listed(sorted(site.scored_labels))}; give them the same names"
            ) from error


def _check_predicted_values(site: _Site, found: _Found) -> None:
    """Refuse the label maps of `fedward predict` if they have the values of another dataset."""
    own = {label_name(label): values for label, values in site.labels.items()}
    for folder in {files[LABEL_MAP].parent for files in found.values() if LABEL_MAP in files}:
        regions = {region.name: region.value for each in read_regions(folder / VOLUMES).values() for region in each}
        for name, value in regions.items():
            if len(own) > 1 and value not in own.get(label_name(name), {value}):
                raise InputError(
                    f"{folder}: has the value {value} for {name}, unlike {site.name}; predict again with "
                    "--labels-from DATASET, or evaluate the model itself"
                )


def _check_values(sites: Sequence[_Site]) -> None:
    """Refuse label maps that could number their labels in more than one way."""
    values: dict[str, frozenset[int]] = {}
    for site in sites:
        if len(site.labels) > 1 and any(case.masks for case in site.cases):
            raise InputError(f"{site.name} has a file for each label, and so no label values; {DECLARE_LABELS}")
        for label, own in site.labels.items():
            if values.setdefault(label, own) != own and len(site.labels) > 1:
                raise InputError(f"the datasets give {label} different values; {DECLARE_LABELS}")


def _masks_at(masks: MaskFolder, site: _Site, wanted: set[str] | None) -> _Found:
    """Return the files of each case to score. A tool may write none where it finds nothing, so none may be missing."""
    cases = [case for case in site.cases if wanted is None or case.name in wanted]
    try:
        found = {case.name: masks.files_of(site.name, case, site.scored_labels) for case in cases}
    except RefusedError as error:
        raise InputError(error.detail) from error
    present = {name: files for name, files in found.items() if files}
    if present and (len(present) == len(found) or (wanted is None and present.keys() == site.declared_test)):
        return present
    if not found:
        raise InputError(f"{site.name}: has none of the cases to score")
    missing = [name for name in found if name not in present]
    remedy = "Add a mask that is named like each case, and an empty one where nothing was found."
    if not present:
        remedy = f"Name each mask like its case. Their names are {listed(masks.names, 3)}."
    elif wanted is None:
        remedy += " To score only the test patients of a run, add --patients-of RUN."
    raise InputError(
        f"{site.name}: {masks.root} has no mask for {len(missing)} of {plural(len(found), 'case')} "
        f"({listed(missing, 3)}). {remedy}"
    )


def _check_one_case_each(found: Mapping[str, _Found]) -> None:
    owners: dict[Path, str] = {}
    for site, own in found.items():
        for case, files in own.items():
            path = min(files.values())
            owner = f"{case} of {site}"
            if owners.setdefault(path, owner) != owner:
                raise InputError(
                    f"{path}: could be the mask of {owners[path]} or of {owner}; name each mask like its case, and "
                    "put those of each dataset into a folder with the dataset's name"
                )


def _digest(masks: MaskFolder, found: Mapping[str, _Found]) -> str:
    """Return a digest of the masks. It is part of the plan, so that changed masks never get the earlier scores."""
    declared = masks.root / DESCRIPTION
    digest = hashlib.sha256(declared.read_bytes() if declared.is_file() else b"")
    for site, own in sorted(found.items()):
        for case, files in sorted(own.items()):
            for label, path in files.items():
                digest.update(f"{site}/{case_key(case)}/{label}".encode())
                for part in (path, *companions(path)):
                    digest.update(digest_file(part).digest)
    return digest.hexdigest()
