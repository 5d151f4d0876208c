"""Release exact test scores by subgroup, unless a sum or difference of these groups is below `minCases`.

The gateway computes them from the trainer's single cases. `noisy_scores` does so for a job with `evaluation.noise`.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable, Container, Iterator, Sequence
from pathlib import Path

import numpy as np

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.single_cases import Cases, Mask, Subgroup
from fedward_protocol.classifier import scored_classes
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.estimates.predictions import Floats, share_below
from fedward_protocol.scores.estimates.subgroups import Decisions, SubgroupSums
from fedward_protocol.scores.presence import PAIRED
from fedward_protocol.scores.region_metrics import of_regions
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

_ROUNDING = 1e-9

_log = logging.getLogger(__name__)


class ExactSubgroups:
    """Adds noise-free scores by subgroup to the test results that a site sends to the hub.

    They are left out if different ones were already sent for the same plan. If one patient's subgroup had been
    corrected in between, the difference between the two versions would reveal that patient. For the same reason,
    the jobs of an approved study release them only for the same groups of patients.
    """

    def __init__(self, state: Path) -> None:
        self._folder = state / "subgroups"

    def add(
        self,
        leaving: pb.Evaluation,
        cases: pb.SingleCases,
        allowance: Allowance,
        plan: Plan,
        keeps_groups_of_study: Callable[[Cases, Allowance], bool] | None = None,
    ) -> None:
        """Compute the scores by subgroup from the scores of single `cases`, and add them to `leaving`.

        `leaving` holds the site's test results that are about to be sent to the hub.

        Raises:
            RefusedError: BAD_METRICS.
        """
        sums = tuple(_subgroup_sums(Cases(cases), Summaries.read(leaving.summaries), allowance, plan))
        if not sums:
            return
        if keeps_groups_of_study and not keeps_groups_of_study(Cases(cases), allowance):
            _log.warning(
                "dropped the subgroups of a test, because their patients may differ from those of the study's "
                "approved job; to release them in later jobs, approve this job with --study"
            )
            return
        message = Summaries(subgroups=sums).message()
        digest = hashlib.sha256(message.SerializeToString(deterministic=True)).hexdigest()
        record = self._folder / plan.digest().hex()
        if not record.exists():
            write_file(record, digest)
        if record.read_text() == digest:
            leaving.summaries.MergeFrom(message)
        else:
            _log.warning("dropped the subgroups of a test, because they differ from those that have left")


def _subgroup_sums(cases: Cases, totals: Summaries, allowance: Allowance, plan: Plan) -> Iterator[SubgroupSums]:
    """Yield the sums of scores for each subgroup that may be sent to the hub.

    A score whose total for the whole site is withheld gets no subgroups, because they would add up to that total.
    """
    groups = list(cases.subgroups(allowance.subgroups))
    classes = scored_classes(plan.data.targets or ())
    for target in sorted({scored.target for scored in classes}):
        names = [scored.key for scored in classes if scored.target == target]
        has_totals = all(totals.histograms.get(name, Histogram()) != Histogram() for name in names)
        if has_totals:
            yield from _classification_sums(cases, groups, names, allowance.min_cases)

    # Under minCases these have no totals, and the mixed Dice is the only score of a subgroup.
    for name in filter(totals.presence.__contains__, PAIRED):
        yield from _metric_sums(cases, _with_members(groups, [cases.scored(name)]), name)

    task = plan.model.built_in_task
    if classes or task is None or task.default_metric not in totals.moments:
        return
    metric = task.default_metric
    regions = of_regions(metric, plan)
    groups = _releasable_by_labels(cases, groups, metric, regions, allowance.min_cases)
    # The counts cover all scored patients, but false positives add nothing to the sums. So both must be safe.
    for covered in (cases.scored, cases.described):
        known = _sums_through_regions(cases, regions, totals.moments, covered)
        groups = _releasable(cases, groups, [covered(metric)], allowance.min_cases, known)
    yield from _metric_sums(cases, groups, metric)


def _releasable_by_labels(
    cases: Cases, groups: Sequence[Subgroup], metric: str, regions: Sequence[str], min_cases: int
) -> list[Subgroup]:
    """Return the groups of a segmentation that may leave whichever healthy patients have a false positive.

    If the predictions decided which groups are withheld, the hub's figures over the remaining sites would be biased.
    This way they can remove a group only if the scored cases differ in their regions.
    """
    if min_cases <= 1:
        return _with_members(groups, [cases.scored(metric)])
    labelled = cases.described(metric)
    # The weights depend on the predictions, so only their sign is used: whether a case counts in a sum at all.
    region_sums = _sums_through_regions(cases, regions, regions, cases.described)
    known = [np.sign(weights) for weights in region_sums]
    candidates = _releasable(cases, _with_members(groups, [labelled]), [labelled], min_cases, known)

    released = []
    columns = [np.ones(len(labelled))]
    for group in candidates:
        membership = np.column_stack([*columns, group.members])
        # A combination of sums that cancels all labelled patients must not leave any healthy ones.
        if np.linalg.matrix_rank(membership[labelled]) == np.linalg.matrix_rank(membership):
            columns.append(group.members.astype(np.float64))
            released.append(group)
    return released


def _with_members(groups: Sequence[Subgroup], totals: Sequence[Mask]) -> list[Subgroup]:
    """Return the groups that have a case in at least one of the totals."""
    return [group for group in groups if any(group.members[total].any() for total in totals)]


def _sums_through_regions(
    cases: Cases, metrics: Sequence[str], leaving: Container[str], covered: Callable[[str], Mask]
) -> list[Floats]:
    """Return the weighted sums of case scores that the hub can derive from the site's totals for single regions.

    Each is given as one weight for each case. `metrics` are the regions' metrics, and `leaving` those that are sent. A
    case's overall score is the mean over the regions that it has. So the totals of some regions add up to a weighted
    sum of overall scores, if their cases have no other region. `covered` gives the cases that count in a region.
    """
    regions_of_case = np.sum([cases.scored(name) for name in metrics], axis=0, dtype=np.float64)
    sums = []
    for names, members in _connected_regions(metrics, covered):
        # If one region's total is withheld, the hub cannot complete the overall scores of these cases.
        if members.any() and all(name in leaving for name in names):
            sums.append(np.where(members, regions_of_case, 0.0))
    return sums


def _connected_regions(metrics: Sequence[str], covered: Callable[[str], Mask]) -> list[tuple[set[str], Mask]]:
    """Group the regions that share cases, directly or through other regions. Return each group's metrics and cases."""
    components: list[tuple[set[str], Mask]] = []
    for metric in metrics:
        region_cases = covered(metric)
        joined_names = {metric}
        joined_members = region_cases
        separate = []
        for names, members in components:
            if members[region_cases].any():
                joined_names |= names
                joined_members = joined_members | members
            else:
                separate.append((names, members))
        components = [*separate, (joined_names, joined_members)]
    return components


