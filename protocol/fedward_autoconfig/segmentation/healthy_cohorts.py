"""Refuse a training without any finding, and warn if a single site without findings can harm the model."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from fedward_autoconfig.segmentation.resolution import trained_labels, trained_names
from fedward_autoconfig.spec.draft import show_names
from fedward_protocol.advice import Advice
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import Data, Plan

LabelCounts = Mapping[str, int | None]
"""How many cases of a site have each label that it draws; None where the site withholds that number."""
_ENOUGH_ROUNDS = 20
"""Beside a healthy site, the built-in segmentation lost up to 0.16 of its Dice in 6 rounds, and under 0.02 in 20."""


def lack_of_findings(sites: Collection[str], statistics: Mapping[str, Statistics], data: Data) -> str:
    """Return why these training sites have nothing to learn from; "" if one of them may have a region of the job.

    A count that a site withholds is unknown, and so are those of a site without statistics.
    """
    if data.targets or data.is_unlabelled or data.format == "files":
        return ""  # such a job does not learn from these masks
    if not all(site in statistics for site in sites):
        return ""
    labels = [label for site in sites for label in trained_labels(data.regions, statistics[site])]
    labels = [label for label in labels if label.name != "ignore"]
    if not labels or any(label.cases != 0 for label in labels):
        return ""
    names = show_names(dict.fromkeys(label.name for label in labels))
    return (
        f"no case at {show_names(sites)} has {names}, so there is nothing to learn; add a training site with "
        "findings, or check that the masks are the right files"
    )


def label_counts(site: Statistics) -> LabelCounts:
    """Return the counts that a site's statistics give."""
    return {label.name: label.cases for label in site.labels if label.drawn}


def may_drift(plan: Plan) -> bool:
    """Return whether a job averages models that are trained on masks, by its own code or in few rounds."""
    if plan.data.targets or plan.data.is_unlabelled:
        return False
    if plan.model.is_built_in and plan.rounds.count >= _ENOUGH_ROUNDS:
        return False
    return plan.rounds.count > 0 and len(plan.training_sites) > 1


def drift_warnings(plan: Plan, counts: Mapping[str, LabelCounts]) -> Iterator[Advice]:
    """Yield a warning if a job that may drift trains at a site whose masks show nothing.

    Such a site's local steps lead to a model that marks nothing, and the average with it can lose half of its Dice.
    """
    if not may_drift(plan):
        return
    healthy = [site for site in plan.training_sites if _shows_nothing(counts.get(site, {}), plan.data)]
    if not healthy:
        return
    names = show_names(healthy)
    if len(healthy) == len(plan.training_sites):
        yield Advice(f"no mask at {names} has a finding", "add a training site with findings, or check the masks")
        return
    yield Advice(
        f"the model may miss findings, because no mask at {names} has one, and training there pulls the average "
        "towards marking nothing",
        f"train for more rounds with fewer local steps, or only test at {names} with evaluation.externalSites",
    )


def _shows_nothing(counts: LabelCounts, data: Data) -> bool:
    trained = trained_names(data.regions, set(counts)) - {"ignore"}
    return bool(trained) and all(counts[name] == 0 for name in trained)
