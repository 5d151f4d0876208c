"""Log a run's folder to an MLflow server, during the run or after it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from pydantic import ValidationError

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder, is_in_use
from fedward_cli.installation import install_command
from fedward_cli.records import parse
from fedward_cli.tracking.local_store import checked_store, is_local
from fedward_operator.api.job import MlflowTracking, Tracking
from fedward_protocol.backoff import Backoff

if TYPE_CHECKING:
    from fedward_cli.tracking.mlflow_run import RunLogger

SETTINGS = "tracking.json"
"""The file in `run/` that stores the job's `spec.tracking`."""
NOT_INSTALLED = f"logging to MLflow needs its client, which is not installed: {install_command('tracking')}"
PATIENCE_S = 60.0
"""How long an unavailable server is retried after the run has ended."""
POLL_S = 1.0
_BACKOFF = Backoff(first=2.0, cap=5.0)
ENVIRONMENT = {
    # We retry ourselves; MLflow's client would block for minutes.
    "MLFLOW_HTTP_REQUEST_MAX_RETRIES": "0",
    "MLFLOW_HTTP_REQUEST_TIMEOUT": "30",
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT": "true",
}


def is_installed() -> bool:
    """Return whether MLflow's client is installed."""
    return find_spec("mlflow") is not None


def track(
    out: Path,
    uri: str | None,
    experiment: str | None,
    say: Callable[[str], None],
    *,
    on_attempt: Callable[[int, bool], None] = lambda *_: None,
) -> bool:
    """Log a run's folder until the run has ended and everything is logged.

    Args:
        out: The run's folder.
        uri: Address of the MLflow server or of a local SQLite store; defaults to the job's.
        experiment: The MLflow experiment; defaults to the one in the job's `spec.tracking`.
        say: Called with progress messages.
        on_attempt: Called after each attempt with the last logged round, and whether the attempt succeeded.

    Returns:
        Whether everything is logged. False if the server stayed unavailable for `PATIENCE_S` after the end of the run.

    Raises:
        InputError: The folder is not a run's, no server is named, or MLflow's client is not installed.
    """
    folder = Folder(out)
    if not folder.plan.exists():
        raise InputError(f"{out}: has no {folder.plan.relative_to(folder.out)}; it is not the --out folder of a run")
    settings = _settings(folder, uri, experiment)
    if not is_installed():
        raise InputError(f"{out}: {NOT_INSTALLED}")
    for name, value in ENVIRONMENT.items():
        os.environ.setdefault(name, value)
    os.nice(10)  # training comes first where cores are few
    # MLflow reads the environment when it is imported.
    from mlflow.exceptions import MlflowException

    from fedward_cli.tracking.mlflow_run import RunLogger

    server = f"MLflow at {settings.uri}"
    try:
        logger = RunLogger(folder, settings.uri, settings.experiment)
    except MlflowException as error:  # a local store is opened at once, and may be that of another version
        raise InputError(f"{server} cannot be opened: {error.message}") from error
    is_complete = _follow(logger, server, lambda: is_in_use(folder), say, on_attempt)
    missing = f"{server} has rounds 1 to {logger.logged}; the rest is missing"
    say(f"logged to {logger.address}" if is_complete else missing)
    return is_complete


def _follow(
    logger: RunLogger,
    server: str,
    is_running: Callable[[], bool],
    say: Callable[[str], None],
    on_attempt: Callable[[int, bool], None],
) -> bool:
    """Log a run while it is written, retrying an unavailable server; return whether everything is logged."""
    from fedward_cli.tracking.mlflow_run import TrackingError

    ended_at: float | None = None
    failures, message = 0, ""
    while True:
        if ended_at is None and not is_running():
            ended_at = time.monotonic()
        try:
            logger.update(is_over=ended_at is not None)
        except TrackingError as error:
            on_attempt(logger.logged, False)
            if ended_at is not None and time.monotonic() - ended_at >= PATIENCE_S:
                return False
            if str(error) != message:
                message = str(error)
                say(f"{server} {message}; retrying")
            failures += 1
        else:
            on_attempt(logger.logged, True)
            if message:
                say(f"{server} is available again; rounds 1 to {logger.logged} are logged")
            if ended_at is not None:
                return True
            failures, message = 0, ""
        time.sleep(_BACKOFF.after(failures) if failures else POLL_S)


def _settings(folder: Folder, uri: str | None, experiment: str | None) -> MlflowTracking:
    """Return the MLflow settings of the run's job, with `uri` and `experiment` replacing them where given."""
    path = folder.run / SETTINGS
    job = parse(Tracking, path.read_bytes(), str(path)).mlflow if path.exists() else None
    if uri is None and job is None:
        raise InputError(
            f"{folder.out}: its job names no MLflow server; name one: --uri https://…, or --uri sqlite:///mlflow.db"
        )
    store = checked_store(uri) if uri and is_local(uri) else None
    # A job's field takes only a server, so one stands in while the other settings are validated.
    given = {"uri": "http://localhost" if store else uri, "experiment": experiment}
    settings = job.model_dump() if job else {}
    try:
        found = MlflowTracking(**settings | {name: value for name, value in given.items() if value})
    except ValidationError as error:
        raise InputError(
            *(f"--{each['loc'][0]}: {each['msg'].removeprefix('Value error, ')}" for each in error.errors())
        ) from error
    return found.model_copy(update={"uri": store}) if store else found
