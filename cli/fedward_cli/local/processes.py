"""The processes of a local run: their command lines, and a supervisor that restarts and stops them."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from types import TracebackType
from typing import IO, cast

from fedward import forkserver, tensor_roles
from fedward_cli.folders.run import Attempt, Folder
from fedward_cli.installation import require
from fedward_cli.jobs import machine
from fedward_cli.local import reaper
from fedward_imaging import memory
from fedward_imaging.cpu import cores
from fedward_imaging.training.pretrained import TESTED_MODEL
from fedward_operator.api.job import ModelSource
from fedward_protocol.backoff import Backoff
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.plan import Plan
from fedward_protocol.probes import TERMINATION_LOG
from fedward_protocol.quantities import CORE_TURNS, SHARED_FEATURES

TRAINER = (sys.executable, "-m", "fedward_node.trainer")
SERVICES = ("fedward_server.main", "fedward_node.gateway.main", "fedward_node.trainer.main")
"""The modules of aggregator, gateway and trainer agent. Importing them starts no thread, and none imports torch."""
SHARED_FORKSERVERS = "FEDWARD_SHARED_FORKSERVERS"
"""Environment variable that names a folder of fork servers which outlive a run, as those of the tests do."""
_BACKOFF = Backoff(first=0.2, cap=10.0)
_OF_OPTIMISERS = "torch._dynamo"
"""The module that torch imports when the first optimiser is created. That takes as long as importing torch itself."""


@dataclass(frozen=True, slots=True)
class Command:
    """A program to run, and the file for its output."""

    name: str
    argv: tuple[str, ...]
    log: Path
    environment: Mapping[str, str]


class Ports(ExitStack):
    """Free local ports, each held by a bound socket that does not listen.

    The process that listens on a port later shares it by SO_REUSEPORT, also after a restart.
    """

    def reserve(self) -> str:
        """Return a free address as host:port."""
        held = self.enter_context(socket.socket())
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        held.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{held.getsockname()[1]}"


@dataclass(frozen=True, slots=True)
class Addresses:
    """The addresses, as host:port, on which the processes of a local run listen.

    `metrics` has the addresses of the Prometheus endpoints, by process names such as `aggregator` or `gateway-north`.
    """

    aggregator: str
    gateways: Mapping[str, str]
    metrics: Mapping[str, str]


class Commands:
    """Builds the command lines of a local run's processes, which are the same programs as in a cluster.

    If `forkserver` gives a socket path in a private folder, processes are forked from servers that have already
    imported the slow modules, where that is possible. Training programs come from one server. All other processes come
    from a second one, which has imported no code of a job.

    Attributes:
        programs_socket: The socket of the fork server for training programs, if there is one.
    """

    def __init__(self, folder: Folder, attempt: Attempt, addresses: Addresses, forkserver: Path | None = None) -> None:
        self._folder, self._attempt, self._addresses = folder, attempt, addresses
        self._threads = machine.site_threads(attempt.plan)
        self._gpus = machine.gpu_variables(attempt.plan, folder.out)
        self._modules = preloaded(attempt.plan)
        self.programs_socket = _socket_for(self._modules, forkserver)
        self._services_socket = _socket_for(SERVICES, forkserver and forkserver.with_name("services"))

    def forkservers(self) -> dict[Path, Command]:
        """Return the commands of the fork servers that do not run yet, by socket path."""
        servers = {}
        if self.programs_socket and (programs := self.forkserver()):
            servers[self.programs_socket] = programs
        if self._services_socket:
            argv = forkserver_argv(self._services_socket, SERVICES)
            servers[self._services_socket] = Command("services", argv, self._folder.log("services"), environment(1))
        return {address: command for address, command in servers.items() if not address.exists()}

    def forkserver(self) -> Command | None:
        """Return the command of the fork server that preloads the training programs' modules, or None without forks."""
        if self.programs_socket is None:
            return None
        plan = self._attempt.plan
        modules = self._modules
        # A test needs no optimiser, but a package such as timm imports the same module.
        if plan.only_tests and plan.model.is_built_in and not plan.model.network_row.packages:
            modules = [name for name in modules if name != _OF_OPTIMISERS]
        return replace(self._training("programs"), argv=forkserver_argv(self.programs_socket, modules))

    def initialise(self) -> Command:
        """Return the command that creates the initial model, without a GPU as at a hub."""
        folder = self._folder
        weights = ("--weights", str(folder.weights)) if self._attempt.plan.model.initial else ()
        arguments = ("--plan", str(folder.plan), "--out", str(folder.initial), *weights)
        command = self._training("initialise", "initialise", *arguments, gpus={machine.VISIBLE_GPUS: ""})
        return replace(command, environment={**command.environment, tensor_roles.VARIABLE: str(folder.tensor_roles)})

    def aggregator(self, *, has_firm_deadline: bool = False) -> Command:
        folder, addresses = self._folder, self._addresses
        return self._serving(
            "aggregator",
            *("-m", "fedward_server", "--plan", str(folder.plan), "--attempt", str(self._attempt.number)),
            *("--state", str(folder.aggregator), "--listen", addresses.aggregator),
            *("--metrics", addresses.metrics["aggregator"], "--tls", str(folder.tls("aggregator"))),
            *(["--firm-deadline"] if has_firm_deadline else []),
        )

    def gateway(self, site: str) -> Command:
        folder, addresses, name = self._folder, self._addresses, f"gateway-{site}"
        return self._serving(
            name,
            *("-m", "fedward_node.gateway", "--state", str(folder.gateway(site)), "--audit", str(folder.audit(site))),
            *("--listen", addresses.gateways[site], "--metrics", addresses.metrics[name]),
            *("--tls", str(folder.tls(site)), "--operator-key", str(folder.operator_key), "--local"),
        )

    def trainer(self, site: str, data: Path, turns: Path | None = None, features: Path | None = None) -> Command:
        """Return the command of a site's trainer, which asks the socket `turns` for its turns on the cores.

        `features` is the folder in which the runs of a comparison share their features.
        """
        folder = self._folder
        command = self._training(
            f"trainer-{site}",
            *("run", "--plan", str(folder.plan), "--job-token", str(folder.job_token(site)), "--data", str(data)),
            *("--state", str(folder.trainer(site)), "--gateway", self._addresses.gateways[site]),
            *("--gateway-ca", str(folder.tls(site) / "ca.crt")),
            *(["--allow-pool"] if is_pool(data) else []),
            gpus=self._gpus.get(site),
        )
        variables = {**memory.share_among(len(self._attempt.plan.sites)), **command.environment}
        if turns:
            variables[CORE_TURNS] = str(turns)
        if features:
            variables[SHARED_FEATURES] = str(features)
        return replace(command, environment=variables)

    def _serving(self, name: str, *arguments: str) -> Command:
        argv = _through(self._services_socket, (sys.executable, *arguments))
        return Command(name, argv, self._folder.log(name), environment(1))

    def _training(self, name: str, *arguments: str, gpus: Mapping[str, str] | None = None) -> Command:
        termination_log = self._folder.termination_log(name)
        termination_log.write_text("")  # of an earlier attempt
        variables = environment(self._threads) | {TERMINATION_LOG: str(termination_log)}
        variables.update(tested_model_variable(self._folder, self._attempt.plan))
        variables.update(gpus or {})
        if self.programs_socket is not None:
            variables[forkserver.VARIABLE] = str(self.programs_socket)
        argv = _through(self._services_socket, (*TRAINER, *arguments))
        return Command(name, argv, self._folder.log(name), variables)


