"""Read a dataset's JSON files. Errors give positions and never content, which may name a patient."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from itertools import islice
from pathlib import Path
from typing import Any

from fedward_protocol.reasons import Reason, RefusedError

MOST_BYTES = 32 << 20
MOST_LEVELS = 32


class _RepeatedKeyError(Exception):
    pass


def _decode_unicode(content: bytes) -> str:
    return content.decode(json.detect_encoding(content))


def read_text(
    path: Path, reason: Reason, decode: Callable[[bytes], str] = _decode_unicode, most_bytes: int = MOST_BYTES
) -> str:
    """Read a file of at most `most_bytes`; by default UTF-8, UTF-16 or UTF-32, with or without a byte order mark."""
    try:
        if not path.is_file():
            raise FileNotFoundError
        if path.stat().st_size > most_bytes:
            raise RefusedError(reason, f"{path.name} is larger than the limit of {most_bytes >> 20} MiB", "shorten it")
        return decode(path.read_bytes())
    except OSError as error:
        cause = f"{path.name} cannot be opened ({type(error).__name__})"
        remedy = "make it a readable file"
        raise RefusedError(reason, cause, remedy) from error
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise RefusedError(reason, f"{path.name} is not UTF-8 at line {line}", "save it as UTF-8") from error


def read_json(path: Path, reason: Reason, most_bytes: int = MOST_BYTES) -> Any:
    """Read a JSON file.

    Raises:
        RefusedError: with `reason`, if it is invalid, exceeds a limit, or gives one key two values.
    """
    text = read_text(path, reason, most_bytes=most_bytes)
    try:
        document = json.loads(text, object_pairs_hook=_without_repeats)
        _check_depth(document)
    except json.JSONDecodeError as error:
        detail = f"is invalid JSON at line {error.lineno}, column {error.colno}: {error.msg}"
        if text[: error.pos].rstrip().endswith(",") and text.startswith(("}", "]"), error.pos):
            remedy = "remove the comma before it"
        else:
            remedy = 'check its braces, commas and double quotes against this form: {"a": "text", "b": 1}'
    except _RepeatedKeyError as error:
        detail = f"repeats a key with another value{_lines_of(error.args[0], text)}"
        remedy = "keep one of them"
    except RecursionError:
        detail = f"is nested deeper than the limit of {MOST_LEVELS} levels"
        remedy = "flatten it"
    except ValueError:
        detail = "holds a number with too many digits"
        remedy = "correct it"
    else:
        return document
    raise RefusedError(reason, f"{path.name} {detail}", remedy)


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found and found[key] != value:
            raise _RepeatedKeyError(key)
        found[key] = value
    return found


def _check_depth(value: Any, level: int = 1) -> None:
    if isinstance(value, dict | list):
        if level > MOST_LEVELS:
            raise RecursionError
        for child in value.values() if isinstance(value, dict) else value:
            _check_depth(child, level + 1)


def _lines_of(key: str, text: str) -> str:
    matches = re.finditer(re.escape(json.dumps(key, ensure_ascii=False)) + r"\s*:", text)
    lines = sorted({text.count("\n", 0, match.start()) + 1 for match in islice(matches, 5)})
    return f" (the key is in line {', '.join(map(str, lines))})" if lines else ""
