"""Structured logs: JSON lines in containers, text on terminals."""

from __future__ import annotations

import json
import logging
import os
import re
import sys
import threading
from collections.abc import Mapping
from contextvars import ContextVar
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any

FORMAT, LEVEL = "FEDWARD_LOG_FORMAT", "FEDWARD_LOG_LEVEL"
"""The environment variables that set the format and the level of logs."""

_SETTINGS = {FORMAT: ("json", "text"), LEVEL: ("debug", "info", "warning", "error", "critical")}
_STANDARD_FIELDS = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")

_of_process: dict[str, object] = {}
_of_task: ContextVar[Mapping[str, object]] = ContextVar("fields of each log line", default=MappingProxyType({}))


class Formatter(logging.Formatter):
    """Formats a record with the fields that were passed as `extra` or bound before.

    Text is `time level process logger message key=value …`, without the fields of the whole process. Control characters
    are escaped in both formats: a peer's text can neither end a line nor pass for one.
    """

    def __init__(self, process: str, *, is_json: bool) -> None:
        super().__init__()
        self._process, self._is_json = process, is_json

    def format(self, record: logging.LogRecord) -> str:
        fields = {key: value for key, value in vars(record).items() if key not in _STANDARD_FIELDS}
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        line = {
            "time": f"{datetime.fromtimestamp(record.created, UTC):%Y-%m-%dT%H:%M:%S}.{int(record.msecs):03}Z",
            "level": record.levelname,
            "process": self._process,
            "logger": record.name,
            "message": record.getMessage(),
        }
        if self._is_json:
            text = json.dumps({**line, **_of_process, **_of_task.get(), **fields, **line}, default=_jsonable)
            if "NaN" in text or "Infinity" in text:  # which JSON has no numbers for
                text = json.dumps(json.loads(text, parse_constant=str))
            return text
        pairs = [f"{key}={_quoted(value)}" for key, value in {**_of_task.get(), **fields}.items()]
        return " ".join([*map(_escaped, line.values()), *pairs])


def _jsonable(value: object) -> object:
    return list(value) if isinstance(value, set | frozenset) else str(value)


def _escaped(text: str) -> str:
    return _CONTROLS.sub(lambda match: json.dumps(match[0])[1:-1], text)


def _quoted(value: object) -> str:
    text = f"{value:.6g}" if isinstance(value, float) else str(value)
    return text if re.fullmatch(r"[^\s\"'=\\\x00-\x1f\x7f-\x9f]+", text) else json.dumps(text)


def configure(process: str) -> None:
    """Send the logs and warnings of this process to stderr; called once, by its main.

    Raises:
        SystemExit: a setting has a value that does not exist.
    """
    if wrong := invalid_settings(os.environ):
        raise SystemExit("; ".join(wrong))
    form = os.environ.get(FORMAT, "").lower() or ("text" if sys.stderr.isatty() else "json")
    level = os.environ.get(LEVEL, "") or "info"
    _of_process.clear()
    handler = logging.StreamHandler()
    handler.setFormatter(Formatter(process, is_json=form == "json"))
    logging.basicConfig(level=level.upper(), handlers=[handler], force=True)
    logging.captureWarnings(True)
    if form == "json":
        # Otherwise Python prints tracebacks of many lines.
        log = logging.getLogger("python")
        sys.excepthook = lambda *error: log.critical("uncaught exception", exc_info=error)
        threading.excepthook = lambda died: _log_thread(log, died)


def _log_thread(log: logging.Logger, died: Any) -> None:
    name = died.thread.name if died.thread else "unknown"
    log.critical("uncaught exception in a thread", exc_info=died[:3], extra={"thread_name": name})


def invalid_settings(environ: Mapping[str, str]) -> list[str]:
    """Return a message for each of the environment variables for log format and level that has an invalid value."""
    return [
        f"{name} is {environ[name]!r}; set it to one of {', '.join(choices)}"
        for name, choices in _SETTINGS.items()
        if environ.get(name, "").lower() not in ("", *choices)
    ]


def bind(**fields: str | int) -> None:
    """Add fields to every later line of this process."""
    _of_process.update(fields)


def about(**fields: str | int) -> None:
    """Add fields to every later line of the current task, and of the tasks and threads that it starts."""
    _of_task.set({**_of_task.get(), **fields})


class LogThrottle:
    """Throttles a repeated message to its 1st, 2nd, 4th, 8th … occurrence in a row."""

    def __init__(self) -> None:
        self._found = ""
        self.times = 0
        """How often the last message has occurred in a row."""

    def should_log(self, found: str) -> bool:
        """Count a message, and return whether to log it."""
        self.times = self.times + 1 if found == self._found else 1
        self._found = found
        return self.times & (self.times - 1) == 0

    def reset(self) -> None:
        """Forget the repeated message, so that the next message is logged whatever it is."""
        self._found = ""
