"""Export an ended job as a tar stream: its plan, its history and its best model, but no site's update.

Runs in a pod that mounts the job's volume read-only, as `python3 -m fedward_server.export`.
"""

from __future__ import annotations

import argparse
import io
import shutil
import signal
import sys
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from fedward_protocol.plan import Plan
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.connections import Connections
from fedward_server.journal import JournalError, read_events
from fedward_server.messages import History, job_status
from fedward_server.state import JobState
from fedward_server.transitions import replay

PLAN, HISTORY, MODEL, END = "plan.json", "history.bin", "model.safetensors", "end"
"""The file names in the tar stream.

The history is a series of length-prefixed `Observation` messages, the status first. The empty file "end" marks a
complete stream.
"""

_LENGTH_BYTES = 4
_ENDS = frozenset({signal.SIGTERM, signal.SIGINT})


def export(state: Path, plan_file: Path, out: IO[bytes]) -> None:
    """Write a job's plan, history and best model to `out` as a tar stream.

    Args:
        state: folder of the journal and the models; nothing is written there.
        plan_file: the job's plan.
        out: takes the tar stream.

    Raises:
        FileNotFoundError: there is no journal, so nothing was ever begun.
        JournalError: the journal was written by a newer version.
    """
    plan = Plan.parse(plan_file.read_bytes())
    with reading(state, plan) as left, tarfile.open(fileobj=out, mode="w|", format=tarfile.PAX_FORMAT) as tar:
        _add(tar, PLAN, plan.canonical())
        _add(tar, HISTORY, b"".join(_framed(each) for each in left.history))
        if left.model is not None:
            tar.add(left.model, arcname=MODEL)
        _add(tar, END, b"")


@dataclass(frozen=True, slots=True)
class Left:
    """The history and the model that an ended job has left on its aggregator's volume.

    Attributes:
        history: the messages that the aggregator sends to those who observe the job, beginning with the job's status.
            They are read lazily.
        model: the file of the best model, or of the last one if none was evaluated; None if there is no model.
    """

    history: Iterable[pb.Observation]
    model: Path | None


@contextmanager
def reading(state: Path, plan: Plan) -> Iterator[Left]:
    """Read an ended job's history and model from its aggregator's folder `state`, without changing that folder.

    The result is valid only inside the `with` block.

    Raises:
        FileNotFoundError: the aggregator's journal of events does not exist, so the job never began.
        JournalError: the journal was written by a newer version, or is damaged.
    """
    with tempfile.TemporaryDirectory() as scratch:
        journal = _copied(state, Path(scratch))
        job = replay(plan, read_events(journal))
        final = job.best or job.latest
        model = state / "models" / f"{final.round:05d}.safetensors" if final else None
        yield Left(_history(job, journal), model)


def _history(job: JobState, journal: Path) -> Iterator[pb.Observation]:
    status = job_status(job, Connections(job.plan.sites, job.last_event_at), job.last_event_at)
    yield pb.Observation(status=status)
    history = History()
    for event in read_events(journal):
        yield from history.add(event)


def _copied(state: Path, scratch: Path) -> Path:
    """Copy the journal and its write-ahead log to `scratch`, and return the copy's path.

    SQLite writes beside a database even to read it, and a killed aggregator's last events are only in the log.
    """
    shutil.copyfile(state / "journal.db", scratch / "journal.db")
    if (state / "journal.db-wal").exists():
        shutil.copyfile(state / "journal.db-wal", scratch / "journal.db-wal")
    return scratch / "journal.db"


def _framed(observation: pb.Observation) -> bytes:
    content = observation.SerializeToString()
    return len(content).to_bytes(_LENGTH_BYTES, "big") + content


def _add(tar: tarfile.TarFile, name: str, content: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size = len(content)
    tar.addfile(member, io.BytesIO(content))


def main(arguments: Sequence[str] | None = None) -> int:
    """Write the export to standard output or, with `--hold`, wait for a signal; return the exit code."""
    parser = argparse.ArgumentParser(prog="fedward_server.export", description=__doc__)
    parser.add_argument("--hold", action="store_true", help="only wait until the pod is deleted")
    parser.add_argument("--state", type=Path, default=Path("/state"), help="folder of the journal and the models")
    parser.add_argument("--plan", type=Path, default=Path("/plan/plan.json"), help="the job's plan, JSON")
    chosen = parser.parse_args(arguments)
    if chosen.hold:
        # As process 1 it only receives signals that it handles.
        signal.pthread_sigmask(signal.SIG_BLOCK, _ENDS)
        signal.sigwait(_ENDS)
        return 0
    try:
        export(chosen.state, chosen.plan, sys.stdout.buffer)
    except (FileNotFoundError, JournalError) as error:
        print(f"the job's volume cannot be read: {error}", file=sys.stderr)  # noqa: T201
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
