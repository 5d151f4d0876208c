"""Log a local run to MLflow from a process of its own, so that a server can neither slow the run down nor fail it."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from threading import Thread

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.tracking.track import NOT_INSTALLED, SETTINGS, is_installed
from fedward_operator.api.job import Tracking

_PATIENCE_S = 75.0
"""How long a finished run waits for the MLflow tracker process, whose own timeout is shorter."""


def check_installed(tracking: Tracking | None) -> None:
    """Raise InputError if a job is to be logged and MLflow's client is missing."""
    if tracking is not None and not is_installed():
        raise InputError(f"spec.tracking: {NOT_INSTALLED}")


@contextmanager
def tracked(folder: Folder, tracking: Tracking | None, say: Callable[[str], None]) -> Iterator[None]:
    """Log the run during the block, and wait at its end until everything is logged.

    The process recognises the end of the run by the folder's lock, so release that before the end of the block.
    """
    if tracking is None:
        yield
        return
    (folder.run / SETTINGS).write_text(tracking.model_dump_json(by_alias=True) + "\n", encoding="utf-8")
    with (
        folder.log("tracker").open("ab") as log,
        # In a session of its own: Ctrl-C stops the run, and how that ended is logged too.
        subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-m", "fedward_cli.tracking", str(folder.out)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            start_new_session=True,
        ) as process,
    ):
        output = Thread(target=_pass_on, args=(process.stdout, say), daemon=True)
        output.start()
        try:
            yield
            with suppress(KeyboardInterrupt, subprocess.TimeoutExpired):
                process.wait(_PATIENCE_S)
        finally:
            process.terminate()
            output.join()
    if process.returncode:
        say(f"log the rest later with: fedward track {shlex.quote(str(folder.out))}")


def _pass_on(lines: Iterable[str], say: Callable[[str], None]) -> None:
    for line in lines:
        say(line.rstrip("\n"))
