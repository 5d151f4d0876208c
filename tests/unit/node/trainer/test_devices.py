"""How a program chooses its device and threads, and what the agent measures."""

import pytest

from fedward_imaging.cpu import thread_count
from fedward_imaging.training.device import allocated_gpu
from fedward_node.trainer.main import _parser
from fedward_node.trainer.throughput import WINDOW_S, Throughput
from fedward_protocol.plan import seed_of
from fedward_protocol.wire import federation_pb2 as pb


@pytest.mark.parametrize(
    ("environment", "cores", "quota", "threads"),
    [
        ({"OMP_NUM_THREADS": "3"}, 8, "100000 100000", 3),
        ({"OMP_NUM_THREADS": "x"}, 8, "", 8),
        ({"OMP_NUM_THREADS": "4,2"}, 8, "", 4),
        ({}, 64, "250000 100000", 2),
        ({}, 64, "50000 100000", 1),
        ({}, 4, "max 100000", 4),
    ],
)
def test_threads_follow_the_environment_and_the_containers_quota(environment, cores, quota, threads):
    assert thread_count(environment, cores, quota) == threads


@pytest.mark.parametrize(
    ("environment", "files", "allocated"),
    [
        ({"NVIDIA_VISIBLE_DEVICES": "GPU-42"}, (), "NVIDIA_VISIBLE_DEVICES=GPU-42"),
        ({"NVIDIA_VISIBLE_DEVICES": "void"}, ("/dev/nvidiactl",), "/dev/nvidiactl"),
        ({}, ("/dev/kfd",), "/dev/kfd"),
        ({"NVIDIA_VISIBLE_DEVICES": "all"}, (), None),
        ({"CUDA_VISIBLE_DEVICES": ""}, ("/dev/nvidiactl",), None),
        ({}, (), None),
    ],
)
def test_an_allocated_gpu_is_detected(environment, files, allocated):
    assert allocated_gpu(environment, files.__contains__) == allocated


@pytest.mark.torch
def test_a_gpu_that_pytorch_does_not_find_is_an_error_in_the_log(monkeypatch, caplog, capsys):
    import torch

    from fedward_imaging.training.device import prepare_device

    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    monkeypatch.setenv("NVIDIA_VISIBLE_DEVICES", "GPU-42")
    assert prepare_device()[0].type == "cpu"
    assert "a GPU was allocated (NVIDIA_VISIBLE_DEVICES=GPU-42)" in caplog.text
    assert "device: CPU" in capsys.readouterr().err


def test_throughput_is_the_rate_of_the_last_minute_of_training():
    now = 0.0
    measured = Throughput(lambda: now)
    for now, cases in ((0.0, 100), (WINDOW_S, 4), (WINDOW_S + 5, 10), (WINDOW_S + 10, 20)):  # noqa: B007 - the clock
        measured.add(cases)
    assert measured.read("train") == pb.Throughput(cases=134, cases_per_second=3.0)
    assert measured.read("submit") == pb.Throughput(cases=134)


@pytest.mark.parametrize(
    ("address", "read"),
    [
        ("fedward-gateway.fedward.svc:8443", "fedward-gateway.fedward.svc:8443"),
        ("fd00:10:96::c:8443", "[fd00:10:96::c]:8443"),
        ("[fd00:10:96::c]:8443", "[fd00:10:96::c]:8443"),
        ("gateway", None),
        ("gateway:https", None),
    ],
)
def test_the_gateways_address_has_a_port(address, read, capsys):
    arguments = ["run", "--plan=p", "--job-token=t", "--data=d", "--state=s", "--gateway-ca=c", "--gateway", address]
    if read is not None:
        assert _parser().parse_args(arguments).gateway == read
        return
    with pytest.raises(SystemExit):
        _parser().parse_args(arguments)
    assert "write it as host:port" in capsys.readouterr().err


def test_a_seed_depends_on_every_part_of_its_purpose_and_never_changes():
    assert (
        len({seed_of(0, "north", 1, 2), seed_of(1, "north", 1, 2), seed_of(0, "south", 1, 2), seed_of(0, "n", 12)}) == 4
    )
    assert seed_of(0, "north", 1, 2) == 5460941100258469702
