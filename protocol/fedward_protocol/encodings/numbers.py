"""Encode and decode arrays of numbers with 32, 16 or 8 bits for each value.

Decoding is at most one IEEE 754 multiplication, so every machine gets the same bits.

Rounding changes a value by at most 0.05 % or 3e-8 in fp16, which ends at 65,504, and by 0.4 % in bf16. In int8, the
error is at most 0.4 % of the largest value in its group.
"""

from __future__ import annotations

from enum import IntEnum

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.tensors import Values

Bytes = NDArray[np.uint8]

GROUP = 256
"""The number of int8 values that share one scale factor.

An outlier lowers the precision of only its own group, and the scale factors add 1.6 % to the size.
"""

_MAX_INT8 = 127
_BF16_NAN = 0x7FC0


class Precision(IntEnum):
    """The type of stored numbers; the values are part of the file format."""

    FP32 = 0
    FP16 = 1
    BF16 = 2
    INT8 = 3

    def nbytes(self, count: int) -> int:
        """Return the length of `count` encoded values."""
        if self is Precision.INT8:
            return _scales_nbytes(count) + count
        return count * (4 if self is Precision.FP32 else 2)


def encode(values: Values, precision: Precision) -> Bytes:
    """Encode a flat, contiguous array, rounding to nearest.

    A value that is too large or not finite decodes as not finite.
    """
    with np.errstate(all="ignore"):
        match precision:
            case Precision.FP32:
                return values.view(np.uint8)
            case Precision.FP16:
                return values.astype("<f2").view(np.uint8)
            case Precision.BF16:
                return _to_bf16(values).view(np.uint8)
            case Precision.INT8:
                return _to_int8(values)


def decode(data: Bytes, precision: Precision, count: int, start: int, stop: int) -> Values:
    """Decode the values start…stop from `data`, which holds `count` encoded values in all."""
    match precision:
        case Precision.FP32:
            return data.view("<f4")[start:stop]
        case Precision.FP16:
            return data.view("<f2")[start:stop].astype(np.float32)
        case Precision.BF16:
            return from_bf16(data.view("<u2")[start:stop])
        case Precision.INT8:
            border = _scales_nbytes(count)
            return from_int8(data[border:].view(np.int8), data[:border].view("<f4"), GROUP, start, stop)


def from_bf16(halves: NDArray[np.uint16]) -> Values:
    """Widen bfloat16, which is the upper half of a float32."""
    return (halves.astype(np.uint32) << 16).view(np.float32)


def from_int8(integers: NDArray[np.int8], scales: Values, group: int, start: int, stop: int) -> Values:
    """Return the integers start…stop, each times the scale of its group."""
    first, skipped = divmod(start, group)
    factors = np.repeat(scales[first : -(-stop // group)], group)
    with np.errstate(all="ignore"):
        return integers[start:stop].astype(np.float32) * factors[skipped : skipped + stop - start]


def _scales_nbytes(count: int) -> int:
    return 4 * -(-count // GROUP)


def _to_bf16(values: Values) -> NDArray[np.uint16]:
    bits = values.view(np.uint32)
    is_odd = (bits >> 16) & 1  # ties go to the even neighbour
    halves = ((bits + is_odd + 0x7FFF) >> 16).astype(np.uint16)
    # The carry could turn a NaN into zero.
    nans = np.flatnonzero(np.isnan(values))
    halves[nans[bits[nans] & 0xFFFF != 0]] = _BF16_NAN
    return halves


def _to_int8(values: Values) -> Bytes:
    groups = np.pad(values, (0, -values.size % GROUP)).reshape(-1, GROUP)
    scales = np.abs(groups).max(axis=1) / np.float32(_MAX_INT8)
    divisors = np.where(scales == 0, np.float32(1), scales)
    rounded = np.rint(groups / divisors[:, np.newaxis])
    # A subnormal scale is so coarse that a quotient can exceed the range.
    integers = np.clip(rounded, -_MAX_INT8, _MAX_INT8).astype(np.int8)
    return np.concatenate([scales.view(np.uint8), integers.reshape(-1)[: values.size].view(np.uint8)])
