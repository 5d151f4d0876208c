"""Name the model and the datasets of an evaluation."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.trained_model import run_of
from fedward_cli.records import Result
from fedward_protocol.text import listed


def run_title(out: Path, result: Result) -> str:
    """Return the title of the run in `out`. That of an evaluation names its model and its datasets."""
    if not result.only_tests:
        return result.name
    return f"Evaluation of {evaluated_model(out, result)} on {evaluated_datasets(result)}"


def evaluated_model(out: Path, result: Result) -> str:
    """Return the name of the run that trained the evaluated model, or else that of its job, or else its digest."""
    # A cluster's job has no link to the weights, and only its owner can read a local run's link.
    with suppress(OSError, InputError):
        if run := run_of(Folder(out).weights.readlink()):
            return run.out.name
    if result.network and result.network.ancestors:
        return result.network.ancestors[0].job.name
    if result.model:
        return f"model {result.model.digest[:12]}"
    return "a supplied model"


def evaluated_datasets(result: Result) -> str:
    return listed(site.name for site in result.sites)
