"""Round a site's own AUCs or Dice scores, which are all that it sends beside the secure sum of the tests.

They must not show how many of the site's patients have a class or region. Otherwise the total minus these numbers would
be another site's few patients. A missing score must not show whether the site has a few such patients or none.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_protocol.classifier import scored_classes
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.intervals import Estimate
from fedward_protocol.scores.estimates.means import FEWEST_PATIENTS, UNLIMITED, Moments, mean_interval
from fedward_protocol.scores.estimates.mistakes import by_target
from fedward_protocol.scores.estimates.roc import newcombe_limits
from fedward_protocol.scores.estimates.rounding import MAIN_DIGITS
from fedward_protocol.scores.presence import ALL_REGIONS, DICE_PRESENT, has_scores_by_presence, name_of
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

_FEWEST_PAIRS = 10**MAIN_DIGITS
"""With fewer pairs of a positive and a negative case, some rounded AUCs are impossible, which shows their number."""


def main_scores(
    given: Summaries, patients: int, total: pb.TestTerms, allowance: Allowance, plan: Plan
) -> list[pb.MainScore]:
    """Return the main scores of a trainer's test, which has this number of patients.

    `total` has the numbers of patients in the total; none if the sum was lost.
    """
    min_cases = max(allowance.min_cases, 1)
    if not allowance.has_gains:
        given = replace(given, gains={})
    if plan.data.has_classes:
        return list(_of_classifier(given, patients, total, min_cases, plan))
    return list(_of_segmentation(given, patients, total, min_cases, plan))


def _of_classifier(
    given: Summaries, patients: int, total: pb.TestTerms, min_cases: int, plan: Plan
) -> Iterator[pb.MainScore]:
    classes = scored_classes(plan.data.targets or ())
    known = {each.key: given.histograms[each.key] for each in classes if each.key in given.histograms}
    aucs: dict[str, Estimate] = {}
    for histograms in by_target(known, plan.data.targets):
        aucs |= _aucs_of_target(histograms, patients, min_cases)
    for counts in (total.positive, total.negative):
        aucs = {
            name: auc for name, auc in aucs.items() if not _may_be_few_everywhere(counts.get(name), total, min_cases)
        }
    for name, auc in aucs.items():
        yield _rounded(AUC, name, auc)
    if len(aucs) == len(classes) and AUC in given.gains:
        yield _rounded(AUC, "", _mean(given.gains[AUC], UNLIMITED), is_gain=True)


def _aucs_of_target(
    histograms: Mapping[str, Histogram], patients: int, min_cases: int
) -> Iterator[tuple[str, Estimate]]:
    """Yield the AUC of each class that has enough positive and negative patients, with a cautious interval."""
    smaller = {name: min(each.positive.patients, each.negative.patients) for name, each in histograms.items()}
    patients = min(patients, *(each.positive.patients + each.negative.patients for each in histograms.values()))
    # Each AUC shows that its class has a least number of patients. Together these leave room for one more class, or
    # they would be the true numbers. The only AUC of a binary target stands for two classes.
    room = patients // min_cases - 1
    large = sorted((name for name in smaller if smaller[name] >= min_cases), key=smaller.__getitem__, reverse=True)
    large = large[:room] if room >= 2 else []
    for name in sorted(large):
        auc = histograms[name].auc
        if auc is None:
            continue
        # An interval shows the numbers behind it, so they are known only to a factor of two.
        fewest = min_cases
        while 2 * fewest <= min(smaller[name], patients / (max(len(large), 2) + 1)):
            fewest *= 2
        step = 1 if min_cases * (patients - min_cases) >= _FEWEST_PAIRS else 2
        auc = step * round(auc / step, MAIN_DIGITS)
        limits = newcombe_limits(auc, fewest, patients - fewest) if fewest >= FEWEST_PATIENTS else ()
        yield name, Estimate(auc, *limits)


def _of_segmentation(
    given: Summaries, patients: int, total: pb.TestTerms, min_cases: int, plan: Plan
) -> Iterator[pb.MainScore]:
    regions = plan.data.region_names
    # Only the labels decide whom the Dice of the drawn regions covers.
    metric, sums = (DICE_PRESENT, given.presence) if has_scores_by_presence(regions) else ("dice", given.moments)

    def may_leave(region: str) -> bool:
        name = name_of(metric, region)
        if sums.get(name, Moments()).patients < min_cases:
            return False
        if metric == DICE_PRESENT and not total.members:
            return False  # the sum was lost, and a repeated job can still open it
        # The total already shows that at least this many of the site's patients have the region.
        known = patients - total.negative.get(name, patients)
        if known >= min_cases or metric != DICE_PRESENT:
            return True
        # If that is a few, a missing score would show that there are no more. The score of a small test would show
        # that hardly any of its patients lack the region, and so where the others are.
        is_rare = _may_be_few_everywhere(total.positive.get(name), total, min_cases)
        return known <= 0 and patients >= 3 * min_cases and not is_rare

    large = list(filter(may_leave, regions))
    # The mean of all regions, minus some of them, would describe the others.
    has_mean = len(large) in (0, len(regions)) and may_leave(ALL_REGIONS)
    for region in [ALL_REGIONS, *large] if has_mean else large:
        yield _rounded(metric, region, _mean(sums[name_of(metric, region)], (0.0, 1.0)))
        if gain := given.gains.get(name_of("dice", region)):
            yield _rounded("dice", region, _mean(gain, UNLIMITED), is_gain=True)


def _may_be_few_everywhere(patients: int | None, total: pb.TestTerms, min_cases: int) -> bool:
    """Return whether all members could lack a score. Of 12 patients, three such sites would have exactly four each."""
    return patients is not None and patients <= (min_cases - 1) * len(total.members)


def _mean(moments: Moments, limits: tuple[float, float]) -> Estimate:
    if moments.sum == moments.squares:
        return Estimate(moments.mean)  # Wilson's interval would show the number of patients
    return mean_interval(moments, limits)


def _rounded(metric: str, label: str, estimate: Estimate, *, is_gain: bool = False) -> pb.MainScore:
    score = pb.MainScore(metric=metric, label=label, is_gain=is_gain, value=round(estimate.value, MAIN_DIGITS))
    if estimate.low is not None and estimate.high is not None:
        score.low = round(estimate.low, MAIN_DIGITS)
        score.high = round(estimate.high, MAIN_DIGITS)
    return score
