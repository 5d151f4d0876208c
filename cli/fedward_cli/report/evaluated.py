"""Name the model and the datasets of an evaluation."""

from __future__ import annotations

from contextlib import suppress

from fedward_cli.errors import InputError
from fedward_cli.folders.trained_model import run_of
from fedward_cli.records import Result
from fedward_cli.runs import Run
from fedward_protocol.text import listed


def run_title(run: Run) -> str:
    """Return the title of a run. That of an evaluation names its model and its datasets."""
    result = run.result
    if not result.only_tests:
        return result.name
    return f"Evaluation of {evaluated_model(run)} on {evaluated_datasets(result)}"


def evaluated_model(run: Run) -> str:
    """Return the name of the run that trained the evaluated model, or else that of its job, or else its digest."""
    result = run.result
    if result.scored_masks:
        return f"the masks in {result.scored_masks}"
    # A cluster's job has no link to the weights, and only its owner can read a local run's link.
    with suppress(OSError, InputError):
        if origin := run_of(run.files.weights.readlink()):
            return origin.out.name
    if result.network and result.network.ancestors:
        return result.network.ancestors[0].job.name
    if result.model:
        return f"model {result.model.digest[:12]}"
    return "a supplied model"


def evaluated_datasets(result: Result) -> str:
    return listed(site.name for site in result.sites)
