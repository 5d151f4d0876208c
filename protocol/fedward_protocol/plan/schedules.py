"""How a learning rate falls over the rounds of a job, at the sites or at the server."""

from __future__ import annotations

import math
from typing import Literal

Schedule = Literal["constant", "cosine", "polynomial"]


def decay(schedule: Schedule, round_number: int, rounds: int) -> float:
    """Return the factor on the learning rate in a round, 1 to `rounds`. It is 1 in the first round."""
    elapsed = (round_number - 1) / rounds if rounds else 0.0
    factors: dict[Schedule, float] = {
        "constant": 1.0,
        "cosine": (1 + math.cos(math.pi * elapsed)) / 2,
        "polynomial": (1 - elapsed) ** 0.9,
    }
    return factors[schedule]
