"""Test scores leave by subgroup only for listed columns, and never for fewer patients than minCases."""

import math
from datetime import UTC, datetime

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score
from tests.unit.node.scoring import classified, divided_job, grouped, new_job, released, segmented, subgroups_of
from tests.unit.node.scoring import trainers_evaluation as evaluation

from fedward_protocol.datasets.cohort import Cohort, Member
from fedward_protocol.job_token import EvaluationLimits, StudyScope
from fedward_protocol.scores.estimates.subgroups import Decisions
from fedward_protocol.wire import federation_pb2 as pb

SEX = {"sex": ("female", "male")}
BOTH = SEX | {"scanner": ("a", "b")}
LISTED = EvaluationLimits(subgroups=("Sex", "scanner"))
MU = 0.7191
"""Of ε = 3 at δ = 10⁻⁵."""


async def leaves(site, scores, limits=LISTED, **token):
    return await released(site, evaluation(site, scores, test=True), evaluation=limits, **token)


def twenty(**columns):
    return grouped(segmented(np.arange(20) / 32), **(columns or {"sex": ["female", "male"] * 10}))


async def test_only_the_listed_columns_leave_and_the_audit_log_has_them(site):
    scores = twenty(sex=["female", "male"] * 10, scanner=["a"] * 10 + ["b"] * 10)
    divided_job(site, BOTH)
    left = await leaves(site, scores, EvaluationLimits(subgroups=("SEX", "age")))

    assert list(subgroups_of(left)) == ["female", "male"]
    assert not left.summaries.HasField("cases")
    female, _ = site.audit.of("evaluation")[-1]["subgroups"]
    assert (female["value"], female["moments"]["sum"]) == ("female", sum(range(0, 20, 2)) / 32)

    for limits in (None, EvaluationLimits(subgroups=("sex",), intervals=False)):
        divided_job(site, BOTH)
        assert not subgroups_of(await leaves(site, scores, limits))


async def test_neither_a_validation_nor_a_trainers_own_sums_leave_by_subgroup(site):
    divided_job(site, SEX)
    sent = evaluation(site, twenty(), test=True)
    sent.summaries.subgroups.add(column="name", value="Erika Mustermann")
    assert list(subgroups_of(await released(site, sent, evaluation=LISTED))) == ["female", "male"]
    sent.test = False
    assert not subgroups_of(await released(site, sent, evaluation=LISTED))


async def test_a_job_without_subgroups_sends_the_same_whatever_the_policy_lists(site):
    new_job(site, classifies=False)
    assert b"subgroups" not in site.plan.canonical()
    assert not evaluation(site, twenty(), test=True).summaries.HasField("cases")
    assert await leaves(site, twenty()) == await leaves(site, twenty(), None)


@pytest.mark.parametrize(
    ("sizes", "leaving"),
    [
        ({"a": 5, "b": 5, "c": 5}, "abc"),
        ({"a": 10, "b": 10}, "ab"),
        ({"a": 10, "b": 10, "c": 4}, "a"),
        ({"a": 4, "b": 10, "c": 10}, "b"),
        ({"a": 10, "b": 3, "c": 3}, "a"),
        ({"a": 10, "b": 10, None: 1}, "a"),
        ({"a": 10, "b": 10, None: 5}, "ab"),
        ({"a": 19, "b": 1}, ""),
    ],
)
async def test_a_group_stays_if_it_or_the_rest_is_small(site, sizes, leaving):
    values = [value for value, size in sizes.items() for _ in range(size)]
    divided_job(site, {"scanner": ("a", "b", "c")})
    left = await leaves(site, grouped(segmented([0.5] * len(values)), scanner=values), min_cases=5)
    assert "".join(subgroups_of(left)) == leaving


async def test_columns_that_cross_well_leave_although_a_combination_is_rare(site):
    pairs = [("female", "a")] * 10 + [("female", "b")] * 10 + [("male", "a")] * 10 + [("male", "b")]
    sex, scanner = zip(*pairs, strict=True)
    divided_job(site, BOTH)
    left = await leaves(site, grouped(segmented([0.5] * 31), sex=sex, scanner=scanner), min_cases=5)
    assert list(subgroups_of(left)) == ["a", "b", "female", "male"]


