"""The trainer agent's side of the connection, for programs in the test's process, where MONAI is loaded once."""

from __future__ import annotations

import contextlib
import importlib
import json
import socket
import tempfile
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

import fedward
from fedward.job_file import Job
from fedward.job_state import VARIABLE
from fedward.sockets import socket_root
from fedward_protocol.plan import Plan, seed_of

React = Callable[[dict[str, Any]], str | None]
"""Receives each progress; returns "kill" to end the connection, "stop" to stop the task."""


def create_model(plan: Plan, folder: Path) -> Path:
    """Let the built-in task create the first model, as at the hub."""
    job = Job(plan.model_dump(mode="json", by_alias=True), "", (), folder, initial=folder / "initial.safetensors")
    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(SystemExit):
        _main(patch, job, folder)
    return folder / "initial.safetensors"


def run(
    plan: Plan,
    data: Path,
    model: Path,
    state: Path,
    tasks: Sequence[dict[str, Any]] = ({},),
    react: React = lambda _: None,
) -> list[dict[str, Any]]:
    """Let the built-in task run tasks; each starts from the last one's model, which is written to `state`.

    Returns:
        What the program submitted, after its description of the data.
    """
    state.mkdir(exist_ok=True)
    with (
        tempfile.TemporaryDirectory(prefix="fedward-", dir=socket_root()) as folder,
        socket.socket(socket.AF_UNIX) as server,
        pytest.MonkeyPatch.context() as patch,
    ):
        address = f"{folder}/agent"
        server.bind(address)
        server.listen()
        found: list[dict[str, Any]] = []
        connections: list[socket.socket] = [server]
        agent = threading.Thread(target=_serve, args=(connections, plan, model, state, tasks, react, found))
        agent.start()
        job = Job(plan.model_dump(mode="json", by_alias=True), "north", (data,), state, socket=address)
        try:
            _main(patch, job, state)
        finally:
            for each in connections:
                with contextlib.suppress(OSError):
                    each.shutdown(socket.SHUT_RDWR)
            agent.join()
    return found


def _main(patch: pytest.MonkeyPatch, job: Job, folder: Path) -> None:
    program = importlib.import_module(Plan.model_validate(job.plan).model.program_module)
    job.write(folder / "job.json")
    patch.setenv(VARIABLE, str(folder / "job.json"))
    patch.setattr("fedward_imaging.segmentation.training.SAVE_EVERY_S", 0.0)
    fedward.job.cache_clear()
    program.main()


def _serve(connections, plan, model, state, tasks, react, found):  # type: ignore[no-untyped-def]
    try:
        connection, _ = connections[0].accept()
    except OSError:
        return  # the program ended before it connected
    connections.append(connection)
    with connection, connection.makefile("rw") as messages:
        found.append(json.loads(messages.readline())["connected"]["cases"])
        for number, changes in enumerate(tasks, 1):
            task = {
                "number": number,
                "round": number,
                "rounds": len(tasks),
                "model": str(model),
                "output": str(state / f"{number}.safetensors"),
                "trains": True,
                "evaluates": True,
                "epochs": 0 if plan.training.local_steps else plan.training.local_epochs,
                "steps": plan.training.local_steps or 0,
                "learning_rate": plan.training.optimizer.lr,
                "seed": seed_of(plan.seed, "north", number),
            } | changes
            _send(messages, task=task)
            for line in messages:
                message = json.loads(line)
                if "progress" not in message:
                    found.append(message.get("submitted", message))
                    break
                match react(message["progress"]):
                    case "kill":
                        return
                    case "stop":
                        _send(messages, stop=number)
            else:
                return  # the program has ended
            model = task["output"]
        _send(messages, finish=True)


def _send(messages, **message):  # type: ignore[no-untyped-def]
    messages.write(json.dumps(message) + "\n")
    messages.flush()
