"""Random numbers that follow from the plan's seed."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import numpy as np


def seed_of(seed: int, *purpose: str | int) -> int:
    """Derive a 63-bit seed from the plan's seed and a purpose, such as ("north", round, epoch)."""
    text = ":".join([str(seed), *map(repr, purpose)])
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:8], "big") >> 1


def generator(seed: int, *purpose: str | int) -> np.random.Generator:
    """Return a random number generator that is seeded with `seed_of(seed, *purpose)`."""
    import numpy as np  # slow, and most users of plans draw no numbers

    return np.random.Generator(np.random.PCG64(seed_of(seed, *purpose)))
