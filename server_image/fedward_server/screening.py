"""Measure the length and direction of single updates, refuse absurd ones, and name sites with unusual ones.

This finds faults, not attacks: a site reports its own cases and steps. Of a masked update only a rounded length is
known, which is enough to refuse an absurd one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from statistics import median

import numpy as np

from fedward_protocol.encodings.updates import unshared_tensors
from fedward_protocol.normalisation import weight_names
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import UPDATE_REFUSED
from fedward_protocol.secure_aggregation import stands_out
from fedward_protocol.tensors import Layout, Values
from fedward_server.events import Measure, UpdateArrived, UpdateReady

Screened = UpdateArrived | UpdateReady

ABSURD = 100.0
"""An update is left out if its norm is over this many times the expected one, and also exceeds the model's norm."""
LONG = 10.0
"""An update counts as unusually long if its norm is over this many times the one that the other updates suggest."""
LEAST_AGREEMENT = 0.2
"""An update can count as opposed only if the mean cosine similarity among the other updates is above this."""
OPPOSITION = 0.75
"""An update counts as opposed if its mean cosine with the others is below minus this factor times that among them."""
LEAST_PROGRESS = 0.2
"""No update counts as opposed if the norm of the mean update is below this share of the updates' mean norm.

Training has then converged, and sound updates cancel each other too.
"""
ROUNDS_IN_A_ROW = 5
"""A site is reported after its updates were unusually long, opposed or clipped in this many rounds in a row."""
_SAMPLED_VALUES = 1 << 19
"""The most values of all updates together from which directions are estimated."""


def trained_tensors(model: Layout, plan: Plan) -> frozenset[str]:
    """Return the names of the weights that sites train and share, by which their updates are compared."""
    return weight_names(model) - unshared_tensors(model, plan.model)


# ---------------------------------------------------------------- lengths


def screen(
    updates: Sequence[Screened], conducts: Mapping[str, Conduct], plan: Plan, model_norm: Callable[[], float]
) -> dict[str, Measure]:
    """Return by site the L2 norm of its update and the expected norm, and mark vastly larger updates as refused.

    Args:
        updates: the round's updates, in any order. Those without a norm, such as masked ones, are missing from the
            result.
        conducts: each site's history of updates, from which its usual norm is taken.
        plan: the job's plan.
        model_norm: returns the norm of the round's model. It is called only if an update is suspect.
    """
    growth = {each.site: conducts.get(each.site, Conduct()).growth(each.norm or 0.0) for each in updates}
    measures = {}
    for update in updates:
        if update.norm is None:
            continue
        expected = _expected_norms(update, _peers(update, updates, growth))
        typical = median(expected) if expected else 0.0
        # The site's own usual update counts too, because the fault may be that the others' are too short.
        conduct = conducts.get(update.site, Conduct())
        reference = max(typical or conduct.last_expected_norm, conduct.last_norm)
        # A gateway clips an update before it adds noise, so that length is the hospital's choice.
        has_noise = update.release is not None and update.release.epsilon > 0
        is_refused = not has_noise and update.norm > ABSURD * reference > 0
        if is_refused:
            whole = model_norm()
            exceeds_model = update.exceeds_model if isinstance(update, UpdateReady) else update.norm > whole
            # With a model of zeros and only one other update, either update could be the faulty one.
            is_refused = exceeds_model and (whole > 0 or len(expected) > 1)
        measures[update.site] = Measure(norm=update.norm, expected_norm=typical or None, is_refused=is_refused)
    left = len(updates) - sum(each.is_refused for each in measures.values())
    if left < plan.aggregation.fewest_updates:  # a robust rule needs them all, and withstands the absurd ones
        return {site: _kept(each) for site, each in measures.items()}
    return measures


def refuse_masked(
    ready: Sequence[UpdateReady], conducts: Mapping[str, Conduct], plan: Plan, model_norm: float
) -> dict[str, Measure]:
    """Return the sites whose masked updates are absurdly long, by the lengths that their gateways have reported."""
    measures = screen(ready, conducts, plan, lambda: model_norm)
    contributing = [measure.norm for measure in measures.values() if not measure.is_refused]
    refused = {}
    for site in sorted(measures, key=lambda site: measures[site].norm):
        measure = measures[site]
        if measure.is_refused and stands_out(measure.norm, contributing):
            refused[site] = measure
        else:
            contributing.append(measure.norm)
    return dict(sorted(refused.items()))


def _kept(measure: Measure) -> Measure:
    is_tolerated = measure.is_refused and measure.expected_norm is not None
    return measure.model_copy(update={"is_refused": False, "is_tolerated": is_tolerated})


