"""The vector in which the training sites add their tests under masks, and the total that the hub reads from it.

The plan alone gives the layout, so that a site's vector does not show which scores the site has. Each figure takes a
few numbers, and one more that counts the sites which have withheld it.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from enum import StrEnum
from typing import Any, NamedTuple

import numpy as np

from fedward_protocol import classifier
from fedward_protocol.datasets.patient_counts import CountsBySplit, characteristics_of
from fedward_protocol.plan import Plan
from fedward_protocol.scores import marked_sizes
from fedward_protocol.scores.clinical import LESION_DEFINITION, clinical_names
from fedward_protocol.scores.estimates import ranges
from fedward_protocol.scores.estimates.histograms import Cell, Group, Histogram, Mistake, RangedGroup
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.estimates.subgroups import Decisions, SubgroupSums
from fedward_protocol.scores.marked_sizes import ANY_SIZE, MarkedSizes
from fedward_protocol.scores.presence import DICE_PRESENT, FALSE_ALARMS, GAIN, presence_names
from fedward_protocol.scores.region_metrics import AUXILIARY, metric_names, without_channel
from fedward_protocol.scores.sized_regions import of_patients, sized_regions
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.secure_sum.masks import Words
from fedward_protocol.splits import USED_SPLITS, Split
from fedward_protocol.wire import federation_pb2 as pb

WORD = np.dtype("<u8")
WHOLE_TEST = ""
"""The scope of the figures that belong to no single target or region."""

_FRACTION = 2.0**48
_MAX_MAGNITUDE = 2.0**54
"""A number takes a word for its whole part and one for its fraction. Both leave room for the sum of 256 sites."""
_OF_A_GROUP = 3
"""The numbers of a histogram's group besides its ranges: patients, right decisions, and cases times design effect."""
_MOMENTS = len(astuple(Moments()))
_OF_A_SUBGROUP = 2 * len(astuple(Decisions())) + 2


class Kind(StrEnum):
    """What a figure is. Except for `PATIENTS`, the values are fields of `Summaries`."""

    MOMENTS = "moments"
    PRESENCE = "presence"
    GAINS = "gains"
    HISTOGRAMS = "histograms"
    MARKED_SIZES = "marked_sizes"
    SUBGROUPS = "subgroups"
    PATIENTS = "patients"


@dataclass(frozen=True, slots=True)
class Figure:
    """The numbers that a site adds, or withholds, together.

    Attributes:
        name: Its metric, class or region. Numbers of patients have the name of their split.
        scope: The target or region that it describes, which some sites may not label.
        column: The column of a subgroup, or the target by whose classes the patients are counted.
        value: The subgroup.
        others: The further classes of a histogram's row in the confusion matrix.
        rows: The rows of `PatientCounts` that it has. Without any, it is the number of all patients.
    """

    kind: Kind
    name: str
    size: int
    scope: str = WHOLE_TEST
    column: str = ""
    value: str = ""
    others: tuple[str, ...] = ()
    rows: range = range(0)

    @property
    def is_gain(self) -> bool:
        return self.kind is Kind.GAINS or (self.kind is Kind.PRESENCE and self.name.startswith(GAIN))

    @property
    def title(self) -> str:
        return " ".join(filter(None, (self.kind, self.name, self.column, self.value)))


Numbers = Mapping[Figure, Sequence[float]]
"""The numbers of each figure that a site has."""


class Summand(NamedTuple):
    """What a site adds to the sum: the numbers of some figures, and a mark for each that it has withheld."""

    numbers: Numbers
    withheld: frozenset[Figure]


