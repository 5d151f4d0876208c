"""Write the page, the CSV tables and the figures of `fedward compare`."""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.local.compare.run_warnings import warnings_of_runs
from fedward_cli.local.compare.variants import FEDERATED
from fedward_cli.records import REPORT, SPLITS, Split, read_data_check
from fedward_cli.report.comparison import differing_settings
from fedward_cli.report.csv_files import write_csv, write_scores_by_run
from fedward_cli.report.joined_folds import JoinedFolds
from fedward_cli.report.page_files import write_page
from fedward_cli.report.paired.common_cases import SCREENING_NOTE, on_common_cases, screening_tables
from fedward_cli.report.paired.partition import NoPartitionError, Partition
from fedward_cli.report.paired.scores import PairedScores, Trained, training_name
from fedward_cli.report.paired.tables import INTERVALS, notes_on, tables_of, write_scores
from fedward_cli.report.settings import settings_of
from fedward_cli.report.site_classes import SiteClasses, site_classes
from fedward_cli.report.table import Table
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.files import write_file

PAGE = "comparison.html"
SCORES = "scores.csv"
_CURVES = "curves"


def write_comparison(
    out: Path,
    paired: PairedScores,
    failures: Mapping[str, str],
    warnings: Sequence[str] | None = None,
    changes: Sequence[str] = (),
) -> Path:
    """Write the results into a comparison's folder, and return the page. None of these files names a patient.

    Args:
        failures: why a training has no model, by its name and seed.
        warnings: the warnings of the runs; by default those of `warnings_of_runs`.
        changes: the notes of `further_changes`.
    """
    from fedward_cli.local.compare import figures  # slow, and only the extra `node` has Matplotlib

    splits = list(tables_of(paired.shown, paired.counted))
    curves = figures.curves_of(paired)
    drawn = {tables.split: figures.draw_scores(paired, tables) for tables in splits}
    pictures = {str(name): picture for name, picture in drawn.items()}
    if curves:
        pictures[_CURVES] = figures.draw_curves(curves, paired.metric)
    for name in (*SPLITS, _CURVES):
        if name in pictures:
            write_file(out / f"{name}.svg", pictures[name])
        else:
            (out / f"{name}.svg").unlink(missing_ok=True)
    write_scores(out / SCORES, paired.scores, paired.healthy)
    points = (
        (
            curve.run.variant,
            curve.run.result.seed,
            number,
            curve.steps.get(number),
            paired.metric,
            value,
            curve.run.fold,
        )
        for curve in curves
        for number, value in curve.scores.items()
    )
    header = ["variant", "seed", "round", "steps", "metric", "value", *(["fold"] if paired.folds else [])]
    write_csv(out / f"{_CURVES}.csv", header, (point[: len(header)] for point in points))
    joined = dict(_joined_folds(paired)) if paired.folds else {}
    _write_folds(out / "folds.csv", joined)
    screenings = _screenings(paired)
    notes = [*changes, INTERVALS, *notes_on(paired), *([SCREENING_NOTE] if any(screenings.values()) else [])]
    write_page(
        out / PAGE,
        "paired.html",
        paired=paired,
        splits=splits,
        joined=joined,
        pictures={name: _address(picture) for name, picture in pictures.items()},
        settings=_settings(paired.runs),
        failures=failures,
        classes=_classes(out, paired, joined),
        warnings=[*paired.warnings, *(warnings_of_runs(paired.trainings) if warnings is None else warnings)],
        notes=notes,
        screenings=screenings,
        reports={str(run): Path(os.path.relpath(run.folder / REPORT, out)).as_posix() for run in paired.trainings},
    )
    return out / PAGE


def _screenings(paired: PairedScores) -> dict[Split, list[Table]]:
    """Return each split's screening figures, for each training. The joined folds of a cross-validation have theirs."""
    has_several_seeds = len({run.result.seed for run in paired.runs}) > 1
    results = {}
    for run in () if paired.folds else paired.runs:
        title = run.title or run.variant
        if run.result.regions:
            results[training_name(title, run.result.seed) if has_several_seeds else title] = on_common_cases(
                paired, run
            )
    return {split: screening_tables(results, split, "training") for split in SPLITS}


def _classes(out: Path, paired: PairedScores, joined: Mapping[str, JoinedFolds]) -> SiteClasses | None:
    if paired.folds:
        # A fold's data check leaves out its test patients. The variant with the most sites shows everybody.
        tables = filter(None, (folds.classes() for folds in joined.values()))
        return max(tables, key=lambda classes: len(classes.table.header), default=None)
    checked = [*(run.checked for run in paired.runs if run.variant == FEDERATED), read_data_check(out)]
    return next(filter(None, map(site_classes, checked)), None)


def _write_folds(path: Path, joined: Mapping[str, JoinedFolds]) -> None:
    runs = {}
    for training, folds in joined.items():
        for fold, scores in folds.scores_by_fold().items():
            runs[f"{training}, {fold}"] = scores
    if runs:
        write_scores_by_run(path, runs)
    else:
        path.unlink(missing_ok=True)


def _joined_folds(paired: PairedScores) -> Iterator[tuple[str, JoinedFolds]]:
    """Yield the name and all test scores of each cross-validation.

    One that tests other sites' patients as an external pool is left out, because its joined scores would lack them.
    """
    for first in paired.runs:
        data = data_folders_of(Folder(first.folder))
        if any(site.is_external and is_pool(data[site.name]) for site in first.result.sites):
            continue
        name = training_name(first.variant, first.result.seed)
        folds = [run for run in paired.trainings if training_name(run.variant, run.result.seed) == name]
        with suppress(NoPartitionError):
            yield name, JoinedFolds(Partition(folds))


def _settings(runs: Sequence[Trained]) -> Table:
    """Return the settings in which the variants differ, from the first run of each."""
    first: dict[str, Trained] = {}
    for run in runs:
        first.setdefault(run.variant, run)
    table = differing_settings(list(first), [settings_of(run) for run in first.values()])
    return Table(table.header, [row for row in table.rows if row[0] != "seed"])


def _address(svg: str) -> str:
    return f"data:image/svg+xml;base64,{base64.b64encode(svg.encode()).decode()}"
