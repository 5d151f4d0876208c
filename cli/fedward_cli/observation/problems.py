"""Find the problems of a run in its history and in its scores."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_cli.observation import unchanged
from fedward_cli.observation.evaluations import (
    departures,
    gaps,
    gaps_of_samples,
    missing_test,
    not_evaluated,
    untested_sites,
    validated_only_healthy,
)
from fedward_cli.observation.final_scores import FinalScores
from fedward_cli.observation.observe import History
from fedward_cli.records import (
    Problem,
)
from fedward_cli.records.subgroups import missing_subgroups
from fedward_cli.tasks import commands_for
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason
from fedward_protocol.scores.overall import direction_warning
from fedward_protocol.wire import federation_pb2 as pb

_UNSCORED = not_evaluated(
    "no held-out patient was scored, so the model's performance is unknown",
    "evaluate it on the patients of another site, or train again with data.testFraction (--test-fraction)",
)


def problems_of_training(plan: Plan, history: History, reported: Sequence[Problem]) -> list[Problem]:
    """Return what has gone wrong in a run's rounds, including the problems that its processes have `reported`."""
    status = history.status
    task = plan.model.built_in_task
    advice = commands_for(task).if_untrained(plan) if task else ""
    advice = "; otherwise ".join(filter(None, [unchanged.likely_cause(plan), advice]))
    return [
        *_wrong_direction(plan),
        *_missed_rounds(history),
        *reported,
        *_unusual_updates(status),
        *unchanged.of_federation(history.closed),
        *unchanged.of_delivery(status, plan.evaluation.metric, is_exact_head=has_exact_head(plan), advice=advice),
        *departures(history),
    ]


def missing_scores(plan: Plan, history: History, final: FinalScores, regions: Sequence[str]) -> list[Problem]:
    """Return a problem for each score that a completed run lacks. `regions` are those of a segmentation."""
    problems: list[Problem] = []
    is_reported = plan.evaluation.metric in history.status.metrics or final.has_noise
    is_expected = plan.evaluation.metric and plan.data.validation_fraction and not plan.only_tests
    if plan.compares_on_samples:
        problems += gaps_of_samples(plan, history)
    elif is_expected and not is_reported:
        detail = (
            f"no site reported {plan.evaluation.metric} (evaluation.metric) for the final model, so validation did "
            "not select it"
        )
        problems.append(Problem.of(Finding(code=Reason.BAD_METRICS, message=detail)))
    if not (plan.data.validation_fraction or plan.test_sites or final.scores or final.has_noise):
        problems.append(_UNSCORED)
    if final.evaluations:
        problems += validated_only_healthy(plan, history)
        unfitted = history.status.best_sites.missing
        problems += gaps(plan, final.evaluations, regions, unfitted)
        untested = [site for site in untested_sites(plan, final.evaluations) if site in unfitted]
        problems += [missing_test(plan, [site], site) for site in untested]
        problems += map(not_evaluated, missing_subgroups(plan, final.subgroups))
    return problems


def _missed_rounds(history: History) -> list[Problem]:
    return [
        Problem(reason=Reason.ROUND_CLOSED, detail="the round ended without this site", site=site, round=number)
        for number, closed in sorted(history.closed.items())
        for site in closed.missing
        if closed.sites  # no site has missed a void round
    ]


def _unusual_updates(status: pb.JobStatus) -> list[Problem]:
    return [
        Problem(reason=each.reason, detail=each.statement, remedy=each.remedy, site=site.name, count=each.rounds)
        for site in status.sites
        for each in site.update_verdicts
    ]


def _wrong_direction(plan: Plan) -> list[Problem]:
    warning = direction_warning(plan.evaluation, plan.data.regions)
    return [Problem.of(warning)] if warning else []
