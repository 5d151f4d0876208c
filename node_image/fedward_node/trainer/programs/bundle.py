"""The training program for MONAI bundles: runs a bundle's own trainer and evaluator, one round at a time.

The bundle is used as published. Only what belongs to the federation is changed: the data folder, the number of epochs,
the cases that the hospital excludes or holds out, and handlers that load, save or validate models during training.
"""

from __future__ import annotations

import contextlib
import copy
import inspect
import itertools
import json
import math
import multiprocessing
import os
import re
import shutil
import sys
import warnings
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from pydoc import locate
from typing import Any

import monai
import numpy as np
import torch
from ignite.engine import Engine, Events
from monai.bundle.config_parser import ConfigParser
from monai.data.utils import set_rnd
from monai.handlers.lr_schedule_handler import LrScheduleHandler
from monai.utils.misc import set_determinism
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LRScheduler, ReduceLROnPlateau

import fedward
from fedward.splits import is_external
from fedward_imaging.training.bundle_parts import as_one, components, engine_keys, network_keys
from fedward_imaging.training.device import prepare_device
from fedward_node.trainer.programs.bundle_cases import CaseLists
from fedward_protocol.bundle import BUNDLE_FOLDER, files_by_path, is_case_list
from fedward_protocol.plan import metric_name, seed_of
from fedward_protocol.reasons import Reason, RefusedError

_REPLACED_HANDLERS = {"CheckpointLoader", "CheckpointSaver", "MLFlowHandler", "ValidationHandler"}
"""The handlers that are removed from a bundle, because the federation loads, saves, validates and tracks models."""
_WITHOUT_WORKERS = {"num_workers": 0, "prefetch_factor": None, "multiprocessing_context": None}
"""Arguments of a DataLoader that loads in the program's own process."""
_CASE_LIST = re.compile(r"bundle_root\s*[+,]\s*'+([^']+\.(?:csv|json|npz|tsv|txt|ya?ml))'")
"""A file that a configuration expects in the bundle's folder."""
_SEEDS = 2**32  # numpy's legacy generator, which MONAI seeds, takes no larger ones


def main() -> None:
    """Run the job's MONAI bundle, training and evaluating in each round.

    If the job has no data here, only create the initial model.
    """
    job = fedward.job()
    bundle = Bundle(job.plan["model"]["bundle"]["files"], job.state / BUNDLE_FOLDER)
    bundle.check(job.plan["evaluation"]["metric"])
    if job.data is None:
        torch.manual_seed(seed_of(job.plan["seed"], "initial model"))
        fedward.connect(bundle.network())
        return
    job = replace(job, folders=(job.data.absolute(),))
    training = job.plan["training"]
    local_epochs = 1 if training["localSteps"] else training["localEpochs"]
    bundle.open(job.folders[0], max(1, job.plan["rounds"]["count"] * local_epochs), job)
    network, trainer, evaluator = bundle.network(), bundle.trainer, bundle.evaluator
    cases = _cases(trainer)
    if not cases:
        raise RefusedError(Reason.DATASET_EMPTY, "the bundle finds no training case in the dataset's folder")
    federation = fedward.connect(network, training_cases=cases, validation_cases=_cases(evaluator) if evaluator else 0)
    rounds = Rounds(bundle, network)
    for task in federation:
        has_begun = task.round > 1 and not task._joins_late and not is_external(job)
        if bundle.refusal and not has_begun:
            raise bundle.refusal
        task.load(network)
        metrics = evaluate(evaluator, task) if federation.validation_cases and task.evaluates else {}
        if task.trains and not task.stopped:
            task.check_metrics(metrics)
            steps, loss = rounds.train(task)
            task.submit(network, cases, metrics, steps=steps, loss=loss)
        else:
            task.submit(network, 0, metrics)


