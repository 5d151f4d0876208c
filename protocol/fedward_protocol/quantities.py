"""Quantities as Kubernetes writes them, and the environment variables that hold a size or a count.

They are parsed here so that the command does not depend on the package `kubernetes`.
"""

from __future__ import annotations

import os
import re
from decimal import Decimal

MEMORY_BYTES = "FEDWARD_MEMORY_BYTES"
GPU_MEMORY_BYTES = "FEDWARD_GPU_MEMORY_BYTES"
GPU_LOCK = "FEDWARD_GPU_LOCK"
GPU_SITES = "FEDWARD_GPU_SITES"
CORE_TURNS = "FEDWARD_CORE_TURNS"
SHARED_FEATURES = "FEDWARD_SHARED_FEATURES"
CACHE_BYTES = "FEDWARD_CACHE_BYTES"
CACHE_OVERFLOW_BYTES = "FEDWARD_CACHE_OVERFLOW_BYTES"
GPUS = "FEDWARD_GPUS"
PROCESSES = "FEDWARD_PROCESSES"
FRESH_PODS = "FEDWARD_FRESH_PODS"

_UNITS = {
    "": Decimal(1),
    "m": Decimal("0.001"),
    **{unit: Decimal(1000) ** power for power, unit in enumerate(("k", "M", "G", "T"), 1)},
    **{f"{unit}i": Decimal(1024) ** power for power, unit in enumerate(("K", "M", "G", "T"), 1)},
}
_SIZE = (r"[0-9]+|[0-9]+(\.[0-9]+)?(k|Ki|[MGT]i?)", "a number of bytes, or a size such as 500M, 8G or 8Gi")
_COUNT = (r"[0-9]+", "a whole number")
_VARIABLES = {
    MEMORY_BYTES: _SIZE,
    GPU_MEMORY_BYTES: _SIZE,
    CACHE_BYTES: _SIZE,
    CACHE_OVERFLOW_BYTES: _SIZE,
    GPUS: _COUNT,
    GPU_SITES: _COUNT,
    PROCESSES: _COUNT,
    FRESH_PODS: _COUNT,
}


def parse_quantity(text: str) -> Decimal:
    """Parse a Kubernetes quantity: `16Gi`, `500m`, `4`."""
    number, unit = re.fullmatch(r"([0-9.]+)([A-Za-z]*)", text).groups()  # type: ignore[union-attr]
    return Decimal(number) * _UNITS[unit]


def read_variable(name: str) -> int | None:
    """Return the value of an environment variable that holds a size or a count; None if it is unset or empty.

    `name` must be one of the variable names that this module defines.

    Raises:
        ValueError: the value is not a valid size or count.
    """
    pattern, expected = _VARIABLES[name]
    text = os.environ.get(name, "").strip()
    if not text:
        return None
    if not re.fullmatch(pattern, text):
        raise ValueError(f"{name} is {text!r}; set it to {expected}")
    return int(parse_quantity(text))


def invalid_variables() -> list[str]:
    """Return a message for each of this module's environment variables that has an invalid value."""
    problems = []
    for name in _VARIABLES:
        try:
            read_variable(name)
        except ValueError as error:
            problems.append(str(error))
    return problems
