"""The tables of paired scores, for the terminal, pages and spreadsheets."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_cli.records import SPLITS, ComparedScore, Result, Split
from fedward_cli.report import wording
from fedward_cli.report.csv_files import write_csv
from fedward_cli.report.paired.linear_heads import notes_on_equal_fits
from fedward_cli.report.paired.partition import LIMITS
from fedward_cli.report.paired.scores import PairedScores
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_protocol.scores.estimates.means import FEWEST_PATIENTS
from fedward_protocol.scores.known_metrics import digits_of
from fedward_protocol.scores.presence import FALSE_ALARMS
from fedward_protocol.text import listed

INTERVALS = (
    "A difference whose 95% CI includes 0 may be due to chance. The CIs reflect the sampling of patients, but not "
    "the variation between training seeds."
)
_NOT_PRIVATE = (
    "The scores of {} are computed locally from per-patient results without noise, so differential privacy does not "
    "cover them."
)
_OPTIMISTIC = (
    "The validation set was used to select the best checkpoints, so the scores are optimistic. Add --test-fraction "
    "in a new run to compare on test patients."
)
_OVERLAP = {
    "found": (
        "A model has seen some of these patients or near-duplicates of their scans, so its score may be too high. "
        "Each run's own report says whether it is affected."
    ),
    "unknown": "Overlap with a model's training data could not be ruled out.",
}
_MAX_PRINTED_DECISIONS = 20
"""A longer table of sensitivities and specificities is only on the page and in its file."""
_AFTER_SEEDS = ("value_low", "value_high")
"""These columns follow the seeds, because programs read the earlier ones by position."""
_OF_SECONDARY = ("metric", "value", "value_low", "value_high", "difference", "low", "high", "patients")


@dataclass(frozen=True, slots=True)
class SplitTables:
    """The tables of one split.

    Attributes:
        heading: what was scored on whom.
        scores: those of all sites together, one for each row of `overall`.
        overall: a row for each variant.
        by_site: the variants' scores on each site's own patients; empty if the split has one site.
        decisions: a classifier's sensitivity and specificity, with a row for each class and variant.
        caution: a sentence that applies to this split; empty if there is none.
    """

    split: Split
    heading: str
    scores: Sequence[ComparedScore]
    overall: Table
    by_site: Table
    decisions: Table
    caution: str


def tables_of(scores: Sequence[ComparedScore], counted: str, subject: str = "training") -> Iterator[SplitTables]:
    """Yield the tables of each split that has scores.

    `counted` is "patient" or "case", and `subject` is the heading above the rows' names.
    """
    for split in SPLITS:
        overall = [each for each in scores if each.split == split and not each.site]
        if not overall:
            continue
        first = overall[0]
        of_sites = [each for each in scores if each.site and (each.split, each.metric) == (split, first.metric)]
        caution = " ".join(_cautions(overall, counted))
        heading = heading_of(max(overall, key=lambda each: each.patients), counted)
        by_site = _by_site(overall, of_sites)
        decisions = _decisions(overall, subject)
        yield SplitTables(split, heading, overall, _overall(overall, subject), by_site, decisions, caution)


def heading_of(score: ComparedScore, counted: str) -> str:
    """Return what was scored on whom, such as "Dice on 12 test patients"."""
    kind: str = score.split
    where = ""
    if score.overlap:
        kind = "test"
    elif score.split == "external":
        kind = "held-out"
        where = "" if score.is_held_out_set else " at sites that did not train"
    whom = wording.plural(score.patients, f"{kind} {counted}")
    folds = f" in {score.folds} folds" if score.folds else ""
    seen = ", some already seen by a model" if score.overlap == "found" else ""
    return f"{_title(score)} on {whom}{where}{folds}{seen}"


def _cautions(scores: Sequence[ComparedScore], counted: str) -> Iterator[str]:
    first = scores[0]
    if first.split == "validation":
        yield _OPTIMISTIC
    if first.overlap:
        yield _OVERLAP[first.overlap]
    if first.folds:
        yield LIMITS
    if (alarms := first.secondary) and alarms.metric == FALSE_ALARMS:
        yield (
            f"{_title(first)} covers only structures that are in the ground truth. The false-positive rate is how "
            f"often a case without any was marked, in {wording.plural(alarms.patients, counted)}."
        )
    if first.rare_classes:
        yield wording.too_rare(first.rare_classes, counted)
    shown = [each for score in scores for each in (score, score.secondary, *score.decisions) if each]
    shown = [each for each in shown if not each.rare_classes and each.label not in first.rare_classes]
    if few := [each for each in shown if each.patients < FEWEST_PATIENTS]:
        yield f"There is no CI for {_title(few[0])}, which is based on fewer than {FEWEST_PATIENTS} {counted}s."
    if equal := [each for each in shown if each not in few and each.difference is not None and each.low is None]:
        metrics = " or ".join(dict.fromkeys(map(_title, equal)))
        yield f"A difference in {metrics} has no CI if it is the same for all {counted}s."


def summary_lines(splits: Iterable[SplitTables]) -> Iterator[str]:
    """Yield the lines of the overall tables for a terminal."""
    for part in summary_parts(splits):
        if isinstance(part, Table):
            yield from part.lines()
        else:
            yield part


def summary_parts(splits: Iterable[SplitTables]) -> Iterator[str | Table]:
    """Yield the overall tables, with their headings and cautions."""
    has_intervals = False
    for tables in splits:
        has_intervals |= any(each.low is not None for each in tables.scores)
        yield from ("", tables.heading, tables.overall)
        if 0 < len(tables.decisions.rows) <= _MAX_PRINTED_DECISIONS:
            yield from ("", tables.decisions)
        if tables.caution:
            yield tables.caution
    if has_intervals:
        yield INTERVALS


def write_scores(path: Path, scores: Sequence[ComparedScore], healthy: Sequence[ComparedScore] = ()) -> None:
    """Write the scores as CSV, unrounded, with columns for each seed, for the secondary metric and for each fold.

    Rows of other metrics go into further files. Their names end in `-healthy` for the rows `healthy`, and in
    `-decisions` for a classifier's sensitivities and specificities.
    """
    _write_rows(path, scores)
    decisions = [each for score in scores for each in score.decisions]
    for ending, rows in (("healthy", healthy), ("decisions", decisions)):
        further = path.with_stem(f"{path.stem}-{ending}")
        if rows:
            _write_rows(further, rows)
        else:
            further.unlink(missing_ok=True)


def _fold_numbers(scores: Sequence[ComparedScore]) -> range:
    count = max((score.folds or 0 for score in scores), default=0)
    return range(1, count + 1)


def _write_rows(path: Path, scores: Sequence[ComparedScore]) -> None:
    folds = _fold_numbers(scores)
    seeds = sorted({seed for score in scores for seed in score.seeds})
    left_out = ["seeds", "rare_classes", "secondary", "folds", "by_fold", "is_held_out_set", "overlap", *_AFTER_SEEDS]
    left_out += ("decisions",) if any(score.label for score in scores) else ("decisions", "label")
    fields = [name for name in ComparedScore.model_fields if name not in left_out]

    def row(score: ComparedScore) -> list[object]:
        values = dict(score)
        secondary = dict(score.secondary) if score.secondary else {}
        return [
            *map(values.get, fields),
            *map(score.seeds.get, seeds),
            *map(values.get, _AFTER_SEEDS),
            *map(secondary.get, _OF_SECONDARY),
            *map(score.by_fold.get, folds),
        ]

    of_seeds = [f"seed_{seed}" for seed in seeds]
    of_secondary = [f"secondary_{name}" for name in _OF_SECONDARY]
    of_folds = [f"fold_{fold}" for fold in folds]
    write_csv(path, [*fields, *of_seeds, *_AFTER_SEEDS, *of_secondary, *of_folds], map(row, scores))


def notes_on(paired: PairedScores) -> Iterator[str]:
    """Yield what a reader must know of these particular runs."""
    if private := dict.fromkeys(run.variant for run in paired.runs if _is_private(run.result)):
        yield _NOT_PRIVATE.format(listed(private))
    yield from notes_on_equal_fits({run.variant: run for run in paired.runs})


def baseline_tables(scores: Sequence[ComparedScore], result: Result) -> list[SplitTables]:
    """Return the tables of a run's baselines. Those of a private run say that its guarantee does not cover them."""
    note = _NOT_PRIVATE.format("this table") if _is_private(result) else ""
    return [replace(each, caution=f"{each.caution} {note}".strip()) for each in tables_of(scores, result.counted)]