async def test_patients_count_and_one_whose_cases_differ_is_in_no_group(site):
    patients = ["many"] * 6 + [f"p{number}" for number in range(10)] + ["moved"] * 2
    scores = grouped(segmented([0.5] * 18, patients), scanner=["a"] * 6 + ["b"] * 10 + ["a", "b"])
    sizes = []
    for min_cases in (0, 2, 5):
        divided_job(site, BOTH)
        left = subgroups_of(await leaves(site, scores, min_cases=min_cases))
        sizes.append({value: (each.moments.patients, each.moments.cases) for value, each in left.items()})
    assert sizes == [{"a": (1, 6), "b": (10, 10)}, {"b": (10, 10)}, {}]


async def test_min_cases_applies_to_the_ill_and_to_the_others_of_a_group(site):
    labels = [1] * 12 + [0] * 20
    for ill_men, leaving in ((5, ["female", "male"]), (4, [])):
        sex = ["male"] * ill_men + ["female"] * (12 - ill_men) + ["female", "male"] * 10
        divided_job(site, SEX, classifies=True)
        left = await leaves(site, grouped(classified(np.linspace(0.9, 0.1, 32), labels), sex=sex), min_cases=5)
        assert list(subgroups_of(left)) == leaving


async def test_a_groups_auc_tells_apart_probabilities_close_to_one(site):
    probabilities = 1 - np.array([1, 4, 2, 3, 3, 6]) * 1e-10
    labels = [1, 1, 0, 1, 0, 0]
    divided_job(site, SEX, classifies=True)
    left = await leaves(site, grouped(classified(probabilities, labels), sex=["male"] * 6))
    (male,) = subgroups_of(left).values()
    assert male.auc == pytest.approx(roc_auc_score(labels, probabilities))
    assert (male.positive, male.negative) == (Decisions(3, 3, 3), Decisions(3, 3, 0))


@pytest.mark.parametrize("classifies", [False, True])
async def test_noisy_subgroups_share_the_epsilon_of_the_test(site, classifies):
    scores = classified([0.2, 0.8] * 10, [0, 1] * 10) if classifies else segmented([0.5] * 20)
    divided_job(site, BOTH, 3, classifies=classifies)
    left = await leaves(site, grouped(scores, sex=["female"] * 19 + ["male"]), min_cases=5)

    groups = subgroups_of(left)
    assert list(groups) == ["a", "b", "female", "male"]  # the data do not decide which
    assert not any(each.moments or each.positive or each.auc for each in groups.values())
    # A patient is in all totals, and in one group of each column.
    totals = [*left.summaries.noisy_means.values(), *left.summaries.noisy_classes.values()]
    sums = [*totals, groups["female"].noisy, groups["a"].noisy]
    assert math.hypot(*(1 / each.deviation for each in sums)) == pytest.approx(MU, abs=1e-4)
    assert site.audit.of("evaluation")[-1]["reported_spent_epsilon"] == 3


async def test_a_repeated_noisy_test_has_the_same_subgroups_while_the_policy_lists_them(site):
    divided_job(site, SEX, 3)
    first = await leaves(site, twenty())
    assert await leaves(site, twenty(sex=["male"] * 20)) == first
    assert not subgroups_of(await leaves(site, twenty(), None))


@pytest.mark.parametrize("is_of_0_9", [False, True])
@pytest.mark.parametrize("first_two", [["female", "male"], ["male", "male"], ["male", "female"]])
async def test_the_jobs_of_a_study_release_subgroups_only_of_the_same_patients(site, first_two, is_of_0_9):
    members = tuple(Member(f"{n:016}", f"{n:016}", "test", image=f"{n:016}") for n in range(20))

    async def tested(uid, scores, approved=None):
        study = StudyScope(job=approved, since=datetime.now(UTC)) if approved else None
        divided_job(site, SEX)
        site.plan = site.plan.model_copy(update={"job": site.plan.job.model_copy(update={"uid": uid})})
        upload = iter([pb.Chunk(data=Cohort("0" * 16, members).to_json())])
        await site.stub().KeepCohort(upload, metadata=site.metadata(study=study))
        return bool(subgroups_of(await leaves(site, scores, study=study)))

    assert await tested("uid-of-first", twenty())
    if is_of_0_9:
        next(site.folder.glob("gateway/subgroups/*.members")).unlink()
    later = grouped(segmented(np.arange(20) / 64), sex=first_two + ["female", "male"] * 9)
    assert await tested("uid-of-second", later, approved="uid-of-first") == (
        first_two == ["female", "male"] and not is_of_0_9
    )
    assert await tested("uid-of-third", later, approved="uid-of-second")
