"""The check of labels never holds up a training, and its sample singles out no patient."""

from types import SimpleNamespace

import pytest
from tests.unit.node.factories import make_plan

import fedward
from fedward_imaging.datasets.job_cases import Listed
from fedward_node.trainer.programs.label_check import LabelCheck
from fedward_protocol.label_check.evidence import Evidence
from fedward_protocol.plan import Evaluation


def compared_cases(state, rounds, patients=30, min_cases=0, then=lambda task: None, most=None, missed=()):
    """Return how many cases each comparison got in these rounds of a job of 30."""
    plan = make_plan().model_copy(update={"evaluation": Evaluation(label_check_cases=most)})
    plan = plan.model_copy(update={"rounds": plan.rounds.model_copy(update={"count": 30})})
    job = fedward.Job({}, "north", (), state, min_cases=min_cases, label_findings=state / "findings.json")
    counts = []

    def compare(cases):
        counts.append(len(list(cases)))
        then(task)
        return [], Evidence()

    check = LabelCheck(job, plan, [Listed(None, None, str(n), "training", None) for n in range(patients)], compare, 20)
    for number in rounds:
        task = SimpleNamespace(round=number, trains=True, evaluates=True, stopped=False, progress=lambda *_, **__: None)
        task.was_absent = number - 1 in missed
        check.run_if_due(task)
    return counts


def run_out_of_memory(_):
    raise MemoryError


def run_out_of_time(task):
    task.stopped = True


@pytest.mark.parametrize("trouble", [run_out_of_memory, run_out_of_time])
def test_a_check_that_cannot_finish_is_given_up(tmp_path, trouble):
    assert compared_cases(tmp_path, range(20, 30), then=trouble) == [30, 30]


@pytest.mark.parametrize(("patients", "min_cases", "sample"), [(21, 0, 20), (21, 5, 21), (25, 5, 20), (90, 30, 30)])
def test_neither_the_sample_nor_the_rest_is_a_small_group(tmp_path, patients, min_cases, sample):
    assert compared_cases(tmp_path, range(1, 31), patients, min_cases) == [sample, patients]


@pytest.mark.parametrize(("patients", "checked"), [(90, 10), (12, 12), (6, 6)])
def test_a_job_with_a_limit_checks_once(tmp_path, patients, checked):
    assert compared_cases(tmp_path, range(1, 31), patients, min_cases=5, most=10) == [checked]


@pytest.mark.parametrize(("rounds", "counts"), [([20, 22, 24], []), ([20, 22, 24, 25], [30])])
def test_a_site_that_was_absent_waits_for_a_model_that_it_has_helped_to_make(tmp_path, rounds, counts):
    assert compared_cases(tmp_path, rounds, missed=(19, 21, 23)) == counts


def test_the_samples_of_a_studys_jobs_are_equal_or_differ_by_enough_patients(tmp_path):
    cases = [Listed(None, None, str(n), "training", None) for n in range(90)]
    task = SimpleNamespace(round=1, trains=False, evaluates=True, stopped=False, progress=lambda *_, **__: None)
    task.was_absent = False
    samples = []

    def compare(sample):
        samples.append({each.patient for each in sample})
        return [], Evidence()

    for seed, most in [(0, 8), (1, 8), (0, 16)]:
        plan = make_plan()
        data = plan.data.model_copy(update={"split_seed": 0})
        plan = plan.model_copy(update={"seed": seed, "data": data, "evaluation": Evaluation(label_check_cases=most)})
        job = fedward.Job({}, "north", (), tmp_path, min_cases=15, label_findings=tmp_path / f"{seed}-{most}.json")
        LabelCheck(job, plan, cases, compare, 20).run_if_due(task)
    assert [len(each ^ samples[0]) for each in samples] == [0, 0, 15]
