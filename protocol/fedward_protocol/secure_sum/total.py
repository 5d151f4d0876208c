"""The hub's part in a secure sum."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np
from google.protobuf.message import DecodeError
from numpy.typing import NDArray

from fedward_protocol.secure_sum.masks import Mask, Words, apply_masks, combine
from fedward_protocol.wire import federation_pb2 as pb


def shares_for(member: str, posts: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the share that each sender has encrypted for a member, given the posts of `Member.share`."""
    shares = {}
    for sender, post in posts.items():
        try:
            shares[sender] = pb.Shares.FromString(post).shares.get(member, b"")
        except DecodeError:
            shares[sender] = b""  # the member names the sender
    return shares


class Total:
    """The total of all members' vectors, computed piece by piece.

    Args:
        vectors: The bytes of each member's masked vector, by member.
        revealed: The posts of `Member.reveal`, by member.
        threshold: The number of these posts that open the sum.

    Raises:
        ValueError: a member has posted wrong shares.
    """

    def __init__(self, vectors: Mapping[str, NDArray[np.uint8]], revealed: Mapping[str, bytes], threshold: int) -> None:
        self._vectors: Sequence[NDArray[np.uint8]] = list(vectors.values())
        members = sorted(vectors)
        try:
            shares = {members.index(name): pb.Shares.FromString(revealed[name]).shares for name in sorted(revealed)}
        except DecodeError as error:
            raise ValueError("the shares cannot be read") from error
        holders = list(shares)[:threshold]
        seeds = (combine({place: shares[place].get(member, b"") for place in holders}) for member in members)
        self._masks = [Mask.of_seed(seed, is_negative=True) for seed in seeds]

    def read(self, offset: int, count: int, dtype: np.dtype[np.unsignedinteger]) -> Words:
        """Return the total's words from the byte `offset` on."""
        total = np.zeros(count, dtype)
        for vector in self._vectors:
            total += vector[offset : offset + total.nbytes].view(dtype)
        return apply_masks(self._masks, total, offset)
