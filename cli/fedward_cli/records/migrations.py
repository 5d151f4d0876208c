"""Turn the `result.json` of an earlier release into today's form. The file itself stays as it is."""

from __future__ import annotations

import re
from pathlib import Path

from fedward_cli.records.class_orders import with_own_class_orders
from fedward_cli.records.confusion import SENSITIVITY, SPECIFICITY, confusions
from fedward_cli.records.derived import with_derived
from fedward_cli.records.result import Network, PrivacyLoss, Problem, Result, SiteResult
from fedward_cli.records.rounds import read_closed, read_rounds
from fedward_cli.records.scores import UNBOUNDED, Score
from fedward_cli.records.unmixed_scores import UnmixedScores
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan.evaluation import ACCURACY

_WHOLE = 1e-3
"""The tolerance within which a count that is recovered from a rounded ROC point is taken as a whole number."""
_NUMBER = r"\d+(?:\.\d+)?(?:e[-+]\d+)?"
_NOISE_SETTINGS = re.compile(rf"(?:ε = ({_NUMBER})|noise {_NUMBER}), δ = ({_NUMBER})")
"""Matches ε and δ in the text `Network.patient_privacy`."""
_TESTS = {
    "no result arrived before the job ended": "missing",
    "there is no test patient, or fewer than minCases": "empty",
}
"""Releases before 0.13 stored `Problem.test` only in these words."""
_SAMPLE = "Only a sample of the cases was checked"
"""Releases before 0.13 stored `LabelVerdict.is_of_sample` only in these words."""


def migrated_result(result: Result, out: Path) -> Result:
    """Return a stored result with all that can be recovered from it, and from the other files in its folder `out`."""
    if result.scores and not result.has_derived_scores:
        result = result.model_copy(update={"scores": _corrected_scores(result), "has_derived_scores": True})
    result = with_own_class_orders(_with_unmixed_scores(result), out)
    result = result.model_copy(update={"problems": tuple(map(_with_test, result.problems))})
    sites = tuple(_with_losses(_with_sample(site), result.network or Network()) for site in result.sites)
    return _with_model_sites(result.model_copy(update={"sites": sites}), out)


def _with_unmixed_scores(result: Result) -> Result:
    """Name the scores that cover only drawn regions. Releases before 0.13 did so only for the Dice of a screening."""
    unmixed = UnmixedScores(result.scores, result.regions)
    added = {
        "scores": (*result.scores, *unmixed.scores()),
        "subgroups": (*result.subgroups, *unmixed.renamed(result.subgroups)),
        "heterogeneity": (*result.heterogeneity, *unmixed.renamed(result.heterogeneity)),
    }
    return result.model_copy(update=added)


def _with_test(problem: Problem) -> Problem:
    for words, test in _TESTS.items():
        if words in problem.detail:
            return problem.model_copy(update={"test": test})
    return problem


def _with_sample(site: SiteResult) -> SiteResult:
    verdict = site.label_check
    if verdict is None or _SAMPLE not in verdict.detail:
        return site
    return site.model_copy(update={"label_check": verdict.model_copy(update={"is_of_sample": True})})


def _with_losses(site: SiteResult, network: Network) -> SiteResult:
    """Add the privacy losses that releases before 0.4 stated only as a text, or as the dataset's total."""
    settings = _NOISE_SETTINGS.fullmatch(network.patient_privacy)
    if settings and site.patient_loss is None and not network.runs_foreign_code:
        loss = PrivacyLoss(epsilon=float(settings[1]) if settings[1] else None, delta=float(settings[2]))
        site = site.model_copy(update={"patient_loss": loss})
    # A stored null means that an update left without a guarantee.
    if "update_loss" not in site.model_fields_set and site.spent_epsilon:
        site = site.model_copy(update={"update_loss": PrivacyLoss(epsilon=site.spent_epsilon, delta=site.delta)})
    return site


def _with_model_sites(result: Result, out: Path) -> Result:
    """Add the sites of a model that lacks some, from the records of its rounds. Releases before 0.11 stored none."""
    model = result.model
    rounds = {site.name: site.rounds for site in result.sites if not site.is_external}
    if model is None or model.sites or all(count >= result.rounds_done for count in rounds.values()):
        return result
    earlier = [closed for closed in read_closed(out) if closed.round <= model.round]
    if all(closed.round != model.round for closed in earlier):
        # The folder was passed on without its rounds.
        return result
    refused = {(each.round, each.site) for each in read_rounds(out) if each.update and each.update.is_refused}
    last_rounds = dict.fromkeys(rounds, 0)
    for closed in earlier:
        last_rounds |= {site: closed.round for site in closed.sites if (closed.round, site) not in refused}
    missing = {site: number for site, number in last_rounds.items() if number < model.round}
    sites = ModelSites(trained=tuple(site for site in rounds if site not in missing), missing=missing)
    return result.model_copy(update={"model": model.model_copy(update={"sites": sites})})


def _corrected_scores(result: Result) -> tuple[Score, ...]:
    """Return the scores of a run whose `result.json` lacks derived scores, corrected and with those scores added.

    Such results, of versions 0.2 and 0.3, may have counted accuracy, sensitivity and specificity by another decision
    rule than the final model uses. Those scores are dropped. A sensitivity or specificity that was estimated from
    merged histogram bins is marked as having an unknown error.
    """
    classification = result.decision_rule
    if classification is None:
        return with_derived(result.scores, None)
    estimated = set(classification.thresholds()) if len(classification.labels) > 1 else set()
    if len(classification.labels) == 1 and classification.thresholds():
        estimated = {""}
    miscounted = set(classification.classes_beside_other_targets())
    merged = _merged_classes(result)
    scores = []
    for score in result.scores:
        is_decision = score.metric in (SENSITIVITY, SPECIFICITY)
        labels = set(classification.labels) if score.statistic == "mean of classes" else {score.label}
        if (score.metric == ACCURACY and estimated) or (is_decision and labels & miscounted):
            continue
        is_estimate = is_decision and any((score.split, label) in merged for label in labels & estimated)
        scores.append(score.model_copy(update={"error_bound": UNBOUNDED}) if is_estimate else score)
    return with_derived(scores, classification)


def _merged_classes(result: Result) -> set[tuple[str, str]]:
    """Return (split, label) for each class whose histograms of predicted probabilities may have had merged bins.

    Without merged bins, every point of a ROC curve corresponds to a whole number of cases.
    """
    curves = {(curve.split, curve.label): curve.points for curve in result.roc}
    merged: set[tuple[str, str]] = set()
    for (split, site, label), matrix in confusions(result.scores).items():
        if site or matrix.sides[0].has_noise:
            continue
        points = curves.get((split, label), ())
        counts = [
            each for _, found, cleared in points for each in (found * matrix.positives, cleared * matrix.negatives)
        ]
        if not counts or any(abs(count - round(count)) > _WHOLE for count in counts):
            merged.add((split, label))
    return merged
