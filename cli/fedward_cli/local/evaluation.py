"""Turn the arguments of `fedward evaluate` into a job whose sites are all external."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.trained_model import may_hold_model, open_model
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.overrides import Override
from fedward_cli.jobs.site_folders import as_name, site_folder, sites_in
from fedward_cli.local.request import Request


def evaluation_job(
    model: Path, datasets: Sequence[str], overrides: Sequence[str | Override] = (), patients_of: Path | None = None
) -> JobFile:
    """Return the job that scores a model, or a folder of masks, on the datasets.

    Args:
        model: Anything that `fedward predict` takes as its model, or a folder of masks.
        datasets: Each is a dataset's folder, NAME=DIR, or a folder of sites.
        overrides: Changes of the job's spec, as for `--set`.
        patients_of: The run on whose held-out patients the masks are scored.

    Raises:
        InputError: The model or the masks are incomplete, or a dataset is missing or is given twice.
    """
    if model.is_dir() and not may_hold_model(model):
        from fedward_cli.local.given_masks import masks_job

        return masks_job(model, _folders_of(datasets), overrides, patients_of)
    weights = open_model(model).weights
    if patients_of:
        raise InputError(
            "--patients-of: applies only to a folder of masks; a model is scored on all patients that it has not seen"
        )
    initial = Override("model.initial.file", str(weights.absolute()), "MODEL")
    return Request(None, (), rounds=0, overrides=[initial, *overrides], external_sites=_folders_of(datasets)).job()


def _folders_of(datasets: Sequence[str]) -> dict[str, Path]:
    folders: dict[str, Path] = {}
    for dataset in datasets:
        for name, folder in _sites_of(dataset).items():
            if folder in folders.values():
                raise InputError(f"{dataset}: is given twice, so its patients would count twice; remove one")
            if name in folders:
                raise InputError(f"{dataset}: another dataset is called {name} too; name each, as in east={folder}")
            folders[name] = folder
    return folders


def _sites_of(dataset: str) -> dict[str, Path]:
    """Return the folders that one argument stands for, by the name of their site."""
    folder = Path(dataset).expanduser()
    if "=" in dataset and not folder.is_dir():
        name, _, path = dataset.partition("=")
        return {name: site_folder(name, path, dataset)}
    if found := sites_in(folder):
        return found.training | found.external
    name = as_name(folder.resolve().name).strip("-") or "dataset"
    return {name: site_folder(name, dataset, dataset)}