class Bundle:
    """A MONAI bundle's configuration and, after `open`, its trainer and evaluator.

    Args:
        files: the text of each file by its key; see `fedward_protocol.bundle`.
        folder: where the files are written.

    Attributes:
        trainer: the bundle's Ignite engine for training.
        evaluator: the bundle's engine for validation; None if it has none.
        refusal: why this site cannot begin to use the bundle; a job that has begun goes on.
    """

    trainer: Any
    evaluator: Any = None
    refusal: RefusedError | None = None

    def __init__(self, files: Mapping[str, str], folder: Path) -> None:
        self.folder = folder.absolute()
        self._missing: list[str] = []
        shutil.rmtree(folder, ignore_errors=True)
        for key, text in files.items():
            if key.endswith(".json") and is_case_list(text):
                raise self._refused(f"{key} lists cases; move it from the ConfigMap to the datasets' folders")
        for name, text in files_by_path(files).items():
            path = folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, "utf-8")
        sys.path.insert(0, str(self.folder))
        self._configs = {path.stem: path for path in sorted((self.folder / "configs").glob("*.[jy]*"))}
        if "train" not in self._configs:
            stages = ", ".join(name for name in self._configs if name.startswith("train"))
            raise self._refused(f"it has no configs/train.json or .yaml{stages and f'; rename one of {stages}'}")
        self._read("train")

    def _read(self, *names: str) -> None:
        """Merge the bundle's configuration files `names`, and find its trainer and evaluator.

        Later files override earlier ones.
        """
        self.config = ConfigParser()
        try:
            self.config.read_config([self._configs[name] for name in names])
            self.config.parse()
            self._trainer, self._evaluator = engine_keys(self.config)
        except Exception as error:
            raise self._explained(error) from error
        if not self._evaluator and "evaluate" in self._configs and "evaluate" not in names:
            self._read("train", "evaluate")
        if not self._trainer:
            raise self._refused("configs/train describes no trainer, that is, no Ignite engine")
        if "dataset_dir" not in self.config:
            raise self._refused("configs/train has no dataset_dir, the key that is set to the dataset's folder")

    def check(self, metric: str = "") -> None:
        """Check, without data, that all parts of the trainer and the evaluator exist and take their arguments.

        Args:
            metric: the metric that selects the best model; the evaluator must report it.

        Raises:
            RefusedError: BUNDLE_INVALID, naming the configuration's key.
        """
        self.config["device"] = torch.device("cpu")
        try:
            for engine in filter(None, (self._trainer, self._evaluator)):
                self.config.get_parsed_content(engine, instantiate=False, eval_expr=False)
        except Exception as error:
            raise self._explained(error) from error
        for name, item in components(self.config):
            if name not in self.config.ref_resolver.resolved_content or "_mode_" in item.get_config():
                continue
            target = item.resolve_module_name()
            part = locate(target) if isinstance(target, str) else target
            if part is None:
                raise self._refused(f"{name}: there is no {target}")
            if callable(part):
                with contextlib.suppress(ValueError):  # some classes written in C have no signature
                    try:
                        inspect.signature(part).bind(**item.resolve_args())
                    except TypeError as error:
                        raise self._refused(f"{name}: {target}: {error}") from error
        if metric:
            self._check_metric(metric)
        self.config.parse()

    def _check_metric(self, wanted: str) -> None:
        metrics: dict[str, Any] = {}
        for name in ("key_val_metric", "additional_metrics") if self._evaluator else ():
            if self.config.get(f"{self._evaluator}::{name}"):
                found = self.config.get_parsed_content(f"{self._evaluator}::{name}", instantiate=False, eval_expr=False)
                if not isinstance(found, dict):
                    return  # computed by an expression
                metrics |= found
        if any("scripts." in str(each) for each in metrics.values()):
            return  # the bundle's own metric can report several values, each with a name
        if metric_name(wanted) not in map(metric_name, metrics):
            detail = f"evaluation.metric is {wanted}, but the bundle reports {', '.join(metrics) or 'no metrics'}"
            raise RefusedError(Reason.BUNDLE_INVALID, detail)

    def open(self, data: Path, epochs: int, job: fedward.Job | None = None) -> None:
        """Build the trainer and the evaluator on a site's data.

        Args:
            data: the dataset's folder.
            epochs: the number of epochs in the whole job, which the bundle's learning-rate schedules then use.
            job: if given, the bundle's cases follow the hospital's declarations and this job's cohort.

        Raises:
            RefusedError: BUNDLE_INVALID, without any text that could come from the data.
        """
        self._link_case_lists(data)
        os.chdir(self.folder)
        device, _ = prepare_device()
        torch.backends.cudnn.allow_tf32 = True  # PyTorch's default, with which the bundle's author has trained
        settings = {
            "bundle_root": str(self.folder),
            "dataset_dir": f"{data}/",  # some bundles append a name without a slash
            "ckpt_dir": str(self.folder / "models"),
            "output_dir": str(self.folder / "eval"),
            "device": device,
        }
        if device.type == "cpu":  # where half precision does not work
            settings |= {f"{engine}::amp": False for engine in (self._trainer, self._evaluator)}
        reference = self.config.get(f"{self._trainer}::max_epochs")
        if isinstance(reference, str) and reference.startswith("@"):
            settings[reference[1:]] = epochs
        self._adapt_parts()
        self.config.update({name: value for name, value in settings.items() if name in self.config})
        lists = CaseLists(self.config, self._trainer, self._evaluator)
        try:
            # A statement may set the seed with which the cases are divided, or may build a dataset.
            statements = self._preparations()
            for key in itertools.takewhile(lambda key: not lists.are_used_by(key), statements):
                self.config.get_parsed_content(key)
            if job is not None:
                lists.follow_declarations(job)
            for key in statements:  # each is evaluated only once
                self.config.get_parsed_content(key)
            self.trainer = self.config.get_parsed_content(self._trainer)
            if self._evaluator:
                self.evaluator = self.config.get_parsed_content(self._evaluator)
            if job is not None:
                self.refusal = lists.check_engines(filter(None, (self.trainer, self.evaluator)), job)
        except Exception as error:
            raise self._explained(error, has_data=True) from error

    def _preparations(self) -> list[str]:
        """Return the configuration keys of the statements that the bundle runs before it starts its trainer."""
        keys = []
        for name, statements in self.config.get().items():
            if isinstance(statements, list) and (name == "initialize" or ".run()" in str(statements)):
                keys += [f"{name}::{index}" for index, each in enumerate(statements) if ".run()" not in str(each)]
        return keys

    def _adapt_parts(self) -> None:
        for name, item in components(self.config):
            if str(item.get_config()["_target_"]).rpartition(".")[2] in _REPLACED_HANDLERS:
                self.config[name]["_disabled_"] = True
            if "persistent_workers" in item.get_config():  # their random numbers depend on all earlier rounds
                self.config[name]["persistent_workers"] = False
            if not _workers_are_forks() and str(item.get_config()["_target_"]).endswith("DataLoader"):
                given = self.config[name]
                given.update({key: value for key, value in _WITHOUT_WORKERS.items() if key in given})

    def parts(self, kind: type) -> list[Any]:
        """Return the instances of the class `kind`, such as optimisers, that the bundle has created so far."""
        found = self.config.ref_resolver.resolved_content.values()
        return list({id(each): each for each in found if isinstance(each, kind)}.values())

    def network(self) -> torch.nn.Module:
        """Return what is trained: the network of the trainer, or all of them if it has several."""
        keys = network_keys(self.config, (self._trainer, self._evaluator))
        if not keys:
            raise self._refused("neither the trainer nor the evaluator names a network, and there is no network_def")
        try:
            networks = {key: self.config.get_parsed_content(key) for key in keys}
        except Exception as error:
            raise self._explained(error, has_data=hasattr(self, "trainer")) from error
        for name, network in networks.items():
            if not isinstance(network, torch.nn.Module):
                raise self._refused(f"{name} is a {type(network).__name__}, not a network")
        return as_one(networks)

    def _link_case_lists(self, data: Path) -> None:
        """Link files that list cases, such as a datalist JSON, from the site's data into the bundle's folder."""
        for name in _CASE_LIST.findall("".join(path.read_text("utf-8") for path in self._configs.values())):
            wanted = self.folder / name.lstrip("./")
            if wanted.exists() or name in self._missing:
                continue
            found = next((each for each in (data / name.lstrip("./"), data / wanted.name) if each.exists()), None)
            if found is None:
                self._missing.append(name)
            else:
                wanted.parent.mkdir(parents=True, exist_ok=True)
                wanted.symlink_to(found)

    def _explained(self, error: Exception, *, has_data: bool = False) -> RefusedError:
        """Return a refusal that names the failed part of the configuration.

        With `has_data`, the exception's own text is left out where it may name a patient.
        """
        if isinstance(error, RefusedError):
            return error
        place, cause = "", error
        while True:
            if str(cause).startswith("Failed to"):
                place = " ".join(str(cause).partition("\n set '_mode_")[0].split())[:300] + ": "
            if cause.__cause__ is None or str(cause).startswith("the referring item"):
                break
            cause = cause.__cause__  # type: ignore[assignment]
        text = type(cause).__name__
        if isinstance(cause, RefusedError):
            return cause
        if isinstance(cause, FileNotFoundError) and self._missing:
            text = f"put {' and '.join(self._missing)} into the dataset's folder"
        elif not has_data or isinstance(cause, ImportError | NameError):
            text += f": {cause}"
        return self._refused(place + text + ("; the site's log has the details" if has_data else ""))

    def _refused(self, detail: str) -> RefusedError:
        metadata = self.folder / "configs" / "metadata.json"
        written_for = json.loads(metadata.read_text()).get("monai_version") if metadata.exists() else None
        if written_for and written_for.split(".")[:2] != monai.__version__.split(".")[:2]:
            detail += f" (the bundle is written for MONAI {written_for}; this is {monai.__version__})"
        return RefusedError(Reason.BUNDLE_INVALID, detail)


