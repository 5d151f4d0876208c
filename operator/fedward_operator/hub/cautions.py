"""Warnings about settings with which a job runs, but perhaps not as meant. The hub and the command line show them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from fedward_autoconfig.classification.convergence import short_fit_warning
from fedward_autoconfig.duration import short_deadline_warning
from fedward_autoconfig.inheritance import contradictions
from fedward_autoconfig.inputs.channels import unused_channels
from fedward_autoconfig.spec.draft import Choice
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_autoconfig.tasks import rules_of
from fedward_autoconfig.training.score_noise import exact_scores_warning
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Plan

CONDITION = "SettingsChecked"
FORECAST_CONDITION = "ScoresExpected"
"""Has the warnings about scores that may be missing, until the job's result shows which are."""


def cautions(
    given: Mapping[str, Any],
    plan: Plan,
    earlier: EarlierModel | None,
    sites: Iterable[Statistics] = (),
    *,
    has_run: bool = False,
) -> list[Finding]:
    """Return the warnings about a plan.

    Args:
        given: the job's spec as camelCase JSON, before `model.auto` was replaced.
        plan: the job's resolved plan.
        earlier: the model of `model.initial`; None if there is none, or nothing is known about it.
        sites: the statistics of the sites that share them.
        has_run: whether the job's result already shows which scores it has.
    """
    warnings = contradictions(plan, earlier) if earlier else []
    task = plan.model.built_in_task
    if task and plan.model.initial:
        warnings += rules_of(task).initial_cautions(plan)
    warnings += _nobody_held_out(plan, earlier.plan) if earlier else ()
    warnings += _test_left_out(plan, earlier.plan) if earlier else ()
    warnings += short_fit_warning(plan)
    known = list(sites)
    if "auto" not in given.get("model", {}):
        return warnings
    if task:
        warnings += rules_of(task).cautions(plan, known)
        warnings += short_deadline_warning(plan, known)
        if task.has_regions and not has_run:
            warnings += _nobody_scored(plan)
    if earlier and not given["data"].get("modalities") and (unused := unused_channels(known, plan.data.modalities)):
        warnings.append(
            doubt(
                "the data have channels that model.initial lacks, and that this job does not read: "
                f"{', '.join(unused)}",
                "to train on them, list all channels in data.modalities",
            )
        )
    if exact_scores := exact_scores_warning(plan):
        warnings.append(exact_scores)
    if plan.model.initial and not (earlier and earlier.plan.model.is_built_in):
        warnings.append(
            doubt(
                "the preprocessing of model.initial is unknown, so model.auto derives it from these data",
                "point model.initial to the run, bundle or job that the weights came from, or set their channels, "
                "normalisation, spacing and patch",
            )
        )
    return warnings


def _test_left_out(plan: Plan, earlier: Plan) -> Iterator[Finding]:
    """Yield a warning if a job trains without a test at sites that have held out test patients for `model.initial`."""
    drops_test = earlier.data.test_share and not plan.data.test_share
    if drops_test and plan.rounds.count and set(plan.training_sites) & set(earlier.training_sites):
        yield doubt(
            "this job has no test set, so it leaves out the test patients of model.initial; a site trains on them "
            "only if it lacks that job's cohort",
            f"to score them, set data.testFraction: {earlier.data.test_share:g}",
        )


def _nobody_held_out(plan: Plan, earlier: Plan) -> Iterator[Finding]:
    """Yield a warning if a job counts on scores of patients who have all trained `model.initial`."""
    is_tested = plan.evaluation.external_sites or (plan.data.test_share and earlier.data.test_share)
    has_same_sites = set(plan.training_sites) <= set(earlier.training_sites)
    if has_same_sites and not (earlier.data.validation_fraction or is_tested):
        yield doubt(
            "model.initial was trained without validation patients, and this job can score only patients whom that "
            "model was not trained on, so there may be none",
            "add a site that did not train the model to evaluation.externalSites",
        )


def _nobody_scored(plan: Plan) -> Iterator[Finding]:
    """Yield a warning if a job holds out no patient on whom its model could be scored."""
    if not (plan.data.validation_fraction or plan.test_sites):
        yield doubt(
            "the job may end without any score, because it trains on all patients except those that a dataset itself "
            "holds out",
            "add test patients with data.testFraction (--test-fraction) or evaluation.externalSites",
        )


def lost_network(choices: Iterable[Choice]) -> list[str]:
    """Return a warning if the job cannot have the network that suits it, or cannot train it as it should."""
    return [f"this job runs {each.loss}" for each in choices if each.loss and each.field.startswith("model.network")]
