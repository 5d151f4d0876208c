"""How a local run uses the machine, and how long it takes."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.machine import Gpu, disk_shortage, share_gpus
from fedward_cli.local.attempts import begin
from fedward_cli.local.processes import Addresses, Commands
from fedward_cli.observation.progress import Progress, SiteProgress
from fedward_cli.terminal.view import Lines
from fedward_imaging.cpu import cores


def test_sites_take_turns_on_the_allowed_gpus():
    cards = [Gpu(name, 2**33) for name in "2356"]
    assert share_gpus(cards[:2], "abc") == {"a": "2,3", "b": "3,2", "c": "2,3"}
    assert share_gpus(cards, "ab", processes=2) == {"a": "2,3,5,6", "b": "5,6,2,3"}
    assert share_gpus([], "ab") == {}


@pytest.mark.torch
def test_a_driver_that_torch_cannot_use_gives_its_problem_and_the_install_command(tmp_path):
    (tmp_path / "nvidia-smi").touch(0o755)
    code = "import fedward_cli.jobs.machine as it; it._DRIVERS = ['/dev/null']; print(it.gpus(), it.gpu_warning())"

    def printed(visible):
        environment = os.environ | {"PATH": str(tmp_path), "CUDA_VISIBLE_DEVICES": visible}
        return subprocess.check_output([sys.executable, "-c", code], env=environment, text=True)

    assert re.match(r"\(\) PyTorch .* so training runs on the CPU: .*(NVIDIA|CUDA).*cu126", printed("99"))
    assert printed("-1") == "() None\n"


def test_the_first_model_is_created_without_a_gpu(tmp_path, documents):
    folder = Folder(tmp_path / "out")
    folder.make()
    commands = Commands(folder, begin(folder, documents), Addresses("", {}, {}))
    assert commands.initialise().environment["CUDA_VISIBLE_DEVICES"] == ""


@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="needs Linux")
def test_only_allowed_cores_count(monkeypatch):
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    try:
        assert cores() == 1
    finally:
        os.sched_setaffinity(0, allowed)


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/", {"cpu.max": "400000 100000"}, 4),
        ("0::/users/ann", {"users/cpu.max": "300000 100000", "users/ann/cpu.max": "max 100000"}, 3),
        ("0::/users/ann", {"users/bob/cpu.max": "100000 100000"}, 64),
        ("3:cpu,cpuacct:/docker/1", {"cpu/cpu.cfs_quota_us": "250000", "cpu/cpu.cfs_period_us": "50000"}, 5),
        ("3:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 64),
    ],
)
def test_the_tightest_quota_limits_the_cores(groups, files, expected, tmp_path, monkeypatch):
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(64), raising=False)
    contents = {tmp_path / "sys/fs/cgroup" / name: text for name, text in files.items()}
    for path, text in (contents | {tmp_path / "proc/self/cgroup": groups}).items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n")
    assert cores(tmp_path) == expected


def test_sites_divide_the_threads_that_the_user_allows(tmp_path, documents, monkeypatch):
    folder = Folder(tmp_path / "out")
    folder.make()
    attempt = begin(folder, documents)
    monkeypatch.setenv("OMP_NUM_THREADS", str(7 * len(attempt.plan.sites)))
    commands = Commands(folder, attempt, Addresses("", {"north": ""}, {}))
    assert commands.trainer("north", tmp_path).environment["OMP_NUM_THREADS"] == "7"


def test_a_disk_without_room_for_an_update_is_full(tmp_path):
    assert disk_shortage(tmp_path, 1000) is None
    assert f"{tmp_path} is full" in disk_shortage(tmp_path, shutil.disk_usage(tmp_path).free).message


def test_the_remaining_time_follows_the_slowest_site_and_leaves_out_loading():
    lines = []
    view = Lines(lines.append, iter([0, 5000, 5300, 5540]).__next__)  # ten minutes a round
    for number, fraction in ((11, 0), (11, 0.1), (11, 0.6), (12, 0)):
        sites = (SiteProgress("slow", "Training", stage="train", fraction=fraction), SiteProgress("fast", "Submitted"))
        view.show(Progress("job", "Training", "", number, 20, "dice", None, sites))
    endings = [line.rpartition(", ")[2] for line in lines]
    assert endings == ["2 of 2 sites", "about 1 h 34 min left", "about 1 h 30 min left"]


def test_control_characters_do_not_reach_the_terminal():
    lines = []
    Lines(lines.append).say("\x1b[31mred\x1b[0m\x07\r\nnext")
    assert lines[0].partition(" ")[2] == "red\nnext"


@pytest.mark.parametrize("system", ["Linux", "Darwin"])
def test_sites_divide_the_memory_where_they_cannot_see_what_is_free(tmp_path, documents, monkeypatch, system):
    monkeypatch.setattr("platform.system", lambda: system)
    folder = Folder(tmp_path / "out")
    folder.make()
    attempt = begin(folder, documents)
    commands = Commands(folder, attempt, Addresses("", {"north": ""}, {}))

    def limit():
        return commands.trainer("north", tmp_path).environment.get("FEDWARD_MEMORY_BYTES")

    share = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // len(attempt.plan.sites)
    assert limit() == (None if system == "Linux" else str(share))
    monkeypatch.setenv("FEDWARD_MEMORY_BYTES", "8Gi")
    assert limit() == "8Gi"