class Rounds:
    """Trains a bundle's network round by round.

    Each round starts with a fresh optimiser, but learning-rate schedules continue where the last round ended. Their
    position follows from the round's number alone, so a restart gives the same weights. ReduceLROnPlateau follows a
    metric instead, and is reset each round.
    """

    def __init__(self, bundle: Bundle, network: torch.nn.Module) -> None:
        self._trainer, self._network = bundle.trainer, network
        self._epoch_length = self._trainer.state.epoch_length
        self._optimizers = bundle.parts(Optimizer)
        self._schedules = bundle.parts(LrScheduleHandler)
        self._fresh = [(each, _state(each)) for each in [*self._optimizers, *bundle.parts(LRScheduler)]]

    def train(self, task: fedward.Task) -> tuple[int, float]:
        """Train for one round; return the number of steps and their mean loss."""
        task.progress(0.0)  # a bundle's first step can take minutes, which would count as evaluation
        trainer, state = self._trainer, self._trainer.state
        # A job that counts steps makes them one epoch, so that schedules by epoch act as well.
        state.epoch_length = task.steps or self._epoch_length
        state.iteration, state.epoch, state.max_epochs = 0, 0, task.epochs or 1
        self._rewind((task.round - 1) * state.max_epochs)
        seed = task.seed % _SEEDS
        _seed_generators(seed)
        set_rnd(getattr(trainer.data_loader, "dataset", None), seed)
        losses = []

        def pull(*_: Any) -> None:
            penalty = task.proximal_term(self._network)
            if not isinstance(penalty, float):
                penalty.backward()

        def follow(engine: Engine) -> None:
            losses.append(_loss(engine.state.output))
            _follow(engine, task, "train", losses[-1])

        hooks = [each.register_step_pre_hook(pull) for each in self._optimizers]
        with trainer.add_event_handler(Events.ITERATION_COMPLETED, follow):
            trainer.run()
        for hook in hooks:
            hook.remove()
        return len(losses), sum(losses) / max(1, len(losses))

    def _rewind(self, epochs: int) -> None:
        """Reset the optimisers and learning-rate schedules, and advance the schedules by `epochs` epochs.

        ReduceLROnPlateau is only reset, because it follows a metric.
        """
        for part, fresh in self._fresh:
            part.load_state_dict(copy.deepcopy(fresh))
        with warnings.catch_warnings(action="ignore"):  # torch expects a step of the optimiser before each
            for handler in self._schedules:
                if isinstance(handler.lr_scheduler, ReduceLROnPlateau):
                    continue
                for _ in range(epochs * (1 if handler.epoch_level else self._trainer.state.epoch_length or 0)):
                    handler.lr_scheduler.step()


