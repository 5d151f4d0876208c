"""Compute the scores of a run's final model from what the sites have reported."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from statistics import fmean

from fedward_cli.observation.evaluations import (
    Evaluations,
    evaluations_of,
)
from fedward_cli.observation.observe import History
from fedward_cli.observation.summed_test import record_of_sum
from fedward_cli.records import (
    Score,
    SiteResult,
)
from fedward_cli.records.metrics import overall_metrics, overall_score
from fedward_cli.records.overall_figures import has_overall_figure
from fedward_cli.records.partial_scores import Coverage
from fedward_cli.records.result import TaskRecord
from fedward_cli.records.rounds import pooled_aucs
from fedward_cli.records.scores import SubgroupScore, with_clinical_scores_last
from fedward_cli.records.split_results import SplitResults
from fedward_cli.records.subgroups import subgroup_scores
from fedward_cli.records.summed_test import SummedTest
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import ACCURACY, AUC
from fedward_protocol.scores.estimates import roc
from fedward_protocol.scores.estimates.noisy import pooled
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb


@dataclass(frozen=True, slots=True)
class FinalScores:
    """The scores of a run's final model. While the run lasts, its best model has only `metrics` and `score`.

    Attributes:
        evaluations: What the sites have reported, by the job's splits.
        splits: The figures of each split that the report shows.

    The other attributes are those of `Result`.
    """

    evaluations: Evaluations
    splits: list[SplitResults]
    scores: tuple[Score, ...]
    subgroups: tuple[SubgroupScore, ...]
    summed_test: SummedTest | None
    metrics: dict[str, float]
    score: float | None
    has_noise: bool


def final_scores(
    plan: Plan, history: History, sites: Sequence[SiteResult], task: TaskRecord | None, *, has_ended: bool
) -> FinalScores:
    """Combine the sites' scores of the final model. `task` describes the model of a built-in task."""
    model = final_model(history.status)
    regions = task.scored_regions if task else ()
    decision_rule = task.decision_rule if task else None
    thresholds = decision_rule.thresholds() if decision_rule else {}

    evaluations: Evaluations = {}
    if model and has_ended:
        evaluations = evaluations_of(model, sites, history, has_samples=plan.compares_on_samples)
    shown = _as_shown(evaluations, plan)
    has_patients = not any(Trait.PATIENTS_UNDECLARED in site.traits for site in sites)
    splits = [
        SplitResults(split, parts, regions, decision_rule, history.status.thresholds, has_patients=has_patients)
        for split, parts in shown.items()
    ]
    scores = tuple(score for split in splits for score in split.scores)
    if regions:
        scores = with_clinical_scores_last(scores)
    scores += tuple(score for split in splits for score in split.of_scans)

    tests = evaluations.get("test", {}) | evaluations.get("external", {})
    total = history.totals.get(model.digest) if model and tests else None
    decisions = [decision for split in splits for decision in split.decisions]

    model_round = model.round if model else -1
    pooled_auc = _pooled_auc(history, model_round)
    noisy = pooled(each.noisy for each in history.summaries(model_round).values())
    score: float | None
    if noisy:
        metrics = {name: value for name, (value, _) in noisy.scores().items()}
        score = metrics.get(plan.evaluation.metric)
    else:
        by_site = {site.name: site.metrics for site in sites}
        metrics = overall_metrics(by_site, pooled_auc)
        score = overall_score(plan.evaluation.metric, by_site.values(), pooled_auc)
    validated = evaluations.get("validation", {})
    metrics = {name: value for name, value in metrics.items() if has_overall_figure(name, validated, regions)}
    if thresholds and scores:
        metrics = _with_final_accuracy(metrics, scores)
    metrics = _without_partial(metrics, Coverage(validated, regions), is_pooled=pooled_auc is not None)

    return FinalScores(
        evaluations=evaluations,
        splits=splits,
        scores=scores,
        subgroups=tuple(subgroup_scores(plan, shown, thresholds)),
        summed_test=record_of_sum(plan, total, tests, decisions),
        metrics=metrics,
        score=score,
        has_noise=bool(noisy),
    )


def final_model(status: pb.JobStatus) -> pb.ModelRef | None:
    """Return the best model so far, or the latest if none was evaluated."""
    if status.HasField("best"):
        return status.best
    return status.latest if status.HasField("latest") else None


def _pooled_auc(history: History, model_round: int) -> float | None:
    if validations := history.validation_of_best().values():
        return roc.pooled_auc(Summaries.read(each.summaries).histograms for each in validations)
    return pooled_aucs(history.records).get(model_round)


def _as_shown(evaluations: Evaluations, plan: Plan) -> Evaluations:
    """Sort the scores of given masks, which the job has all scored as external, into the splits of the report."""
    if not (plan.scores_masks and evaluations):
        return evaluations
    shown: Evaluations = {}
    for site, evaluation in evaluations["external"].items():
        shown.setdefault("external" if plan.is_reported_as_external(site) else "test", {})[site] = evaluation
    return shown


def _without_partial(metrics: dict[str, float], coverage: Coverage, *, is_pooled: bool) -> dict[str, float]:
    """Remove the validation metrics that some site has withheld. With `is_pooled`, the AUC is from histograms."""
    whole = {name: value for name, value in metrics.items() if not coverage.withholding_mean(name)}
    if is_pooled and AUC in metrics:
        whole.pop(AUC, None)
        whole |= {AUC: metrics[AUC]} if coverage.has_class("") else {}
    return whole


def _with_final_accuracy(metrics: dict[str, float], scores: Iterable[Score]) -> dict[str, float]:
    """Return `metrics` with the sites' mean validation accuracy from `scores` in place of the reported accuracy.

    The sites reported theirs before the final model's decision thresholds were chosen. If `scores` has no
    validation accuracy of a site, the accuracy is removed.
    """
    values = [each.value for each in scores if each.site and (each.split, each.metric) == ("validation", ACCURACY)]
    others = {name: value for name, value in metrics.items() if name != ACCURACY}
    return others | {ACCURACY: fmean(values)} if values else others
