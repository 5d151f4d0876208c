"""`report.html`: one self-contained page about a run."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from jinja2.filters import do_filesizeformat

from fedward_cli.records import (
    REPORT,
    REPORT_WITHOUT_SCANS,
    TABLES,
    Network,
    Result,
    RoundRecord,
    shown_metric,
)
from fedward_cli.report import charts, data, guarantees, overview, wording
from fedward_cli.report.charts import Plot, plot
from fedward_cli.report.content import Report
from fedward_cli.report.examples import featured_examples, read_examples
from fedward_cli.report.findings import label_pages
from fedward_cli.report.model_card import write_model_card
from fedward_cli.report.page_files import PageFiles, write_page
from fedward_cli.report.paired.tables import INTERVALS, write_scores
from fedward_cli.report.patient_dots import patient_strips
from fedward_cli.report.patients import write_patients
from fedward_cli.report.rendering import render
from fedward_cli.report.spreadsheets import write_tables
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_cli.runs import Run
from fedward_cli.tasks import commands_for
from fedward_imaging.progress import phase
from fedward_protocol.files import write_file
from fedward_protocol.scores import brats
from fedward_protocol.scores.known_metrics import by_relevance

_MAX_PLOTS = 4
_MAX_VALUE_LENGTH = 200
_MIN_TIMED_SHARE = 0.5


def write_report(out: Path) -> Path:
    """Write `report.html`, the model card and the tables into a run's folder, and return the report's path.

    Needs `result.json`; the other records are optional.

    Raises:
        FileNotFoundError: there is no `result.json`.
        InputError: a file is damaged.
    """
    report = Report.of(Run.open(out))
    path = out / REPORT
    with phase("writing the report"):
        write_page(path, "report.html", **_values(report, with_scans=True))
    write_tables(report)
    write_patients(out / TABLES / "patients.csv", report.patients)
    if (baselines := report.run.baselines) and baselines.shown:
        write_scores(out / TABLES / "baselines.csv", baselines.scores, baselines.healthy)
    if not report.run.result.scored_masks:
        write_model_card(report)
    return path


def write_report_without_scans(out: Path) -> Path:
    """Write a copy of the report that neither shows scans nor links to any, and return its path."""
    path = out / REPORT_WITHOUT_SCANS
    values = _values(Report.of(Run.open(out)), with_scans=False)
    write_file(path, render("report.html", files=PageFiles(), **values))
    return path


def _values(report: Report, *, with_scans: bool) -> dict[str, object]:
    run = report.run
    result, records, baselines = run.result, run.rounds, run.baselines
    found = (metrics for metrics in (*(s.metrics for s in result.sites), *(r.metrics for r in records)))
    metric = shown_metric(result.main_metric, (name for metrics in found for name in metrics))
    is_2d = result.task_record is not None and result.task_record.has_2d_regions
    examples = read_examples(run.folder, is_2d=is_2d) if with_scans else []
    return dict(  # noqa: C408
        report=report,
        result=result,
        board=report.board,
        findings=report.findings,
        classes=report.classes,
        commands=commands_for(result.task) if result.task else None,
        trained=result.network or Network(),
        metric=metric,
        label_pages=lambda finding: label_pages(finding, run) if with_scans else {},
        overview=overview,
        is_linear_head=run.is_linear_head,
        plots=_plots(metric, result, records) if result.rounds_planned else [],
        loss=charts.loss_plot(records, result),
        baselines=baselines,
        arms=_arms(data.compare(result, baselines, metric) if baselines and not baselines.shown else []),
        departures=_departures(report),
        choices=_choices(run),
        about_intervals=INTERVALS,
        examples=examples,
        featured=featured_examples(examples),
        strips=patient_strips(run) if examples else [],
        is_2d=is_2d,
        timings=_timings(result, records),
        stages=data.STAGES,
    )


def _arms(rows: Sequence[data.Arms]) -> Table:
    """Return the comparison with training alone that earlier releases have stored."""
    cells = []
    for row in rows:
        values = (row.local, row.federated, row.central)
        cells.append([row.name, *(UNKNOWN if value is None else Figure.of(f"{value:.2f}") for value in values)])
    return Table(["hospital", "trained alone", "federated", "all data pooled"], cells)


def _departures(report: Report) -> Table:
    """Return what has left each hospital, and how it was protected."""
    result = report.result
    has_spent = any(site.spent_epsilon for site in result.sites)
    uncounted = "not sent" if result.network and result.network.is_secure else "unknown"
    rows = []
    for site in result.sites:
        cases = Figure.of(str(site.training_cases)) if site.training_cases else uncounted
        row = [site.name, UNKNOWN if site.is_external else cases, Figure.of(str(site.rounds))]
        row.append(Figure(do_filesizeformat(site.nbytes_up), bytes=site.nbytes_up))
        row.append(", ".join(report.filters.get(site.name) or ()) or "none")
        if has_spent:
            row.append(Figure.of(f"{site.spent_epsilon:.2g}") if site.spent_epsilon else UNKNOWN)
        rows.append([*row, guarantees.guarantee(site, result)])
    spent = ["ε of filters"] if has_spent else []
    return Table(["hospital", "training cases", "updates", "size", "filters", *spent, "guarantee"], rows)


def _choices(run: Run) -> Table:
    """Return each field that the automatic configuration has chosen, with its reason."""
    rows = []
    for choice in run.configuration.choices if run.configuration else ():
        text = json.dumps(choice.value, sort_keys=True, ensure_ascii=False)
        value = text if len(text) <= _MAX_VALUE_LENGTH else f"{text[:_MAX_VALUE_LENGTH]}..."
        rows.append([choice.field, value, choice.reason])
    return Table(["field", "value", "reason"], rows)


def _timings(result: Result, records: tuple[RoundRecord, ...]) -> dict[str, list[float]]:
    """Return each site's seconds in the stages of the rounds; none if most of the run's time was spent elsewhere.

    Preprocessing the scans is not measured, and takes nearly all of the time of a linear head.
    """
    timings = data.timings(records)
    longest = max(map(sum, timings.values()), default=0.0)
    return timings if longest >= _MIN_TIMED_SHARE * (result.seconds or 0.0) else {}


def _plots(metric: str, result: Result, records: tuple[RoundRecord, ...]) -> list[Plot]:
    """Return the report's charts of learning curves, beginning with that of `metric`.

    A BraTS job also gets a chart for each tumour region. Another job gets one for the metric that selects its model or,
    if it names none, for the most relevant of the reported metrics.
    """
    titles = {metric: wording.axis_title(metric, result)}
    if result.is_brats:
        titles |= {f"dice_{region}": f"Dice of the {name}" for region, name in brats.NAMES.items()}
    elif result.metric != result.main_metric:
        titles[result.metric] = wording.axis_title(result.metric, result)
    elif not result.metric:
        names = by_relevance(name for record in records for name in record.metrics)
        titles |= {name: wording.axis_title(name, result) for name in names[:_MAX_PLOTS]}
    return [drawn for name, title in titles.items() if (drawn := plot(title, records, name, result))]
