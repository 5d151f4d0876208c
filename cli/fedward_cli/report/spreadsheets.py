"""`tables/`: a run's figures as CSV, unrounded."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import astuple
from itertools import zip_longest
from pathlib import Path

from fedward_cli.records import TABLES, Result, RoundRecord, Score, SiteResult, scores_of
from fedward_cli.records.confusion import SENSITIVITY, SPECIFICITY
from fedward_cli.records.rounds import overall_loss_curve
from fedward_cli.records.scores import SubgroupScore
from fedward_cli.report.content import Report
from fedward_cli.report.csv_files import write_csv
from fedward_cli.report.data import overall_curves
from fedward_cli.report.presence import as_shown
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.subgroups import difference_of
from fedward_cli.report.wording import curve_cases

_SCORE_COLUMNS = [name for name in Score.model_fields if name != "digits"]
"""Released columns keep their places, so `digits` comes last."""


def write_tables(report: Report) -> None:
    """Write `scores.csv`, `sites.csv`, `rounds.csv`, and where they apply `roc.csv` and `calibration.csv`."""
    run, result = report.run, report.sized_result
    folder = run.folder / TABLES
    folder.mkdir(exist_ok=True)
    write_csv(folder / "scores.csv", (*_SCORE_COLUMNS, "alone", "digits"), _scores(result, report.board))
    fields = [name for name in SiteResult.model_fields if name not in ("metrics", "unsuitable_scans", "patients")]
    # Released columns keep their places, so these come last, in the order in which they were added.
    added = ["traits", "validation_fold", "test_overlap", "is_held_out_set"]
    fields = [name for name in fields if name not in added] + added
    write_csv(folder / "sites.csv", fields, (_site(site, fields) for site in result.sites))
    write_csv(
        folder / "rounds.csv",
        ("round", "split", "site", "metric", "value", "overall"),
        _rounds(run.rounds, curve_cases(result)),
    )
    _write_subgroups(folder / "subgroups.csv", result)
    if curves := result.roc or result.size_roc:
        points = ((each.split, each.label, *point, each.error_bound) for each in curves for point in each.points)
        header = ("split", "label", "threshold", "sensitivity", "specificity", "error_bound")
        write_csv(folder / "roc.csv", header, points)
    else:
        (folder / "roc.csv").unlink(missing_ok=True)
    if result.calibration:
        groups = (
            (curve.split, curve.label, *point, *details)
            for curve in result.calibration
            for point, details in zip_longest(curve.points, curve.details[: len(curve.points)], fillvalue=(None,) * 4)
        )
        columns = ("split", "label", "probability", "share_positive", "cases", "low", "high", "below", "error_bound")
        write_csv(folder / "calibration.csv", columns, groups)
    else:
        (folder / "calibration.csv").unlink(missing_ok=True)


def _scores(result: Result, board: Sequence[SplitScores]) -> Iterator[tuple[object, ...]]:
    """Yield the rows of `scores.csv`. A gain is followed by the score of the model that was trained alone."""
    splits = {each.split: each for each in board}
    for score in scores_of(result):
        alone = None
        if score.statistic == "gain" and score.split in splits:
            alone = splits[score.split].value_alone(as_shown(score, result))
        yield *(getattr(score, name) for name in _SCORE_COLUMNS), alone, score.digits
    if result.decision_rule and (classes := result.decision_rule.unordered_classes):
        labels = dict(zip((SPECIFICITY, SENSITIVITY), classes, strict=True))
        for score in scores_of(result):
            if score.metric in labels:
                of_class = score.model_copy(update={"metric": SENSITIVITY, "label": labels[score.metric]})
                yield *(getattr(of_class, name) for name in _SCORE_COLUMNS), None, None


def _write_subgroups(path: Path, result: Result) -> None:
    fields = list(dict.fromkeys(["column", "subgroup", *SubgroupScore.model_fields]))
    fields.remove("site")
    fields.remove("mean_without")
    fields.remove("lesion_definition")
    fields.remove("digits")
    fields.remove("absent_sites")
    rows = []
    for score in result.subgroups:
        found = difference_of(score, result)
        compared = (found.reference, *astuple(found.estimate)) if found else (None,) * 4
        rows.append([*(getattr(score, name) for name in fields), *compared, score.absent_sites])
    if rows:
        added = ["reference", "difference", "difference_low", "difference_high", "absent_sites"]
        write_csv(path, [*fields, *added], rows)
    else:
        path.unlink(missing_ok=True)


def _site(site: SiteResult, fields: Sequence[str]) -> list[object]:
    values = site.model_dump(exclude={"metrics"})
    for name in ("training_cases", "validation_cases", "spent_epsilon", "delta"):
        values[name] = values[name] or None  # 0 stands for unknown, or for no guarantee
    values["traits"] = str(tuple(map(str, site.traits)))  # the released format, which programs parse
    return [values[name] for name in fields]


def _rounds(records: Sequence[RoundRecord], scored: str) -> Iterator[tuple[object, ...]]:
    """Yield the rows of `rounds.csv`. The overall curve is a column, because programs group or average the rows."""
    losses = overall_loss_curve(records)
    overall = overall_curves(records)
    for record in records:
        if record.train_loss is not None:
            yield record.round, "training", record.site, "loss", record.train_loss, losses[record.round]
    # A continued run evaluates one model twice.
    latest = {(record.evaluated_round, record.site): record.metrics for record in records if record.metrics}
    for (number, site), metrics in sorted(latest.items()):
        for name, mean in metrics.items():
            yield number, scored, site, name, mean.value, overall.get(name, {}).get(number)
