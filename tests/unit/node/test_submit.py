"""The mistakes that `submit` catches, in a program that runs alone."""

import re
from contextlib import nullcontext
from dataclasses import replace

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file

import fedward
from fedward.job_state import VARIABLE
from fedward.submissions import Submissions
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


def test_weights_that_were_never_loaded_are_refused():
    task, model = first_task()
    with pytest.raises(RefusedError, match=r"without task\.load"):
        task.submit({"w": model["w"] + 1}, 12, {"error": 0.25})


def test_a_job_with_fedprox_refuses_a_program_that_ignores_the_proximal_term():
    fedward.job().plan["model"]["script"] = {"files": {"train.py": ""}}
    fedward.job().plan["training"]["proximal"] = 0.1
    task, model = first_task()
    task.load(model)
    with pytest.raises(RefusedError, match=r"remove training\.proximal"):
        task.submit({"w": model["w"] + 1}, 12)


@pytest.mark.torch
def test_the_proximal_term_pulls_a_model_back_to_the_global_one():
    import torch

    fedward.job().plan["training"]["proximal"] = 0.1
    model = torch.nn.Linear(2, 1, bias=False)
    task = next(iter(fedward.connect(model)))
    task.load(model)
    model.weight.data += torch.tensor([3.0, -4.0])

    term = task.proximal_term(model)
    term.backward()

    assert term.item() == pytest.approx(0.1 / 2 * 25)
    assert model.weight.grad[0].tolist() == pytest.approx([0.3, -0.4])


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


def train_with_checkpoints(saved, *, loads_again, dtype="f4"):
    """Train two rounds in which the tensors `saved` are carried over, and return the final weight."""
    model = {"w": np.zeros(3, dtype), "control": np.zeros(3, dtype)}
    state = model | {"momentum": np.zeros(3, "f4")}
    for task in fedward.connect(model, training_cases=12, validation_cases=2):
        task.load(model)
        if task.trains:
            with task.checkpoint() as (previous, new):
                for name, values in load_file(previous).items() if previous else ():
                    state[name][:] = values
                if loads_again:
                    task.load(model)
                state["momentum"] += 4
                model["w"] += state["momentum"] / 8
                model["control"] += 7
                save_file({name: state[name] for name in saved}, new)
        task.submit(model, 12)
    return model["w"][0]


@pytest.mark.parametrize(
    ("saved", "loads_again"),
    [(["momentum"], False), (["momentum", "control"], False), (["momentum", "w", "control"], True)],
)
def test_a_checkpoint_that_cannot_replace_the_global_weights_is_accepted(saved, loads_again):
    assert train_with_checkpoints(saved, loads_again=loads_again) == 1.5


@pytest.mark.parametrize("dtype", ["f2", "f4", "f8"])
def test_resuming_own_weights_without_loading_the_global_ones_again_is_refused(dtype):
    with pytest.raises(RefusedError, match="after resuming"):
        train_with_checkpoints(["momentum", "w", "control"], loads_again=False, dtype=dtype)


@pytest.mark.torch
@pytest.mark.parametrize("dtype", ["float32", "bfloat16"])
@pytest.mark.parametrize("saves_weights", [False, True])
def test_a_pytorch_checkpoint_is_refused_only_with_the_weights(dtype, saves_weights):
    import torch

    model = torch.nn.Linear(4, 4, bias=False).to(getattr(torch, dtype))
    model.register_buffer("steps", torch.zeros(()))  # Adam's state has the same number
    optimizer = torch.optim.Adam(model.parameters(), 0.1)
    with pytest.raises(RefusedError, match="after resuming") if saves_weights else nullcontext():
        for task in fedward.connect(model, training_cases=12):
            task.load(model)
            with task.checkpoint() as (_, new):
                model.weight.sum().backward()
                optimizer.step()
                model.steps += 1
                torch.save([optimizer.state_dict(), model.state_dict() if saves_weights else {}], new)
            task.submit(model, 12)


def test_a_program_may_open_its_checkpoint_again_to_save_after_training():
    model = {"w": np.zeros(3, "f4")}
    for task in fedward.connect(model, training_cases=12):
        with task.checkpoint() as (previous, _):
            model |= load_file(previous) if previous else {}
        task.load(model)
        if task.trains:
            model["w"] += 1
            with task.checkpoint() as (_, new):
                save_file(model, new)
        task.submit(model, 12)
    assert model["w"][0] == 2


@pytest.mark.parametrize(("values", "repeats"), [((1, 2, 1), ["round 3 are those of round 1"]), ((1, 2, 3), [])])
def test_the_weights_of_an_earlier_round_get_a_warning(monkeypatch, recwarn, values, repeats):
    monkeypatch.setenv("FEDWARD_ROUNDS", "3")
    model = {"w": np.zeros((), "f4")}
    for task in fedward.connect(model):
        task.load(model)
        model["w"][...] = values[task.round - 1]
        task.submit(model, 1)
    assert re.findall(r"round \d are those of round \d", " ".join(str(item.message) for item in recwarn)) == repeats


