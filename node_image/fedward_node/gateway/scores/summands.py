"""Decide what a site adds to the secure sum of the tests.

A total hides a site's small cells only among those of other sites. So before they mask, the members read a few totals
aside, which the hub does not get. From these they all draw the same conclusions:

- A target or region that fewer than three members label is added only as far as it could leave in the clear. So are
  the scores of all targets or regions together, which include it.
- The gains over training alone are added by all members or by none.
- Subgroups are added only as far as they could leave in the clear. The total minus the subgroups is then the whole test
  of each member that has a small class. So the first three members add no subgroups either, and hide it among theirs.
  If fewer than two of them have enough patients of every class, or in a segmentation, no member adds any.

The hub sees these conclusions. So they treat a class or region without patients like one with a few.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.single_cases import Cases
from fedward_protocol.datasets.patient_counts import CountsBySplit, PatientCounts
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan import Plan
from fedward_protocol.plan.rounds import FEWEST_SUMMANDS
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.presence import BY_PRESENCE, DICE_PRESENT, name_of
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.scores.summed_test import WHOLE_TEST, WORD, Figure, Kind, Summand, layout_of_sum
from fedward_protocol.secure_sum.masks import Words
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb

_LABELS = "labels"
_IS_SMALL = "has a small or empty group in"
_IS_LARGE = "has no small or empty group in"
_HAS_GAINS = ("has", "gains")


class Contribution:
    """A site's test, from which its summand follows once the other members are known.

    Args:
        received: The summaries of the trainer's test.
        clear: Those that could leave without the sum.
        patients: The trainer's numbers of patients.

    Attributes:
        marks: What the site states to the other members under masks, each as true or false.
        digest: Is equal if the site would add the same numbers again.
    """

    def __init__(
        self, received: pb.Summaries, clear: pb.Summaries, patients: CountsBySplit, allowance: Allowance, plan: Plan
    ) -> None:
        self.layout = layout_of_sum(plan)
        given = Summaries.read(received)
        small_gains = Summaries.read(pb.Summaries(gains=received.small_gains))
        small_gains.check(given.moments)
        given = replace(given, gains={**given.gains, **small_gains.gains}, subgroups=())
        self._whole = self.layout.numbers_of(given, _countable(patients, allowance))
        self._clear = self.layout.numbers_of(Summaries.read(clear), {})
        occupied = Cases(received.cases).subgroups(allowance.subgroups)
        self._empty_subgroups = {(group.column, group.value) for group in occupied if not group.members.any()}

        scores = [figure for figure in self._whole if figure.kind is not Kind.PATIENTS]
        main = [figure for figure in self.layout.figures if _is_main(figure)]
        lacking = {figure.scope for figure in main if figure not in self._clear or _lacks_a_side(figure, given)}
        labelled = {WHOLE_TEST, *(figure.scope for figure in scores)}
        # A small group also keeps other scores from leaving in the clear, which an empty one does not.
        if plan.data.has_classes and lacking & labelled:
            lacking.add(WHOLE_TEST)
        elif any(_is_rare(scope, given, allowance.min_cases) for scope in labelled - {WHOLE_TEST}):
            lacking |= labelled
        self.marks = {_HAS_GAINS: allowance.has_gains and any(figure.is_gain for figure in scores)}
        for scope in sorted({figure.scope for figure in self.layout.figures}):
            labels = scope in labelled
            self.marks[_LABELS, scope] = labels
            self.marks[_IS_SMALL, scope] = labels and scope in lacking
            # A segmentation's subgroups would show by their sizes which site has the few healthy patients.
            self.marks[_IS_LARGE, scope] = labels and scope not in lacking and plan.data.has_classes
        contents = (self._whole, self._clear, sorted(self._empty_subgroups), self.marks)
        self.digest = hashlib.sha256(repr(contents).encode()).hexdigest()

    def aside(self, site: str, members: Sequence[str]) -> Words:
        """Return the marks as the vector whose total only the members read. Their names are in order."""
        can_hide = site in members[:FEWEST_SUMMANDS]
        return np.array([is_set and (can_hide or mark != _IS_LARGE) for (mark, _), is_set in self.marks.items()], WORD)

    def summand(self, site: str, members: Sequence[str], aside: Words) -> Summand:
        """Return what the site adds, given the members in the order of their names, and the total of their marks."""
        sites_with = dict(zip(self.marks, aside.tolist(), strict=True))
        scopes = {figure.scope for figure in self.layout.figures}
        exposed = {scope for scope in scopes if 0 < sites_with[_LABELS, scope] < FEWEST_SUMMANDS}
        hidden = {scope for scope in exposed if self.marks[_IS_SMALL, scope]}
        if exposed and sites_with[_IS_SMALL, WHOLE_TEST]:
            # A score of all regions, minus those of the others, would describe the small group.
            hidden.add(WHOLE_TEST)
        numbers = {}
        withheld = set()
        for figure in self.layout.figures:
            own = self._whole.get(figure)
            is_due = own is not None or (figure.kind is Kind.PATIENTS and self.marks[_LABELS, figure.scope])
            is_size_of_split = figure.kind is Kind.PATIENTS and not figure.rows
            if figure.is_gain and sites_with[_HAS_GAINS] < len(members):
                # The other sites' gains count their patients, so the total would show this site's.
                own = None
            elif figure.scope in hidden and not is_size_of_split:
                own = None
                is_due = True
            elif figure.kind is Kind.SUBGROUPS:
                are_first_large = sites_with[_IS_LARGE, figure.scope] >= FEWEST_SUMMANDS - 1
                hiding = members[:FEWEST_SUMMANDS] if are_first_large else members
                is_small = self.marks[_IS_SMALL, figure.scope]
                must_hide = is_small or (site in hiding and sites_with[_IS_SMALL, figure.scope] > 0)
                own = None if must_hide else self._clear.get(figure)
                is_due = must_hide or self._has_patients_in(figure)
            elif exposed and figure.scope in (*exposed, WHOLE_TEST) and not is_size_of_split:
                own = self._clear.get(figure)
            if own is not None:
                numbers[figure] = own
            elif is_due:
                withheld.add(figure)
        return Summand(numbers, frozenset(withheld))

    def _has_patients_in(self, subgroup: Figure) -> bool:
        """Return whether a subgroup's figure would lack this site."""
        return self.marks[_LABELS, subgroup.scope] and (subgroup.column, subgroup.value) not in self._empty_subgroups


