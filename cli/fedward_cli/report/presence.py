"""Show a segmentation's overlap and distances for the regions that the ground truth has, and name the mixed ones.

A run stores the first as `dice_present` and so on, and those that include false positives as `dice`. Readers take
"Dice" for the first, so the report calls them `dice` and `mixed_dice`. Likewise they take the
false-positive rate for that of the healthy, which a run with several regions stores under the label `ANY_LABEL`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

from fedward_cli.records import Result, Score
from fedward_cli.records.scores import ANY_LABEL
from fedward_cli.report import wording
from fedward_cli.report.table import Figure
from fedward_protocol.scores.presence import DICE_PRESENT, FALSE_ALARMS, WHERE_PRESENT, has_scores_by_presence

_Score = TypeVar("_Score", bound=Score)

MIXED_DICE = (
    "The mixed Dice counts each false positive as 0, so it depends on the share of healthy patients, and cannot rank "
    "hospitals or subgroups."
)
_SHOWN_NAMES = wording.MIXED | {stored: measure for measure, stored in WHERE_PRESENT.items()}


def as_shown(score: _Score, result: Result) -> _Score:
    """Return a stored score under the report's name for its metric."""
    if has_scores_by_presence(result.regions) and score.metric in _SHOWN_NAMES:
        return score.model_copy(update={"metric": _SHOWN_NAMES[score.metric]})
    if result.regions and (score.metric, score.label) == (FALSE_ALARMS, ANY_LABEL):
        return score.model_copy(update={"label": ""})
    return score


def without_rates_of_the_ill(scores: Sequence[_Score], result: Result) -> list[_Score]:
    """Leave out the false-positive rates of all regions that also count ill cases, because these lack some region.

    They are kept where no case is ill, unless there is a rate of the healthy. Results of release 0.13 have none.
    """
    if len(result.regions) < 2:
        return list(scores)
    others = {score.site for score in scores if score.label == ANY_LABEL or score.metric == DICE_PRESENT}
    if others:
        others.add("")
    return [score for score in scores if (score.metric, score.label) != (FALSE_ALARMS, "") or score.site not in others]


def show_missed(missed: Score) -> Figure:
    """Return the number of drawn structures of which nothing is predicted, such as "2 of 15 missed"."""
    drawn = missed.cases or 0
    count = round(missed.value * drawn)
    return Figure(f"{count:,} of {drawn:,} missed", missed=count, n=drawn)


def stored_name(metric: str, result: Result) -> str:
    """Return the name under which a run stores a metric of the report."""
    if not has_scores_by_presence(result.regions):
        return metric
    return WHERE_PRESENT.get(metric, wording.unmixed(metric))


def basis(score: Score, result: Result) -> str:
    """Return whom a score covers, such as "30 of 44 patients without lesion marked"."""
    region = score.label or (result.regions[0] if len(result.regions) == 1 else "")
    structure = result.label_name(region) if region else "a structure"
    group = f"{'without' if score.metric == FALSE_ALARMS else 'with'} {structure}"
    if score.patients and score.patients != score.cases:
        # A patient can have cases of both kinds.
        averaged = f"over {wording.size(score)}" if score.counted == "patient" else "by patient"
        text = f"{wording.plural(score.cases or 0, 'case')} {group}, averaged {averaged}"
    elif score.metric == FALSE_ALARMS:
        text = f"{round(score.value * (score.cases or 0)):,} of {wording.size(score)} {group} marked"
    else:
        text = f"mean of {wording.size(score)} {group}"
    return f"{text}; not at {', '.join(score.mean_without)}" if score.mean_without else text
