"""Read a user's JSON within limits. Errors give positions and never content, which may name a patient."""

from __future__ import annotations

import json
import re
from itertools import islice
from typing import Any

MAX_DEPTH = 32


class JsonError(ValueError):
    """A text cannot be read.

    Attributes:
        cause: The rest of a sentence that begins with the file's name.
    """

    def __init__(self, cause: str, remedy: str) -> None:
        super().__init__(cause)
        self.cause = cause
        self.remedy = remedy


class TooDeepError(JsonError):
    """A text is nested deeper than the limit."""

    def __init__(self) -> None:
        super().__init__(f"is nested deeper than the limit of {MAX_DEPTH} levels", "flatten it")


class _RepeatedKeyError(Exception):
    pass


def parse_json(text: str, *, allows_repeats: bool = False) -> Any:
    """Return the value of a JSON text. With `allows_repeats`, the last value of a repeated key counts.

    Raises:
        JsonError: it is invalid, is nested too deeply, or gives one key two values.
    """
    try:
        document = json.loads(text, object_pairs_hook=None if allows_repeats else _without_repeats)
    except json.JSONDecodeError as error:
        if text[: error.pos].rstrip().endswith(",") and text.startswith(("}", "]"), error.pos):
            remedy = "remove the comma before it"
        else:
            remedy = 'check its braces, commas and double quotes against this form: {"a": "text", "b": 1}'
        raise JsonError(f"is invalid JSON at line {error.lineno}, column {error.colno}: {error.msg}", remedy) from None
    except _RepeatedKeyError as error:
        cause = f"repeats a key with another value{_lines_of(error.args[0], text)}"
        raise JsonError(cause, "keep one of them") from None
    except RecursionError:
        raise TooDeepError from None
    except ValueError:
        raise JsonError("holds a number with too many digits", "correct it") from None
    _check_depth([document])
    return document


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found and found[key] != value:
            raise _RepeatedKeyError(key)
        found[key] = value
    return found


def _check_depth(container: dict[str, Any] | list[Any], depth: int = 0) -> None:
    if depth > MAX_DEPTH:
        raise TooDeepError
    for child in container.values() if isinstance(container, dict) else container:
        if isinstance(child, (dict, list)):
            _check_depth(child, depth + 1)


def _lines_of(key: str, text: str) -> str:
    matches = re.finditer(re.escape(json.dumps(key, ensure_ascii=False)) + r"\s*:", text)
    lines = sorted({text.count("\n", 0, match.start()) + 1 for match in islice(matches, 5)})
    return f" (the key is in line {', '.join(map(str, lines))})" if lines else ""
