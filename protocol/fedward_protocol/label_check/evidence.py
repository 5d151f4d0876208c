"""The summary that a site sends the hub after comparing its labels with a model: a fault code, and patient means."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from statistics import fmean, stdev

from fedward_protocol.findings import Code
from fedward_protocol.plan import MOST_REGIONS, Plan
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.presence import DICE_PRESENT
from fedward_protocol.wire import federation_pb2 as pb

FEWEST_PATIENTS = 4
"""The fewest patients over whom a mean is reported. Fewer show nothing about a site as a whole."""
MOST_LOG_RATIO = 1.0
"""One patient's log ratio of drawn to predicted size is cut off here, so that an outlier cannot decide the mean."""
_MAX_NAME_LENGTH = 130


class Cause(StrEnum):
    """A fault that explains why labels and model disagree."""

    MIRRORED = Code.MASKS_MIRRORED.value
    TRANSPOSED = Code.MASKS_TRANSPOSED.value
    SHIFTED = Code.MASKS_SHIFTED.value
    SWAPPED = Code.LABELS_SWAPPED.value
    SKIPPED = Code.SLICES_SKIPPED.value


@dataclass(frozen=True, slots=True)
class Estimate:
    """A mean over patients and its standard error, as a part of a site's label check.

    Only these two are sent to the hub; the number of `patients` stays at the site.
    """

    mean: float
    error: float
    patients: int = 0

    @classmethod
    def of(cls, values: Sequence[float]) -> Estimate | None:
        """Return the mean of one value for each patient, or None if there are too few."""
        if len(values) < FEWEST_PATIENTS:
            return None
        return cls._widened(fmean(values), stdev(values), len(values))

    @classmethod
    def of_moments(cls, moments: Moments) -> Estimate | None:
        """Return the same estimate from the sums of the patients' values."""
        if moments.patients < FEWEST_PATIENTS:
            return None
        variance = (moments.squares - moments.sum * moments.mean) / (moments.patients - 1)
        return cls._widened(moments.mean, math.sqrt(max(variance, 0.0)), moments.patients)

    @classmethod
    def _widened(cls, mean: float, deviation: float, patients: int) -> Estimate:
        # The spread of few patients is itself uncertain. This series approximates Student's t at three deviations.
        freedom = patients - 1
        widening = 1 + 2.5 / freedom + 5.75 / freedom**2
        return cls(mean, min(widening * deviation / math.sqrt(patients), 1.0), patients)


@dataclass(frozen=True, slots=True)
class Evidence:
    """How well a site's labels agree with one model. Labels have the names of the job's regions or classes.

    Attributes:
        is_complete: whether all cases were compared, and not only a sample of them.
        agreement: the Dice for masks. For classes it is 2 × AUC - 1, so that 0 means no agreement in both tasks.
        confident_agreement: the agreement for the third of the patients on whom the model is most confident.
        sizes: for each label, the logarithm of the drawn size divided by the predicted size.
        cause: a fault that many patients share.
        cause_patients: the number of patients with that fault, which does not leave the site.
        swapped: the two labels of `Cause.SWAPPED`.
        is_of_classes: whether the labels are classes, and not masks.
        by_label: the agreement of each label of the masks, if they have several.
    """

    is_complete: bool = False
    agreement: Estimate | None = None
    confident_agreement: Estimate | None = None
    sizes: Mapping[str, Estimate] = field(default_factory=dict)
    cause: Cause | None = None
    cause_patients: int = 0
    swapped: tuple[str, ...] = ()
    is_of_classes: bool = False
    by_label: Mapping[str, Estimate] = field(default_factory=dict)

    @classmethod
    def read(cls, message: pb.LabelCheck) -> Evidence:
        """Convert a protobuf message, dropping out-of-range numbers and any unknown fault code."""
        cause = next((each for each in Cause if each == message.cause), None)
        has_confident = message.HasField("confident_agreement")
        return cls(
            is_complete=message.is_complete,
            agreement=_estimate(message.agreement) if message.HasField("agreement") else None,
            confident_agreement=_estimate(message.confident_agreement) if has_confident else None,
            sizes=_estimates(message.sizes, MOST_LOG_RATIO),
            cause=cause,
            cause_patients=message.cause_patients,
            swapped=tuple(filter(_is_name, message.swapped[:2])) if cause is Cause.SWAPPED else (),
            is_of_classes=message.is_of_classes,
            by_label=_estimates(message.by_label),
        )

    def message(self) -> pb.LabelCheck:
        """Return the evidence as a protobuf message."""
        sizes = {label: pb.LabelCheck.Estimate(**asdict(each)) for label, each in self.sizes.items()}
        by_label = {label: pb.LabelCheck.Estimate(**asdict(each)) for label, each in self.by_label.items()}
        return pb.LabelCheck(**asdict(self) | {"sizes": sizes, "by_label": by_label})


def evidence_of_scores(moments: Mapping[str, Moments], presence: Mapping[str, Moments]) -> Evidence:
    """Return the agreement of a site's masks with a model, from the sums of the Dice in a validation or a test.

    Unlike the check of labels, these scores describe only patients on whom the model has not trained. The sums
    in `presence` take precedence, because false positives in healthy patients say nothing about the drawn masks.
    """
    if presence:
        drawn = {name: each for name, each in presence.items() if name.startswith(DICE_PRESENT)}
        moments = {name.replace(DICE_PRESENT, "dice", 1): each for name, each in drawn.items()}
    estimates = {name: found for name, each in moments.items() if (found := Estimate.of_moments(each))}
    by_label = {name.removeprefix("dice_"): each for name, each in estimates.items() if name.startswith("dice_")}
    return Evidence(is_complete=True, agreement=estimates.get("dice"), by_label=by_label)


def label_names(plan: Plan) -> tuple[str, ...]:
    """Return the job's regions, or the classes of all its targets."""
    task = plan.model.built_in_task
    if task is not None and task.has_regions:
        return plan.data.region_names
    targets = plan.data.targets or ()
    pairs = ((target.name, name) for target in targets for name in target.classes or ())
    return tuple(f"{target}={name}" if len(targets) > 1 else name for target, name in pairs)


def _is_name(label: str) -> bool:
    return label.isprintable() and len(label) <= _MAX_NAME_LENGTH


def _estimates(messages: Mapping[str, pb.LabelCheck.Estimate], limit: float = 1.0) -> dict[str, Estimate]:
    labels = sorted(filter(_is_name, messages))[:MOST_REGIONS]
    return {label: each for label in labels if (each := _estimate(messages[label], limit))}


def _estimate(message: pb.LabelCheck.Estimate, limit: float = 1.0) -> Estimate | None:
    is_possible = abs(message.mean) <= limit and 0 <= message.error <= limit
    return Estimate(message.mean, message.error, message.patients) if is_possible else None
