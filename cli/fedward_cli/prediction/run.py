"""The entry point that `fedward predict` and `api.predict` share."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import output_folder
from fedward_cli.folders.trained_model import open_model
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.results import Predictions


def predict_with(model: Path, options: Options) -> Predictions:
    """Apply the model in a folder with the module of its task. A scan that fails does not stop the others.

    Raises:
        InputError: nothing can be predicted.
    """
    trained = open_model(model)
    task = trained.plan.model.built_in_task
    assert task is not None
    if options.masks and not trained.plan.data.lesion:
        raise InputError("--masks: applies to a classifier that was trained with --lesion; leave it out")
    with output_folder(options.out):
        import_module(f"fedward_cli.prediction.{task.name}").predict(trained, options)
    return Predictions(options.out, tuple(options.log.scans), tuple(options.log.warnings), tuple(options.log.patients))
