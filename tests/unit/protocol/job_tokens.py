"""Build and sign job tokens."""

import base64
import json
from datetime import UTC, datetime, timedelta

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from fedward_protocol.job_token import Budget, JobToken
from fedward_protocol.plan import Exclude, JobIdentity, Percentile

NOW = datetime(2026, 3, 1, 12, tzinfo=UTC)
KEY = Ed25519PrivateKey.from_private_bytes(b"\x01" * 32)


def job_token(**changes):
    fields = {
        "token_id": "token-1",
        "federation": "fed.example",
        "job": JobIdentity(name="brain-tumour", namespace="research", uid="0b1c2d3e"),
        "attempt": 1,
        "site": "north",
        "dataset": "brats",
        "plan_digest": "ab" * 32,
        "aggregator": "hub.example:443",
        "aggregator_name": "brain-tumour.research.fed.example",
        "required_filters": (Percentile(name="percentile", keep=0.3), Exclude(name="exclude", tensors=("*.norm.*",))),
        "budget": Budget(epsilon=10.0, delta=1e-5),
        "not_before": NOW - timedelta(hours=1),
        "expires": NOW + timedelta(hours=1),
    }
    return JobToken(**{**fields, **changes})


def signed(text, key=KEY, purpose=b"fedward job token 1\n"):
    signature = base64.b64encode(key.sign(purpose + text.encode())).decode()
    return json.dumps({"token": text, "signature": signature}).encode()
