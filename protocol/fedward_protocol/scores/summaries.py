"""The sums and histograms that a site sends with an evaluation, and their conversion to and from protobuf."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field

from fedward_protocol.classifier import MOST_SCORED_CLASSES
from fedward_protocol.datasets.unsuitable_scans import CAUSES
from fedward_protocol.label_check.evidence import Evidence
from fedward_protocol.plan import MOST_METRICS, MOST_REGIONS, is_metric_name
from fedward_protocol.plan.evaluation import MOST_SUBGROUP_COLUMNS, MOST_SUBGROUPS
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.clinical import CLINICAL
from fedward_protocol.scores.estimates.histograms import MOST_CELLS, MOST_MISTAKES, Cell, Group, Histogram, Mistake
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.estimates.noisy import NoisySummary
from fedward_protocol.scores.estimates.noisy_sums import NoisySums
from fedward_protocol.scores.estimates.rounding import RoundedSum
from fedward_protocol.scores.estimates.subgroups import Decisions, SubgroupSums
from fedward_protocol.scores.marked_sizes import MarkedSizes
from fedward_protocol.scores.presence import MOST_SUMS
from fedward_protocol.wire import federation_pb2 as pb

_MAX_ROUNDED = len(CLINICAL) * (MOST_REGIONS + 1)


@dataclass(frozen=True, slots=True)
class Summaries:
    """The statistics that a site sends with an evaluation besides its means, for confidence intervals and a pooled AUC.

    Attributes:
        moments: the sums of each metric.
        histograms: the histogram of each class; an empty one was withheld.
        gains: each metric's sums for the final model minus the model that the site trained alone.
        noisy: the sums that replace `moments`, `histograms` and `gains` in a job with `evaluation.noise`.
        subgroups: the sums of each subgroup, in a test with `evaluation.subgroups`.
        label_check: the result of the site's latest check of labels, which may have used an earlier model.
        unsuitable_scans: by cause, the number of patients in an external test whose scans may not suit the model.
        rounded: the clinical scores whose exact sums would describe a few patients. They have no mean or moments.
        lesion_definition: the definition of a lesion that the lesion-wise scores use; 0 for that of version 0.9.
        presence: a segmentation's sums for the cases that have a region, and for those that lack it.
        validation_revision: how often the site's validation cases had changed before this validation.
        marked_sizes: by region, how much a segmentation has marked in the scans with and without it.
    """

    moments: Mapping[str, Moments] = field(default_factory=dict)
    histograms: Mapping[str, Histogram] = field(default_factory=dict)
    gains: Mapping[str, Moments] = field(default_factory=dict)
    noisy: NoisySummary = field(default_factory=NoisySummary)
    subgroups: tuple[SubgroupSums, ...] = ()
    label_check: Evidence | None = None
    unsuitable_scans: Mapping[str, int] = field(default_factory=dict)
    rounded: Mapping[str, RoundedSum] = field(default_factory=dict)
    lesion_definition: int = 0
    presence: Mapping[str, Moments] = field(default_factory=dict)
    validation_revision: int = 0
    marked_sizes: Mapping[str, MarkedSizes] = field(default_factory=dict)

    @classmethod
    def read(cls, message: pb.Summaries) -> Summaries:
        """Read the known fields of a message."""
        return cls(
            {name: _moments(each) for name, each in sorted(message.moments.items())},
            {name: _histogram(each) for name, each in sorted(message.histograms.items())},
            {name: _moments(each) for name, each in sorted(message.gains.items())},
            NoisySummary(_noisy(message.noisy_means), _noisy(message.noisy_classes)),
            tuple(map(_subgroup, message.subgroups)),
            label_check=Evidence.read(message.label_check) if message.HasField("label_check") else None,
            unsuitable_scans={
                code: count for code, count in sorted(message.unsuitable_scans.items()) if code in CAUSES
            },
            rounded={name: _rounded(each) for name, each in sorted(message.rounded.items())},
            lesion_definition=message.lesion_definition,
            presence={name: _moments(each) for name, each in sorted(message.presence.items())},
            validation_revision=message.validation_revision,
            marked_sizes={name: _marked_sizes(each) for name, each in sorted(message.marked_sizes.items())},
        )

    def message(self) -> pb.Summaries:
        """Return the summaries as a protobuf message."""
        return pb.Summaries(
            moments={name: pb.Moments(**asdict(each)) for name, each in self.moments.items()},
            histograms={name: pb.Histogram(**asdict(each)) for name, each in self.histograms.items()},
            gains={name: pb.Moments(**asdict(each)) for name, each in self.gains.items()},
            noisy_means={name: pb.NoisySums(**asdict(each)) for name, each in self.noisy.means.items()},
            noisy_classes={name: pb.NoisySums(**asdict(each)) for name, each in self.noisy.classes.items()},
            subgroups=[pb.SubgroupSums(**asdict(each)) for each in self.subgroups],
            label_check=self.label_check.message() if self.label_check else None,
            unsuitable_scans=self.unsuitable_scans,
            rounded={name: pb.RoundedSum(**asdict(each)) for name, each in self.rounded.items()},
            lesion_definition=self.lesion_definition,
            presence={name: pb.Moments(**asdict(each)) for name, each in self.presence.items()},
            validation_revision=self.validation_revision,
            marked_sizes={name: pb.MarkedSizes(**asdict(each)) for name, each in self.marked_sizes.items()},
        )

    def check(self, metrics: Mapping[str, object]) -> None:
        """Check that the sums and histograms are few enough, have possible values, and belong to `metrics`.

        Raises:
            RefusedError: BAD_METRICS.
        """
        histograms = [*self.histograms.values(), *(each.histogram for each in self.marked_sizes.values())]
        cells = sum(len(each.positive.cells) + len(each.negative.cells) for each in histograms)
        classes = {*self.histograms, *self.noisy.classes, *self.marked_sizes}
        if len(classes) > MOST_SCORED_CLASSES or cells > MOST_CELLS:
            raise RefusedError(
                Reason.BAD_METRICS, f"histograms take {MOST_SCORED_CLASSES} classes and {MOST_CELLS} cells"
            )
        # Unlike a metric's name, that of a class may begin with a digit.
        if not all(is_metric_name(f"c{name}") for name in classes):
            raise RefusedError(Reason.BAD_METRICS, "a class with an invalid name")
        self._check_mistakes()
        if not {*self.moments, *self.gains} <= set(metrics):
            raise RefusedError(Reason.BAD_METRICS, "sums of a metric that is not reported")
        if len(self.noisy.means) > MOST_METRICS or not all(map(is_metric_name, self.noisy.means)):
            raise RefusedError(Reason.BAD_METRICS, "noisy sums of too many metrics, or of one with an invalid name")
        if len(self.subgroups) > MOST_SUBGROUP_COLUMNS * MOST_SUBGROUPS * MOST_SCORED_CLASSES:
            raise RefusedError(Reason.BAD_METRICS, "more subgroups than a plan can have")
        self._check_presence()
        try:
            self.check_values()
        except ValueError as error:
            raise RefusedError(Reason.BAD_METRICS, str(error)) from error

    def check_values(self) -> None:
        """Raise ValueError for values that no real scores could produce."""
        self.noisy.check()
        self._check_rounded()
        for subgroup in self.subgroups:
            subgroup.check()
        for moments in (*self.moments.values(), *self.gains.values(), *self.presence.values()):
            moments.check()
        for histogram in self.histograms.values():
            histogram.check()
        for sizes in self.marked_sizes.values():
            sizes.check()

    def _check_presence(self) -> None:
        if len(self.presence) > MOST_SUMS or not all(map(is_metric_name, self.presence)):
            raise RefusedError(Reason.BAD_METRICS, "sums of too many regions, or of one with an invalid name")

    def _check_rounded(self) -> None:
        if len(self.rounded) > _MAX_ROUNDED or not all(map(is_metric_name, self.rounded)):
            raise RefusedError(Reason.BAD_METRICS, "rounded sums of too many metrics, or of one with an invalid name")
        for rounded in self.rounded.values():
            rounded.check()

    def _check_mistakes(self) -> None:
        called = [mistake.called for each in self.histograms.values() for mistake in each.mistakes]
        if len(called) > MOST_MISTAKES or not set(called) <= set(self.histograms):
            raise RefusedError(Reason.BAD_METRICS, "a confusion matrix has too many cells, or an unknown class")


def _moments(message: pb.Moments) -> Moments:
    return Moments(message.patients, message.cases, message.sum, message.squares, message.cubes)


def _rounded(message: pb.RoundedSum) -> RoundedSum:
    return RoundedSum(message.patients, message.cases, message.sum, message.step)


def _subgroup(message: pb.SubgroupSums) -> SubgroupSums:
    def decisions(counts: pb.SubgroupSums.Decisions) -> Decisions:
        return Decisions(counts.patients, counts.cases, counts.correct)

    return SubgroupSums(
        message.column,
        message.value,
        message.name,
        moments=_moments(message.moments) if message.HasField("moments") else None,
        positive=decisions(message.positive) if message.HasField("positive") else None,
        negative=decisions(message.negative) if message.HasField("negative") else None,
        auc=message.auc if message.HasField("auc") else None,
        noisy=NoisySums(tuple(message.noisy.values), message.noisy.deviation) if message.HasField("noisy") else None,
    )


def _noisy(messages: Mapping[str, pb.NoisySums]) -> dict[str, NoisySums]:
    return {name: NoisySums(tuple(each.values), each.deviation) for name, each in sorted(messages.items())}


def _histogram(message: pb.Histogram) -> Histogram:
    auc = message.auc if message.HasField("auc") else None
    threshold = message.threshold if message.HasField("threshold") else None
    mistakes = tuple(Mistake(each.called, each.cases, each.patients) for each in message.mistakes)
    positive, negative = _group(message.positive), _group(message.negative)
    return Histogram(positive, negative, auc, threshold, message.is_most_probable, mistakes)


def _marked_sizes(message: pb.MarkedSizes) -> MarkedSizes:
    histogram = _histogram(message.histogram)
    return MarkedSizes(histogram, message.smallest, message.unmarked_positive, message.unmarked_negative)


def _group(message: pb.Histogram.Group) -> Group:
    cells = tuple(Cell(cell.cases, cell.patients, cell.sum, cell.squares) for cell in message.cells)
    return Group(cells, message.correct, message.design_effect or 1.0)