def _metric_sums(cases: Cases, groups: Sequence[Subgroup], name: str) -> Iterator[SubgroupSums]:
    scores = cases.column(cases.message.metrics, name)
    for group in groups:
        members = group.members & np.isfinite(scores)
        moments = summarise(scores[members].tolist(), cases.patients[members].tolist())
        yield SubgroupSums(group.column, group.value, name, moments=moments)


def _classification_sums(
    cases: Cases, groups: Sequence[Subgroup], names: Sequence[str], min_cases: int
) -> Iterator[SubgroupSums]:
    """Yield the results by subgroup for the classes `names` of one target, for the subgroups that may be sent.

    A subgroup is sent for all these classes or for none, because the others would reveal a withheld class.
    """
    labels = {name: cases.column(cases.message.labels, name) for name in names}
    # The site sends one total for the positive cases of each class, and one for the negative ones.
    totals = []
    for class_labels in labels.values():
        totals += [class_labels == 1, class_labels == 0]
    releasable = _releasable(cases, _with_members(groups, totals), totals, min_cases)
    for name in names:
        ranks = cases.column(cases.message.ranks, name)
        is_correct = cases.column(cases.message.decisions, name) == labels[name]
        for group in releasable:
            positive = group.members & (labels[name] == 1)
            negative = group.members & (labels[name] == 0)
            auc = None
            if positive.any() and negative.any():
                auc = float(share_below(ranks[positive], ranks[negative]).mean())
            yield SubgroupSums(
                group.column,
                group.value,
                name,
                positive=_decisions(cases, positive, is_correct),
                negative=_decisions(cases, negative, is_correct),
                auc=auc,
            )


