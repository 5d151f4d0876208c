"""Open a trained model: a run's folder, a downloaded report, a bundle or a site's copy. None of it is run as code."""

from __future__ import annotations

import filecmp
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from pydantic import BaseModel

from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_cli.errors import InputError
from fedward_cli.folders.grid_channel import read_grid_channel
from fedward_cli.folders.migrations import read_earlier_bundle, recover_size_range
from fedward_cli.folders.run import Folder
from fedward_cli.folders.site_copy import SITE_MODEL, read_folder
from fedward_cli.records import Record, parse, read_result
from fedward_imaging.training.description import DESCRIPTION, Description
from fedward_protocol.classifier import SOLVER
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.datasets.image_sizes import SizeRange
from fedward_protocol.kept_models import MODEL, RECEIPT
from fedward_protocol.plan import Ancestor, Plan
from fedward_protocol.profiles import PROFILES
from fedward_protocol.reasons import RefusedError
from fedward_protocol.scores.sized_regions import regions_with_smallest_size
from fedward_protocol.tensors import TensorFile

_WEIGHTS = "models/model.safetensors"


@dataclass(frozen=True, slots=True)
class TrainedModel:
    """The plan and the weights file of a model that a built-in task has trained.

    Attributes:
        run: The folder of its run; None for a bundle alone.
        has_label_names: Whether the plan has the labels of each region, and not only its name.
        has_local_layers: Whether the weights include a site's values of `model.local`.
        thresholds: A classifier's decision thresholds by class key, or a segmentation's smallest sizes by region.
        grid_channel: The channel onto whose grid the training scans were resampled; empty if none is known.
        image_size_range: What stands in for `training.imageSizeRange` if the plan is from before that field.
    """

    plan: Plan
    weights: Path
    run: Folder | None = None
    has_label_names: bool = True
    has_local_layers: bool = False
    thresholds: Mapping[str, float] = field(default_factory=dict)
    grid_channel: str = ""
    image_size_range: SizeRange | None = None


class _Versioned(BaseModel):
    version: int = 1


class _Attempt(Record):
    data: dict[str, Path] | None = None
    out: Path | None = None


def open_model(path: Path) -> TrainedModel:
    """Return the plan and weights file of the trained model at `path`, such as a run's folder or a bundle.

    Raises:
        InputError: the model is incomplete, or was trained by a script or a MONAI bundle instead of a built-in task.
    """
    model = _find(path)
    source = model.plan.model
    if model.plan.scores_masks:
        raise InputError(f"{path}: has the scores of a folder of masks, and no model")
    if source.script is not None:
        raise InputError(
            f"{path}: was trained by a script, and only the script has its network and preprocessing; "
            f"load {model.weights} there with load_state_dict(safetensors.torch.load_file(FILE), strict=False), "
            "because the file has only the floating-point tensors"
        )
    if source.bundle is not None:
        raise InputError(
            f"{path}: was trained by a MONAI bundle of your own, and predict runs no code of bundles; "
            f"use that bundle's inference, with the network from bundle/load.py or the weights in {model.weights}"
        )
    if source.local and not model.has_local_layers:
        raise InputError(
            f"{path}: is incomplete, because the trained tensors of model.local ({', '.join(source.local)}) stay at "
            "each site; get a site's own model with `fedward models get` (after a local run, with --from "
            "OUT/run/gateways/SITE), or train without model.local"
        )
    if not model.weights.is_file():
        raise InputError(f"{model.weights}: is missing; let the run finish, or copy its whole folder")
    return model


def may_hold_model(folder: Path) -> bool:
    """Return whether a folder is a run, a bundle or a hospital's copy of a model, complete or not."""
    run = Folder(folder)
    signs = (run.plan.parent, run.bundle, run.model, folder / RECEIPT, folder / DESCRIPTION, folder / _WEIGHTS)
    return any(map(os.path.lexists, signs))


def earlier_model(weights: Path) -> EarlierModel | None:
    """Return the plan and thresholds of a weights file, from the run, bundle or hospital's copy that contains it.

    Return None if the file is in no such folder, or if that folder is damaged.
    """
    try:
        return _described(weights)
    except InputError:
        return None


