"""Combine the sites' test scores for subgroups of patients, such as those of one sex or one scanner."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict
from functools import reduce
from operator import add
from typing import Any

from fedward_cli.records.overall_figures import may_select_subgroups
from fedward_cli.records.presence_scores import has_no_false_positive
from fedward_cli.records.scores import ANY_LABEL, Split, SubgroupScore
from fedward_cli.records.site_evaluation import SiteEvaluation, site_names
from fedward_protocol.classifier import scored_classes
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.estimates import noisy
from fedward_protocol.scores.estimates.means import mean_interval
from fedward_protocol.scores.estimates.noisy_sums import GROUP_ENTRIES, MEAN_ENTRIES
from fedward_protocol.scores.estimates.subgroups import Decisions, SubgroupSums, auc_of_subgroup
from fedward_protocol.scores.presence import BY_PRESENCE, DICE_PRESENT, FALSE_ALARMS, HEALTHY_MARKED

_TESTS: tuple[Split, ...] = ("test", "external")

_BySite = Mapping[str, SubgroupSums]
_Figures = Iterator[dict[str, Any]]
"""An iterator of dictionaries, each with the fields of a `SubgroupScore` that are computed from the sites' sums."""


def subgroup_scores(
    plan: Plan, found: Mapping[Split, Mapping[str, SiteEvaluation]], thresholds: Mapping[str, float]
) -> Iterator[SubgroupScore]:
    """Yield the scores of each subgroup of the plan, over the sites that have released it.

    A subgroup has no score if a site may have withheld it because of the model's results.
    """
    classes = [each.key for each in scored_classes(plan.data.targets or ())]
    task = plan.model.built_in_task
    names = classes or ([task.default_metric] if task else [])
    for split in _TESTS:
        released: dict[tuple[str, str, str], dict[str, SubgroupSums]] = {}
        selective = set()
        for site, evaluation in found.get(split, {}).items():
            if may_select_subgroups(evaluation, plan.data.region_names):
                selective.add(site)
            for sums in evaluation.summaries.subgroups:
                released.setdefault((sums.column, sums.value, sums.name), {})[site] = sums
        regions = plan.data.region_names
        unmarked = {
            site for site, evaluation in found.get(split, {}).items() if has_no_false_positive(evaluation, regions)
        }
        for column, group in _groups(plan):
            for name in names:
                by_site = released.get((column, group, name), {})
                if selective - by_site.keys():
                    continue
                label = name if len(classes) > 1 else ""
                if classes:
                    figures = _of_class(by_site, thresholds.get(name))
                else:
                    drawn, absent = (released.get((column, group, metric), {}) for metric in BY_PRESENCE)
                    figures = _of_segmentation(name, by_site, drawn, absent, unmarked)
                for fields in figures:
                    score = SubgroupScore(split=split, column=column, subgroup=group, label=label, **fields)
                    yield _with_members(score, name, found[split])
            healthy = _of_healthy(released.get((column, group, HEALTHY_MARKED), {}), split, column, group)
            yield from (_with_members(score, HEALTHY_MARKED, found[split]) for score in healthy)


def _with_members(score: SubgroupScore, name: str, parts: Mapping[str, SiteEvaluation]) -> SubgroupScore:
    """Name the members in place of a total, and count those that have not added the sums of this `name`."""
    absent = sum(parts[site].absent_from_subgroups.get((score.column, score.subgroup, name), 0) for site in score.sites)
    return score.model_copy(update={"sites": site_names(parts, score.sites), "absent_sites": absent})


def missing_subgroups(plan: Plan, scores: Sequence[SubgroupScore]) -> Iterator[str]:
    """Yield a sentence if some subgroups of the plan have no score."""
    scored = {(score.column, score.subgroup) for score in scores}
    missing = [f"{column} {group}" for column, group in _groups(plan) if (column, group) not in scored]
    if missing:
        too_few = "too few for the noise" if plan.evaluation.noise else "too few for minCases, also by difference"
        if len(plan.data.regions or ()) > 1 and not plan.evaluation.noise:
            too_few += "; with several regions, one such site can be enough, because the others' mean could be biased"
        yield (
            f"some subgroups have no score ({', '.join(missing)}): the sites' policies do not list the column, their "
            f"tables lack the value, or the test patients are {too_few}"
        )


