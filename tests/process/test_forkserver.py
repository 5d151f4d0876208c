"""Programs forked from a process with preloaded modules behave like new Python processes."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from hack.kube.waiting import wait_until

from fedward import forkserver
from fedward_cli.local.processes import SERVICES, environment, forkserver_argv

pytestmark = [pytest.mark.process, pytest.mark.linux]

SOCKET = "socket"
"""Relative, because the path of a socket must be short."""
REPORT = """
import json, os, random, sys
import numpy, torch
print(json.dumps({"arguments": sys.argv[1:], "folder": os.getcwd(), "mark": os.environ["MARK"], "parent": os.getppid(),
    "random": [random.random(), numpy.random.random(), torch.rand(1).item()]}), flush=True)
sys.exit(int(sys.argv[1]))
"""
KEYS = """
import os, secrets, ssl, sys
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
assert "grpc" in sys.modules and "torch" not in sys.modules
print(secrets.token_hex(), ssl.RAND_bytes(32).hex(), X25519PrivateKey.generate().private_bytes_raw().hex())
"""
WITH_A_CHILD = """
import os, signal
if os.fork():
    print(os.getpid(), flush=True)
while True:
    signal.pause()
"""
ENDING = """
import atexit, os, sys, threading
from fedward.forkserver import exit_if_forked

class Kept:
    def __del__(self, write=os.write):
        write(1, b"destroyed")

sys.kept = Kept()
sys.stdout.reconfigure(write_through=False)
atexit.register(print, "handler")
threading.Thread(target=lambda: (threading.main_thread().join(), print("thread"))).start()
if sys.argv[1] == "built-in":
    exit_if_forked()
"""
LEAVING_A_FILE_OPEN = """
import sys
scores = open("scores.csv", "w")

def record(score: float):
    scores.write(f"{score} {record.__annotations__['score'].__name__}")

record(0.5)
if sys.argv[1] == "exit":
    sys.exit(0)
