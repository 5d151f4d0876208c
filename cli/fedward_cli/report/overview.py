"""The texts at the top of the report: the main score, each site's score, and the gain over training alone."""

from __future__ import annotations

from fedward_cli.records import Result, Score
from fedward_cli.report import wording
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.study import is_left_out, training_size
from fedward_cli.report.table import UNKNOWN, Table
from fedward_protocol.scores.known_metrics import known_metric

STEPS_ALONE = "Alone, each site took as many steps as in the federation; more could narrow the gap."


def scale(score: Score, result: Result) -> str:
    """Return a sentence that helps to read a score, such as "Higher is better."; empty if its direction is unknown."""
    direction = result.direction_of(score.metric)
    known = known_metric(wording.unmixed(score.metric))
    if direction and known and known.limits and result.is_built_in:  # a program may report per cent
        return f"A perfect {'mask' if result.scored_masks else 'model'} scores {known.limits[direction > 0]:g}."
    return {1: "Higher is better.", -1: "Lower is better."}.get(direction, "")


def by_hospital(split: SplitScores) -> Table:
    """Return a row for each site: its main score, and the difference from the model that it trained alone."""
    gains = _gains_by_site(split)
    columns = split.site_columns or [split.main]
    rows = []
    for site in split.sites:
        scores = [split.compared(site, *column) for column in columns]
        rows.append([site, split.size(site, scores), *map(_value, scores), wording.figure(gains.get(site))])
    titles = [split.compared_name(*column) if split.shared_classes else split.title(column[0]) for column in columns]
    return Table(["site", "scored on", *titles, "vs. alone"], rows).without_empty_columns()


def footnote(split: SplitScores) -> str:
    """Return the footnote for the report's table of sites if a site's gain over training alone may be chance.

    Otherwise return an empty string.
    """
    if any(map(_may_be_chance, _gains_by_site(split).values())):
        return "A difference may be due to chance if its 95% CI includes 0, or if it has no CI."
    return ""


def comparison_note(split: SplitScores, result: Result) -> str:
    """Return a note for the report's comparison of the federated model with the models that sites trained alone.

    It says how long the sites trained alone, and names the site with the fewest training cases if there is a single
    one. It is empty if there is no such comparison.
    """
    if not split.gains():
        return ""
    trained = [site for site in result.sites if site.training_cases and not is_left_out(site, result)]
    trained.sort(key=lambda site: site.training_cases)
    if len(trained) < 2 or trained[0].training_cases == trained[1].training_cases:
        return STEPS_ALONE
    return f"The smallest site, {trained[0].name}, trained on {training_size(trained[0], result)}. {STEPS_ALONE}"


def gain(split: SplitScores) -> str:
    """Return a sentence that compares the federated model with the models that the sites trained alone, if any did."""
    gains = split.gains()
    overall = gains[0] if len(gains) == 1 else next((each for each in gains if not each.site), None)
    if overall is None:
        return ""
    where = f" at {overall.site}" if overall.site else ""
    difference = f"{split.name(overall.metric, overall.label)} {wording.figure(overall)}"
    text = f"Compared with training alone{where}, the federated result is {split.verdict(overall)}: {difference}."
    if rate := split.false_positive_gain(overall):
        text += f" Its {split.name(rate.metric)} is {split.verdict(rate)}: {wording.figure(rate)}."
    return text


def _gains_by_site(split: SplitScores) -> dict[str, Score]:
    return {each.site: each for each in split.gains() if each.site and (each.metric, each.label) == split.main}


def _may_be_chance(difference: Score) -> bool:
    return difference.low is None or difference.high is None or difference.low <= 0 <= difference.high


def _value(score: Score | None) -> str:
    return wording.marked_value(score) if score else UNKNOWN