@dataclass(frozen=True, slots=True)
class SumLayout:
    """The figures of a job's summed test, in the order in which its vector has them.

    `lesion_definition` is that of a segmentation's lesion-wise scores, and otherwise 0.
    """

    figures: tuple[Figure, ...]
    lesion_definition: int = 0

    @property
    def nbytes(self) -> int:
        return 2 * WORD.itemsize * sum(figure.size + 1 for figure in self.figures)

    def numbers_of(self, summaries: Summaries, patients: CountsBySplit) -> Numbers:
        """Return the numbers of each figure that a site's test has."""
        subgroups = {(each.column, each.value, each.name): each for each in summaries.subgroups}
        found = {}
        for figure in self.figures:
            if figure.kind is Kind.PATIENTS:
                numbers = _patient_numbers(figure, patients)
            elif figure.kind is Kind.SUBGROUPS:
                numbers = _subgroup_numbers(figure, subgroups.get((figure.column, figure.value, figure.name)))
            else:
                numbers = _score_numbers(figure, getattr(summaries, figure.kind).get(figure.name))
            if any(numbers) or (numbers and figure.kind is Kind.PATIENTS):
                found[figure] = numbers
        return found

    def encode(self, summand: Summand) -> Words:
        """Return a site's vector."""
        numbers: list[float] = []
        for figure in self.figures:
            numbers += summand.numbers.get(figure, [0] * figure.size)
            numbers.append(figure in summand.withheld)
        clipped = np.clip(np.array(numbers, np.float64), -_MAX_MAGNITUDE, _MAX_MAGNITUDE)
        whole = np.floor(clipped)
        return np.concatenate([whole, np.rint((clipped - whole) * _FRACTION)]).astype("<i8").view(WORD)

    def decode(self, words: Words, thresholds: Mapping[str, float]) -> pb.TestTotal:
        """Return the total of the sites' vectors. They have counted their decisions at the hub's `thresholds`.

        A figure that a site has withheld is left out, except for a subgroup's.

        Raises:
            ValueError: no real tests could give these numbers.
        """
        whole, fractions = words.view("<i8").reshape(2, -1)
        remaining = iter((whole + fractions / _FRACTION).tolist())
        total = pb.TestTotal()
        scores: dict[str, Any] = defaultdict(dict)
        subgroups = []
        for figure in self.figures:
            numbers = [next(remaining) for _ in range(figure.size)]
            if sites := round(next(remaining)):
                total.withheld.add(
                    kind=figure.kind, name=figure.name, column=figure.column, value=figure.value, sites=sites
                )
            if figure.kind is Kind.SUBGROUPS and any(numbers):
                subgroups.append(_read_subgroup(figure, numbers))
            elif figure.kind is Kind.PATIENTS and not sites:
                _read_patients(figure, numbers, total.patients[figure.name])
            elif any(numbers) and not sites:
                scores[figure.kind][figure.name] = _read_score(figure, numbers, thresholds)

        summaries = Summaries(subgroups=tuple(subgroups), lesion_definition=self.lesion_definition, **scores)
        summaries.check_values()
        total.summaries.CopyFrom(summaries.message())
        return total

    def has_counted_at(self, summaries: Summaries, thresholds: Mapping[str, float]) -> bool:
        """Return whether a site's decisions and lesions are counted by the rules that `decode` states for the total."""
        for figure in self.figures:
            if figure.kind is Kind.HISTOGRAMS and figure.name in summaries.histograms:
                if summaries.histograms[figure.name].threshold != _threshold_of(figure, thresholds):
                    return False
            elif figure.kind is Kind.MARKED_SIZES and figure.name in summaries.marked_sizes:
                if summaries.marked_sizes[figure.name].smallest != thresholds.get(figure.name, ANY_SIZE):
                    return False
        return summaries.lesion_definition in (0, self.lesion_definition)


def layout_of_sum(plan: Plan) -> SumLayout:
    """Return the layout of a job's summed test."""
    if plan.data.has_classes:
        return SumLayout((*_of_classifier(plan), *_of_patients(plan)))
    return SumLayout((*_of_segmentation(plan), *_of_patients(plan)), LESION_DEFINITION)


def summaries_of(total: pb.TestTotal) -> Summaries:
    """Return the scores of a total, whose histograms know only the range in which each case lies."""

    def ranged(histogram: Histogram) -> Histogram:
        positive, negative = (RangedGroup.of(group) for group in (histogram.positive, histogram.negative))
        return replace(histogram, positive=positive, negative=negative)

    summaries = Summaries.read(total.summaries)
    histograms = {name: ranged(each) for name, each in summaries.histograms.items()}
    sizes = {name: replace(each, histogram=ranged(each.histogram)) for name, each in summaries.marked_sizes.items()}
    return replace(summaries, histograms=histograms, marked_sizes=sizes)