def _is_main(figure: Figure) -> bool:
    """Return whether a figure is a class's histogram or a Dice. A site withholds those only for a small group."""
    is_dice = figure.kind is Kind.MOMENTS and figure.name == name_of("dice", figure.scope)
    return is_dice or figure.kind is Kind.HISTOGRAMS


def _is_rare(region: str, given: Summaries, min_cases: int) -> bool:
    """Return whether a site draws a region, but has few or no patients with it."""
    is_drawn = any(name_of(metric, region) in given.presence for metric in BY_PRESENCE)
    return is_drawn and given.presence.get(name_of(DICE_PRESENT, region), Moments()).patients < max(min_cases, 1)


def _lacks_a_side(figure: Figure, given: Summaries) -> bool:
    """Return whether no patient of a site has a class, or all have it."""
    return figure.kind is Kind.HISTOGRAMS and given.histograms[figure.name].auc is None


def _countable(patients: CountsBySplit, allowance: Allowance) -> CountsBySplit:
    """Return the numbers of patients that may enter the sum."""
    if not allowance.counted:
        return {}
    counts = {Split.VALIDATION: PatientCounts(patients=0), **patients}
    if is_small_group(counts[Split.VALIDATION].patients, allowance.min_cases):
        # The other sites' validations have their sizes, and the datasets' statistics those of all splits together.
        return {split: each for split, each in counts.items() if split is Split.TEST}
    return counts
