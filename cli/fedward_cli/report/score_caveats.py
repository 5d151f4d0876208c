"""The caveats and limitations that terminal, report and model card state beside a run's scores."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.records import Result, Score
from fedward_cli.records.metrics import OF_SITES
from fedward_cli.records.scores import UNBOUNDED
from fedward_cli.report import wording
from fedward_cli.report.scoreboard import SplitScores
from fedward_protocol.findings import Finding
from fedward_protocol.label_check.verdicts import NO_FAULT, ONLY_A_SAMPLE, WARNINGS
from fedward_protocol.plan.evaluation import ACCURACY, AUC
from fedward_protocol.scores.clinical import CLINICAL
from fedward_protocol.text import listed

_FEW_PATIENTS = 50


def score_findings(board: list[SplitScores]) -> Iterator[Finding]:
    """Yield the caveats that someone who quotes the scores must know, such as that an AUC is approximate."""
    overall = [score for split in board for score in split.overall]
    if any(score.metric.endswith(OF_SITES) for score in overall):
        yield _note(
            "AucNotPooled",
            "A mean of the sites' AUCs is not the AUC of all cases, which can be much lower or higher.",
            "For a pooled AUC, have the program submit scores and labels.",
        )
    terms = {split.split: split.term for split in board}
    for score in overall:
        if score.metric == AUC and (error := round(score.binning_error or 0, 3)):
            yield _note(
                "AucApproximate",
                f"Sites release binned probabilities, so the pooled AUC ({terms[score.split]}) can be off by about "
                f"{error}.",
            )
    sides = [side for split in board for matrix in split.matrices.values() for side in matrix.sides]
    if any(side.error_bound == UNBOUNDED for side in sides):
        yield _note(
            "CountsApproximate",
            f"Values marked {wording.APPROXIMATELY} were estimated from binned probabilities by an earlier release, "
            "which stored no bound; errors of 0.14 occur with minCases 10.",
            "Fetch a cluster's job again to get the bounds.",
        )
    elif splits := dict.fromkeys(terms[side.split] for side in sides if side.error_bound):
        yield _note(
            "CountsApproximate",
            f"Values marked {wording.APPROXIMATELY} ({', '.join(splits)}) are estimated from binned probabilities, "
            "because the sites did not count their predictions at the final threshold. The CIs do not include this "
            "error.",
            "See tables/scores.csv for the error bounds.",
        )
    if board and (lacking := board[0].labels_lacking()):
        labels = listed(sorted({board[0].label_name(label) for own in lacking.values() for label in own}))
        remedy = "Compare the sites label by label."
        if shared := board[0].shared_classes:
            remedy = f"The tables by hospital therefore cover only {listed(map(board[0].label_name, shared))}."
        yield Finding(
            code="LabelsNotShared",
            severity="note",
            sites=tuple(lacking),
            message=f"Scores of {labels} are missing here, so the sites' means may cover different labels.",
            remedy=remedy,
        )
    for statement, remedy in filter(None, (split.unscored for split in board)):
        yield _note("LabelsUnscored", f"There is {statement}.", wording.sentence(remedy))


def _note(code: str, message: str, remedy: str = "") -> Finding:
    return Finding(code=code, severity="note", message=message, remedy=remedy)


def _incomplete_means(scores: list[Score]) -> Iterator[str]:
    if any(score.mean_without for score in scores):
        yield (
            'A score "without" a site excludes its patients. Either no case there has that label, or the '
            "site's policy withholds the score (minCases, maxMetrics), or its version does not compute it."
        )
    if any(score.statistic == "mean of sites" for score in scores):
        yield (
            'In a "mean of sites", a small site counts as much as a large one, because a site did not release its '
            "number of patients with that label. It can differ from the mean of all patients."
        )


def _checked_labels(result: Result) -> Iterator[str]:
    """Yield sentences on the outcome of the label check at the sites where it raised no warning."""
    sites: dict[str, list[str]] = {}
    for site in result.sites:
        if (verdict := site.label_check) and verdict.reason not in WARNINGS:
            is_sound = verdict.reason == NO_FAULT and verdict.is_compared
            text = (
                "No systematic annotation error was found. Individual labels may still be wrong."
                if is_sound
                else verdict.detail
            )
            if is_sound and verdict.is_of_sample:
                text += f" {ONLY_A_SAMPLE}"
            sites.setdefault(text, []).append(site.name)
    yield from (f"Label check at {', '.join(names)}: {text}" for text, names in sites.items())


def unit_notes(board: list[SplitScores], result: Result) -> Iterator[str]:
    """Yield a note that distances are in pixels for images without a spacing, if a score may mix both units."""
    if any("mm or px" in wording.in_unit(metric, result) for split in board for metric in split.metrics):
        yield "Distances are in mm, but in pixels for images without a spacing, such as PNG."


def limits(board: list[SplitScores], result: Result) -> Iterator[str]:
    """Yield sentences on the limitations of a run's scores, such as a missing external test or few patients."""
    splits = {each.split for each in board}
    overall = [score for split in board for score in split.overall]
    yield from _checked_labels(result)
    yield from _incomplete_means([score for split in board for score in split.of_labels])
    if not board:
        yield "No site reported a score for this model."
        return
    if result.decision_rule and result.decision_rule.lesion:
        yield wording.ASSUMES_MASKS
    yield from _missing_clinical_scores(board, result)
    tested = {site for each in board if each.split == "external" for site in each.sites}
    held_out = tested & {site.name for site in result.sites if site.is_held_out_set}
    if result.rounds_planned and "test" not in splits and not held_out:
        yield "There is no result on a held-out test set from the training sites (data.testFraction)."
    has_other_hospital = any(site.is_external and not site.is_held_out_set for site in result.sites)
    if result.rounds_planned and not ("external" in splits and has_other_hospital):
        yield "There is no external validation result from another hospital (evaluation.externalSites)."
    if any(score.has_noise for score in overall):
        yield "Scores and patient counts include privacy noise, which the CIs account for. Each patient counts once."
    lacking = [split.term for split in board if not split.get("", ACCURACY)]
    if result.decision_rule and lacking and not any(score.has_noise for score in overall):
        yield f"The accuracy ({', '.join(lacking)}) is unknown: sites withheld it, or used a different decision rule."
    if any(score.low is None for score in overall):
        yield (
            "A score has no CI if a site released only its mean, if it or one of its classes has fewer than three "
            "patients, or if all of them have the same score."
        )
    if any(score.low is not None for score in overall):
        yield (
            "The 95% CIs apply to new patients from the same sites. They do not account for other sites, or for the "
            "variation between training seeds."
        )
    if any(score.low is not None and 0 < (score.patients or 0) < _FEW_PATIENTS for score in overall):
        yield (
            f"Some scores are based on fewer than {_FEW_PATIENTS} {result.counted}s. Such a small sample can miss "
            "rare failures, in which case the CI is too narrow."
        )


def _missing_clinical_scores(board: list[SplitScores], result: Result) -> Iterator[str]:
    tests = [split for split in board if split.split != "validation"]
    if result.regions and any(split.lacks_hd95 for split in board):
        yield (
            "An overall HD95 is left out, because the sites measured in different units, or because a site's mean "
            "includes the penalties for false positives."
        )
    if result.regions and any(score.error_bound for score in result.scores):
        yield (
            f"A value marked {wording.APPROXIMATELY} includes a rounded sum, because a site's exact sum would "
            "describe fewer patients than its minCases. It has no CI; tables/scores.csv gives its error bound."
        )
    if result.regions and not all(split.mixed("", metric) for split in tests for metric in CLINICAL):
        yield (
            "Sensitivity, precision, volume error or a lesion-wise score is missing. These need fully annotated "
            "masks, and runs before version 0.9 lack them. A site may also withhold them because of noise, minCases or "
            "maxMetrics; they are then only in its own cases.csv."
        )
