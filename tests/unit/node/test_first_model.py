"""Checks of the federation's first model, which a training program creates at the hub."""

import numpy as np
import pytest

import fedward
from fedward.client import VARIABLE, Job
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import read_tensors


@pytest.fixture
def connect(tmp_path, monkeypatch):
    """Return a function that creates the first model of a job with these tensors that stay local."""

    def create(model, *local, weights=None):
        job = Job({"model": {"local": local}}, "", (), tmp_path, initial=tmp_path / "first", weights=weights)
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
