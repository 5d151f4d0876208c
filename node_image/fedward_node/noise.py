"""Random numbers that nobody can predict, for differential privacy."""

from __future__ import annotations

import math

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import NDArray

Reals = NDArray[np.float64]


class Random:
    """Random numbers from AES in counter mode, unpredictable without the key.

    The same key gives the same numbers: a release that is repeated repeats its noise, instead of revealing more.
    """

    def __init__(self, key: bytes) -> None:
        self._stream = Cipher(algorithms.AES(key), modes.CTR(bytes(16))).encryptor()

    def _words(self, count: int) -> NDArray[np.uint64]:
        return np.frombuffer(self._stream.update(bytes(8 * count)), "<u8")

    def uniform(self, count: int) -> Reals:
        """Draw uniform numbers from (0, 1], with 52 random bits each."""
        return _to_unit(self._words(count))

    def exponential(self, count: int) -> Reals:
        """Draw `count` numbers from the exponential distribution with mean 1."""
        return -np.log(self.uniform(count))

    def laplace(self, count: int) -> Reals:
        """Draw `count` numbers from the Laplace distribution with mean 0 and scale 1.

        The high bits of a random word give an exponentially distributed size, and its lowest bit gives the sign.
        """
        words = self._words(count)
        return np.copysign(np.log(_to_unit(words)), (words & np.uint64(1)).astype(np.float64) - 0.5)

    def normal(self, count: int) -> Reals:
        """Draw `count` numbers from the standard normal distribution (Box & Muller, 1958)."""
        radius, angle = self.uniform(count + count % 2).reshape(2, -1)
        radius = np.sqrt(-2 * np.log(radius))
        angle *= 2 * math.pi
        return np.concatenate([radius * np.cos(angle), radius * np.sin(angle)])[:count]


def _to_unit(words: NDArray[np.uint64]) -> Reals:
    """Convert random words to uniform numbers in (0, 1].

    The 52 high bits become the fraction of a double in [1, 2), which is several times faster than a division.
    """
    bits = (words >> np.uint64(12)) | np.uint64(0x3FF0_0000_0000_0000)
    return 2.0 - bits.view(np.float64)
