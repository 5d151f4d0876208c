"""A member's part in a secure sum."""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from fedward_protocol.pki import Certificate
from fedward_protocol.secure_sum.masks import SEED_NBYTES, SHARE_NBYTES, Mask, Words, apply_masks, derive, split
from fedward_protocol.secure_sum.signatures import sign, verify
from fedward_protocol.wire import federation_pb2 as pb

_NONCE = bytes(12)  # each key encrypts one message


class Member:
    """One site in one secure sum. Call `introduce`, `meet`, `share`, `receive`, `mask` and `reveal` in this order.

    Call each of the first four once, and mask only one vector: two under the same masks would show their difference.
    The secrets are never stored, so that a restored site cannot use them again. The methods raise ValueError if the hub
    or another member has sent wrong data.

    Args:
        certificate: The site's certificate, which also has its name.
        members: All members, this one included.
        threshold: The number of members that open the sum.
        terms: Whatever the members must agree on, such as the meaning of the vector. The sum fails if they differ.

    Attributes:
        fingerprints: After `meet`, the SHA-256 of each member's certificate.
    """

    def __init__(self, certificate: Certificate, members: Collection[str], threshold: int, terms: bytes) -> None:
        self._certificate = certificate
        self._name = certificate.identity.name
        self._members = sorted(set(members))
        if self._name not in self._members or len(self._members) < threshold:
            raise ValueError(f"the sum needs this site among at least {threshold} members")
        self._threshold = threshold
        group = json.dumps(["fedward secure sum 1", self._members, threshold]).encode()
        self._context = hashlib.sha256(group + terms).digest()
        self._key = X25519PrivateKey.generate()
        self._seed = secrets.token_bytes(SEED_NBYTES)
        self._introduction = b""
        self._secrets: dict[str, bytes] = {}
        self._masks: list[Mask] = []
        self._shares: dict[str, bytes] = {}
        self.fingerprints: dict[str, str] = {}

    def introduce(self, claims: bytes = b"") -> bytes:
        """Return the post with this member's public key, and with what it states to the others. Both are signed."""
        key = self._key.public_key().public_bytes_raw()
        signature = sign(self._certificate, self._context + key + claims)
        keys = pb.SumKeys(
            key=key, claims=claims, certificate=self._certificate.credentials.cert_pem, signature=signature
        )
        self._introduction = keys.SerializeToString()
        return self._introduction

    def meet(self, posts: Mapping[str, bytes]) -> dict[str, bytes]:
        """Verify all members' posts of `introduce`, and return their claims."""
        if posts.get(self._name) != self._introduction:
            raise ValueError("the hub has changed this site's keys")
        claims = {}
        for member in self._members:
            with _naming(member):
                keys = pb.SumKeys.FromString(posts[member])
                public = X25519PublicKey.from_public_bytes(keys.key)
                signed = self._context + keys.key + keys.claims
                self.fingerprints[member] = verify(self._certificate, member, keys.certificate, keys.signature, signed)
                self._secrets[member] = self._key.exchange(public)
            claims[member] = keys.claims
        self._masks = [Mask.of_seed(self._seed), *self._pairwise(b"vector")]
        return claims

    def share(self, aside: Words | None = None, readers: Collection[str] = ()) -> bytes:
        """Return the post with the shares of this member's seed, each encrypted for one member.

        `aside` is a short vector of 64-bit words whose total the `readers` get before they mask, and the hub does not.
        """
        masked = b"" if aside is None else apply_masks(self._pairwise(b"aside"), aside.copy(), 0).tobytes()
        shares = {}
        for member, share in zip(self._members, split(self._seed, self._threshold, len(self._members)), strict=True):
            text = share + masked if member in readers else share
            shares[member] = self._cipher(self._name, member).encrypt(_NONCE, text, None)
        return pb.Shares(shares=shares).SerializeToString()

    def receive(self, shares: Mapping[str, bytes]) -> Words:
        """Decrypt what each member has shared with this one. Return the total aside; only a reader's has words."""
        asides = []
        for member in self._members:
            with _naming(member):
                text = self._cipher(member, self._name).decrypt(_NONCE, shares[member], None)
                asides.append(np.frombuffer(text[SHARE_NBYTES:], "<u8"))
            self._shares[member] = text[:SHARE_NBYTES]
        total: Words = np.stack(asides).sum(axis=0, dtype="<u8")
        return total

    def mask(self, words: Words, offset: int) -> Words:
        """Mask in place the part of the vector that begins at the byte `offset`, and return it."""
        assert self._shares, "a vector is masked after `receive`"
        return apply_masks(self._masks, words, offset)

    def reveal(self) -> bytes:
        """Return the post with this member's shares of all seeds. The caller must treat the sum as open from now on."""
        return pb.Shares(shares=self._shares).SerializeToString()

    def _pairwise(self, purpose: bytes) -> list[Mask]:
        return [
            Mask(derive(secret, self._context + purpose), is_negative=other < self._name)
            for other, secret in self._secrets.items()
            if other != self._name
        ]

    def _cipher(self, sender: str, receiver: str) -> AESGCM:
        other = receiver if sender == self._name else sender
        return AESGCM(derive(self._secrets[other], self._context + f"share {sender}/{receiver}".encode()))


@contextmanager
def _naming(member: str) -> Iterator[None]:
    """Turn an error in the `with` block into a ValueError that names the member whose post has caused it."""
    try:
        yield
    except Exception as error:  # parsers of certificates raise many kinds
        raise ValueError(f"the post of {member} cannot be used: {str(error) or type(error).__name__}") from error