def test_a_round_that_is_trained_again_does_not_repeat_itself(tmp_path):
    submissions = Submissions(tmp_path)
    for number, value in [(1, 1), (2, 2), (3, 3), (2, 3), (2, 3)]:
        assert submissions.add(number, {"w": np.full(1, value, "f4")}) is None
    assert submissions.repeated_rounds() == []


@pytest.mark.torch
@pytest.mark.parametrize("dtype", ["bfloat16", "float16"])
@pytest.mark.parametrize("is_frozen", [True, False])
def test_a_frozen_backbone_can_be_cast_to_half_precision_after_connecting(dtype, is_frozen):
    import torch

    fedward.job().plan["model"]["trainable"] = ["head"]
    model = {"backbone": torch.full((2,), 0.1), "head": torch.zeros(1)}
    tasks = iter(fedward.connect(model))
    model["backbone"] = model["backbone"].to(getattr(torch, dtype))
    task = next(tasks)
    task.load(model)
    model["head"] += 1
    if not is_frozen:
        model["backbone"] *= 1.01
        with pytest.raises(RefusedError, match="training changed backbone"):
            task.submit(model, 1)
        return
    task.submit(model, 1)
    exact = {"backbone": torch.zeros(2), "head": torch.zeros(1)}
    next(tasks).load(exact)
    assert exact["backbone"].equal(torch.full((2,), 0.1))


@pytest.mark.torch
def test_a_buffer_that_a_site_sets_is_refused_but_a_trial_step_is_not():
    import torch

    loss = torch.nn.BCEWithLogitsLoss(pos_weight=torch.full((1,), 0.1))
    model = torch.nn.ModuleDict({"norm": torch.nn.BatchNorm1d(1), "loss": loss})
    task = next(iter(fedward.connect(model)))
    model["norm"](torch.tensor([[1.0], [2.0]]))  # a trial step changes the running statistics
    model.bfloat16()
    loss.pos_weight.fill_(9)
    with pytest.raises(RefusedError, match=r"set loss\.pos_weight after"):
        task.load(model)

    loss.pos_weight.fill_(0.1)
    task.load(model)
    assert model["norm"].running_mean == 0


def network_with_buffers(weight=1.0):
    import torch

    network = torch.nn.Linear(1, 1)
    network.register_buffer("queue", torch.randn(4))
    network.register_buffer("pos_weight", torch.tensor(weight))
    return network


@pytest.mark.torch
def test_a_second_copy_of_a_network_may_draw_other_random_buffers_but_not_set_one():
    federation = fedward.connect(network_with_buffers())
    task = next(iter(federation))
    federation._buffers["queue"] += 1  # at a site, the network has other random values than at the hub
    with pytest.raises(RefusedError, match="set pos_weight after"):
        task.load(network_with_buffers(9.0))

    copy = network_with_buffers()
    task.load(copy)
    assert copy.queue.equal(federation._model.queue)


@pytest.mark.torch
def test_the_further_processes_of_a_program_may_get_the_random_buffers_of_the_first(monkeypatch):
    monkeypatch.setenv("RANK", "1")
    model = network_with_buffers()
    drawn = model.queue.clone()
    task = next(iter(fedward.connect(model)))
    model.queue.normal_()  # as DistributedDataParallel does by a broadcast
    task.load(model)
    assert model.queue.equal(drawn)


@pytest.fixture
def at_hospital(monkeypatch):
    """Give the job the `minCases` of a default policy."""
    current = replace(fedward.job(), min_cases=5)
    current.plan["model"]["script"] = {"files": {"train.py": ""}}
    monkeypatch.setenv(VARIABLE, str(current.state / "job.json"))
    current.write(current.state / "job.json")
    fedward.job.cache_clear()


def submit_metrics(metrics, **counts):
    model = {"w": np.zeros(1, "f4")}
    task = next(iter(fedward.connect(model, **counts)))
    task.load(model)
    task.submit({"w": model["w"] + 1}, 12, metrics)


def test_a_hospital_stops_a_metric_without_a_count_and_shows_the_line_to_write(at_hospital):
    with pytest.raises(RefusedError, match=r"federation\.validation_cases = ") as refused:
        submit_metrics({"dice": 0.5})
    assert refused.value.reason == "MetricsUncounted"


@pytest.mark.parametrize(("metric", "counts"), [(0.5, {"validation_cases": 6}), ((3.0, 6), {})])
def test_a_hospital_accepts_a_counted_metric(at_hospital, capsys, metric, counts):
    submit_metrics({"dice": metric}, **counts)
    assert "dice 0.5" in capsys.readouterr().err


def test_a_job_that_has_scored_before_is_only_warned(at_hospital):
    submit_metrics({"dice": (3.0, 6)})
    with pytest.warns(UserWarning, match="validation_cases"):
        submit_metrics({"dice": 0.5})


def test_a_run_without_a_policy_goes_on_but_warns(capsys):
    with pytest.warns(UserWarning, match="a hospital would stop"):
        submit_metrics({"dice": 0.5})
    assert "dice 0.5" in capsys.readouterr().err
