"""Job tokens are valid only if signed by the site's operator, for this site, within their lifetime."""

import json
from datetime import datetime, timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import ValidationError
from tests.unit.protocol.job_tokens import KEY, NOW, job_token, signed

from fedward_protocol.job_token import MAX_ENVELOPE, TokenSubject, read, sign, verify
from fedward_protocol.plan import Exclude, GaussianNoise
from fedward_protocol.reasons import Reason, RefusedError


def refusal(envelope, now=NOW, site="north"):
    with pytest.raises(RefusedError) as caught:
        verify(envelope, KEY.public_key(), now, site)
    return caught.value.reason


def test_a_signed_token_is_read_back_unchanged_and_signing_is_deterministic():
    envelope = sign(job_token(exports=("casesPerSecond",)), KEY)
    assert verify(envelope, KEY.public_key(), NOW, "north") == job_token(exports=("casesPerSecond",))
    assert sign(job_token(exports=("casesPerSecond",)), KEY) == envelope


def test_defaults_are_written_so_that_other_versions_read_the_same():
    noise = GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=1.0)
    text = json.loads(sign(job_token(required_filters=(noise,)), KEY))["token"]
    assert json.loads(text)["requiredFilters"][0]["delta"] == 1e-5


def test_exports_and_budgets_are_omitted_when_empty():
    assert not {"exports", "patientBudget"} & json.loads(json.loads(sign(job_token(), KEY))["token"]).keys()


NEWER = {"shift": "night", "exports": ["heat"], "requiredFilters": [{"name": "later"}], "budget": {"rho": 1}}


@pytest.mark.parametrize("changes", [NEWER, {"shift": "night"}], ids=["a newer token", "an unknown field"])
def test_a_trainer_reads_the_bearer_of_a_token_that_a_gateway_refuses(changes):
    envelope = signed(json.dumps(json.loads(job_token().model_dump_json(by_alias=True)) | changes))
    assert read(envelope) == TokenSubject(federation="fed.example", job=job_token().job, attempt=1, site="north")
    assert refusal(envelope) is Reason.JOB_TOKEN_MALFORMED


def test_a_signature_of_another_operator_or_for_another_purpose_is_refused():
    assert refusal(sign(job_token(), Ed25519PrivateKey.generate())) is Reason.JOB_TOKEN_FORGED
    assert refusal(signed(job_token().model_dump_json(by_alias=True), purpose=b"")) is Reason.JOB_TOKEN_FORGED


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("north", "south"),
        ('\\"keep\\":0.3', '\\"keep\\":1.0'),
        ('\\"epsilon\\":10.0', '\\"epsilon\\":99.0'),
        ('\\"attempt\\":1', '\\"attempt\\":2'),
        ("hub.example:443", "bad.example:443"),
        ("2026-03-01T13", "2036-03-01T13"),
    ],
)
def test_a_modified_token_is_refused(before, after):
    envelope = sign(job_token(), KEY).decode()
    assert before in envelope
    assert refusal(envelope.replace(before, after).encode(), site=after) is Reason.JOB_TOKEN_FORGED


@given(st.integers(0, 2000), st.integers(1, 255))
@settings(max_examples=200)
def test_a_modified_byte_never_changes_the_token(place, flip):
    envelope = bytearray(sign(job_token(), KEY))
    envelope[place % len(envelope)] ^= flip
    try:
        read = verify(bytes(envelope), KEY.public_key(), NOW, "north")
    except RefusedError:
        return
    # The JSON around the two strings is not signed and may be spelt differently.
    assert read == job_token()


@pytest.mark.parametrize(
    ("at", "valid"),
    [
        (timedelta(hours=-1, microseconds=-1), False),
        (timedelta(hours=-1), True),
        (timedelta(hours=1, microseconds=-1), True),
        (timedelta(hours=1), False),
    ],
    ids=["just before its start", "at its start", "just before its end", "at its end"],
)
def test_a_token_is_valid_from_its_start_until_its_end(at, valid):
    envelope = sign(job_token(), KEY)
    if valid:
        assert verify(envelope, KEY.public_key(), NOW + at, "north")
    else:
        assert refusal(envelope, NOW + at) is Reason.JOB_TOKEN_EXPIRED


@pytest.mark.parametrize(("hours", "hint"), [(-2, True), (2, False)])
def test_a_token_that_is_not_valid_yet_hints_at_the_clock(hours, hint):
    with pytest.raises(RefusedError) as caught:
        verify(sign(job_token(), KEY), KEY.public_key(), NOW + timedelta(hours=hours), "north")
    assert ("; it begins later by this machine's clock, so check the clock" in caught.value.detail) is hint


def test_a_token_of_another_site_is_refused():
    assert refusal(sign(job_token(), KEY), site="south") is Reason.JOB_TOKEN_MISMATCH


@pytest.mark.parametrize(
    "envelope",
    [
        b"",
        b"{}",
        b"[]",
        b"null",
        b"\xff\xfe",
        b'{"token":1,"signature":"AA=="}',
        b'{"token":"x","signature":1}',
        b'{"token":"x","signature":"not base64!"}',
        b'{"token":"\\ud800","signature":"AA=="}',
        b'{"token":"x","signature":"AA==","more":1}',
        b"[" * 4000,
        b" " * (MAX_ENVELOPE + 1),
        signed("not json"),
        signed("{}"),
        signed('{"orderId":"x","unknown":1}'),
    ],
)
def test_malformed_tokens_are_refused(envelope):
    assert refusal(envelope) is Reason.JOB_TOKEN_MALFORMED


def test_a_token_too_long_for_a_header_is_not_signed():
    patterns = tuple(f"{index:03}" + "x" * 200 for index in range(30))
    with pytest.raises(ValueError, match="at most 4096"):
        sign(job_token(required_filters=(Exclude(name="exclude", tensors=patterns),)), KEY)


INVALID = {
    "ends as it begins": {"expires": NOW - timedelta(hours=1)},
    "no time zone": {"expires": datetime(2026, 3, 2)},
    "an upper-case digest": {"plan_digest": "AB" * 32},
    "attempt 0": {"attempt": 0},
    "no port": {"aggregator": "hub.example"},
    "an unknown export": {"exports": ("gpuMemoryUsed",)},
}


@pytest.mark.parametrize("changes", INVALID.values(), ids=INVALID)
def test_an_invalid_token_cannot_be_created(changes):
    with pytest.raises(ValidationError):
        job_token(**changes)
