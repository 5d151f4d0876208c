"""Processes that crash, ignore SIGTERM or leave children, and a killed supervisor."""

import asyncio
import os
import signal
import subprocess
import sys

import pytest
from hack.kube.waiting import PATIENCE_S
from tests.unit.cli.local.processes import is_alive

from fedward_cli.local.processes import Command, Crash, Supervisor, environment

STUBBORN = """
import os, pathlib, signal, subprocess, sys
signal.signal(signal.SIGTERM, signal.SIG_IGN)
worker = subprocess.Popen([sys.executable, "-I", "-S", "-c", "import signal; signal.pause()"])
(pathlib.Path(sys.argv[1]) / "ready").write_text(f"{os.getpid()} {worker.pid}\\n")
while True:
    signal.pause()
"""


def script(folder, text):
    path = folder / "child.py"
    path.write_text(text, encoding="utf-8")
    os.mkfifo(folder / "ready")
    argv = (sys.executable, "-I", "-S", str(path), str(folder))
    return Command("child", argv, folder / "child.log", dict(os.environ))


async def ready(folder):
    """Wait until the child writes to its pipe; return the process ids that it wrote."""
    text = await asyncio.wait_for(asyncio.to_thread((folder / "ready").read_text), PATIENCE_S)
    return [int(word) for word in text.split()]


async def until(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110 - nothing notifies of another process's end
            await asyncio.sleep(0.01)


async def test_a_crashed_process_is_restarted_until_it_succeeds(tmp_path):
    crashes = []
    count = """
import pathlib, sys
path = pathlib.Path(sys.argv[1]) / "count"
count = int(path.read_text()) + 1 if path.exists() else 1
path.write_text(str(count))
print(count)
sys.exit(0 if count == 3 else 7)
"""
    with Supervisor(3, crashes.append) as supervisor:
        assert await supervisor.keep(script(tmp_path, count)) == 0

    assert crashes == [Crash("child", 7, restarts=True)] * 2
    assert (tmp_path / "child.log").read_text() == "1\n2\n3\n"


async def test_after_too_many_crashes_the_last_code_is_returned(tmp_path):
    crashes = []
    with Supervisor(1, crashes.append) as supervisor:
        code = await supervisor.keep(script(tmp_path, "import os, signal; os.kill(os.getpid(), signal.SIGKILL)"))

    assert (code, [crash.restarts for crash in crashes]) == (-signal.SIGKILL, [True, False])


async def test_a_final_exit_code_is_not_a_crash(tmp_path):
    with Supervisor(0, pytest.fail) as supervisor:
        assert await supervisor.keep(script(tmp_path, "raise SystemExit(4)"), final=(0, 4)) == 4


async def test_a_cancelled_process_can_shut_down_cleanly(tmp_path):
    polite = """
import pathlib, signal, sys, threading
folder, stopped = pathlib.Path(sys.argv[1]), threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopped.set())
(folder / "ready").write_text("")
stopped.wait()
(folder / "ended").write_text("in order")
"""
    with Supervisor(0, pytest.fail) as supervisor:
        task = asyncio.create_task(supervisor.keep(script(tmp_path, polite)))
        await ready(tmp_path)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await asyncio.wait_for(task, PATIENCE_S)

    assert (tmp_path / "ended").read_text() == "in order"


@pytest.mark.parametrize("grace_s", [0.2, PATIENCE_S])
@pytest.mark.linux
async def test_a_process_that_ignores_sigterm_is_killed_with_its_children(tmp_path, grace_s):
    with Supervisor(0, pytest.fail, grace_s) as supervisor:
        task = asyncio.create_task(supervisor.keep(script(tmp_path, STUBBORN)))
        pids = await ready(tmp_path)
        task.cancel()
        await asyncio.sleep(0)
        if grace_s == PATIENCE_S:
            supervisor.kill()
        with pytest.raises(asyncio.CancelledError):
            await asyncio.wait_for(task, PATIENCE_S)

    await until(lambda: not any(map(is_alive, pids)))


@pytest.mark.linux
async def test_processes_end_with_a_killed_supervisor(tmp_path):
    child = script(tmp_path, STUBBORN)
    program = f"""
import asyncio, pathlib
from fedward_cli.local.processes import Command, Supervisor
with Supervisor(3, print) as supervisor:
    asyncio.run(supervisor.keep(Command("child", {child.argv!r}, pathlib.Path({str(child.log)!r}), {{}})))
"""
    parent = subprocess.Popen([sys.executable, "-c", program])  # noqa: ASYNC220 - returns at once
    pids = await ready(tmp_path)
    assert all(map(is_alive, pids))

    parent.kill()
    parent.wait()

    await until(lambda: not any(map(is_alive, pids)))


def test_local_connections_use_no_proxy(monkeypatch):
    monkeypatch.setenv("no_proxy", "example.org")
    monkeypatch.delenv("no_grpc_proxy", raising=False)

    monkeypatch.setenv("OMP_NUM_THREADS", "3")

    variables = environment(2)

    assert (variables["no_proxy"], variables["no_grpc_proxy"]) == ("example.org,127.0.0.1", "127.0.0.1")
    assert (variables["OMP_NUM_THREADS"], variables["FEDWARD_LOG_FORMAT"]) == ("2", "text")
    assert environment(8)["OMP_NUM_THREADS"] == "3"
