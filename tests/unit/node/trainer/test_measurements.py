"""What a trainer measures for the hospital's metrics. A shell script stands in for nvidia-smi."""

import pytest

from fedward_node.trainer.gpu_usage import measure
from fedward_node.trainer.throughput import Throughput
from fedward_protocol.wire import federation_pb2 as pb

MEMORY = {"gpu_memory_used": 3 << 30, "gpu_memory_size": 8 << 30}


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ('[ "$1" = --id=GPU-1234 ] && echo 3072, 8192, 75', MEMORY | {"gpu_utilisation": 0.75}),
        ("echo 3072, 8192, 0", MEMORY | {"gpu_utilisation": 0.0}),
        ("echo '3072, 8192, [N/A]'", MEMORY),
        ("echo No devices were found; exit 6", {}),
        (None, {}),
    ],
)
async def test_what_the_driver_does_not_report_is_left_out(tmp_path, monkeypatch, script, expected):
    monkeypatch.setenv("PATH", str(tmp_path))
    if script:
        (tmp_path / "nvidia-smi").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "nvidia-smi").chmod(0o755)
    assert await measure("1234") == pb.Throughput(**expected)


def test_the_wait_for_data_is_of_the_last_minute_of_training():
    measured = Throughput(iter([0, 100, 104, 108, 108, 109]).__next__)
    for waited, scale in [(9, 4096), (90, 4096), (0.5, 2048), (1.5, 1024)]:
        measured.add(2, waited, scale)
    assert measured.read("train") == pb.Throughput(cases=8, cases_per_second=0.5, data_wait_ratio=0.25, amp_scale=1024)
    assert measured.read("submit") == pb.Throughput(cases=8)


@pytest.mark.parametrize(("seconds", "waited", "expected"), [(40, 0.6, True), (40, 0.4, False), (10, 0.9, False)])
def test_a_trainer_mostly_waits_only_if_that_lasts(seconds, waited, expected):
    throughput = Throughput(iter([*range(seconds), seconds]).__next__)
    for _ in range(seconds):
        throughput.add(2, waited)
    assert throughput.mostly_waits(throughput.read("train")) is expected
