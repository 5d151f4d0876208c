"""Point out a model that is poor, and what to try next."""

from __future__ import annotations

from collections.abc import Container, Iterator

from fedward_autoconfig.spec.draft import show_names
from fedward_cli.privacy.spent import Filters, costly_mechanisms
from fedward_cli.records import Result, Score
from fedward_cli.records.confusion import Confusion
from fedward_cli.report.between_sites import recognises_hospitals
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.wording import number, plural
from fedward_protocol.findings import Finding
from fedward_protocol.label_check.evidence import Cause
from fedward_protocol.scores.clinical import SENSITIVITY
from fedward_protocol.scores.estimates.means import FEWEST_PATIENTS
from fedward_protocol.scores.presence import FALSE_ALARMS
from fedward_protocol.scores.region_metrics import MOST_VOLUME_RATIO, TOO_LARGE, TOO_MANY_PIECES

_LEARNT = 0.2
"""The Dice of a region, or the sensitivity for a class, below which the model has not learnt it."""
_NOTABLE_SHARE = 0.25
"""The share of the scored structures that must be predicted too large, or in too many pieces, to cause a finding."""
_MANY_ALARMS = 0.2
"""The false-positive rate from which a segmentation gets a finding."""
_COMPARE_DATA = (
    "Read the notes on these cases in the site's cases.csv, "
    "and compare their ground truth with that of the training data (fedward data check)."
)
_KEEP_TEST = "Tune settings on the validation set only. Tuning on the test set makes its scores optimistic."
_PREDICTED = " of the structures are predicted "
_RULES_WITH_OWN_STEPS = ("FedAdam", "FedYogi", "NormClippedMean")
"""The aggregation rules whose settings, and not the updates, decide how far the model moves in a round."""
_CROP_SHARE = "training.foregroundFraction"


def model_findings(
    board: list[SplitScores], result: Result, filters: Filters, unused: Container[str] = ()
) -> Iterator[Finding]:
    """Yield one finding for each weakness of the model that the released scores show, naming the affected splits.

    `unused` has the paths of the settings without an effect on this run, which are not suggested.
    """
    if not result.regions and (finding := next(filter(None, map(recognises_hospitals, board)), None)):
        yield finding
    if result.state != "Completed":
        # Validation lags one round behind training, so these scores may even be those of the untrained model.
        return
    for code, check, tuning in _CHECKS if result.regions else _CHECKS_OF_CLASSES:
        found = {split.split: sentence for split in board if (sentence := check(split))}
        if not found:
            continue
        if set(found) == {"external"} or not result.rounds_planned:
            remedy = _COMPARE_DATA
        else:
            remedy = _known_cause(result, filters) or (tuning if "validation" in found else _KEEP_TEST)
        if check is _too_large and remedy == tuning and _CROP_SHARE not in unused:
            remedy += f" A lower {_CROP_SHARE} can also help."
        yield Finding(code=code, message=_joined(*found.values()), remedy=remedy)
    if result.regions:
        yield from _false_positives(board, result, filters)


def _false_positives(board: list[SplitScores], result: Result, filters: Filters) -> Iterator[Finding]:
    """Yield a finding if many cases are marked with a region that they lack. A finer grid would not help there."""
    found = {split.split: sentence for split in board if (sentence := _marked(split))}
    if not found:
        return
    remedy = "Check whether the ground truth has overlooked these findings."
    if not result.scored_masks:
        remedy += (
            " If not, count a scan as positive only from a smallest size, as the column positive of fedward predict "
            "does if the model has one."
        )
    if result.rounds_planned:
        remedy += " More healthy scans in the training, or more rounds, can also help."
    if result.rounds_planned and (cause := _known_cause(result, filters)):
        # Noise or short steps make a model mark healthy scans, which is no evidence against the ground truth.
        remedy = f"{cause} {remedy}"
    yield Finding(code="FalsePositivesFrequent", message=" ".join(found.values()), remedy=remedy)


def _marked(split: SplitScores) -> str:
    parts = []
    for label in split.labels or [""]:
        score = max(_overall_or_by_site(split, FALSE_ALARMS, label), key=lambda each: each.value, default=None)
        if score and score.value >= _MANY_ALARMS and (score.cases or 0) >= FEWEST_PATIENTS:
            parts.append(f"{split.label_name(label) or 'a structure'} in {100 * score.value:.0f} %{_at_site(score)}")
    return f"The model marks {show_names(parts)} of the {split.term} cases that lack it." if parts else ""


def _joined(first: str, *others: str) -> str:
    """Join the sentences about several splits. Only the first says how the structures are predicted."""
    sentences = [first]
    for sentence in others:
        share, repeated, _ = sentence.partition(_PREDICTED)
        sentences.append(f"{share} are." if repeated else sentence)
    return " ".join(sentences)


def _known_cause(result: Result, filters: Filters) -> str:
    """Return advice to correct wrong labels, or to suspect noise, filters or the rule, as the cause of a poor model.

    The text is empty if the run has none of them.
    """
    verdicts = {site.name: site.label_check for site in result.sites if site.label_check and not site.is_external}
    if faulty := [site for site, verdict in verdicts.items() if verdict.reason in tuple(Cause)]:
        return f"First correct the labels of {show_names(faulty)}."
    mechanisms = costly_mechanisms(result, filters)
    if result.network and result.network.aggregation in _RULES_WITH_OWN_STEPS:
        mechanisms.append(f"the size of the steps of {result.network.aggregation}")
    if mechanisms:
        return f"The cause may be {' or '.join(mechanisms)}. Rule that out before you change other settings."
    return ""