"""

Serve = Callable[..., subprocess.Popen[str]]


@pytest.fixture
def serve(tmp_path: Path) -> Iterator[Serve]:
    """Return a function that starts a server, and waits until it has imported the modules."""
    (tmp_path / "ready.py").write_text("print('ready', flush=True)")
    with ExitStack() as stack:

        def serve(*modules: str) -> subprocess.Popen[str]:
            command = forkserver_argv(Path(SOCKET), [*modules, "ready"])
            variables = environment(1) | {"PYTHONPATH": f"{tmp_path}{os.pathsep}{os.environ.get('PYTHONPATH', '')}"}
            server = stack.enter_context(
                subprocess.Popen(command, env=variables, cwd=tmp_path, stdout=subprocess.PIPE, text=True)
            )
            stack.callback(server.kill)
            assert server.stdout.readline() == "ready\n"
            return server

        yield serve


def start(folder: Path, text: str, *arguments: str) -> subprocess.Popen[str]:
    program = folder / f"program{'-'.join(arguments)}.py"
    program.write_text(text)
    variables = {**os.environ, forkserver.VARIABLE: SOCKET, "MARK": "".join(arguments[-1:])}
    command = [*forkserver.CLIENT, str(program), *arguments]
    return subprocess.Popen(command, env=variables, cwd=folder, stdout=subprocess.PIPE, text=True)


def test_a_forked_program_has_its_clients_environment_and_its_own_random_numbers(tmp_path, serve):
    server = serve("numpy.random", "torch")
    programs = [start(tmp_path, REPORT, "3", mark) for mark in ("a", "b")]
    first, second = (json.loads(program.communicate()[0]) for program in programs)

    assert [program.returncode for program in programs] == [3, 3]
    assert (first["arguments"], first["folder"], first["mark"]) == (["3", "a"], str(tmp_path), "a")
    assert first["parent"] == second["parent"] == server.pid
    assert not set(first["random"]) & set(second["random"])


@pytest.mark.parametrize(("kind", "last"), [("built-in", []), ("script", ["destroyed"])])
def test_a_built_in_program_ends_after_its_threads_and_handlers_and_destroys_nothing(tmp_path, serve, kind, last):
    serve()
    program = start(tmp_path, ENDING, kind)

    assert program.communicate()[0].split() == ["thread", "handler", *last]
    assert program.returncode == 0


@pytest.mark.parametrize("ending", ["last line", "exit"])
@pytest.mark.parametrize("is_forked", [True, False])
def test_a_file_that_a_script_leaves_open_is_written(tmp_path, monkeypatch, serve, is_forked, ending):
    monkeypatch.delenv("PYTHONPATH")  # tests/startup would skip the collection in which Python closes such files
    if is_forked:
        serve()
    program = start(tmp_path, LEAVING_A_FILE_OPEN, ending)
    program.communicate()

    assert program.returncode == 0
    assert (tmp_path / "scores.csv").read_text() == "0.5 float"


def test_the_server_of_the_services_has_no_thread_to_inherit_and_its_forks_draw_their_own_keys(tmp_path, serve):
    server = serve(*SERVICES)

    keys = [key for _ in range(2) for key in start(tmp_path, KEYS).communicate()[0].split()]

    assert len(set(keys)) == 6
    assert len(list(Path(f"/proc/{server.pid}/task").iterdir())) == 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.parametrize("receiver", ["client", "program"])
def test_a_signal_ends_client_program_and_children_alike(tmp_path, serve, number, receiver):
    server = serve()
    client = start(tmp_path, WITH_A_CHILD)
    program = int(client.stdout.readline())

    os.kill(client.pid if receiver == "client" else program, number)

    assert client.communicate()[0] == "", "all have closed their output"
    assert client.returncode == -number
    assert server.poll() is None


def catches(pid, number):
    caught = Path(f"/proc/{pid}/status").read_text().partition("SigCgt:")[2].split()[0]
    return int(caught, 16) >> (number - 1) & 1


def test_a_program_can_handle_the_signal_that_its_client_receives(tmp_path, serve):
    serve()
    polite = (
        "import signal, sys\nsignal.pthread_sigmask(signal.SIG_BLOCK, [15])\nprint()\nsignal.sigwait([15])\nexit(7)"
    )
    client = start(tmp_path, polite)
    client.stdout.readline()
    # On a busy machine, the program can start before its client has been scheduled again.
    wait_until("the client handles SIGTERM", lambda: catches(client.pid, signal.SIGTERM))

    client.terminate()

    client.communicate()
    assert client.returncode == 7


@pytest.mark.parametrize("killed", ["server", "client while the server is stopped"])
def test_no_process_is_left_without_the_help_of_the_server(tmp_path, serve, killed):
    server = serve()
    client = start(tmp_path, WITH_A_CHILD)
    assert client.stdout.readline()

    if killed == "server":
        server.kill()
    else:
        server.send_signal(signal.SIGSTOP)
        client.kill()

    assert client.communicate()[0] == "", "all have closed their output"
    assert client.returncode == -signal.SIGKILL


def test_a_server_works_without_pidfds_and_leaves_its_forks_the_default_signals(tmp_path, serve):
    (tmp_path / "like_conda.py").write_text("import os; vars(os).pop('pidfd_open', None)")
    server = serve("like_conda")
    code = "import os, signal; print(os.getppid(), signal.set_wakeup_fd(-1), signal.getsignal(signal.SIGCHLD).name)"

    client = start(tmp_path, code)

    assert client.communicate()[0].split() == [str(server.pid), "-1", "SIG_DFL"]
    assert client.returncode == 0


def test_without_a_server_the_client_becomes_the_program(tmp_path, serve):
    server = serve()
    server.kill()
    server.wait()

    client = start(tmp_path, "import os; print(os.getpid())")

    assert int(client.communicate()[0]) == client.pid
    assert client.returncode == 0
