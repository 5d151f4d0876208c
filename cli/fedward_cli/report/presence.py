"""Name and describe the scores that a segmentation has apart for the cases with and without a structure."""

from __future__ import annotations

from fedward_cli.records import Result, Score
from fedward_cli.report import wording
from fedward_protocol.scores.presence import DICE_PRESENT, FALSE_ALARMS

TITLES = {DICE_PRESENT: "Dice where present", FALSE_ALARMS: "false-positive rate"}
MIXED_DICE = "This Dice counts each false positive as 0, so it mixes them with misses."


def basis(score: Score, result: Result) -> str:
    """Return whom one of the two scores covers, such as "30 of 44 patients without lesion were marked"."""
    region = score.label or (result.regions[0] if len(result.regions) == 1 else "")
    structure = result.label_name(region) if region else "a structure"
    group = f"{'with' if score.metric == DICE_PRESENT else 'without'} {structure}"
    if score.patients and score.patients != score.cases:
        # A patient can have cases of both kinds.
        averaged = f"over {wording.size(score)}" if score.counted == "patient" else "by patient"
        text = f"{wording.plural(score.cases or 0, 'case')} {group}, averaged {averaged}"
    elif score.metric == DICE_PRESENT:
        text = f"mean of {wording.size(score)} {group}"
    else:
        text = f"{round(score.value * (score.cases or 0)):,} of {wording.size(score)} {group} marked"
    return f"{text}; not at {', '.join(score.mean_without)}" if score.mean_without else text
