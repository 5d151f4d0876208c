"""Read a dataset's text and JSON files. Errors give positions and never content, which may name a patient."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from fedward_protocol.datasets.unopened import UnopenedError, open_declaration
from fedward_protocol.parsing.json_text import JsonError, parse_json
from fedward_protocol.parsing.text import SAVE_AS_UTF8, EncodingError, NotTextError, decode_text
from fedward_protocol.reasons import Reason, RefusedError

MOST_BYTES = 32 << 20


def read_text(path: Path, reason: Reason, most_bytes: int = MOST_BYTES) -> str:
    """Read a text file of at most `most_bytes`, or raise a `RefusedError` with `reason`."""
    try:
        with open_declaration(path) as file:
            if path.stat().st_size > most_bytes:
                cause = f"{path.name} is larger than the limit of {most_bytes >> 20} MiB"
                raise RefusedError(reason, cause, "shorten it")
            return decode_text(file.read())
    except UnopenedError as error:
        raise RefusedError(reason, f"{path.name} {error}", "make it a readable file") from error
    except EncodingError as error:
        raise RefusedError(reason, f"{path.name} {error}", SAVE_AS_UTF8) from None
    except NotTextError as error:
        raise RefusedError(reason, f"{path.name} {error}", "restore it, or save it as UTF-8") from None


def read_json(path: Path, reason: Reason, most_bytes: int = MOST_BYTES) -> Any:
    """Read a JSON file.

    Raises:
        RefusedError: with `reason`, if it is invalid, exceeds a limit, or gives one key two values.
    """
    try:
        return parse_json(read_text(path, reason, most_bytes))
    except JsonError as error:
        raise RefusedError(reason, f"{path.name} {error.cause}", error.remedy) from None