def _is_private(result: Result) -> bool:
    return result.network is not None and bool(result.network.patient_privacy or result.network.score_loss)


def _overall(scores: Sequence[ComparedScore], subject: str) -> Table:
    first = scores[0]
    seeds = sorted({seed for score in scores for seed in score.seeds})
    has_several_seeds = any(len(score.seeds) > 1 for score in scores)
    header = [
        subject,
        _title(first),
        "each seed",
        "each fold",
        _minus_reference(scores),
        _title(first.secondary) if first.secondary else "",
        "steps",
        "CPU minutes",
    ]
    rows = [
        [
            score.title,
            value_text(score),
            _each(score.seeds, seeds, score) if has_several_seeds else "",
            _each(score.by_fold, _fold_numbers(scores), score),
            difference_text(score),
            _secondary(score.secondary) if score.secondary else "",
            Figure.of(score.steps) if score.steps else UNKNOWN,
            Figure.of(f"{(score.cpu_seconds or 0) / 60:.1f}"),
        ]
        for score in scores
    ]
    has_all_times = all(score.cpu_seconds is not None for score in scores)
    columns = len(header) if has_all_times else len(header) - 1
    return Table(header[:columns], [row[:columns] for row in rows]).without_empty_columns()


def _minus_reference(scores: Sequence[ComparedScore]) -> str:
    name = scores[0].reference
    title = next((each.title for each in scores if each.variant == name), name)
    return f"minus {title} (95% CI)"