def data_folders_of(run: Folder) -> dict[str, Path]:
    """Return each site's data folder in a local run; none for a job on a cluster.

    Raises:
        InputError: the run's record of them is damaged.
    """
    return {site: after_move(run, path) for site, path in (_last_attempt(run).data or {}).items()}


def after_move(run: Folder, path: Path) -> Path:
    """Return a path that a run has recorded, or its new place if it is gone because both were moved together.

    Raises:
        InputError: the run's record of its own folder is damaged.
    """
    before = None if os.access(path, os.F_OK) else _last_attempt(run).out
    if before is None:
        return path
    moved = Path(os.path.normpath(run.out / os.path.relpath(path, before)))
    return moved if os.access(moved, os.F_OK) else path


def initial_weights_of(run: Folder) -> Path:
    """Return the file of a local run's `model.initial`.

    Raises:
        OSError: the run has none.
    """
    return after_move(run, run.weights.readlink())


def _last_attempt(run: Folder) -> _Attempt:
    if not os.access(run.attempt, os.R_OK):
        return _Attempt()
    return parse(_Attempt, run.attempt.read_bytes(), str(run.attempt))


def run_of(weights: Path) -> Folder | None:
    """Return the folder of the run that produced a weights file; None if the file is not in that run or its bundle."""
    if weights.match(_WEIGHTS):
        bundle = weights.absolute().parent.parent
        run = Folder(bundle.parent)
        if _has_model_of_run(run, bundle) or _has_same_trained_tensors(run, weights):
            return run
    run = Folder(weights.parent)
    return run if weights.name == MODEL and _has_plan(run) else None


def runs_behind(weights: Path) -> Iterator[Folder]:
    """Yield the run that produced a weights file, then the run whose model that run started from, and so on."""
    seen = set()
    while (run := run_of(weights)) and run.out not in seen:
        seen.add(run.out)
        yield run
        if not run.weights.is_symlink():
            return
        weights = initial_weights_of(run)


def lineage_of(weights: Path) -> tuple[Ancestor, ...]:
    """Return the jobs that are known to have trained the model in a weights file, the newest first."""
    lineage: tuple[Ancestor, ...] = ()
    for model in [run.model for run in runs_behind(weights)] or [weights]:
        earlier = earlier_model(model)
        lineage += earlier.plan.lineage if earlier else ()
        if earlier is None or earlier.plan.ancestors:  # otherwise only the link in its folder can show them
            break
    return lineage


def ordered_targets_of(weights: Path) -> set[str]:
    """Return the targets of a classifier whose classes a user has listed, as far as its run has recorded that."""
    run = run_of(weights)
    try:
        rule = read_result(run.out).decision_rule if run else None
    except (OSError, InputError):
        return set()
    return {class_name(target.name) for target in rule.targets if target.is_order_given} if rule else set()


def has_cohorts(weights: Path) -> bool:
    """Return whether a weights file belongs to a local run that has recorded which patients it used."""
    run = run_of(weights)
    if run is None:
        return False
    return any(CohortFolder.of_trainer(run.trainer(site)).read_fixed().members for site in data_folders_of(run))


def _described(weights: Path) -> EarlierModel | None:
    folder = weights.parent
    has_receipt = (folder / RECEIPT).exists()
    if weights.name in (MODEL, SITE_MODEL) and has_receipt:
        plan, whole, thresholds = read_folder(folder)
        return EarlierModel(plan, thresholds, has_local_layers=weights.name == whole.name == SITE_MODEL)
    if weights.match(_WEIGHTS) and (folder.parent / DESCRIPTION).is_file():
        model = _open_bundle(folder.parent)
        return EarlierModel(model.plan, model.thresholds, image_size_range=model.image_size_range)
    if weights.name != MODEL:
        return None
    run = Folder(folder)
    bundled = _open_bundle(run.bundle) if (run.bundle / DESCRIPTION).is_file() else None
    if _has_plan(run):
        plan = run.read_plan()
        sizes = recover_size_range(plan, run.out)
        return EarlierModel(plan, bundled.thresholds if bundled else None, image_size_range=sizes)
    return EarlierModel(bundled.plan, bundled.thresholds) if bundled else None