def tested_model_variable(folder: Folder, plan: Plan) -> dict[str, str]:
    """Return the variable with which an evaluation takes a frozen backbone from the bundle instead of a download."""
    return {TESTED_MODEL: str(folder.weights.readlink())} if plan.only_tests and folder.weights.is_symlink() else {}


def forked(command: Command, server: Path | None) -> Command:
    """Let a fork server, if there is one, run a command of the form `python FILE ...` or `python -m MODULE ...`."""
    if server is None:
        return command
    variables = {**command.environment, forkserver.VARIABLE: str(server)}
    return replace(command, argv=_through(server, command.argv), environment=variables)


def _through(server: Path | None, argv: tuple[str, ...]) -> tuple[str, ...]:
    if server is None:
        return argv
    program = argv[2:] if argv[1] == "-m" else argv[1:]
    return (*forkserver.CLIENT, "--socket", str(server), *program)


def forkserver_argv(address: Path, modules: Sequence[str]) -> tuple[str, ...]:
    """Return the command line of a fork server that imports these modules."""
    return (sys.executable, "-m", "fedward.forkserver", str(address), *modules)


def shared_socket(modules: Sequence[str]) -> Path | None:
    """Return the socket path for a shared fork server of these modules, or None if sharing is not configured.

    The name also depends on the interpreter and the variables that it reads at its start, which a fork cannot change.
    """
    if not (folder := os.environ.get(SHARED_FORKSERVERS)):
        return None
    at_start = sorted(each for each in environment(1).items() if each[0].startswith(("PYTHON", "LD_")))
    identity = repr((forkserver.CLIENT, tuple(modules), at_start))
    return Path(folder, hashlib.sha256(identity.encode()).hexdigest()[:8])


def running_shared_server(modules: Sequence[str]) -> Path | None:
    """Return the socket of the shared fork server that has imported `modules`, or None if there is no such socket."""
    shared = shared_socket(modules)
    return shared if shared and shared.exists() else None


def _socket_for(modules: Sequence[str], own: Path | None) -> Path | None:
    if own is None or not forkserver.is_available():
        return None
    return running_shared_server(modules) or own


def check_trainer_installed(model: ModelSource, code: Mapping[str, str] | None) -> None:
    """Raise InputError if a job needs torch or MONAI, and they are missing."""
    if model.script is None:
        require("node", "training")
    else:
        # Indented imports may be optional.
        entry = (code or {}).get(model.script.entry, "")
        require("node", model.script.entry, only=re.findall(r"^(?:import|from) (\w+)", entry, re.MULTILINE))