def _overall_or_by_site(split: SplitScores, metric: str, label: str = "") -> list[Score]:
    """Return the score of all sites. If there is none, return those of the single sites, which can still be poor.

    Scores of too few patients are left out.
    """
    overall = split.get("", metric, label)
    scores = [overall] if overall else [score for site in split.sites if (score := split.get(site, metric, label))]
    return list(filter(_has_enough_patients, scores))


def _has_enough_patients(score: Score) -> bool:
    """Return whether a score may cause a warning. One or two poor results say little about a model."""
    return score.patients is None or score.patients >= FEWEST_PATIENTS


def _at_site(score: Score) -> str:
    return f" at {score.site}" if score.site else ""


def _unlearnt(split: SplitScores) -> str:
    poor = _poor_regions(split)
    return f"The model largely fails to detect {poor} in the {split.term} cases." if poor else ""


def _poor_regions(split: SplitScores) -> str:
    """Name the regions whose low Dice is known to be due to misses."""
    poor = []
    for label in split.labels or [""]:
        low = [score for score in _dice_scores(split, label) if score.value < _LEARNT]
        missed = [score for score in low if _is_due_to_misses(split, score)]
        if score := min(missed, key=lambda each: each.value, default=None):
            name = split.label_name(label) or "the structures"
            poor.append(f"{name} ({split.title(score.metric)} {number(score.value, score)}{_at_site(score)})")
    return show_names(poor) if poor else ""


def _dice_scores(split: SplitScores, label: str) -> list[Score]:
    """Return a region's Dice of all sites, or else of each one. Where it is known, it is that of the positive cases."""
    is_known_at_a_site = any(split.get(site, "dice", label) for site in split.sites)
    is_overall = split.get("", "dice", label) or (split.mixed("", "dice", label) and not is_known_at_a_site)
    scores = []
    for site in [""] if is_overall else split.sites:
        score = split.get(site, "dice", label) or split.mixed(site, "dice", label)
        if score and _has_enough_patients(score) and not split.is_healthy(site, label):
            scores.append(score)
    return scores


def _is_due_to_misses(split: SplitScores, dice: Score) -> bool:
    """Return False if false positives in cases without the region may be what makes a Dice low."""
    if dice.metric == "dice":
        return True
    sensitivity = split.get(dice.site, SENSITIVITY, dice.label)
    if sensitivity and sensitivity.value < _LEARNT:
        return True
    # These two cover just the cases that have a region.
    positives = sensitivity or (split.get(dice.site, TOO_LARGE) if len(split.labels) <= 1 else None)
    if positives and positives.cases and dice.cases:
        return positives.cases >= dice.cases
    return not (dice.has_noise or split.may_withhold)


def _unlearnt_classes(split: SplitScores) -> str:
    sides = {
        split.label_name(label): split.matrices.get(("", label), Confusion()).sensitivity for label in split.labels
    }
    if only := split.matrices.get(("", "")):
        negative, positive = split.two_classes
        sides = {f"the class {positive}": only.sensitivity, f"the class {negative}": only.specificity}
    for label in split.labels or [""]:
        if ("", label) not in split.matrices:  # sites have withheld the class, but the others can still do poorly
            name = split.label_name(label) or f"the class {split.two_classes[1]}"
            own = (split.matrices.get((site, label), Confusion()).sensitivity for site in split.sites)
            sides |= {name + _at_site(score): score for score in own if score}
    judged = {name: score for name, score in sides.items() if score and _has_enough_patients(score)}
    poor = [f"{name} ({_found(score)})" for name, score in judged.items() if score.value < _LEARNT]
    if not poor:
        return ""
    return f"The model largely fails to detect {show_names(poor)} in the {split.term} cases."


def _found(share: Score) -> str:
    if share.cases is None or share.error_bound:
        return f"about {100 * share.value:.0f} % of its {share.case_noun}s"
    return f"{round(share.value * share.cases):,} of {plural(share.cases, share.case_noun)}"


def _too_large(split: SplitScores) -> str:
    return _excess(split, TOO_LARGE, f"over {MOST_VOLUME_RATIO} times as large as in the ground truth")


def _too_many_pieces(split: SplitScores) -> str:
    return _excess(split, TOO_MANY_PIECES, "in far more pieces than in the ground truth")


def _excess(split: SplitScores, metric: str, how: str) -> str:
    score = max(_overall_or_by_site(split, metric), key=lambda each: each.value, default=None)
    if score is None or score.value < _NOTABLE_SHARE:
        return ""
    return f"In the {split.term} cases{_at_site(score)}, {100 * score.value:.0f} %{_PREDICTED}{how}."


_CHECKS = (
    (
        "LabelNotLearnt",
        _unlearnt,
        "Check the structure's size and number of cases with fedward data check. If it is small, set a finer "
        "training.spacing, or a larger training.pictureSize for 2D images. Otherwise add rounds, "
        "or train with --effort full.",
    ),
    (
        "PredictionsTooLarge",
        _too_large,
        "The model over-segments. Add rounds, or train with --effort full.",
    ),
    (
        "PredictionsScattered",
        _too_many_pieces,
        "Check the predictions for false positives. Add rounds, or train with --effort full.",
    ),
)
"""For each weakness of a model: the finding's code, the function that detects it, and advice on tuning.

The advice is given only if the validation scores show the weakness, so that nobody tunes on test patients.
"""

_CHECKS_OF_CLASSES = (
    (
        "LabelNotLearnt",
        _unlearnt_classes,
        "Do not rely on the model to detect such cases. Check the class's labels and number of cases with fedward data "
        "check. Add more cases of this class, or merge it with the class that the model confuses it with.",
    ),
)
"""The same for a classifier."""

POOR_MODEL = tuple(code for code, _, _ in _CHECKS)
"""The codes of the symptoms of a poor model, the gravest first."""
