"""Read the total of the training sites' tests as one part of the pooled test."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from fedward_cli.records import Mean, Score
from fedward_cli.records.patients import named_counts
from fedward_cli.records.site_evaluation import SiteEvaluation, site_names
from fedward_cli.records.summed_test import SummedTest
from fedward_protocol.datasets.patient_counts import read_counts
from fedward_protocol.plan import Plan
from fedward_protocol.scores.summed_test import Kind, summaries_of
from fedward_protocol.text import listed
from fedward_protocol.wire import federation_pb2 as pb

_SCORES = (Kind.MOMENTS, Kind.HISTOGRAMS, Kind.MARKED_SIZES)


def part_of_total(total: pb.TestTotal, tests: Mapping[str, pb.Evaluation]) -> SiteEvaluation:
    """Return the total as an evaluation. `tests` are the sites' own messages, which have their main scores."""
    summaries = summaries_of(total)
    return SiteEvaluation(
        {name: Mean(sum=sums.mean * sums.cases, count=sums.cases) for name, sums in summaries.moments.items()},
        summaries,
        members=tuple(total.members),
        withheld=frozenset(each.name for each in total.withheld if each.kind in _SCORES),
        absent_from_subgroups={
            (each.column, each.value, each.name): each.sites for each in total.withheld if each.kind == Kind.SUBGROUPS
        },
        main_scores={site: tuple(tests[site].main_scores) for site in total.members if site in tests},
    )


def record_of_sum(
    plan: Plan, total: pb.TestTotal | None, parts: Mapping[str, SiteEvaluation], decisions: Sequence[Score]
) -> SummedTest | None:
    """Return the sum's record in `result.json`, given all tests' parts; None if no site has summed its test."""
    sites = site_names(parts, [name for name, part in parts.items() if part.members or part.main_scores])
    if total is None:
        return SummedTest(sites=sites) if sites else None
    # Only the test has rows, and only those of classes.
    counts = named_counts(read_counts(total.patients, plan), plan)
    patients = tuple(each for each in counts if each.patients is not None)
    return SummedTest(sites=sites, members=tuple(total.members), patients=patients, decisions=tuple(decisions))


def gaps_of_sum(parts: Mapping[str, SiteEvaluation]) -> Iterator[str]:
    """Yield a sentence for each reason why the secure sum gives less than the whole test."""
    if alone := [name for name, part in parts.items() if part.main_scores and not part.members]:
        yield (
            f"the test has only rounded main scores of {listed(alone)}: a member was lost while the secure sum of the "
            "tests was opened, or another job has summed the test of this model on these patients"
        )
    if withheld := sorted(name for part in parts.values() for name in part.withheld):
        yield (
            f"the secure sum of the tests lacks {listed(withheld)}: fewer than three sites have that label, and one "
            "of them has fewer such patients than minCases"
        )