def evaluate(evaluator: Any, task: fedward.Task) -> dict[str, tuple[float, int]]:
    """Run the bundle's evaluator.

    Returns:
        For each metric, MONAI's value times the number of cases, and that number. A metric with a value for each
        class is reported as their mean.
    """
    with evaluator.add_event_handler(Events.ITERATION_COMPLETED, lambda engine: _follow(engine, task, "evaluate")):
        evaluator.run()
    details = evaluator.state.metric_details
    sums = {}
    for name, value in {} if task.stopped else evaluator.state.metrics.items():
        mean = value.double().nanmean() if isinstance(value, torch.Tensor) and name in details else value
        if _is_scalar(mean):
            cases = _scored_cases(details.get(name), _cases(evaluator))
            sums[name] = (float(mean) * cases, cases)
    return sums


def _scored_cases(details: Any, cases: int) -> int:
    """Return how many of the `cases` evaluated cases have a score in a MONAI metric.

    `details` is the metric's buffer (rows, classes, ...), with NaN for an absent class. If it is not a tensor with
    rows, all cases count.
    """
    if not isinstance(details, torch.Tensor) or not details.ndim or not details.numel():
        return cases
    scored = int(torch.isfinite(details).reshape(len(details), -1).any(dim=1).sum())
    return math.ceil(cases * scored / len(details))  # a case has several rows if it is cut into patches