def _peers(update: Screened, updates: Sequence[Screened], growth: Mapping[str, float]) -> list[Screened]:
    """Return the other sites' updates with which `update` is compared.

    A site with a filter that this update lacks is not comparable, because filters can shorten an update by any factor.
    Updates that have leapt are left out while another has kept its length, or two faulty sites would excuse each other.
    If none has kept its length, the training itself has changed, as it does after a warm-up.
    """
    filters = _filters_of(update)
    comparable = [other for other in updates if _filters_of(other) <= filters]
    if any(1 / LONG <= growth[each.site] <= LONG for each in comparable):
        comparable = [each for each in comparable if growth[each.site] <= LONG]
    return [other for other in comparable if other.site != update.site]


def _expected_norms(update: Screened, peers: Sequence[Screened]) -> list[float]:
    """Return the norm that `update` would be expected to have, once from each peer's update.

    More steps make an update longer, and so do fewer cases, whose noise averages out less.
    """
    return [
        other.norm * max(1.0, work_ratio(update, other), other.samples / max(update.samples, 1))
        for other in peers
        if other.norm
    ]


def work_ratio(update: Screened, other: Screened) -> float:
    """Return how many times as many steps lie behind `update` as behind `other`, or else as many cases."""
    if update.steps and other.steps:
        return update.steps / other.steps
    return update.samples / max(other.samples, 1)


def _filters_of(update: Screened) -> frozenset[str]:
    return frozenset(update.release.filters if update.release else ())


# ---------------------------------------------------------------- directions


class Directions:
    """Estimates the cosines between updates from evenly spaced values, so that memory does not grow.

    Args:
        model: the layout of the updates.
        tensors: the tensors to compare.
        sites: the sites, in the order in which `take` receives their blocks.
    """

    def __init__(self, model: Layout, tensors: Collection[str], sites: Sequence[str]) -> None:
        self._tensors = tensors
        self._sites = sites
        size = sum(spec.size for spec in model.specs if spec.name in tensors)
        self._stride = max(1, math.ceil(size * len(sites) / _SAMPLED_VALUES))
        while math.gcd(self._stride, 30) > 1:  # or it would hit the same place of every kernel
            self._stride += 1
        self._sample = np.zeros((len(sites), math.ceil(size / self._stride)), np.float32)
        self._seen = 0

    def take(self, name: str, rows: Sequence[Values]) -> None:
        """Store a sample of the next block of the tensor `name`. `rows` holds that block of each site's update."""
        if name not in self._tensors:
            return
        first = -self._seen % self._stride
        column = (self._seen + first) // self._stride
        for sample, row in zip(self._sample, rows, strict=True):
            taken = row[first :: self._stride]
            sample[column : column + taken.size] = taken
        self._seen += rows[0].size

    def add_to(self, measures: Mapping[str, Measure], shares: Mapping[str, float]) -> dict[str, Measure]:
        """Return `measures` with each update's mean cosine to the others, and whether it points against them.

        `shares` are the sites' weights in the aggregate. Updates that are all zeros get no cosine.
        """
        norms = np.sqrt(np.einsum("ij,ij->i", self._sample, self._sample, dtype=np.float64))
        moved = [each for each in zip(self._sites, self._sample, norms, strict=True) if each[2] > 0]
        count = len(moved)
        if count < 2:
            return dict(measures)
        total = sum(row / norm for _, row, norm in moved)
        cosine_sums = {site: float(np.einsum("i,i->", row / norm, total)) - 1 for site, row, norm in moved}
        all_pairs = sum(cosine_sums.values())
        mean = sum(row * np.float64(shares[site]) for site, row, _ in moved)
        mean_length = sum(shares[site] * norm for site, _, norm in moved)
        has_progress = math.sqrt(np.einsum("i,i->", mean, mean)) > LEAST_PROGRESS * mean_length
        found = dict(measures)
        for site in measures.keys() & cosine_sums.keys():
            other_pairs = (count - 1) * (count - 2)
            agreement = (all_pairs - 2 * cosine_sums[site]) / other_pairs if other_pairs else None
            cosine = cosine_sums[site] / (count - 1)
            is_opposed = agreement is not None and agreement > LEAST_AGREEMENT and cosine < -OPPOSITION * agreement
            direction = {"cosine": cosine, "others_cosine": agreement, "is_opposed": is_opposed and has_progress}
            found[site] = measures[site].model_copy(update=direction)
        return found


# ---------------------------------------------------------------- verdicts


class Code(StrEnum):
    """What is unusual about a site's updates, the gravest first."""

    REFUSED = UPDATE_REFUSED
    OPPOSED = "UpdatesOpposed"
    LONG = "UpdatesLong"
    CLIPPED = "UpdatesClipped"