def terms_of_release(total: pb.TestTotal) -> pb.TestTerms:
    """Return what the members need to know of a total, so that their own scores do not locate its few patients."""
    terms = pb.TestTerms(members=total.members)
    summaries = Summaries.read(total.summaries)
    for name, histogram in summaries.histograms.items():
        terms.positive[name] = histogram.positive.patients
        terms.negative[name] = histogram.negative.patients
    for name, sums in summaries.presence.items():
        if name.startswith(DICE_PRESENT):
            lacking = summaries.presence.get(name.replace(DICE_PRESENT, FALSE_ALARMS, 1), Moments()).patients
            if Split.TEST in total.patients:
                # A patient can have scans with and without a region.
                lacking = min(lacking, max(0, total.patients[Split.TEST].patients - sums.patients))
            terms.positive[name] = sums.patients
            terms.negative[name] = lacking
    return terms


def _of_classifier(plan: Plan) -> Iterator[Figure]:
    targets = plan.data.targets or ()
    yield from _of_metrics(plan, dict.fromkeys(classifier.METRICS, WHOLE_TEST))
    classes = classifier.scored_classes(targets)
    for each in classes:
        scope = targets[each.target].name
        others = tuple(other.key for other in classes if other.target == each.target and other != each)
        yield Figure(Kind.HISTOGRAMS, each.key, 2 * (_OF_A_GROUP + ranges.RANGES) + len(others), scope, others=others)
        yield from _of_subgroups(plan, each.key, _OF_A_SUBGROUP, scope)


def _of_segmentation(plan: Plan) -> Iterator[Figure]:
    regions = plan.data.region_names
    channels = plan.data.modalities
    names = [*metric_names(regions, sys.maxsize, with_surface_dice=True), *clinical_names(regions), *AUXILIARY]
    names += [without_channel(channel, channels) for channel in channels]

    def scope_of(name: str) -> str:
        return max((region for region in regions if name.endswith(f"_{region}")), key=len, default=WHOLE_TEST)

    yield from _of_metrics(plan, {name: scope_of(name) for name in names})
    for name in presence_names(regions):
        if plan.evaluation.train_alone or not name.startswith(GAIN):
            yield Figure(Kind.PRESENCE, name, _MOMENTS, scope_of(name))
    for name in sized_regions(plan):
        scope = next((region for region in regions if name in (region, of_patients(region))), WHOLE_TEST)
        yield Figure(Kind.MARKED_SIZES, name, 2 * (_OF_A_GROUP + marked_sizes.STEPS), scope)
    yield from _of_subgroups(plan, "dice", _MOMENTS, WHOLE_TEST)


def _of_metrics(plan: Plan, scopes: Mapping[str, str]) -> Iterator[Figure]:
    for name, scope in scopes.items():
        yield Figure(Kind.MOMENTS, name, _MOMENTS, scope)
        if plan.evaluation.train_alone:
            yield Figure(Kind.GAINS, name, _MOMENTS, scope)


def _of_subgroups(plan: Plan, name: str, size: int, scope: str) -> Iterator[Figure]:
    for column, values in sorted((plan.evaluation.subgroups or {}).items()):
        for value in values:
            yield Figure(Kind.SUBGROUPS, name, size, scope, column, value)


def _of_patients(plan: Plan) -> Iterator[Figure]:
    for split in USED_SPLITS:
        yield Figure(Kind.PATIENTS, split.value, 1)
    # Only the test is counted by class. The datasets' statistics and the validations leave site by site, so the total
    # of another split could be subtracted from them.
    for each in characteristics_of(plan):
        if each.is_class:
            scope = each.name if plan.data.has_classes else WHOLE_TEST
            yield Figure(Kind.PATIENTS, Split.TEST.value, len(each.rows), scope, each.name, rows=each.rows)


def _patient_numbers(figure: Figure, patients: CountsBySplit) -> Sequence[float]:
    counts = patients.get(Split(figure.name))
    if counts is None or not counts.by_row.keys() >= set(figure.rows):
        return ()
    return [counts.by_row[row] for row in figure.rows] or [counts.patients]


