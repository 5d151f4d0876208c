"""A hub combines the sums of subgroups, which it gets through a real gateway, to learn about a few patients."""

import itertools
import math

import numpy as np
import pytest
from scipy.linalg import null_space
from tests.unit.node.scoring import divided_job, grouped, released, segmented, subgroups_of, trainers_evaluation

import fedward
from fedward_protocol.job_token import EvaluationLimits

pytestmark = pytest.mark.extended

LISTED = EvaluationLimits(subgroups=("age", "scanner", "sex"))
COLUMNS = {"scanner": ("a", "b"), "sex": ("female", "male")}
DICE = [0.25] + [0.75] * 20
ONE_WOMAN_ON_B = {"sex": ["female"] * 11 + ["male"] * 10, "scanner": ["b"] + ["a"] * 10 + ["b"] * 10}
"""All groups are large, but the women and the patients of scanner a differ by the first patient."""


async def leaves(site, dice, table, **token):
    test = trainers_evaluation(site, grouped(segmented(dice), **table), test=True)
    return subgroups_of(await released(site, test, evaluation=LISTED, **token))


async def test_min_cases_stops_the_difference_of_two_columns(site):
    divided_job(site, COLUMNS)
    unprotected = await leaves(site, DICE, ONE_WOMAN_ON_B)
    assert unprotected["female"].moments.sum - unprotected["a"].moments.sum == 0.25

    divided_job(site, COLUMNS)
    assert list(await leaves(site, DICE, ONE_WOMAN_ON_B, min_cases=5)) == ["a", "b"]


@pytest.mark.parametrize(("with_cysts", "expected"), [(10, []), (5, ["female", "male"])])
async def test_min_cases_stops_the_difference_of_a_group_and_the_total_of_a_region(site, with_cysts, expected):
    """Each patient has one of two regions. With ten, all women but the first have a cyst, and all others a tumour."""
    divided_job(site, {"sex": COLUMNS["sex"]})
    data = site.plan.data.model_copy(update={"regions": {"cyst": ("cyst",), "tumour": ("tumour",)}})
    site.plan = site.plan.model_copy(update={"data": data})
    has_cyst = np.isin(range(len(DICE)), range(1, 1 + with_cysts))
    regions = {"dice_cyst": np.where(has_cyst, DICE, np.nan), "dice_tumour": np.where(has_cyst, np.nan, DICE)}
    cases = [f"case-{number}" for number in range(len(DICE))]
    single = fedward.per_case({"dice": DICE, **regions}, cases=cases, patients=cases)
    scores = grouped(single, sex=ONE_WOMAN_ON_B["sex"])

    left = await released(site, trainers_evaluation(site, scores, test=True), evaluation=LISTED, min_cases=5)

    assert left.metrics["dice_cyst"].sum == 0.75 * with_cysts
    assert list(subgroups_of(left)) == expected


def can_isolate(sums, patients):
    """Try every set of so many patients: is some combination of the sums zero for all others, but not for them?"""
    for few in itertools.combinations(range(len(sums)), patients):
        combinations = null_space(np.delete(sums, few, axis=0))
        if not np.allclose(sums @ combinations, 0):
            return True
    return False


async def test_no_combination_of_three_columns_and_the_total_is_of_fewer_patients_than_min_cases(site):
    columns = COLUMNS | {"age": ("young", "middle", "old")}
    everything = {value: column for column, values in columns.items() for value in values}
    random = np.random.default_rng(0)
    exposed = with_several_columns = 0
    for _ in range(25):
        table = {column: random.choice(values, 16).tolist() for column, values in columns.items()}
        divided_job(site, columns)
        left = await leaves(site, [0.5] * 16, table, min_cases=3)

        members = {value: np.array(table[column]) == value for value, column in everything.items()}
        assert not can_isolate(np.column_stack([np.ones(16), *(members[value] for value in left)]), 2)
        exposed += can_isolate(np.column_stack([np.ones(16), *members.values()]), 2)
        with_several_columns += len({everything[value] for value in left}) > 1
    assert exposed >= 5
    assert with_several_columns >= 15


async def test_a_repeated_test_does_not_reveal_the_patient_whose_row_was_corrected(site):
    divided_job(site, COLUMNS)
    before, after = ({"sex": ["female"] * women + ["male"] * (21 - women)} for women in (10, 11))
    first = await leaves(site, DICE, before, min_cases=5)
    await site.restart()

    assert first
    assert not await leaves(site, DICE, after, min_cases=5, attempt=2)
    assert await leaves(site, DICE, before, min_cases=5, attempt=2) == first


async def test_min_cases_does_not_stop_the_difference_of_two_jobs(site):
    found = {}
    for column, values in COLUMNS.items():
        divided_job(site, {column: values})
        found |= await leaves(site, DICE, ONE_WOMAN_ON_B, min_cases=5)

    assert found["female"].moments.sum - found["a"].moments.sum == 0.25


async def test_noise_hides_the_difference_of_two_columns(site):
    """The limit is five standard errors wide."""
    differences = []
    for _ in range(40):
        divided_job(site, COLUMNS, 3)
        left = await leaves(site, DICE, ONE_WOMAN_ON_B)
        differences.append(np.subtract(left["female"].noisy.values, left["a"].noisy.values))

    # The patient adds at most 1. Each group has a quarter of μ², where μ is 0.7191 for ε = 3.
    deviation = math.sqrt(np.var(differences, axis=0, ddof=1).mean())
    assert deviation == pytest.approx(math.sqrt(2 * 4) / 0.7191, rel=0.36)