def _decisions(cases: Cases, members: Mask, is_correct: Mask) -> Decisions:
    patients = len(np.unique(cases.patients[members]))
    correct = int(is_correct[members].sum())
    return Decisions(patients, int(members.sum()), correct)


def _releasable(
    cases: Cases, groups: Sequence[Subgroup], totals: Sequence[Mask], min_cases: int, known: Sequence[Floats] = ()
) -> list[Subgroup]:
    """Return the groups that may leave, skipping each that could isolate a few patients together with earlier ones.

    Args:
        cases: the test cases.
        groups: the subgroups of all columns.
        totals: the cases of each sum that leaves for the whole site, such as the positive ones.
        min_cases: the fewest patients that a released number may describe.
        known: each case's weight in further sums that the hub can compute.
    """
    # `min_cases` counts patients, so each patient is represented by their first case.
    patients_of_totals = []
    for total in totals:
        _, first = np.unique(cases.patients[total], return_index=True)
        patients_of_totals.append(np.flatnonzero(total)[first])

    sums = [np.ones(len(cases.patients)), *known]  # the first is the site's total
    released = []
    for group in groups:
        membership = np.column_stack([*sums, group.members])
        if any(_may_isolate(membership[patients], min_cases) for patients in patients_of_totals):
            continue
        sums.append(group.members.astype(np.float64))
        released.append(group)
    return released


def _may_isolate(membership: Floats, min_cases: int) -> bool:
    """Return whether a linear combination of the sums that a site sends might describe fewer than `min_cases` patients.

    The test tries to divide the patients into `min_cases` disjoint sets, such that the rows of `membership` in each set
    span all its rows. A combination that cancels for every patient of one such set cancels for everyone, so any other
    combination includes a patient from each set. With a single sum the test is exact. With several it may return True
    needlessly, but never returns False wrongly.

    Args:
        membership: (patients, sums); a patient's weight in a sum.
        min_cases: the fewest patients that a released number may describe.
    """
    if not len(membership):
        return False
    # Patients with the same row are interchangeable, so only their number matters.
    rows, patients_left = np.unique(membership, axis=0, return_counts=True)
    rank = np.linalg.matrix_rank(rows)
    spanning_sets = 0
    while is_small_group(max(spanning_sets, 1), min_cases):
        # Common rows come first, which saves the rare ones for the sets that need them.
        commonest_first = np.argsort(-patients_left, kind="stable")
        available = commonest_first[: np.count_nonzero(patients_left)]
        chosen = available[_independent_rows(rows[available])]
        if len(chosen) < rank:
            return True
        patients_left[chosen] -= 1
        spanning_sets += 1
    return False


def _independent_rows(rows: Floats) -> list[int]:
    """Return the positions of the rows that are no combination of earlier ones (Gram-Schmidt)."""
    chosen: list[int] = []
    while True:
        nonzero = np.flatnonzero(np.linalg.norm(rows, axis=1) > _ROUNDING)
        if not len(nonzero):
            return chosen
        first = int(nonzero[0])
        chosen.append(first)
        direction = rows[first] / np.linalg.norm(rows[first])
        rows = rows - np.outer(rows @ direction, direction)
