"""How a site trains its own copy of the delivered model, and chooses among the weights."""

import asyncio
from dataclasses import replace

import numpy as np
import pytest
from tests.unit.imaging.segmentation.factories import a_plan

from fedward.scores import CaseScores
from fedward_node.trainer.adaptation import Adaptation
from fedward_node.trainer.program import Result, Task
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.region_metrics import revealing_metrics
from fedward_protocol.tensors import read_tensors, write_tensors
from fedward_protocol.wire import federation_pb2 as pb

DELIVERED = pb.ModelRef(round=1, digest=bytes(32))


class Program:
    """Adds 1 to its only weight in each round. Validation is best where the weight is `ideal`."""

    def __init__(self, ideal, patients=10, fails_in=None):
        self.ideal = ideal
        self.patients = [str(number) for number in range(patients)]
        self.fails_in = fails_in
        self.rates = []

    async def __call__(self, task):
        weight = read_tensors(task.model)["w"]
        if task.output is None:
            dice = 1 - abs(float(weight[0]) - self.ideal) / 10
            scores = CaseScores(self.patients, self.patients, {"dice": [dice] * len(self.patients)})
            return Result(0, {"dice": (dice * len(self.patients), len(self.patients))}, scores=scores)
        if len(self.rates) == self.fails_in:
            raise RefusedError(Reason.TRAINING_FAILED, "the loss became nan")
        self.rates.append(task.learning_rate)
        write_tensors(task.output, {"w": weight + 1})
        return Result(1, {})


def adapt(program, folder, min_cases=0, keep_models=None):
    plan = a_plan(evaluation={"metric": "dice"}, adaptationRounds=4, optimizer={"lr": 0.03})
    write_tensors(folder / "delivered.safetensors", {"w": np.zeros(1, np.float32)})
    adaptation = Adaptation(folder, plan, min_cases, keep_models)
    asyncio.run(adaptation.adapt(program, DELIVERED, folder / "delivered.safetensors"))
    return adaptation


@pytest.mark.parametrize(
    ("ideal", "patients", "kept"),
    [(0, 10, None), (1, 10, None), (2, 10, 2), (4, 10, 4), (4, 9, 2), (0, 9, None), (4, 0, None)],
)
def test_validation_chooses_and_few_patients_only_up_to_the_mean(ideal, patients, kept, tmp_path):
    own = adapt(Program(ideal, patients), tmp_path).own_model(DELIVERED)
    assert (own and read_tensors(own)["w"][0]) == kept


def test_a_failure_leaves_the_delivered_model_and_a_restart_continues_the_schedule(tmp_path):
    first, second, third = Program(4, fails_in=2), Program(4), Program(0)

    failed = adapt(first, tmp_path)
    assert failed.own_model(DELIVERED) is None
    assert not failed.may_report(DELIVERED)
    adapt(second, tmp_path)
    own = adapt(third, tmp_path).own_model(DELIVERED)

    assert first.rates + second.rates + third.rates == pytest.approx([0.01, 0.00853553, 0.005, 0.00146447], rel=1e-5)
    assert read_tensors(own)["w"][0] == 4


@pytest.mark.parametrize(("patients", "leaves"), [(4, False), (5, True)])
def test_the_choice_of_fewer_patients_than_min_cases_does_not_leave(patients, leaves, tmp_path):
    assert adapt(Program(2, patients), tmp_path, min_cases=5).may_report(DELIVERED) is leaves


def test_patients_without_the_chosen_score_do_not_count_as_its_choosers(tmp_path):
    async def program(task):
        result = await Program(4, patients=1)(task)
        if result.scores is None:
            return result
        names = [str(number) for number in range(12)]
        return replace(result, scores=CaseScores(names, names, {"dice": result.scores.values["dice"] + [np.nan] * 11}))

    adaptation = adapt(program, tmp_path, min_cases=5)

    assert not adaptation.may_report(DELIVERED)
    assert read_tensors(adaptation.own_model(DELIVERED))["w"][0] == 2


def test_an_opt_out_between_the_validations_does_not_pass_for_a_gain(tmp_path):
    validations = iter([Program(-5, patients=11)])  # the patient who leaves has a poor score

    async def program(task):
        return await (Program(0) if task.output else next(validations, Program(0)))(task)

    assert adapt(program, tmp_path).own_model(DELIVERED) is None


def test_a_site_that_keeps_no_models_neither_adapts_one_nor_reports_a_gain(tmp_path):
    adaptation = adapt(program := Program(4), tmp_path, keep_models=0)
    assert not program.rates
    assert not adaptation.may_report(DELIVERED)


@pytest.mark.parametrize(("fails", "sums"), [(False, {"dice": 6, "own_gain": 4}), (True, {"dice": 6})])
def test_the_delivered_model_is_tested_even_if_the_own_one_fails(fails, sums, tmp_path):
    test = Task(1, tmp_path / "delivered.safetensors", None, evaluates=True, tests=True)

    async def program(task):
        if fails and task.model != test.model:
            raise RefusedError(Reason.TRAINING_FAILED, "the output is not finite")
        return await Program(4)(task)

    result = asyncio.run(adapt(Program(4), tmp_path).test(program, DELIVERED, test))

    assert {name: total for name, (total, _) in result.metrics.items()} == pytest.approx(sums)


def test_the_gain_is_withheld_with_the_dice():
    counts = {"dice": 9, "own_gain": 9}
    assert revealing_metrics(counts, {"dice"}, (), keep="dice") == {"own_gain"}
    assert revealing_metrics(counts, (), (), keep="dice") == set()