def _decisions(scores: Sequence[ComparedScore], subject: str) -> Table:
    found = {(each.label, each.variant, each.metric): each for score in scores for each in score.decisions}
    rows = []
    for label in dict.fromkeys(label for label, _, _ in found):
        for score in scores:
            row = [score.title, label]
            for metric in ("sensitivity", "specificity"):
                own = found.get((label, score.variant, metric))
                row += [value_text(own), difference_text(own)] if own else [UNKNOWN, ""]
            rows.append(row)
    minus = _minus_reference(scores)
    return Table([subject, "class", "sensitivity", minus, "specificity", minus], rows).without_empty_columns()


def _by_site(overall: Sequence[ComparedScore], of_sites: Sequence[ComparedScore]) -> Table:
    sizes = {each.site: each.patients for each in of_sites}
    values = {(each.variant, each.site): each.value for each in of_sites}
    rows = [[each.title, *(_number(values.get((each.variant, site)), each) for site in sizes)] for each in overall]
    return Table(["training", *(f"{site} ({size})" for site, size in sizes.items())], rows if sizes else [])


def _number(value: float | None, score: ComparedScore, sign: str = "") -> Figure:
    return Figure(UNKNOWN) if value is None else Figure.of(f"{value:{sign}.{digits_of(score.metric)}f}")


def _each(values: Mapping[int, float], keys: Sequence[int], score: ComparedScore) -> Figure:
    """Return one cell with the value of each seed or fold."""
    text = ", ".join(_number(values.get(key), score) for key in keys)
    return Figure(text, "", **{str(key): _number(value, score) for key, value in values.items()})


def _secondary(score: ComparedScore) -> str:
    # Beside a Dice, a false-positive rate of 1.000 would look like a perfect score.
    value = _number(score.value, score)
    return value.extended(f"{100 * score.value:.3g} %") if score.metric == FALSE_ALARMS else value


def _title(score: ComparedScore) -> str:
    if score.label:
        return f"{score.metric} for {score.label}"
    return wording.title(score.metric)


def value_text(score: ComparedScore) -> str:
    """Return a score with its interval, if it has one."""
    value = _number(score.value, score)
    if score.value_low is None:
        return value
    low, high = _number(score.value_low, score), _number(score.value_high, score)
    return value.extended(f"{value} ({low} to {high})", low=low, high=high)


def difference_text(score: ComparedScore) -> str:
    """Return the difference from the reference with its interval; empty for the reference itself."""
    if score.difference is None:
        return ""
    value = _number(score.difference, score, "+")
    if score.low is None:
        return value.extended(f"{value} (no CI)")
    low, high = _number(score.low, score, "+"), _number(score.high, score, "+")
    return value.extended(f"{value} ({low} to {high})", low=low, high=high)