def _read_patients(figure: Figure, numbers: Sequence[float], counts: pb.PatientCounts) -> None:
    if figure.rows:
        counts.by_row.update(zip(figure.rows, map(round, numbers), strict=True))
    else:
        counts.patients = round(numbers[0])


def _subgroup_numbers(figure: Figure, sums: SubgroupSums | None) -> Sequence[float]:
    if sums is None:
        return ()
    if figure.size == _MOMENTS:
        return astuple(sums.moments or Moments())
    positive = sums.positive or Decisions()
    negative = sums.negative or Decisions()
    pairs = positive.cases * negative.cases
    return [*astuple(positive), *astuple(negative), pairs, pairs * (sums.auc or 0)]


def _read_subgroup(figure: Figure, numbers: Sequence[float]) -> SubgroupSums:
    empty = SubgroupSums(figure.column, figure.value, figure.name)
    if figure.size == _MOMENTS:
        return replace(empty, moments=_read_moments(numbers))
    *counts, pairs, ordered_pairs = numbers
    positive, negative = (Decisions(*map(round, half)) for half in _halves(counts))
    return replace(empty, positive=positive, negative=negative, auc=min(1.0, ordered_pairs / pairs) if pairs else None)


def _score_numbers(figure: Figure, score: Moments | Histogram | MarkedSizes | None) -> Sequence[float]:
    match score:
        case Moments():
            return astuple(score)
        case Histogram():
            called = {mistake.called: mistake.cases for mistake in score.mistakes}
            return [*_group_numbers(score, ranges.cases_by_range), *(called.get(other, 0) for other in figure.others)]
        case MarkedSizes():
            return _group_numbers(score.for_estimates(), marked_sizes.cases_by_step)
        case None:
            return ()


def _read_score(
    figure: Figure, numbers: Sequence[float], thresholds: Mapping[str, float]
) -> Moments | Histogram | MarkedSizes:
    if figure.kind is Kind.MARKED_SIZES:
        return MarkedSizes(_read_groups(numbers, marked_sizes.cells_of_steps), thresholds.get(figure.name, ANY_SIZE))
    if figure.kind is not Kind.HISTOGRAMS:
        return _read_moments(numbers)
    end = len(numbers) - len(figure.others)
    called = zip(figure.others, map(round, numbers[end:]), strict=True)
    threshold = _threshold_of(figure, thresholds)
    return replace(
        _read_groups(numbers[:end], ranges.cells_of_ranges),
        threshold=threshold,
        is_most_probable=threshold is None,
        mistakes=tuple(Mistake(other, cases) for other, cases in called if cases),
    )


def _threshold_of(figure: Figure, thresholds: Mapping[str, float]) -> float | None:
    """Return the probability from which a class is predicted. Only a binary target has one."""
    return None if figure.others else thresholds.get(figure.name)


def _read_moments(numbers: Sequence[float]) -> Moments:
    patients, cases, *sums = numbers
    return Moments(round(patients), round(cases), *sums)


def _group_numbers(histogram: Histogram, count: Callable[[Group], list[int]]) -> list[float]:
    numbers: list[float] = []
    for group in (histogram.positive, histogram.negative):
        numbers += [group.patients, group.correct, group.cases * group.design_effect, *count(group)]
    return numbers


def _read_groups(numbers: Sequence[float], cells_of: Callable[[Sequence[int]], list[Cell]]) -> Histogram:
    groups = []
    for patients, correct, weighted_cases, *counts in _halves(numbers):
        # Only the patients' total is known, and only that is used. So they fill the cells in order.
        left = round(patients)
        cells = []
        for cell in cells_of([round(count) for count in counts]):
            cells.append(replace(cell, patients=min(left, cell.cases)))
            left -= cells[-1].patients
        design_effect = weighted_cases / sum(counts) if cells else 1.0
        groups.append(Group(tuple(cells), round(correct), round(design_effect, 9)))
    positive, negative = groups
    return Histogram(positive, negative)


def _halves(numbers: Sequence[float]) -> tuple[Sequence[float], Sequence[float]]:
    middle = len(numbers) // 2
    return numbers[:middle], numbers[middle:]
