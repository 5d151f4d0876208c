"""A tensor with several names is one tensor, also with model.local and after noise."""

import numpy as np
import pytest

import fedward
from fedward.exchange import Exchange
from fedward.job_file import Job
from fedward.job_state import VARIABLE
from fedward.models import arrays_of
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import read_tensors, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Return a function that writes the file of a job with these local tensors."""

    def write(*local, sections=None, **fields):
        plan = {"model": {"local": local}} | (sections or {})
        job = Job(plan, "north", (tmp_path,), tmp_path, **fields)
        job.write(tmp_path / "job.json")
        fedward.job.cache_clear()
        return job

    monkeypatch.setenv(VARIABLE, str(tmp_path / "job.json"))
    yield write
    fedward.job.cache_clear()


@pytest.mark.torch
def test_a_tensor_cannot_be_local_under_only_one_of_its_names(start, tmp_path):
    from monai.networks.nets import DynUNet

    network = DynUNet(2, 1, 2, [3, 3, 3], [1, 2, 2], [2, 2], filters=[2, 2, 2])
    start("input_block.*", initial=tmp_path / "first")
    with pytest.raises(RefusedError, match=r"add skip_layers\.downsample\."):
        fedward.connect(network)
    start("input_block.*", "skip_layers.downsample.*", initial=tmp_path / "first")
    with pytest.raises(SystemExit):
        fedward.connect(network)


def test_noise_between_the_copies_is_no_part_of_the_next_update(start, tmp_path):
    received = {"input": np.array([5, -3], "f4"), "skip": np.array([1, 2], "f4")}
    write_tensors(tmp_path / "model", received)
    fields = {"model": tmp_path / "model", "output": tmp_path / "out", "round": 2, "trains": True, "steps": 0}
    exchange = Exchange(start(), fields)
    model = dict.fromkeys(received, np.zeros(2, "f4"))
    exchange.load(model)
    model["input"] += 0.25
    exchange.write(model)
    sent = read_tensors(tmp_path / "out")
    assert [(sent[name] - received[name]).tolist() for name in received] == [[0.25, 0.25]] * 2


@pytest.mark.torch
@pytest.mark.parametrize("aliases", [{}, {"0.weight": "1.weight"}], ids=["of version 0.9", "of today"])
def test_a_model_that_is_only_evaluated_keeps_its_bytes(start, tmp_path, aliases):
    import torch

    layer = torch.nn.Linear(2, 2, bias=False)
    network = torch.nn.Sequential(layer, layer)
    file = write_tensors(tmp_path / "given", arrays_of(network), header_with_aliases(aliases))
    model = {"local": (), "initial": file.digest.hex()}
    start(sections={"model": model, "rounds": {"count": 0}}, initial=tmp_path / "first", weights=tmp_path / "given")
    with pytest.raises(SystemExit):
        fedward.connect(network)
    assert (tmp_path / "first").read_bytes() == (tmp_path / "given").read_bytes()
