"""Compare each site's adapted model with the delivered one, on its test patients."""

from __future__ import annotations

from fedward_cli.records import Score
from fedward_cli.report.scoreboard import ALL_SITES, SplitScores, are_weighted_alike
from fedward_cli.report.table import UNKNOWN, Table
from fedward_cli.report.wording import figure, number
from fedward_protocol.scores.region_metrics import OWN_GAIN


def own_models(split: SplitScores) -> Table:
    """Return a row with the Dice of each model for each site with a gain, and for all sites if none is missing."""
    gains = [gain for site in split.sites if (gain := split.get(site, OWN_GAIN))]
    if len(gains) == len(split.sites) > 1 and (overall := split.get("", OWN_GAIN)):
        gains.insert(0, overall)
    over_alone = {gain.site: gain for gain in split.gains() if (gain.metric, gain.label) == ("dice", "")}
    rows = []
    for gain in gains:
        delivered = split.get(gain.site, "dice")
        alone = _shifted(delivered, over_alone.get(gain.site), -1)
        shown = number(delivered.value, delivered) if delivered else UNKNOWN
        rows.append([gain.site or ALL_SITES, alone, shown, _shifted(delivered, gain, 1), figure(gain)])
    return Table(["site", "alone", "federated", "own model", "own minus federated"], rows).without_empty_columns()


def _shifted(score: Score | None, difference: Score | None, sign: int) -> str:
    if score is None or difference is None or not are_weighted_alike(score, difference):
        return UNKNOWN
    return number(score.value + sign * difference.value, score)
