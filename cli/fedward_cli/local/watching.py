"""Read the progress of a local run from its folder, for `fedward watch FOLDER`."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder, is_in_use
from fedward_cli.observation.progress import Progress, SiteProgress
from fedward_cli.records import RESULT, read_result, read_rounds, shown_metric
from fedward_cli.records.rounds import pooled_aucs
from fedward_cli.report.data import curves, mean_curve
from fedward_cli.report.wording import curve_metric
from fedward_protocol.plan.evaluation import AUC, name_of_mean

_POLL_S = 1.0


def read_progress(out: Path) -> Progress:
    """Read the progress of a run; one whose process was killed counts as stopped.

    Raises:
        InputError: the run has no result yet, or a damaged one.
    """
    is_running = is_in_use(Folder(out))
    if not (out / RESULT).exists():
        raise InputError(f"{out}: the run has written no result yet; its logs are in {out / 'logs'}")
    result = read_result(out)
    records = read_rounds(out)
    metric = shown_metric(result.metric, (name for record in records for name in record.metrics))
    by_site = curves(records, metric)
    pooled = pooled_aucs(records) if metric == AUC else {}
    state = "Stopped" if result.state == "Running" and not is_running else result.state
    sites = (
        SiteProgress(site.name, site.state or "Attending", round=site.rounds, value=_last(by_site.get(site.name, {})))
        for site in result.sites
    )
    return Progress(
        name=result.name,
        state="Training" if state == "Running" else state,
        message=f"{result.failure.reason} {result.failure.detail}" if result.failure else "",
        round=min(result.rounds_done + (result.state == "Running"), result.rounds_planned),
        rounds=result.rounds_planned,
        metric=metric,
        label=name_of_mean(metric) if len(by_site) > 1 and not pooled else metric,
        value=_last(pooled or mean_curve(by_site)),
        is_mixed=curve_metric(metric, result) != metric,
        sites=tuple(sites),
        outcome=None if state == "Running" else state,
        namespace=result.namespace,
    )


def _last(curve: dict[int, float]) -> float | None:
    return curve[max(curve)] if curve else None


def follow_run(out: Path) -> Iterator[Progress]:
    """Yield the progress of a run every second."""
    while True:
        if (out / RESULT).exists() or not is_in_use(Folder(out)):
            yield read_progress(out)
        time.sleep(_POLL_S)
