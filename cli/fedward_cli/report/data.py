"""The numbers of the report, computed from the records of a run."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from fedward_cli.records import Baselines, Metrics, Result, RoundRecord
from fedward_cli.records.metrics import overall_score
from fedward_cli.records.rounds import comparable_models, noisy_curve, pooled_aucs
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.reasons import Reason, describe

STAGES = ("training", "evaluating", "transfer", "privacy filters", "waiting")


def curves(records: Iterable[RoundRecord], metric: str) -> dict[str, dict[int, float]]:
    """Return each site's learning curve: the value of `metric` by the round of the model that was evaluated.

    If several attempts have evaluated the same round, the last value counts.
    """
    found: dict[str, dict[int, float]] = {}
    for record in records:
        mean = record.metrics.get(metric)
        if mean is not None and mean.value is not None:
            found.setdefault(record.site, {})[record.evaluated_round] = mean.value
    return dict(sorted(found.items()))


def overall_curve(records: Sequence[RoundRecord], metric: str) -> dict[int, float]:
    """Return the overall score of each model, except where other sites have scored it and the value would mislead."""
    by_model: dict[int, dict[str, Metrics]] = {}
    for record in records:
        if record.metrics:
            by_model.setdefault(record.evaluated_round, {})[record.site] = record.metrics
    pooled = pooled_aucs(records)
    scores = {number: overall_score(metric, sites.values(), pooled.get(number)) for number, sites in by_model.items()}
    scores.update(noisy_curve(records, metric))
    comparable = comparable_models(records, metric)
    return {number: score for number, score in sorted(scores.items()) if score is not None and number in comparable}


def overall_curves(records: Sequence[RoundRecord]) -> dict[str, dict[int, float]]:
    """Return the overall curve of each metric that was measured."""
    names = {name for record in records for name in (*record.metrics, *record.noisy_scores)}
    if pooled_aucs(records):
        names.add(AUC)
    return {name: curve for name in sorted(names) if (curve := overall_curve(records, name))}


def mean_curve(by_site: dict[str, dict[int, float]]) -> dict[int, float]:
    """Average the sites' learning curves, round by round."""
    values: dict[int, list[float]] = {}
    for curve in by_site.values():
        for number, value in curve.items():
            values.setdefault(number, []).append(value)
    return {number: sum(found) / len(found) for number, found in sorted(values.items())}


@dataclass(frozen=True, slots=True)
class Arms:
    """A metric of the same network trained alone, in the federation, and on pooled data; None where not measured."""

    name: str
    local: float | None
    federated: float | None
    central: float | None

    @property
    def is_complete(self) -> bool:
        return None not in (self.local, self.federated, self.central)


def compare(result: Result, baselines: Baselines | None, metric: str) -> list[Arms]:
    """Return each site's `metric` for three models: trained alone, trained in the federation, and on pooled data.

    If any sites have all three scores, the mean over these sites comes first. The result is empty without `baselines`.
    """
    if baselines is None:
        return []

    def value(metrics: Metrics | None) -> float | None:
        mean = (metrics or {}).get(metric)
        return mean.value if mean else None

    rows = []
    for site in result.sites:
        local, central = baselines.local.get(site.name), baselines.central
        rows.append(
            Arms(
                site.name,
                value(local.sites.get(site.name) if local else None),
                value(site.metrics),
                value(central.sites.get(site.name) if central else None),
            )
        )
    complete = [row for row in rows if row.is_complete]
    if not complete:
        return rows
    means = (sum(getattr(row, arm) for row in complete) / len(complete) for arm in ("local", "federated", "central"))
    return [Arms("mean of hospitals", *means), *rows]


def filters(records: Iterable[RoundRecord]) -> dict[str, list[str]]:
    """Return the privacy filters that ran at each site."""
    found: dict[str, dict[str, None]] = {}
    for record in records:
        if record.release:
            found.setdefault(record.site, {}).update(dict.fromkeys(record.release.filters))
    return {site: list(names) for site, names in found.items()}


def timings(records: Iterable[RoundRecord]) -> dict[str, list[float]]:
    """Return each site's total seconds of training, evaluating, transfer, filtering and waiting, in that order."""
    sums: dict[str, list[float]] = {}
    for record in records:
        spent = record.seconds
        stages = (spent.train, spent.evaluate, spent.fetch + spent.submit, spent.filter, spent.wait)
        row = sums.setdefault(record.site, [0.0] * len(STAGES))
        sums[record.site] = [total + seconds for total, seconds in zip(row, stages, strict=True)]
    return {site: row for site, row in sorted(sums.items()) if sum(row)}


def explain(reason: str, detail: str) -> str:
    """Return a readable sentence for the code of a failure or warning, followed by `detail`.

    For an unknown code, return `detail` alone, or the code if there is no detail.
    """
    try:
        sentence = describe(Reason(reason))
    except ValueError:
        return detail or reason
    return f"{sentence}: {detail}" if detail else sentence
