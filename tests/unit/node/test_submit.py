"""The mistakes that `submit` catches, in a program that runs alone."""

import numpy as np
import pytest

import fedward
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.usefixtures("alone")


@pytest.fixture
def alone(tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_DATA", str(tmp_path))
    fedward.job.cache_clear()
    yield
    fedward.job.cache_clear()


def first_task():
    model = {"w": np.zeros(1, "f4")}
    return next(iter(fedward.connect(model, training_cases=12, validation_cases=2))), model


def test_scores_of_weights_that_were_never_loaded_are_left_out(capsys):
    task, model = first_task()
    with pytest.warns(UserWarning, match=r"without task\.load"):
        task.submit({"w": model["w"] + 1}, 12, {"error": 0.25})
    assert "round 1/2: no metrics" in capsys.readouterr().err


def test_a_program_that_only_counts_needs_no_weights(capsys):
    task, model = first_task()
    with pytest.warns(UserWarning, match="no weight changed"):
        task.submit(model, 12, {"age": 61})
    assert "age 61" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("samples", "metrics", "message"),
    [(13, {}, "more samples"), (12, {"dice": (0.7, 0)}, "no cases"), (12, {"dice": (0.7, 0.1)}, "no cases")],
)
def test_a_count_that_the_hub_would_refuse_is_refused_at_once(samples, metrics, message):
    task, model = first_task()
    task.load(model)
    with pytest.raises(RefusedError, match=message):
        task.submit(model, samples, metrics)


def test_a_count_of_voxels_keeps_its_mean(capsys):
    task, model = first_task()
    task.load(model)
    with pytest.warns(UserWarning, match="counts more cases"):
        task.submit({"w": model["w"] + 1}, 12, {"accuracy": (750, 1000)})
    assert "accuracy 0.75" in capsys.readouterr().err


@pytest.mark.parametrize(("first", "later"), [("net.w", "net._orig_mod.w"), ("net._orig_mod.w", "net.w")])
def test_a_part_can_be_compiled_before_or_after_connecting(first, later):
    model = {later: np.zeros(1, "f4")}
    for task in fedward.connect({first: np.full(1, 5, "f4")}):
        task.load(model)
        model[later] += task.trains
        task.submit(model, 1)
    assert model[later] == 7


@pytest.mark.parametrize("loads_again", [False, True])
def test_resuming_without_loading_the_global_weights_again_gets_a_warning(recwarn, loads_again):
    model = {"w": np.zeros(1, "f4")}
    for task in fedward.connect(model, training_cases=12, validation_cases=2):
        task.load(model)
        if task.trains:
            with task.checkpoint() as (_, new):
                if loads_again:
                    task.load(model)
                model["w"] += 1
                new.touch()
        task.submit(model, 12)
    assert sum("got a checkpoint" in str(each.message) for each in recwarn) == (0 if loads_again else 1)
