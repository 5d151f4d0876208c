"""The site's secret key for noise, and the keys derived from it."""

from __future__ import annotations

import hashlib
import hmac
import secrets
from pathlib import Path

from fedward_protocol.files import replacing

KEY_NBYTES = 32


def load_key(path: Path) -> bytes:
    """Read the site's secret key for noise, or create it, readable by its owner only.

    Raises:
        OSError: the file can be neither read nor written.
        ValueError: it does not contain a key.
    """
    if not path.exists():
        with replacing(path, mode=0o600) as file:
            file.write(secrets.token_bytes(KEY_NBYTES))
    key = path.read_bytes()
    if len(key) != KEY_NBYTES:
        raise ValueError(f"{path} has {len(key)} bytes, not {KEY_NBYTES}; restore it, or delete it to create a new one")
    return key


def derive_key(key: bytes, *context: str | int) -> bytes:
    """Derive an independent key for a purpose; the same purpose gives the same key."""
    return hmac.digest(key, repr(context).encode(), hashlib.sha256)