def _groups(plan: Plan) -> list[tuple[str, str]]:
    return [(column, group) for column, groups in sorted((plan.evaluation.subgroups or {}).items()) for group in groups]


def _of_segmentation(name: str, mixed: _BySite, drawn: _BySite, absent: _BySite, unmarked: Collection[str]) -> _Figures:
    """Yield a subgroup's Dice of the drawn regions and its false-positive rate, given the sites' sums of each.

    The mixed Dice is given only if it is the same, or if a site has released nothing else.
    """
    unknown = mixed.keys() - drawn.keys() - absent.keys()
    if unknown.issubset(unmarked):
        yield from _of_metric(DICE_PRESENT, {**{site: mixed[site] for site in mixed if site in unknown}, **drawn})
    if not unknown.issubset(unmarked) or not any(sums.moments and sums.moments.sum for sums in absent.values()):
        yield from _of_metric(name, mixed)
    yield from _of_metric(FALSE_ALARMS, absent)


def _of_healthy(by_site: _BySite, split: Split, column: str, group: str) -> Iterator[SubgroupScore]:
    """Yield the false-positive rate of a subgroup's cases that have none of several regions."""
    for fields in _of_metric(FALSE_ALARMS, by_site):
        yield SubgroupScore(split=split, column=column, subgroup=group, label=ANY_LABEL, **fields)


def _of_metric(name: str, by_site: _BySite) -> _Figures:
    exact = {site: each.moments for site, each in by_site.items() if each.moments and each.moments.patients}
    if exact:
        total = reduce(add, exact.values())
        estimate = asdict(mean_interval(total, (0.0, 1.0)))
        yield {"metric": name, "patients": total.patients, "cases": total.cases, "sites": tuple(exact), **estimate}
    sums = {site: each.noisy for site, each in by_site.items() if each.noisy and len(each.noisy.values) <= MEAN_ENTRIES}
    if sums and (mean := noisy.mean_score(reduce(add, sums.values()))):
        yield {"metric": name, "sites": tuple(sums), **_with_noise(mean)}


def _of_class(by_site: _BySite, threshold: float | None) -> _Figures:
    yield from _of_exact_class(by_site)
    sums = {site: each.noisy for site, each in by_site.items() if each.noisy}
    sums = {site: each for site, each in sums.items() if len(each.values) == 2 * GROUP_ENTRIES}
    if not sums:
        return
    total = reduce(add, sums.values())
    common = {"statistic": "pooled", "sites": tuple(sums)}
    if auc := noisy.auc_score(total):
        yield {"metric": AUC, "binning_error": noisy.binning_error(total), **common, **_with_noise(auc)}
    if threshold is not None:
        errors = noisy.interpolation_errors(total, threshold)
        for metric, share in noisy.decision_scores(total, threshold).items():
            yield {"metric": metric, "error_bound": errors.get(metric) or None, **common, **_with_noise(share)}


def _of_exact_class(by_site: _BySite) -> _Figures:
    with_auc = {site: each for site, each in by_site.items() if each.auc is not None}
    if auc := auc_of_subgroup(list(with_auc.values())):
        # No number of patients: one can have positive and negative cases.
        cases = sum(side.cases for each in with_auc.values() for side in (each.positive, each.negative) if side)
        yield {"metric": AUC, "statistic": "within sites", "cases": cases, "sites": tuple(with_auc), **asdict(auc)}
    sides = {
        "sensitivity": {site: each.positive for site, each in by_site.items() if each.positive},
        "specificity": {site: each.negative for site, each in by_site.items() if each.negative},
    }
    for metric, decisions in sides.items():
        total = sum(decisions.values(), Decisions())
        if share := total.share_correct():
            counts = {"patients": total.patients, "cases": total.cases}
            yield {"metric": metric, "statistic": "pooled", "sites": tuple(decisions), **counts, **asdict(share)}


def _with_noise(score: noisy.NoisyScore) -> dict[str, Any]:
    return {"patients": score.patients, "has_noise": True, **asdict(score.estimate)}