def _find(path: Path) -> TrainedModel:
    if not path.exists():
        raise InputError(f"{path}: there is no such folder; for a job on a cluster, run `fedward report JOB` first")
    if path.name in (MODEL, SITE_MODEL):
        path = path.parent
    if (path / RECEIPT).exists():
        plan, weights, thresholds = read_folder(path)
        return TrainedModel(
            plan, weights, has_local_layers=True, thresholds=thresholds, grid_channel=read_grid_channel(path)
        )
    run = Folder(path)
    if not _has_plan(run):
        bundle = run.bundle if run.bundle.is_dir() else run.out
        run = Folder(bundle.parent)
        if not _has_model_of_run(run, bundle):
            return _open_bundle(bundle)
    plan = run.read_plan()
    task = plan.model.built_in_task
    if task and task.needs_bundle and run.model.is_file():
        return _open_bundle(run.bundle)  # it has the thresholds, and the backbone of a linear head
    sizes = recover_size_range(plan, run.out)
    # The plan was fixed before validation chose the smallest sizes.
    has_description = bool(regions_with_smallest_size(plan)) and (run.bundle / DESCRIPTION).is_file()
    smallest = _open_bundle(run.bundle).thresholds if has_description else {}
    channel = read_grid_channel(run.bundle)
    return TrainedModel(plan, run.model, run, thresholds=smallest, grid_channel=channel, image_size_range=sizes)


def _has_plan(run: Folder) -> bool:
    # Only a run's owner may open the plan; colleagues get the model from the bundle beside it.
    return os.access(run.plan, os.R_OK)


def _has_model_of_run(run: Folder, bundle: Path) -> bool:
    """Return whether a bundle's weights are identical to a run's model, and the run's plan is readable."""
    weights = bundle / _WEIGHTS
    if not (_has_plan(run) and run.model.is_file() and weights.is_file()):
        return False
    return filecmp.cmp(run.model, weights, shallow=False)


def _has_same_trained_tensors(run: Folder, weights: Path) -> bool:
    """Return whether the file `weights` holds each trained tensor of a run's model unchanged.

    The L-BFGS solver's state, the statistics of the scans, and any further tensors in `weights` are ignored. The result
    is False if the run has no readable plan.
    """
    try:
        own, bundled = TensorFile(run.model), TensorFile(weights)
    except (OSError, RefusedError):
        return False
    names = [name for name in own.layout.offsets if not name.startswith((SOLVER, *PROFILES))]
    return _has_plan(run) and all(
        name in bundled.layout.offsets and own.read(name).tobytes() == bundled.read(name).tobytes() for name in names
    )


def _open_bundle(bundle: Path) -> TrainedModel:
    if not (bundle / "configs").is_dir():
        raise InputError(
            f"No trained model found in `{bundle}`. Give the --out folder of `fedward run`, `fedward report` or "
            "`fedward models get`, or the folder `bundle` inside it."
        )
    file = bundle / DESCRIPTION
    if not file.exists():
        return TrainedModel(read_earlier_bundle(bundle).plan(), bundle / _WEIGHTS, has_label_names=False)
    text = file.read_bytes().removeprefix(b"\xef\xbb\xbf")
    if parse(_Versioned, text, str(file)).version > 1:
        raise InputError(f"{file}: was written by a newer Fedward; upgrade your installation")
    description = parse(Description, text, str(file))
    plan = description.plan()
    # A report's folder has no plan, but the record of its configuration.
    is_in_report = Folder(bundle.parent).bundle == bundle.resolve()
    return TrainedModel(
        plan,
        bundle / _WEIGHTS,
        thresholds=description.thresholds | (plan.data.smallest_sizes or {}),
        grid_channel=read_grid_channel(bundle),
        image_size_range=recover_size_range(plan, bundle.parent) if is_in_report else None,
    )