_REMEDIES = {
    Code.REFUSED: "Ask the hospital to check its trainer's log, its scans' intensities and its GPU.",
    Code.OPPOSED: "Ask the hospital to check its labels and its trainer. Very different data can also cause this.",
    Code.LONG: "Ask the hospital to check its scans' intensities and its filters, or aggregate with NormClippedMean.",
    Code.CLIPPED: "Ask the hospital to raise maxNorm or to remove normClip from its requiredFilters, or use shorter "
    "rounds. Its gateway logs what share of each update is kept.",
}


@dataclass(frozen=True, slots=True)
class UpdateFinding:
    """A finding about a site's updates: what was unusual, in how many rounds, and the last such norm and cosines."""

    code: Code
    rounds: int
    last_round: int
    last: Measure

    @property
    def statement(self) -> str:
        last = self.last
        when = f"round {self.last_round}"
        if self.rounds > 1:
            when = f"{self.rounds} rounds, most recently {when}"
        if self.code is Code.CLIPPED:
            return (
                f"The hospital's normClip shortened its update to the length {last.clipped_to:.3g} in at least {when}."
            )
        if self.code is Code.OPPOSED:
            cosines = f"cosine {last.cosine:.2f} with theirs, {last.others_cosine:.2f} among theirs"
            return f"The site's update pointed against the other sites' in {when} ({cosines})."
        lengths = f"length {last.norm:.3g}" + (f", expected {last.expected_norm:.3g}" if last.expected_norm else "")
        if self.code is Code.LONG:
            return f"The site's update was far longer than the other sites' in {when} ({lengths})."
        return f"The site's update was absurdly long and was left out of the model in {when} ({lengths})."

    @property
    def remedy(self) -> str:
        return _REMEDIES[self.code]


@dataclass(frozen=True, slots=True)
class _Tally:
    verdict: UpdateFinding
    in_a_row: int
    is_named: bool


@dataclass(frozen=True, slots=True)
class Conduct:
    """A site's history of unusual updates: how often they were refused, opposed, far too long, or clipped.

    Attributes:
        last_norm: the length of its last update that was neither refused nor long; 0 before the first.
        last_expected_norm: the length that the other sites' updates last suggested for it; 0 if unknown.
    """

    last_norm: float = 0.0
    tallies: tuple[_Tally, ...] = ()
    last_expected_norm: float = 0.0

    def growth(self, norm: float) -> float:
        """Return by what factor `norm` exceeds what earlier rounds suggest for the site; 0 without such rounds."""
        earlier = max(self.last_norm, self.last_expected_norm)
        return norm / earlier if earlier else 0.0

    @property
    def verdicts(self) -> list[UpdateFinding]:
        """The findings to report, the gravest first. Once reported, a finding stays for the whole job.

        One absurd update is enough. The other findings must occur in several rounds in a row.
        """
        return [tally.verdict for tally in self.tallies if tally.is_named]

    def after(self, round_number: int, measure: Measure, plan: Plan) -> Conduct:
        """Return this history extended by one more update of the site, whose norm and cosines are in `measure`."""
        codes = _codes_of(measure, plan)
        if measure.is_refused or measure.is_tolerated:
            last_norm = self.last_norm
        elif Code.LONG in codes:
            # A site that diverges must not raise its own limit. One that differs from the start gets some room.
            last_norm = self.last_norm or measure.norm / LONG
        else:
            last_norm = measure.norm
        tallies = tuple(self._count(round_number, measure, codes))
        return Conduct(last_norm, tallies, measure.expected_norm or self.last_expected_norm)

    def _count(self, round_number: int, measure: Measure, codes: Collection[Code]) -> Iterator[_Tally]:
        before = {tally.verdict.code: tally for tally in self.tallies}
        for code in Code:
            tally = before.get(code)
            if code in codes:
                tally = tally or _Tally(UpdateFinding(code, 0, round_number, measure), 0, is_named=False)
                in_a_row = tally.in_a_row + 1
                is_absurd = code is Code.REFUSED or (code is Code.LONG and measure.is_tolerated)
                is_named = tally.is_named or is_absurd or in_a_row >= ROUNDS_IN_A_ROW
                yield _Tally(UpdateFinding(code, tally.verdict.rounds + 1, round_number, measure), in_a_row, is_named)
            elif tally is not None:
                yield replace(tally, in_a_row=0)


def _codes_of(measure: Measure, plan: Plan) -> set[Code]:
    if measure.is_refused:
        return {Code.REFUSED}
    codes = set()
    if measure.expected_norm and measure.norm > LONG * measure.expected_norm:
        codes.add(Code.LONG)
    # In an exact fit, sites send how their gradients differ from the pooled one, and these differences cancel.
    if measure.is_opposed and not plan.training.penalties:
        codes.add(Code.OPPOSED)
    if measure.clipped_to:
        codes.add(Code.CLIPPED)
    return codes
