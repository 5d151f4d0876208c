"""What the cells of a confusion matrix reveal about few patients, given the counts that leave beside them."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.optimize import linprog
from tests.unit.node.factories import refusal_of
from tests.unit.node.gateway.scores.evaluation_calls import answer, leaving

from fedward_node.gateway.scores.confusion_matrix import with_released_mistakes
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Data, Evaluation
from fedward_protocol.reasons import Reason
from fedward_protocol.scores.estimates.histograms import Mistake, histograms_of
from fedward_protocol.scores.estimates.mistakes import with_mistakes
from fedward_protocol.scores.estimates.predictions import by_class
from fedward_protocol.scores.summaries import Summaries

LARGE = [[20, 6, 0], [7, 20, 5], [0, 9, 20]]


@pytest.fixture
async def study(site):
    site.plan = site.plan.model_copy(update={"data": Data(dataset="brats", test_fraction=0.2)})
    return site


def histograms(matrix, patient_of=str):
    """Return what a trainer sends of the cases of a matrix, which are numbered row by row."""
    given, called = np.repeat(np.indices(np.shape(matrix)).reshape(2, -1), np.ravel(matrix), axis=1)
    predictions = by_class(np.eye(len(matrix))[called], given, None)
    patients = [patient_of(number) for number in range(len(given))]
    return with_mistakes(histograms_of(predictions), predictions, patients, None)


def cells(found):
    return {(int(name), int(each.called)): each.cases for name, own in found.items() for each in own.mistakes}


async def sent(site, given, **options):
    evaluation = await leaving(site, Summaries(histograms=given), **options)
    return Summaries.read(evaluation.summaries).histograms


def possible(matrix, known, cell):
    """Return the fewest and the most cases of a cell, given the diagonal, all rows' and columns' sums and `known`."""
    size = len(matrix)
    sums = np.vstack([np.kron(np.eye(size), np.ones(size)), np.kron(np.ones(size), np.eye(size))])
    bounds = [(cases, cases) if at[0] == at[1] or at in known else (0, None) for at, cases in np.ndenumerate(matrix)]
    wanted = np.eye(size * size)[cell[0] * size + cell[1]]
    solved = (linprog(sign * wanted, A_eq=sums, b_eq=sums @ matrix.ravel(), bounds=bounds) for sign in (1, -1))
    return [round(abs(each.fun)) for each in solved]


def test_no_small_cell_follows_by_subtraction_unless_it_did_without_the_matrix():
    random = np.random.default_rng(0)
    partly_released = 0
    for size in [3, 4, 5, 6] * 6:
        matrix = random.choice([0, 0, 0, 1, 2, 5, 6, 11], (size, size)) + 5 * np.eye(size, dtype=int)
        left = cells(with_released_mistakes(histograms(matrix), 5))
        assert all(cases == matrix[cell] >= 5 for cell, cases in left.items())
        hidden = matrix - np.diag(np.diag(matrix))
        for cell in left:
            hidden[cell] = 0
        for row, column in left:
            assert not {hidden[row].sum(), hidden[:, column].sum()} & {1, 2, 3, 4}
        small = list(zip(*np.nonzero((hidden > 0) & (hidden < 5)), strict=True))
        partly_released += bool(left and small)
        for cell in small if left else ():
            before, after = possible(matrix, {}, cell), possible(matrix, left, cell)
            assert after[0] == before[0], "the hub can place no further patient in the cell"
            assert after[0] < after[1] or before[0] == before[1]
    assert partly_released >= 8


async def test_large_cells_leave_with_the_test_and_are_recorded(study):
    left = await sent(study, histograms(LARGE), min_cases=5)
    assert cells(left) == {(0, 1): 6, (1, 0): 7, (1, 2): 5, (2, 1): 9}
    assert not any(each.patients for own in left.values() for each in own.mistakes)
    (record,) = study.audit.of("evaluation")
    assert record["histograms"]["1"]["mistakes"] == {"0": 7, "2": 5}


@pytest.mark.parametrize(
    "given",
    [
        histograms([[20, 6, 1], [7, 20, 5], [5, 9, 20]]),
        histograms([[20, 6, 5], [7, 20, 5], [5, 9, 20]], lambda number: "one" if 20 <= number < 26 else str(number)),
        histograms([[20, 6, 6, 0], [7, 20, 5, 0], [8, 9, 20, 0], [0, 0, 0, 1]]),
    ],
    ids=["any cell gives all of three classes", "six scans of one patient", "a class is withheld"],
)
async def test_no_cell_leaves_that_would_show_one_patient(study, given):
    left = await sent(study, given, min_cases=5)
    assert (len(left), cells(left)) == (len(given), {})


@pytest.mark.parametrize(("min_cases", "leaves"), [(1, True), (5, False)])
async def test_with_a_smallest_group_no_two_rounds_can_be_subtracted(study, min_cases, leaves):
    assert bool(cells(await sent(study, histograms(LARGE), asked=False, test=False, min_cases=min_cases))) == leaves


async def test_with_a_smallest_group_no_cell_leaves_with_an_update(connected_site, hub, make_update):
    update = make_update()
    update.header.samples = 50
    update.header.report.summaries.CopyFrom(Summaries(histograms=histograms(LARGE)).message())
    await connected_site.submit(update, min_cases=5)
    left = Summaries.read(hub.headers[0].report.summaries).histograms
    assert (len(left), cells(left)) == (3, {})


@pytest.mark.parametrize("limits", [EvaluationLimits(max_classes=2), EvaluationLimits(max_epsilon=1)])
async def test_a_policy_that_withholds_histograms_withholds_the_matrix(study, limits):
    assert not await sent(study, histograms(LARGE), evaluation=limits)


async def test_with_noisy_scores_no_cell_leaves(study):
    noisy = Evaluation.model_validate({"metric": "dice", "noise": {"epsilon": 8}})
    study.plan = study.plan.model_copy(update={"evaluation": noisy})
    assert not await sent(study, histograms(LARGE))


@pytest.mark.parametrize("mistakes", [[Mistake("Ann Smith", 1)], [Mistake("1", 7)], [Mistake("1", 1), Mistake("1", 2)]])
async def test_impossible_cells_are_refused(study, hub, mistakes):
    given = histograms(LARGE)
    given["0"] = replace(given["0"], mistakes=tuple(mistakes))
    assert await refusal_of((await answer(study, Summaries(histograms=given))).read()) is Reason.BAD_METRICS
    assert hub.received.empty()
