"""The sentences of the report and the model card on how well a model segments when one input channel is missing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from fedward_cli.records import Result, RoundRecord
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.wording import MIXED, curve_metric, title
from fedward_protocol.scores.region_metrics import without_channel


def missing_channels(result: Result, board: Sequence[SplitScores], records: Sequence[RoundRecord]) -> Iterator[str]:
    """Yield the report's sentences on the Dice that the model reaches when one input channel is missing.

    Nothing is yielded unless the model has several channels and was trained with `training.channelDropout`.
    """
    if not (result.network and result.network.may_lack_channels and len(result.network.modalities) > 1):
        return
    channels = result.network.modalities
    names = ["dice", *(without_channel(name, channels) for name in channels)]
    yield "This model accepts a scan that lacks a channel."
    sentences = []
    for split in board:
        metrics = {name: score.value for name in names if (score := split.mixed("", name))}
        is_unmixed = (shown := split.get("", "dice")) and shown.value == metrics.get("dice")
        if scores := _scores(metrics, channels, "dice" if is_unmixed else MIXED["dice"]):
            sentences.append(f"On the {split.term} patients, {scores}.")
    if (
        not sentences
        and records
        and (scores := _scores(_last_means(records, names), channels, curve_metric("dice", result)))
    ):
        sentences.append(f"On the validation cases, {scores}.")
        sentences.append("These scores are from the last checkpoint, which may differ from the final model.")
    if not sentences:
        yield "This run did not measure how much a missing channel lowers the Dice."
        return
    yield from sentences
    yield (
        "A patient who lacks a channel anyway has the same score without it, so a complete scan can lose more than "
        "these figures show. A figure leaves out patients who have only that channel, and sites where too few have "
        "it. It does not show new false positives in healthy patients."
    )


def _last_means(records: Sequence[RoundRecord], names: Sequence[str]) -> dict[str, float]:
    """Return the mean of each named metric over all sites' validation cases, for the last model that was evaluated."""
    last = max((each.attempt, each.evaluated_round) for each in records)
    sites = {each.site: each.metrics for each in records if (each.attempt, each.evaluated_round) == last}
    pooled = {}
    for name in names:
        means = [metrics[name] for metrics in sites.values() if name in metrics]
        if count := sum(mean.count for mean in means):
            pooled[name] = sum(mean.sum for mean in means) / count
    return pooled


def _scores(metrics: Mapping[str, float], channels: Sequence[str], name: str) -> str:
    known = [channel for channel in channels if without_channel(channel, channels) in metrics]
    if "dice" not in metrics or not known:
        return ""
    without = ", ".join(f"{metrics[without_channel(channel, channels)]:.3f} without {channel}" for channel in known)
    return f"the {title(name)} is {metrics['dice']:.3f} with all available channels, {without}"