def preloaded(plan: Plan) -> list[str]:
    """Return the modules, such as torch, that a plan's training program needs and that are slow to import."""
    if plan.model.is_built_in:
        return preloaded_for_task(plan.model.program_module)
    if plan.model.script is None:
        return [plan.model.program_module, "monai", _OF_OPTIMISERS]
    imported = re.compile(r"^\s*(?:import|from) (\w+)", re.MULTILINE)
    found = {name for text in plan.model.script.files.values() for name in imported.findall(text)}
    slow = sorted(found & {"lightning", "monai", "pytorch_lightning", "torch", "torchvision", "transformers"})
    return [*slow, _OF_OPTIMISERS] if slow else []


def preloaded_for_task(program: str) -> list[str]:
    """Return the slow modules of a built-in task's program."""
    return [program, _OF_OPTIMISERS]


def environment(threads: int) -> dict[str, str]:
    """Return the variables of a process: its number of threads, text logs, and no proxy for local connections.

    The process gets no more threads than the whole run may use, as by the user's OMP_NUM_THREADS.
    """
    threads = min(threads, cores())
    variables = {"FEDWARD_LOG_FORMAT": "text", **os.environ, "OMP_NUM_THREADS": str(threads), "PYTHONUNBUFFERED": "1"}
    for name in ("no_proxy", "NO_PROXY", "no_grpc_proxy"):
        variables[name] = ",".join(filter(None, (os.environ.get(name), "127.0.0.1")))
    return variables


@dataclass(frozen=True, slots=True)
class Crash:
    """A process ended unexpectedly; a negative code is a signal."""

    name: str
    code: int
    restarts: bool

    def __str__(self) -> str:
        how = f"was killed by signal {-self.code}" if self.code < 0 else f"ended with code {self.code}"
        return f"{self.name} {how}; {'restarting' if self.restarts else 'giving up'}"


class Supervisor:
    """Keeps processes running, each in its own process group, and leaves none behind.

    Args:
        max_restarts: How often each process may be started again.
        on_crash: Called with each unexpected end.
        stop_grace_s: The seconds between SIGTERM and SIGKILL.
    """

    def __init__(self, max_restarts: int, on_crash: Callable[[Crash], None], stop_grace_s: float = 10.0) -> None:
        self._max_restarts, self._on_crash, self._stop_grace_s = max_restarts, on_crash, stop_grace_s
        self._groups: set[int] = set()
        self._reaper = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-I", "-S", str(Path(reaper.__file__))],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
            bufsize=0,
        )
        self._pipe = cast("IO[bytes]", self._reaper.stdin)

    def __enter__(self) -> Supervisor:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with contextlib.suppress(BrokenPipeError):
            self._pipe.close()
        self._reaper.wait()

    async def keep(self, command: Command, final: Collection[int] = (0,)) -> int:
        """Run a process until it ends with a `final` exit code, or has crashed too often; return its last code.

        Cancelling this stops the process: SIGTERM, then SIGKILL to its group.
        """
        failures = 0
        while True:
            code = await self.run(command)
            if code in final:
                return code
            failures += 1
            restarts = failures <= self._max_restarts
            self._on_crash(Crash(command.name, code, restarts))
            if not restarts:
                return code
            await asyncio.sleep(_BACKOFF.after(failures))

    def kill(self) -> None:
        """Kill every process now."""
        for group in tuple(self._groups):
            _kill_group(group)

    async def run(self, command: Command) -> int:
        """Run a process once and return its code; cancelling this stops it."""
        process = self._start(command)
        ended = asyncio.ensure_future(_ended(process))
        try:
            await asyncio.shield(ended)
        except asyncio.CancelledError:
            # To the process alone: its workers would die before it could stop them in order.
            process.terminate()
            await asyncio.wait({ended}, timeout=self._stop_grace_s)
            raise
        finally:
            _kill_group(process.pid)
            process.wait()
            self._groups.discard(process.pid)
            self._tell_reaper(f"-{process.pid}\n")
        return process.returncode

    def _start(self, command: Command) -> subprocess.Popen[bytes]:
        command.log.parent.mkdir(parents=True, exist_ok=True)
        with command.log.open("ab") as log:
            # Unlike asyncio's, this returns at once, so that the reaper knows the process from the start.
            process = subprocess.Popen(  # noqa: S603 - our own programs
                command.argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env=dict(command.environment),
                start_new_session=True,
            )
        self._tell_reaper(f"+{process.pid}\n")
        self._groups.add(process.pid)
        return process

    def _tell_reaper(self, line: str) -> None:
        with contextlib.suppress(BrokenPipeError):
            self._pipe.write(line.encode())


async def _ended(process: subprocess.Popen[bytes]) -> None:
    """Wait until a process has ended.

    Each process is awaited in its own thread, because a shared thread pool could have fewer threads than there are
    processes.
    """
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()

    def wait() -> None:
        process.wait()
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(ended.set)

    threading.Thread(target=wait, daemon=True).start()
    await ended.wait()


def _kill_group(group: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(group, signal.SIGKILL)
