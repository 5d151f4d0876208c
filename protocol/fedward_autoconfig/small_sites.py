"""Predict which scores a site's `minCases` lets leave, from the sizes of its splits and its statistics."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from statistics import NormalDist

from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.split_sizes import SplitSizes, split_sizes
from fedward_protocol.datasets.statistics import LabelStatistics, Statistics
from fedward_protocol.plan import Data, Target
from fedward_protocol.splits import Split

VERY_LIKELY = 0.9
"""The probability from which a plan relies on validation scores."""
_MAX_LACKING = 10_000_000


@dataclass(frozen=True, slots=True)
class SiteSize:
    """What is known about the size of one site's dataset.

    Attributes:
        patients: The number of its usable patients.
        min_cases: The `minCases` of its policy.
        statistics: Its statistics, which show how common each class and label is.
        counted: The sizes of the job's split, if it has been drawn from the data. Otherwise they are calculated.
        earlier: The `data` section of the job of `model.initial`, if the site keeps that job's split. The sizes are
            then only an estimate, because the dataset may have been smaller at that time.
        with_small_class: The counted splits in which a class has too few patients; None if that is not known.
    """

    patients: int
    min_cases: int
    statistics: Statistics | None = None
    counted: SplitSizes | None = None
    earlier: Data | None = None
    with_small_class: frozenset[str] | None = None

    @property
    def smallest_group(self) -> int:
        return max(self.min_cases, 1)

    def sizes(self, data: Data) -> SplitSizes:
        """Return the sizes of the splits if this site trains."""
        return self.counted or split_sizes(self.patients, self.earlier or data, self.min_cases)

    def knows_classes(self, data: Data) -> bool:
        """Return whether the sizes of the job's classes at this site are counted, or can be estimated."""
        if self.with_small_class is not None:
            return True
        statistics = self.statistics
        return statistics is not None and all(statistics.target(target.name) for target in data.targets or ())

    def count_lacking(self, split: Split, data: Data) -> int:
        """Return how many more patients the dataset needs before a drawn split has `min_cases` of them."""

        def suffices(added: int) -> bool:
            sizes = split_sizes(self.patients + added, data, self.min_cases)
            size: int = getattr(sizes, split)
            return min(size, sizes.training) >= self.smallest_group

        # The search begins with few patients, because a split can shrink once another one becomes large enough.
        most = 1
        while most < _MAX_LACKING and not suffices(most):
            most *= 2
        return bisect_left(range(most), True, key=suffices)


def chance_of_scores(site: SiteSize, split: Split, group: int, data: Data, *, has_noise: bool) -> float:
    """Return the probability that a site releases the job's main score of a split with `group` patients."""
    if group < site.smallest_group:
        return 0.0
    if has_noise:
        return 1.0  # The noise protects a rare class or label instead.
    if site.statistics is None or site.min_cases <= 1:
        return 1.0
    if not data.has_classes:
        return max(chances_of_regions(site, group, data).values(), default=1.0)
    if site.with_small_class is not None:
        return float(split not in site.with_small_class)
    # One small class withholds every mean, but an absent class does not.
    return max(1 - sum(risks_of_classes(site, group, data).values()), 0.0)


def risks_of_classes(site: SiteSize, group: int, data: Data) -> dict[tuple[str, str], float]:
    """Return by target and class the probability that some of `group` drawn patients, but too few, are in it."""
    risks: dict[tuple[str, str], float] = {}
    if site.statistics is None or site.min_cases <= 1:
        return risks
    for target in data.targets or ():
        for name, share in zip(
            target.classes or (), _class_shares(target, site.statistics, site.min_cases), strict=False
        ):
            fewer = partial(_chance_of_fewer, share=share, group=group, patients=site.patients)
            risks[target.name, name] = fewer(site.min_cases) - fewer(1)
    return risks


def leaves_undrawn(site: SiteSize, labels: Sequence[str]) -> bool:
    """Return whether a site is known not to draw one of these labels."""
    wanted = set(map(label_name, labels))
    shared = site.statistics.labels if site.statistics else ()
    return any(not each.drawn and label_name(each.name) in wanted for each in shared)


