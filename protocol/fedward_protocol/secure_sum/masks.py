"""Masks, their keys, and the secret sharing of their seeds.

The secret sharing is our own, because `cryptography` has none and PyCryptodome shares only 16 bytes. Flower's SecAgg+
draws its masks from a seed of 32 bits, which a hub can try out.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import numpy as np
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from numpy.typing import NDArray

Words = NDArray[np.unsignedinteger]

SEED_NBYTES = 32
SHARE_NBYTES = 66

_PRIME = 2**521 - 1
_AES_BLOCK = 16


@dataclass(frozen=True, slots=True)
class Mask:
    """A stream of random bytes from AES-128-CTR, which hides a vector by being added or subtracted."""

    key: bytes
    is_negative: bool = False

    @classmethod
    def of_seed(cls, seed: bytes, *, is_negative: bool = False) -> Mask:
        return cls(derive(seed, b"mask"), is_negative)

    def words(self, offset: int, count: int, dtype: np.dtype[np.unsignedinteger]) -> Words:
        """Return the stream's words from the byte `offset` on."""
        block, skipped = divmod(offset, _AES_BLOCK)
        stream = Cipher(algorithms.AES128(self.key), modes.CTR(block.to_bytes(_AES_BLOCK))).encryptor()
        return np.frombuffer(stream.update(bytes(skipped + count * dtype.itemsize)), dtype, offset=skipped)


def apply_masks(masks: Iterable[Mask], words: Words, offset: int) -> Words:
    """Apply masks in place to the part of a vector that begins at the byte `offset`, and return that part."""
    for mask in masks:
        apply = np.subtract if mask.is_negative else np.add
        apply(words, mask.words(offset, words.size, words.dtype), out=words)
    return words


def derive(secret: bytes, purpose: bytes) -> bytes:
    """Derive a key of 128 bits with HKDF-SHA256."""
    return HKDF(hashes.SHA256(), 16, salt=None, info=purpose).derive(secret)


def split(seed: bytes, threshold: int, count: int) -> list[bytes]:
    """Split a seed into `count` shares, any `threshold` of which restore it (Shamir, 1979)."""
    coefficients = [int.from_bytes(seed), *(secrets.randbelow(_PRIME) for _ in range(threshold - 1))]
    values = (sum(c * pow(x, power, _PRIME) for power, c in enumerate(coefficients)) for x in range(1, count + 1))
    return [(value % _PRIME).to_bytes(SHARE_NBYTES) for value in values]


def combine(shares: Mapping[int, bytes]) -> bytes:
    """Restore a seed from enough shares, each keyed by its index in the list that `split` returned.

    Raises:
        ValueError: they are not shares of one seed.
    """
    total = 0
    for place, share in shares.items():
        others = [other for other in shares if other != place]
        numerator = math.prod(other + 1 for other in others)
        denominator = math.prod(other - place for other in others)
        total += int.from_bytes(share) * numerator * pow(denominator, -1, _PRIME)
    if (seed := total % _PRIME) >> (8 * SEED_NBYTES):
        raise ValueError("the shares do not belong together")
    return seed.to_bytes(SEED_NBYTES)
