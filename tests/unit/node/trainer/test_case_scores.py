"""Scores of single cases, and programs that mix up their splits."""

import math

import numpy as np
import pytest
from tests.unit.node.factories import SITE, make_plan

import fedward
from fedward_node.trainer.case_table import case_table
from fedward_node.trainer.program import ProgramProcess, Task
from fedward_protocol.plan import Data, Evaluation, Model, Script
from fedward_protocol.reasons import RefusedError

PROGRAM = """
import fedward
federation = fedward.connect({})
split = %s
def score(cases):
    return fedward.per_case({"dice": [0.5] * len(cases)}, cases=cases, patients=cases)
for task in federation:
    %s
"""


async def run(folder, answer, split="federation.split(range(10), range(10))", tests=True):
    script = Script(files={"train.py": PROGRAM % (split, answer)})
    plan = make_plan().model_copy(update={"model": Model(script=script), "data": Data(dataset="a", test_fraction=0.3)})
    program = ProgramProcess(plan, SITE, [folder], folder)
    try:
        return await program.run(Task(1, folder / "unused", None, True, tests=tests), lambda _: None)
    finally:
        await program.close(finished=False)


@pytest.mark.parametrize(
    ("answer", "metrics"),
    [
        ("task.submit_test({'dice': 0.5})", {"dice": (1.5, 3)}),
        ("task.submit({}, 1, {'dice': 0.5})", {}),
        ("task.submit_test(score(split.validation))", {}),
    ],
)
async def test_validation_scores_never_become_a_test(tmp_path, answer, metrics):
    result = await run(tmp_path, answer)
    assert (result.metrics, result.scores) == (metrics, None)


async def test_a_program_without_test_cases_is_refused_before_it_trains(tmp_path):
    with pytest.raises(RefusedError, match="keeps no test cases"):
        await run(tmp_path, "pass", split="None", tests=False)


async def test_test_patients_cannot_select_the_model(tmp_path):
    with pytest.raises(RefusedError, match="include test patients"):
        await run(tmp_path, "task.submit({}, 1, score(split.test))", tests=False)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"probabilities": [-2, 3]}, "sigmoid or softmax"),
        ({"labels": [0]}, "a label for each case"),
        ({"labels": ["ill", "well"]}, "must be numbers"),
        ({"cases": [1, 1]}, "same name"),
        ({"patients": ["a", math.nan]}, "a name or whole number"),
        ({"values": {"loss": [[1, 2], [3, 4]]}}, "one value for each case"),
    ],
)
def test_arguments_that_do_not_fit_are_explained(changes, message):
    arguments = {"probabilities": [0.1, 0.9], "labels": [0, 1], "cases": [1, 2], "patients": [1, 2]}
    with pytest.raises(RefusedError, match=message):
        fedward.classification(**arguments | changes)


def test_a_site_with_one_class_or_without_cases_has_no_auc_of_its_own():
    scores = fedward.classification([0.2, 0.7, 0.9], [1, 1, np.nan], cases=range(3), patients=np.arange(3))
    assert scores == {"accuracy": (1, 2), "auc": (0, 0)}
    assert fedward.classification([], [], cases=[], patients=[]) == {"accuracy": (0, 0), "auc": (0, 0)}


@pytest.mark.parametrize(("direction", "order"), [("maximize", ["'=c", "b", "a"]), ("minimize", ["b", "'=c", "a"])])
def test_the_table_has_the_worst_case_first(direction, order):
    scores = fedward.per_case({"val/x": [math.nan, 2, 1]}, cases=["a", "b", "=c"], patients=range(3)) | {"other": 1.0}
    table = case_table({"test": scores.single}, Evaluation(metric="val_x", direction=direction))
    assert [line.split(",")[0] for line in table.decode().splitlines()[1:]] == order


@pytest.mark.parametrize(
    ("metrics", "evaluation"),
    [
        ({"hd95": [1, 50, 3]}, Evaluation()),
        ({"dice": [0.9, 0.1, 0.5]}, Evaluation(metric="loss", direction="minimize")),
        ({"volume": [1, 2, 3], "dice": [0.9, 0.1, 0.5]}, Evaluation()),
    ],
)
def test_without_the_jobs_metric_a_well_known_one_orders_the_table(metrics, evaluation):
    scores = fedward.per_case(metrics, cases=["best", "worst", "middle"], patients=range(3))
    table = case_table({"test": scores.single}, evaluation)
    assert [line.split(",")[0] for line in table.decode().splitlines()[1:]] == ["worst", "middle", "best"]


def test_a_spreadsheet_takes_no_name_in_the_table_for_a_number_or_a_date():
    names = ["005", "1e5", "mar-1", "17"]
    scores = fedward.per_case({"dice": [0.1, 0.2, 0.3, 0.4]}, cases=names, patients=names)
    rows = [line.split(",")[:2] for line in case_table({"test": scores.single}, Evaluation()).decode().splitlines()]
    assert rows[1:] == [[name, name] for name in ("'005", "'1e5", "'mar-1", "17")]
