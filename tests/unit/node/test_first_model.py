"""Checks of the federation's first model, which a training program creates at the hub."""

import numpy as np
import pytest

import fedward
from fedward.job_file import Job
from fedward.job_state import VARIABLE
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import Layout, read_tensors, write_tensors
from fedward_protocol.unexchanged_tensors import UnexchangedTensors


@pytest.fixture
def connect(tmp_path, monkeypatch):
    """Return a function that creates the first model of a job with these tensors that stay local."""

    def create(model, *local, weights=None, rounds=1, data=(), **settings):
        plan = {"model": {"local": local, **settings}, "rounds": {"count": rounds}, "data": dict(data)}
        job = Job(plan, "", (), tmp_path, initial=tmp_path / "first", weights=weights)
        job.write(tmp_path / "job.json")
        fedward.job.cache_clear()
        fedward.connect(model)

    monkeypatch.setenv(VARIABLE, str(tmp_path / "job.json"))
    yield create
    fedward.job.cache_clear()


def test_the_program_ends_once_the_model_is_written(connect, tmp_path):
    with pytest.raises(SystemExit) as ended:
        connect({"head.w": np.ones(2, "f4")}, "head.*")
    assert (ended.value.code, read_tensors(tmp_path / "first")["head.w"].tolist()) == (0, [1, 1])


def test_a_pattern_of_patients_that_no_site_could_use_is_refused(connect):
    with pytest.raises(RefusedError, match=r"data\.patientPattern .* without lookahead"):
        connect({"w": np.ones(2, "f4")}, data={"patientPattern": "^.+(?=_)"})


@pytest.mark.parametrize(
    ("value", "local", "message"),
    [(-np.inf, (), "mask has values that are not finite before"), (1, ("heads.*",), r"heads\.\* matches no tensor")],
)
def test_an_unsuitable_model_is_refused(connect, value, local, message):
    with pytest.raises(RefusedError, match=message):
        connect({"mask": np.full(2, value, "f4")}, *local)


@pytest.mark.torch
@pytest.mark.parametrize("dtype", ["float32", "float16", "bfloat16", "float64"])
def test_pretrained_weights_may_have_counters_and_any_precision(connect, tmp_path, dtype):
    import torch
    from safetensors.torch import save_file

    pretrained = torch.nn.BatchNorm1d(3).to(getattr(torch, dtype))
    torch.nn.init.normal_(pretrained.weight)
    save_file(pretrained.state_dict(), tmp_path / "weights")
    with pytest.raises(SystemExit):
        connect(torch.nn.BatchNorm1d(3), weights=tmp_path / "weights")
    assert read_tensors(tmp_path / "first")["weight"].tolist() == pretrained.weight.float().tolist()


def test_weights_in_another_format_are_refused_with_a_remedy(connect, tmp_path):
    np.savez(tmp_path / "weights.npz", w=np.ones(2))
    with pytest.raises(RefusedError, match="save_file"):
        connect({"w": np.ones(2, "f4")}, weights=tmp_path / "weights.npz")


def layers(value, channels=1, width=16, classes=2):
    shapes = {"stem": (width, channels, 3, 3), "body": (width, width, 3, 3), "head": (classes, width, 1, 1)}
    return {name: np.full(shape, value, "f4") for name, shape in shapes.items()}


def test_weights_with_other_inputs_and_outputs_are_taken_without_those_layers(connect, tmp_path, capsys):
    write_tensors(tmp_path / "weights", layers(7, channels=3, classes=5))
    with pytest.raises(SystemExit):
        connect(layers(1), weights=tmp_path / "weights")
    first = read_tensors(tmp_path / "first")
    assert {name: values.mean() for name, values in first.items()} == {"stem": 1, "body": 7, "head": 1}
    assert "other numbers of channels in stem, head" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("other", "job", "message"),
    [
        ({"width": 8}, {}, r"body is \(16, 16, 3, 3\)"),
        ({"classes": 5}, {"rounds": 0}, "this job does not train"),
        ({"classes": 5}, {"trainable": ["body"]}, "head is .* add it to model.trainable"),
    ],
)
def test_another_network_or_a_layer_that_would_stay_random_is_refused(connect, tmp_path, other, job, message):
    write_tensors(tmp_path / "weights", layers(7, **other))
    with pytest.raises(RefusedError, match=message):
        connect(layers(1), weights=tmp_path / "weights", **job)


@pytest.mark.torch
@pytest.mark.parametrize("file_format", ["safetensors", "pytorch"])
@pytest.mark.parametrize("prefix", ["", "module."])
def test_the_first_model_names_its_integer_tensors_and_is_refused_if_their_pretrained_values_are_lost(
    connect, tmp_path, file_format, prefix
):
    import torch
    from safetensors.torch import save_file

    def build(code):
        model = torch.nn.BatchNorm1d(2)
        model.num_batches_tracked += code
        model.register_buffer("codes", torch.full((2,), code, dtype=torch.int8))
        model.register_buffer("mask", torch.tensor([True, False]))
        return model

    save = save_file if file_format == "safetensors" else torch.save
    save({prefix + name: tensor for name, tensor in build(7).state_dict().items()}, tmp_path / "weights")
    with pytest.raises(RefusedError, match="values of codes in"):
        connect(build(0), weights=tmp_path / "weights")

    model = build(7)
    model.num_batches_tracked.zero_()
    model.mask = torch.tensor([True, False, True])  # for a larger input
    with pytest.raises(SystemExit):
        connect(model, weights=tmp_path / "weights")
    assert UnexchangedTensors.read(Layout.read(tmp_path / "first")).names == ("codes", "mask")


def test_a_model_with_lost_values_keeps_its_bytes_in_a_job_that_only_evaluates_it(connect, tmp_path):
    header = UnexchangedTensors(names=("codes",), lost=("codes",)).header()
    write_tensors(tmp_path / "weights", {"w": np.ones(2, "f4")}, header)
    with pytest.raises(SystemExit):
        connect({"w": np.zeros(2, "f4"), "codes": np.zeros(2, "i1")}, weights=tmp_path / "weights", rounds=0)
    assert (tmp_path / "first").read_bytes() == (tmp_path / "weights").read_bytes()
