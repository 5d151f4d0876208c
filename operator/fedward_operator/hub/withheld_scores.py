"""Say before a job starts which sites can train, and whose `minCases` will keep their scores at the hospital."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property

from fedward_autoconfig.small_sites import (
    VERY_LIKELY,
    SiteSize,
    chance_of_scores,
    chance_of_smallest_size,
    chances_of_regions,
    leaves_undrawn,
    risks_of_classes,
)
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator.api.typed_dicts import SiteOutlookDict
from fedward_operator.hub.summing import Unsummed, remedies_for
from fedward_protocol.classifier import threshold_from_share
from fedward_protocol.datasets.split_sizes import SplitSizes
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Plan, secure_quorum
from fedward_protocol.plan.rounds import FEWEST_SUMMANDS
from fedward_protocol.scores.sized_regions import regions_with_smallest_size
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

_CERTAIN = 0.999
_LIKELY = 0.5
_MAX_REGIONS = 3
_FEW_OF_A_CLASS = "too few of a class"
_ASSUMPTION = (
    "This forecast cannot see a split that a dataset declares, or that a hospital keeps from an approved study or an "
    "earlier job. Where there is one, the answers are unknown."
)


@dataclass(frozen=True, slots=True)
class Answer:
    """Whether a site trains on a split, or releases its scores.

    Attributes:
        verdict: "yes", "probably", "unlikely", "no" or "unknown"; "-" if the job does not use the split at this site.
        cause: What the site lacks. It has no count of a class, because everyone who can read the job sees it.
        rare_regions: The regions whose scores may well be missing among the released ones.
    """

    verdict: str
    cause: str = ""
    rare_regions: tuple[str, ...] = ()

    @property
    def is_negative(self) -> bool:
        return self.verdict in ("no", "unlikely")

    def __str__(self) -> str:
        if self.rare_regions:
            return f"{self.verdict}, perhaps without {listed(self.rare_regions, _MAX_REGIONS)}"
        return f"{self.verdict}: {self.cause}" if self.cause else self.verdict


_UNUSED = Answer("-")


class Outlook:
    """What each site can contribute to a job of a built-in task, given its size and its `minCases`.

    Args:
        plan: The job. A researcher's program gets no answers, because it can split and score as it likes.
        sites: What is known about the sites. The answers for any other site are "unknown".
        unsummed: Why the plan does not add the tests in a secure sum, for the remedies.
    """

    def __init__(self, plan: Plan, sites: Mapping[str, SiteSize], unsummed: Collection[Unsummed] = ()) -> None:
        self._plan = plan
        self._unsummed = unsummed
        self._sites = sites
        self._is_limited = plan.model.is_built_in and any(site.min_cases > 1 for site in sites.values())

    def rows(self) -> list[SiteOutlookDict]:
        """Return the table of sites; it is empty if no site is known to have a `minCases`."""
        if not self._is_limited:
            return []
        rows = []
        for name in self._plan.sites:
            row = SiteOutlookDict(
                site=name,
                training=str(self.answer(name, Split.TRAINING)),
                validation=str(self.answer(name, Split.VALIDATION)),
                test=str(self.answer(name, Split.TEST)),
            )
            if missing := self._describe_missing(name):
                row["missing"] = missing
            if name in self._sites and self._sites[name].counted is None:
                row["caveat"] = _ASSUMPTION
            rows.append(row)
        return rows

    def warnings(self) -> list[Finding]:
        """Return the warnings about sites that cannot train or will withhold scores, the gravest first."""
        if not self._is_limited:
            return []
        return [
            *self._warn_of_training(),
            *self._warn_of_scores(Split.TEST),
            *self._warn_of_scores(Split.VALIDATION),
            *self._warn_of_smallest_sizes(),
        ]

    def missed_quorum(self) -> Finding | None:
        """Return cause and remedy if the sites that are too small to train leave the job without its quorum."""
        plan = self._plan
        unable = self._negative(Split.TRAINING) if self._is_limited else {}
        able = len(plan.training_sites) - len(unable)
        if not unable or able >= plan.rounds.quorum:
            return None
        fewest = secure_quorum(able) if plan.aggregation.is_secure else plan.aggregation.fewest_updates
        if able >= fewest:
            remedy = f"remove {listed(unable)} from the job, and keep rounds.quorum at {able} or below"
        elif plan.aggregation.is_secure and able:
            remedy = f"replace {listed(unable)} with larger sites, or train without them and without secure aggregation"
        else:
            remedy = f"replace {listed(unable)} with larger sites, because this job needs at least {fewest}"
        statement = f"the job cannot reach its quorum of {plan.rounds.quorum}, because {self._cannot_train(unable)}"
        return doubt(statement, self._remedy_for_training(unable, remedy))

    def sizes(self, name: str) -> SplitSizes:
        """Return the sizes of the splits at a known site."""
        site = self._sites[name]
        return SplitSizes(0, 0, site.patients) if self._plan.is_external(name) else site.sizes(self._plan.data)

    def answer(self, name: str, split: Split) -> Answer:
        """Return whether a site can train, or whether the scores of its validation or test can leave."""
        if not self._uses(name, split):
            return _UNUSED
        site = self._sites.get(name)
        if site is None:
            return Answer("unknown")
        size: int = getattr(self.sizes(name), split)
        if self._is_too_small(name, split):
            if site.earlier:
                return Answer("unlikely", "keeps its earlier split")
            return Answer("no", self._describe_lack(name, split))
        if split == Split.TRAINING:
            return Answer("probably" if site.earlier else "yes")
        if split == Split.TEST and self.is_summed(name):
            rare = [region for region in self._rare_regions(site, size) if not self._is_summed_region(region)]
            return Answer("probably" if site.earlier else "yes", rare_regions=tuple(rare))
        return self._answer_by_labels(site, split, size)

    def is_summed(self, name: str) -> bool:
        """Return whether a site is expected to add its test in a secure sum, which needs no class or label."""
        return name in self._summands and len(self._summands) >= secure_quorum(len(self._plan.training_sites))

    @cached_property
    def _summands(self) -> frozenset[str]:
        """The sites that are not known to be too small for the plan's sum of the tests."""
        sites = self._plan.training_sites if self._plan.sums_tests else ()
        return frozenset(name for name in sites if not (name in self._sites and self._is_too_small(name, Split.TEST)))

    def _is_summed_region(self, region: str) -> bool:
        """Return whether enough sites draw a region, so that they add its small groups too."""
        labels = (self._plan.data.regions or {})[region]
        without = [name for name in self._summands if name in self._sites and leaves_undrawn(self._sites[name], labels)]
        return len(self._summands) - len(without) >= FEWEST_SUMMANDS

    def _is_too_small(self, name: str, split: Split) -> bool:
        site = self._sites[name]
        sizes = self.sizes(name)
        takes_part = self._plan.is_external(name) or sizes.training >= site.smallest_group
        return getattr(sizes, split) < site.smallest_group or not takes_part

    def _rare_regions(self, site: SiteSize, size: int) -> tuple[str, ...]:
        return tuple(
            name for name, chance in chances_of_regions(site, size, self._plan.data).items() if chance < _LIKELY
        )

    def _describe_missing(self, name: str) -> str:
        """Return the figures of a test outside the sum that depend on the model's errors, or never leave."""
        plan = self._plan
        has_min_cases = name in self._sites and self._sites[name].min_cases > 1
        if not has_min_cases or name not in plan.test_sites or plan.evaluation.noise is not None:
            return ""
        if self.is_summed(name) or self._is_too_small(name, Split.TEST):
            return ""
        if plan.data.has_classes:
            figures = "the AUC of a rare class, the means over all classes, and the rare cells of the confusion matrix"
        else:
            figures = "the scores of the patients with and without a structure, and the exact counts of lesions"
        if plan.is_external(name):
            return f"An external site's test is never added in a secure sum, so it can lack {figures}."
        remedy = self._advise_summing()
        return f"Without a secure sum, the pooled test can lack {figures}." + (
            f" To get them, {remedy}." * bool(remedy)
        )

    def _advise_summing(self) -> str:
        """Return what brings a secure sum of the tests; empty if there is one, or if this kind of job has none."""
        if not self._plan.sums_tests:
            return ", and ".join(remedies_for(self._unsummed))
        needed = secure_quorum(len(self._plan.training_sites))
        if len(self._summands) < needed:
            return f"test at least minCases patients at {needed} training sites"
        return ""

    def _uses(self, name: str, split: Split) -> bool:
        if split == Split.TEST:
            return name in self._plan.test_sites
        if self._plan.is_external(name):
            return False
        if split == Split.TRAINING or self._plan.data.validation_fraction:
            return True
        return name in self._sites and self.sizes(name).validation > 0  # the dataset declares them

    def _describe_lack(self, name: str, split: Split) -> str:
        site = self._sites[name]
        if self._plan.is_external(name):
            return describe_lack(site.smallest_group - site.patients)
        data = self._plan.data
        drawn = SiteSize(site.patients, site.min_cases).sizes(data)
        if site.sizes(data) == drawn:
            # Whether that many suffice for a classifier depends on their classes.
            is_lower_bound = self._needs_classes(split)
            return describe_lack(site.count_lacking(split, data), is_lower_bound=is_lower_bound)
        # The split does not follow from the fractions, so further patients may not reach the group that lacks them.
        sizes = site.sizes(data)
        if sizes.training < site.smallest_group:
            split = Split.TRAINING
        elif self._needs_classes(split) and data.fits_split and not getattr(sizes, split):
            return _FEW_OF_A_CLASS
        return f"its {split} split {describe_lack(site.smallest_group - getattr(sizes, split))}"

    def _needs_classes(self, split: Split) -> bool:
        """Return whether a classifier holds out a group only if its classes are large enough."""
        data = self._plan.data
        return data.has_classes and (split == Split.VALIDATION or (split == Split.TEST and not data.small_test))

    def _answer_by_labels(self, site: SiteSize, split: Split, size: int) -> Answer:
        data = self._plan.data
        has_noise = self._plan.evaluation.noise is not None
        needs_classes = data.has_classes and site.min_cases > 1 and not has_noise
        if needs_classes and not site.knows_classes(data):
            return Answer("unknown", "depends on its classes")
        if needs_classes and split in (site.with_small_class or ()):
            return Answer("no", _FEW_OF_A_CLASS)
        chance = chance_of_scores(site, split, size, data, has_noise=has_noise)
        if chance < _LIKELY:
            return Answer("unlikely", _FEW_OF_A_CLASS if data.has_classes else "too few with a label")
        rare = () if has_noise else self._rare_regions(site, size)
        is_certain = chance >= _CERTAIN and site.earlier is None
        return Answer("yes" if is_certain else "probably", rare_regions=rare)

    def _answers(self, split: Split) -> dict[str, Answer]:
        return {name: self.answer(name, split) for name in self._plan.sites if self._uses(name, split)}

    def _negative(self, split: Split) -> dict[str, Answer]:
        return {name: answer for name, answer in self._answers(split).items() if answer.is_negative}

    def _warn_of_training(self) -> Iterator[Finding]:
        if missed := self.missed_quorum():
            yield missed
        elif unable := self._negative(Split.TRAINING):
            statement = f"{self._cannot_train(unable)}, so only the other sites take part"
            yield doubt(statement, self._remedy_for_training(unable, f"remove {listed(unable)} from the job"))

    def _cannot_train(self, unable: Mapping[str, Answer]) -> str:
        return f"{_with_causes(unable)} cannot train under minCases{self._proviso(unable)}"

    def _remedy_for_training(self, unable: Mapping[str, Answer], otherwise: str) -> str:
        if any(self._sites[name].patients < self._sites[name].min_cases for name in unable):
            return otherwise
        return f"{self._advise_fitting()}hold out fewer patients, or {otherwise}"

    def _warn_of_scores(self, split: Split) -> Iterator[Finding]:
        answers = self._answers(split)
        silent = self._negative(split)
        if silent and len(silent) == len(answers):
            statement = (
                f"no site is expected to release {split} scores under minCases{self._proviso(silent)}, so "
                f"{self._consequence(split)}: {_with_causes(silent)}"
            )
            yield doubt(statement, self._remedy_for_scores(split, silent))
            return
        losses = [f"{_with_causes(silent)} will probably withhold the {split} scores"] if silent else []
        sites_by_regions = defaultdict(list)
        for name, answer in answers.items():
            if answer.rare_regions:
                sites_by_regions[answer.rare_regions].append(name)
        for regions, names in sites_by_regions.items():
            losses.append(f"{listed(names)} may withhold the {split} scores of {listed(regions)}")
        affected = {name: answer for name, answer in answers.items() if answer.is_negative or answer.rare_regions}
        if affected:
            statement = f"under minCases, {', and '.join(losses)}{self._proviso(affected)}"
            are_others_unknown = all(answer.is_negative or answer.verdict == "unknown" for answer in answers.values())
            if split == Split.TEST:
                statement += self._describe_partial_figures(affected)
            if are_others_unknown:
                statement += f". If the other sites withhold theirs too, {self._consequence(split)}"
            yield doubt(statement, f"if you need those scores, {self._remedy_for_scores(split, affected)}")

    def _describe_partial_figures(self, affected: Mapping[str, Answer]) -> str:
        """Return a sentence on the pooled figures that will lack tested patients, because their sites withhold them."""
        data = self._plan.data
        tested = {name: self.sizes(name).test for name in affected if not self._plan.is_external(name)}
        tested = {name: size for name, size in tested.items() if size}
        if not tested:
            return ""
        if any(self._is_too_small(name, Split.TEST) for name in tested):
            return ". No pooled test figure will then cover all tested patients"
        if data.has_classes:
            risks = [risks_of_classes(self._sites[name], size, data) for name, size in tested.items()]
            classes = {name: None for each in risks for (_, name), risk in each.items() if risk >= _LIKELY}
            figures = "accuracy and mean AUC" + (f", and the AUC of {listed(classes)}," if classes else "")
        elif any(affected[name].is_negative for name in tested):
            figures = "scores"
        else:
            regions = {region: None for name in tested for region in affected[name].rare_regions}
            figures = f"scores of {listed(regions)}"
        return f". The pooled test's {figures} will then lack these sites"

    def _warn_of_smallest_sizes(self) -> Iterator[Finding]:
        plan = self._plan
        if not plan.rounds.count or plan.evaluation.noise is not None:
            return
        sites = [site for name, site in self._sites.items() if name in plan.training_sites]
        doubtful = []
        for region, labels in (plan.data.regions or {}).items():
            if region not in regions_with_smallest_size(plan) or region in (plan.data.smallest_sizes or ()):
                continue
            chance = chance_of_smallest_size(sites, labels, plan.data)
            if chance is not None and chance < VERY_LIKELY:
                doubtful.append(region)
        if doubtful:
            statement = (
                f"minCases may withhold the scores of the ill or of the healthy validation patients, so the model may "
                f"get no smallest size for {listed(doubtful, _MAX_REGIONS)}, and any mark then makes a scan positive"
            )
            yield doubt(statement, "if you need an answer for each scan, set data.smallestSizes")

    def _consequence(self, split: Split) -> str:
        plan = self._plan
        if split == Split.TEST or not plan.rounds.count:
            return f"the job ends without a {split} result"
        final = "the final model is that of the last round"
        if len(plan.training.penalties or ()) > 1:
            final = "the final model has the middle one of training.penalties"
        untuned = []
        for target in plan.data.targets or ():
            may_be_binary = target.classes is None or len(target.classes) == 2
            if may_be_binary and target.threshold is None and threshold_from_share(plan.data, target) is None:
                untuned.append(target.name)
        if untuned:
            return f"{final}, and has no tuned threshold, but 0.5, for {listed(untuned)}"
        return final

    def _remedy_for_scores(self, split: Split, affected: Mapping[str, Answer]) -> str:
        if all(map(self._plan.is_external, affected)):
            return "ask for more patients"
        if all(self._sites[name].earlier for name in affected):
            return f"train without model.initial and with a larger {split} split, or add a site"
        if split == Split.VALIDATION:
            return "raise data.validationFraction"
        enlarge = "lower data.fold.count" if self._plan.data.fold else "raise data.testFraction"
        remedy = f"{enlarge}, or test all patients of a site with evaluation.externalSites"
        # A sum brings a site's small groups, but no test that is too small as a whole.
        gains_from_sum = any(not (self._plan.is_external(name) or self._is_too_small(name, split)) for name in affected)
        if gains_from_sum and (summing := self._advise_summing()):
            return f"{summing}, so that the tests are added in a secure sum; or {remedy}"
        return remedy

    def _advise_fitting(self) -> str:
        data = self._plan.data
        if data.fit_split or data.fold or self._plan.model.initial:
            return ""
        return "set data.fitSplit, "

    def _proviso(self, affected: Mapping[str, Answer]) -> str:
        """Return the condition of a warning that rests on the job's fractions, and not on a counted split."""
        if all(self._sites[name].counted or self._plan.is_external(name) for name in affected):
            return ""
        return " unless a site has its own or an earlier split"


def describe_lack(patients: int, *, is_lower_bound: bool = False) -> str:
    """Return "lacks 2 patients", or "lacks at least 2 patients"."""
    lacks = "lacks at least" if is_lower_bound else "lacks"
    return f"{lacks} 1 patient" if patients == 1 else f"{lacks} {patients:,} patients"


def shared_sizes(statistics: Mapping[str, Statistics], min_cases: Mapping[str, int]) -> dict[str, SiteSize]:
    """Return what the hub knows about the size of each site that shares its statistics."""
    return {name: SiteSize(each.patients, min_cases.get(name, 0), each) for name, each in statistics.items()}


def with_earlier_splits(sizes: Mapping[str, SiteSize], earlier: EarlierModel | None) -> dict[str, SiteSize]:
    """Mark the sites whose patients keep the split that they had for `model.initial`."""
    marked = dict(sizes)
    if earlier:
        for name in sizes.keys() & earlier.plan.training_sites:
            marked[name] = replace(sizes[name], earlier=earlier.plan.data)
    return marked


def _with_causes(answers: Mapping[str, Answer]) -> str:
    return listed(f"{name} ({answer.cause})" for name, answer in answers.items())
