"""What `fedward run` prints when a run has ended."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path

from fedward_cli.report.data import label_scores
from fedward_cli.results import Result, read_warnings, shown_metric
from fedward_protocol.reasons import Reason


def achievements(result: Result, folder: Path) -> Iterator[str]:
    """Yield the scores and files of a completed run, and the command that applies its model."""
    if result.state != "Completed":
        return
    if result.ended_early:
        yield result.ended_early
    for site in result.sites if result.rounds_planned == 0 else ():
        means = (f"{name} {mean.value:.4g}" for name, mean in site.metrics.items() if mean.value is not None)
        yield f"{site.name}: {', '.join(means) or 'no metrics'}"
    yield from _labels(result)
    metric = shown_metric(result.metric, result.metrics)
    if metric in result.metrics:
        yield f"{metric}: {result.metrics[metric]:.4g}, the mean over the sites"
    yield f"model:  {folder / 'model.safetensors'}"
    yield f"report: {folder / 'report.html'}"
    if result.segmentation:
        yield f"next:   fedward predict {shlex.quote(str(folder))} SCANS --out labels"


def _labels(result: Result) -> Iterator[str]:
    scores = label_scores(result)
    if not scores:
        return
    width = max(len("label"), *(len(each.region) for each in scores))
    yield f"{'label':{width}}   Dice    HD95  cases"
    for each in scores:
        if each.dice is None:
            yield f"{each.region:{width}}  {each.why_missing}"
        else:
            distance = "-" if each.hd95 is None else f"{each.hd95:.1f}"
            yield f"{each.region:{width}}  {each.dice:.3f}  {distance:>6}  {each.cases:5}"


def problems(result: Result, folder: Path) -> Iterator[str]:
    """Yield why a run stopped or failed, or the warnings of a completed one."""
    if result.state == "Stopped":
        yield "stopped; run the same command again to resume"
    elif result.state == "Failed":
        why = f": {result.failure.reason} {result.failure.detail}" if result.failure else ""
        yield f"error: the job failed{why}"
        yield from _of_sites(result)
        yield f"logs: {folder / 'logs'}"
    else:
        yield from (f"warning: {each.detail}" for each in result.problems if each.site is None)
        yield from (f"warning: {line}" for line in _of_sites(result))
        if skipped := [f"{site.skipped_cases} at {site.name}" for site in result.sites if site.skipped_cases]:
            yield f"warning: cases were skipped: {', '.join(skipped)}"
        if codes := sorted({each.code for each in read_warnings(folder)}):
            yield f"warning: the report explains problems of the data: {', '.join(codes)}"


def _of_sites(result: Result) -> Iterator[str]:
    for each in result.problems:
        if each.site and each.reason != Reason.ROUND_CLOSED:
            yield f"site {each.site}: {each.detail}"
