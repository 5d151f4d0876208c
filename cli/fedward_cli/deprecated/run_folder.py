"""Read the progress and the logs of a local run from its folder, for `watch`, `describe` and `logs`."""

from __future__ import annotations

import heapq
import re
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

from fedward_cli.errors import InputError, printable
from fedward_cli.folders.run import Folder, is_in_use
from fedward_cli.observation.progress import Progress, SiteProgress
from fedward_cli.records import RESULT, read_result, read_rounds, shown_metric
from fedward_cli.records.rounds import pooled_aucs
from fedward_cli.report.data import curves, mean_curve
from fedward_protocol.plan.evaluation import AUC, name_of_mean

_POLL_S = 1.0
_SECONDS = {"s": 1, "m": 60, "h": 3600}
_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+")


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
        sites=tuple(sites),
        outcome=None if state == "Running" else state,
        namespace=result.namespace,
        attempt=result.attempt,
        started=f"{result.started_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}",
    )


def _last(curve: dict[int, float]) -> float | None:
    return curve[max(curve)] if curve else None


def follow_run(out: Path) -> Iterator[Progress]:
    """Yield the progress of a run every second."""
    while True:
        if (out / RESULT).exists() or not is_in_use(Folder(out)):
            yield read_progress(out)
        time.sleep(_POLL_S)


def log_lines(out: Path, site: str | None, since: str | None, *, follow: bool) -> Iterator[tuple[str, str]]:
    """Yield (process, line) from a run's logs in chronological order. With `follow`, continue until the run ends.

    Raises:
        InputError: there are no such logs, or `since` is no duration.
    """
    earliest = _earliest(since) if since else ""
    files = sorted((out / "logs").glob("*.log"))
    logs = [_Log(file) for file in files if site is None or file.stem in (f"gateway-{site}", f"trainer-{site}")]
    if not logs:
        raise InputError(f"{out / 'logs'}: contains no log{f' of a site {site}' if site else ''}")
    while True:
        is_running = follow and is_in_use(Folder(out))
        for written, process, line in heapq.merge(*(log.new_lines() for log in logs)):
            if written >= earliest:
                yield process, line
        if not is_running:
            return
        time.sleep(_POLL_S)


def _earliest(since: str) -> str:
    match = re.fullmatch(r"([1-9][0-9]{0,5})([smh])", since)
    if match is None:
        raise InputError(f"--since {since}: write it as 90s, 10m or 2h")
    start = datetime.now(UTC) - timedelta(seconds=int(match[1]) * _SECONDS[match[2]])
    return f"{start:%Y-%m-%dT%H:%M:%S}"


class _Log:
    """A reader of a growing log file. A line without a timestamp takes the timestamp of the previous line."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._offset = 0
        self._written = ""

    def new_lines(self) -> Iterator[tuple[str, str, str]]:
        with self._file.open("rb") as file:
            file.seek(self._offset)
            while (line := file.readline()).endswith(b"\n"):
                self._offset += len(line)
                text = printable(line[:-1].decode(errors="replace"))
                if match := _TIME.search(text[:48]):
                    self._written = match[0]
                yield self._written, self._file.stem, text
