"""Build the FederatedJob of `fedward run` for a training program, a MONAI bundle or a dataset, without any YAML."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from pathlib import Path
from typing import Any

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.program_files import included_paths, program_files
from fedward_cli.jobs.project import ENTRY, project_files
from fedward_cli.jobs.site_folders import SITES_RULE, as_name
from fedward_operator.api.common import API_VERSION
from fedward_protocol.bundle import read_bundle
from fedward_protocol.datasets.unopened import is_present
from fedward_protocol.plan import metric_name
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tasks import task_of_job

DEFAULT_ROUNDS = 5
SOURCELESS_NAME = task_of_job(None, has_targets=False).name


def new_job(
    source: Path | None,
    folders: Mapping[str, Path],
    arguments: Sequence[str],
    spec: Mapping[str, Any] | None = None,
    include: Sequence[str] = (),
    root: Path | None = None,
) -> list[dict[str, Any]]:
    """Return the FederatedJob, and the ConfigMap with its code if it has any.

    Args:
        source: A `.py` file, or the folder of a MONAI bundle; None for a built-in task.
        folders: The data of each site.
        arguments: Arguments of the training program.
        spec: The spec to use if `source` is None. The default sets only the first site's channels and labels.
        include: Patterns of further files of a training program.
        root: The top folder of a training program's project.

    Raises:
        InputError: The source is missing, or is no training program or bundle.
    """
    if source is None:
        if not folders:
            raise InputError("name a job file, a training program or a bundle, or the data with --site NAME=DIR")
        spec = spec or plain_spec(_data_of(next(iter(folders.values()))))
        return [_job(task_of_job(None, has_targets=bool(spec["data"].get("targets"))).name, spec)]
    path = source.resolve()
    stem = path.parent.name if path.stem == "train" else path.stem  # else most jobs would have the same name
    name = as_name(stem) or "job"
    config_map = f"{name}-code"
    if source.is_dir():
        if not is_bundle(source):
            raise InputError(_explain_folder(source, arguments))
        model: dict[str, Any] = {"bundle": {"configMap": config_map}}
        try:
            files = read_bundle(source)
        except RefusedError as error:
            raise InputError(f"{source}: {error.detail}") from error
    else:
        model = {"script": {"configMap": config_map, "entry": source.name if root is None else ENTRY}}
        if arguments:
            model["script"]["args"] = list(arguments)
        data = [folder.resolve() for folder in folders.values()]
        if root is None:
            included = included_paths(source, include, data)
            files = program_files(source, included)
        else:
            included, files = project_files(source, root, include, data)
        if included:
            model["script"]["include"] = included
    return [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": config_map}, "data": files},
        _job(name, plain_spec({}) | {"model": model}),
    ]


def is_bundle(source: Path) -> bool:
    """Return whether a job's source is the folder of a MONAI bundle."""
    return (source / "configs").is_dir()


def _explain_folder(source: Path, arguments: Sequence[str]) -> str:
    """Return the error for a folder that is given as a job's source, but is not a MONAI bundle."""
    run = Folder(source)
    if run.plan.exists():
        return (
            f"{source}: is the folder of a run, whose settings are in {source / run.plan.relative_to(run.out)}; "
            "for their reasons, give `fedward plan` the run's job file or --site options; "
            f"to resume it, repeat its command with `--out {shlex.quote(str(source))}`"
        )
    sites: dict[str, Path] = {}
    for number, folder in enumerate(filter(Path.is_dir, (source, *map(Path, arguments))), 1):
        name = as_name(folder.resolve().name)
        sites[name if name and name not in sites else f"site-{number}"] = folder
    options = " ".join(f"--site {name}={shlex.quote(str(folder))}" for name, folder in sites.items())
    return (
        f"{source}: to train on your scans, write `{options}`. "
        f"This folder is not a MONAI bundle (it has no configs/), nor a folder of sites ({SITES_RULE})."
    )


def site_documents(
    folders: Mapping[str, Path], dataset: str, *, shares_noise: bool = False, subgroups: Sequence[str] = ()
) -> Iterator[dict[str, Any]]:
    """Yield a FederatedSite and a SitePolicy for each site in `folders`, which maps names to data folders.

    These folders have no other party, so the policies let every figure leave exactly, however few its patients are.
    With `shares_noise`, the policies allow jobs in which the sites add differential-privacy noise jointly. They also
    allow scores by subgroup for the table columns in `subgroups`.
    """
    privacy: dict[str, Any] = {"exactResults": True, "minCases": 0}
    if shares_noise:
        privacy["sharedNoise"] = {}
    if subgroups:
        privacy["evaluation"] = {"subgroups": list(subgroups)}
    for name, folder in folders.items():
        common = {"apiVersion": API_VERSION, "metadata": {"name": name}}
        datasets = [{"name": dataset, "volume": {"hostPath": {"path": str(folder)}}}]
        yield {**common, "kind": "FederatedSite"}
        yield {**common, "kind": "SitePolicy", "spec": {"datasets": datasets, "privacy": privacy}}


def plain_spec(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the spec of a job for the built-in task, with the given fields in `data` and defaults for all else."""
    return {"model": {"network": {}}, "data": {"dataset": "data", **data}, "rounds": {"count": DEFAULT_ROUNDS}}


def _job(name: str, spec: Mapping[str, Any]) -> dict[str, Any]:
    spec = {**deepcopy(spec), "sites": {}}
    return {"apiVersion": API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}


def _data_of(folder: Path) -> dict[str, Any]:
    """Return `modalities` and `regions` from a folder's dataset.json, with one region for each label.

    Without that file the result is empty.
    """
    from fedward_imaging.datasets import DESCRIPTION, read_description

    if not is_present(folder / DESCRIPTION):
        return {}
    try:
        found = read_description(folder / DESCRIPTION)
    except RefusedError as error:
        raise InputError(f"{folder}: {error.detail}") from error
    regions: dict[str, list[str]] = {}
    for label, values in found.labels.items():
        if label == "ignore" or values == {0}:
            continue
        region = metric_name(label)[:28]  # without letters of other scripts, so two can be the same
        regions[f"{region}_{len(regions) + 1}" if region in regions else region] = [label]
    # In the file's own spelling, as in the plans of runs that were begun before.
    spelt = found.document.get("channel_names") or found.document.get("modality")
    names = [spelt.get(str(key), name) if isinstance(spelt, dict) else name for key, name in found.channels.items()]
    return {"modalities": names, "regions": regions} if regions else {}