def _workers_are_forks() -> bool:
    """Return whether a loader's workers inherit its transforms. On macOS they are pickled, which fails for lambdas."""
    default = multiprocessing.get_all_start_methods()[0]
    return (multiprocessing.get_start_method(allow_none=True) or default) == "fork"


def _follow(engine: Engine, task: fedward.Task, stage: str, loss: float = math.nan) -> None:
    """Report an Ignite engine's progress to `task` after a step, and terminate the engine if the task is stopped."""
    state: Any = engine.state
    length = state.epoch_length or state.iteration
    cases = 0
    if stage == "train":
        cases = _cases(engine) * state.iteration // length - _cases(engine) * (state.iteration - 1) // length
    task.progress(min(1.0, state.iteration / (length * state.max_epochs)), loss=loss, cases=cases, stage=stage)
    if task.stopped:
        engine.terminate()


def _cases(engine: Any) -> int:
    """Count an engine's cases; an iterable dataset has no length, so its steps are counted instead."""
    try:
        return len(engine.data_loader.dataset)
    except (AttributeError, TypeError):
        return (engine.state.epoch_length or 1) * (getattr(engine.data_loader, "batch_size", None) or 1)


def _loss(output: Any) -> float:
    """Return the loss from the output of a MONAI trainer's iteration, or NaN if the output has no scalar loss.

    The output is a dictionary, or a list with a dictionary for each item of the batch, of which the first is used.
    """
    first = output[0] if isinstance(output, list) and output else output
    loss = first.get("loss", math.nan) if isinstance(first, dict) else math.nan
    return float(loss) if _is_scalar(loss) else math.nan


def _is_scalar(value: Any) -> bool:
    return isinstance(value, int | float | np.number) or (isinstance(value, torch.Tensor) and value.numel() == 1)


def _seed_generators(seed: int) -> None:
    """Seed Python, NumPy, torch and MONAI, but keep cuDNN's settings, which MONAI would change to slow ones."""
    cudnn = torch.backends.cudnn
    settings = cudnn.deterministic, cudnn.benchmark
    set_determinism(seed)
    cudnn.deterministic, cudnn.benchmark = settings


def _state(part: Any) -> dict[str, Any]:
    """Copy the `state_dict` of an optimiser or a learning-rate scheduler, without nested schedulers."""
    return copy.deepcopy({name: each for name, each in part.state_dict().items() if not isinstance(each, LRScheduler)})


if __name__ == "__main__":
    main()
