"""Point out a model that is poor, and what to try next."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_autoconfig.draft import show_names
from fedward_cli.records import Result
from fedward_cli.report.between_sites import recognises_hospitals
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.wording import number
from fedward_protocol.scores.region_metrics import (
    MOST_PIECES_RATIO,
    MOST_VOLUME_RATIO,
    SPARE_PIECES,
    TOO_LARGE,
    TOO_MANY_PIECES,
)

_LEARNT_DICE = 0.2
_NOTABLE_SHARE = 0.25
"""Of the labels in the scored cases."""


def weaknesses(board: list[SplitScores], result: Result) -> Iterator[str]:
    """Yield each weakness once, from the first split that shows it. Withheld scores show none."""
    for check in (_unlearnt, _too_large, _too_many_pieces) if result.regions else (recognises_hospitals,):
        if sentence := next(filter(None, map(check, board)), ""):
            yield sentence


def _unlearnt(split: SplitScores) -> str:
    scores = {label: split.get("", "dice", label) for label in split.labels or [""]}
    poor = [
        f"{split.label_name(label) or 'its labels'} (Dice {number(score.value, score)})"
        for label, score in scores.items()
        if score and score.value < _LEARNT_DICE
    ]
    if not poor:
        return ""
    finding = f"The model hardly finds {show_names(poor)} in the {split.split} cases."
    if split.split == "external":
        return f"{finding} Compare that site's channels and labels with those of the training (fedward data check)."
    return (
        f"{finding} Check the label's cases and size with fedward data check. For a small label set a finer "
        "training.spacing; otherwise add rounds, or train with --effort full."
    )


def _too_large(split: SplitScores) -> str:
    return _excess(
        split,
        TOO_LARGE,
        f"over {MOST_VOLUME_RATIO} times as large",
        "It marks other tissue. Lower training.foregroundFraction, add rounds, or train with --effort full.",
    )


def _too_many_pieces(split: SplitScores) -> str:
    return _excess(
        split,
        TOO_MANY_PIECES,
        f"in far more pieces (over {MOST_PIECES_RATIO} times as many, plus {SPARE_PIECES})",
        "Look at the predictions. If a label is always one piece, name it in training.largestComponent; otherwise "
        "add rounds, or train with --effort full.",
    )


def _excess(split: SplitScores, metric: str, how: str, remedy: str) -> str:
    score = split.get("", metric)
    if score is None or score.value < _NOTABLE_SHARE:
        return ""
    return f"For {100 * score.value:.0f} % of the labels in the {split.split} cases, the prediction is {how}. {remedy}"
