"""Read a site's token for the hub. The CLI imports this too, so it needs no API client."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

OUTAGE = timedelta(days=14)
"""A site reconnects by itself after the hub has been away for this long."""


@dataclass(frozen=True, slots=True)
class Validity:
    """When a token or certificate begins and ends."""

    begins: datetime
    ends: datetime

    @property
    def renewal(self) -> datetime:
        """When to renew the token or certificate: after a seventh of its lifetime, as the hub may be away for days."""
        return self.begins + (self.ends - self.begins) / 7

    @property
    def reserve(self) -> timedelta:
        """The time from the planned renewal of the token or certificate until it expires.

        An outage of the hub that is shorter than this cannot make it expire.
        """
        return self.ends - self.renewal


def read_token(token: str) -> tuple[Validity, str, str]:
    """Return the validity of a service account's token, and the uid and namespace of that account.

    Raises:
        ValueError: the text is not a service account token.
    """
    try:
        payload = token.split(".")[1]
        claims = json.loads(base64.urlsafe_b64decode(payload + "=" * (-len(payload) % 4)))
        begins, ends = (datetime.fromtimestamp(claims[name], UTC) for name in ("iat", "exp"))
        account = claims["kubernetes.io"]
        return Validity(begins, ends), account["serviceaccount"]["uid"], account["namespace"]
    except (IndexError, KeyError, TypeError, ValueError):
        raise ValueError("not a service account token") from None  # the cause could quote the token