def chances_of_regions(site: SiteSize, group: int, data: Data) -> dict[str, float]:
    """Return for each of a site's regions the probability that `min_cases` of `group` drawn patients have it."""
    statistics = site.statistics
    if statistics is None or site.min_cases <= 1:
        return {}
    chances = {}
    for region, labels in (data.regions or {}).items():
        if share := _region_share(labels, statistics, site.min_cases):
            chances[region] = 1 - _chance_of_fewer(site.min_cases, share, group, site.patients)
    return chances


def chance_of_smallest_size(sites: Iterable[SiteSize], labels: Sequence[str], data: Data) -> float | None:
    """Return the probability that the marked sizes of validation patients with and without a region both leave.

    Return None if no site is known to have `min_cases` patients without the region of these `labels`.
    """
    has_healthy = False
    shares = []
    for site in sites:
        statistics = site.statistics
        if statistics is None or leaves_undrawn(site, labels):
            continue
        share = _region_share(labels, statistics, site.min_cases)
        has_healthy |= round((1 - share) * site.patients) >= site.smallest_group
        shares.append((site, share))
    return _chance_of_both(shares, data) if has_healthy else None


def chance_of_threshold(sites: Iterable[SiteSize], target: Target, data: Data, usual_share: float) -> float:
    """Return the probability that the validation scores of both classes of a target leave some site.

    A site that does not count the classes is assumed to have the `usual_share` of positive cases.
    """
    shares = []
    for site in sites:
        own = list(_class_shares(target, site.statistics, site.min_cases)) if site.statistics else []
        shares.append((site, own[1] if own else usual_share))
    return _chance_of_both(shares, data)


def _chance_of_both(shares: Iterable[tuple[SiteSize, float]], data: Data) -> float:
    """Return the probability that scores of ill and of healthy validation patients leave, given the ill's shares."""
    lacks_ill = 1.0
    lacks_healthy = 1.0
    for site, share in shares:
        fewest = site.smallest_group
        group = site.sizes(data).validation
        if group < fewest:
            continue
        # The scores leave if the ill and the healthy patients are each either enough or absent.
        fewer_ill = partial(_chance_of_fewer, share=share, group=group, patients=site.patients)
        of_both = max(fewer_ill(group - fewest + 1) - fewer_ill(fewest), 0.0)
        lacks_ill *= fewer_ill(group) - of_both
        lacks_healthy *= 1 - fewer_ill(1) - of_both
    return 1 - max(lacks_ill, lacks_healthy)


def _region_share(labels: Sequence[str], site: Statistics, min_cases: int) -> float:
    """Estimate the share of a site's patients who have any of these labels."""
    by_label = {label_name(each.name): _label_share(each, site, min_cases) for each in site.labels}
    return min(sum(by_label.get(label_name(label), 1.0) for label in labels), 1.0)


def _chance_of_fewer(limit: int, share: float, group: int, patients: int) -> float:
    """Return the probability that fewer than `limit` of a group have a trait that a `share` of all patients has.

    This is the normal approximation of the hypergeometric distribution, with a continuity correction.
    """
    mean = group * share
    variance = mean * (1 - share) * (patients - group) / max(patients - 1, 1)
    if variance <= 0:
        return float(round(mean) < limit)
    return NormalDist(mean, math.sqrt(variance)).cdf(limit - 0.5)


def _class_shares(target: Target, site: Statistics, min_cases: int) -> Iterator[float]:
    """Yield the estimated share of a site's patients in each of a target's classes."""
    shared = site.target(target.name)
    if shared is None:
        return
    shares = {class_name(each.name): (each.cases or 0) / max(site.cases, 1) for each in shared.classes}
    uncounted = max(1 - sum(shares.values()), 0.0)
    for name in map(class_name, target.classes or ()):
        if name in shares:
            yield shares[name] or uncounted
        else:
            # A site does not name a class of fewer than minCases patients.
            yield min(uncounted, _share_of_few(site, min_cases))


def _label_share(label: LabelStatistics, site: Statistics, min_cases: int) -> float:
    """Estimate the share of a site's patients who have a label."""
    if label.cases is not None:
        return label.cases / max(site.cases, 1)
    # A count is left out if few patients have the label, or few lack it. Only in the first case is its shape too.
    few = _share_of_few(site, min_cases)
    return few if label.kept_dice is None else 1 - few


def _share_of_few(site: Statistics, min_cases: int) -> float:
    """Return the share of a withheld group, assuming that its size is in the middle of the possible ones."""
    return min_cases / 2 / max(site.patients, min_cases)
