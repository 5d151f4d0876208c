"""Job tokens: signed proof of which job and site a trainer works for."""

from __future__ import annotations

import base64
import binascii
import json
from datetime import datetime
from typing import Annotated, Literal, NoReturn

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from pydantic import (
    AwareDatetime,
    ConfigDict,
    Field,
    StringConstraints,
    ValidationError,
    model_validator,
)

from fedward_protocol.plan import Filter, Frozen, JobIdentity, Name
from fedward_protocol.plan.evaluation import TableText
from fedward_protocol.reasons import Reason, RefusedError

METADATA_KEY = "fedward-job-token-bin"
"""The gRPC metadata key under which a trainer sends its job token."""

MAX_ENVELOPE = 4096
"""Bytes of a signed job token at most: it travels in the headers of every call."""

# Signed along with the token, so that a signature made by this key for another purpose can never pass as one.
_PURPOSE = b"fedward job token 1\n"

Federation = Annotated[str, Field(pattern=r"^[a-z0-9.-]{1,253}$")]
Attempt = Annotated[int, Field(ge=1)]

Export = Literal["casesPerSecond", "gpuUtilisation"]
"""A measurement of a trainer's speed that is sent to the hub only if the hospital's policy allows it."""


class Budget(Frozen):
    """The privacy budget of a dataset over all jobs; without epsilon there is no limit, only accounting."""

    epsilon: Annotated[float, Field(ge=0)] | None = None
    delta: Annotated[float, Field(ge=0, lt=1)] = 0.0


class PatientBudget(Frozen):
    """Limit for the privacy loss of each patient, as trainers report it."""

    epsilon: Annotated[float, Field(gt=0, description="Total ε of all jobs")]
    delta: Annotated[float, Field(gt=0, lt=1, description="Total δ of all jobs")] = 1e-4


class EvaluationLimits(Frozen):
    """What an evaluation may release."""

    max_metrics: int | None = Field(
        None,
        ge=0,
        description="Metrics that leave with one evaluation; the gateway keeps the most important ones. "
        "A job is rejected if its evaluation.maxMetrics is above both this limit and 64",
    )
    max_classes: int | None = Field(
        None, ge=0, description="A model with more classes or regions releases no histograms; 0 withholds all"
    )
    intervals: bool = Field(True, description="Release the sums over patients that confidence intervals need")
    train_alone: bool = Field(True, description="Admit jobs with evaluation.trainAlone")
    max_epsilon: float | None = Field(
        None,
        gt=0,
        exclude_if=lambda value: value is None,
        description="Scores leave only with noise: admit only jobs whose evaluation.noise has at most this ε",
    )
    subgroups: tuple[TableText, ...] | None = Field(
        None,
        max_length=16,
        exclude_if=lambda value: value is None,
        description="Columns of the dataset's tables, such as sex, by which a job's evaluation.subgroups may divide "
        "the test scores and the numbers of patients; none if left out",
    )


class Bandwidth(Frozen):
    """Limits for the transfers of all jobs together."""

    upload_mbps: int | None = Field(None, ge=1, le=100_000, description="Megabits per second to the hub")
    download_mbps: int | None = Field(None, ge=1, le=100_000, description="Megabits per second from the hub")


class Approval(Frozen):
    """Who approved a job at the hospital, and when."""

    user: Annotated[str, Field(min_length=1, max_length=256, description="User name at the hospital's API server")]
    time: AwareDatetime = Field(
        description="When the site's operator recorded it", json_schema_extra={"pattern": "^[-0-9]{10}T[:0-9]{8}Z$"}
    )


class StudyScope(Frozen):
    """The approval of a study under which a job runs. All jobs under it hold out the same patients.

    Attributes:
        job: The uid of the job that a person approved.
        since: When they approved it.
        accepts_changes: They approved it after a review which said that held-out patients had changed.
    """

    job: Annotated[str, Field(min_length=1, max_length=64)]
    since: AwareDatetime
    accepts_changes: bool = False


class TokenSubject(Frozen):
    """The fields of a job token that are read without a key. Others are ignored, such as those of later versions."""

    model_config = ConfigDict(extra="ignore")

    federation: Federation
    job: JobIdentity
    attempt: Attempt
    site: Name
    min_cases: int = Field(0, ge=0, exclude_if=lambda value: not value)
    patient_budget: object = Field(None, exclude=True)
    """A trainer needs only whether there is one."""
    noisy_scores: bool = Field(False, exclude=True)
    approval: object = Field(None, exclude=True)


class JobToken(Frozen):
    """The site operator's permission for one trainer to work on one attempt of a job.

    It names the plan, site, dataset and aggregator, and carries the limits of the hospital's policy for the gateway.
    """

    token_id: Annotated[str, Field(min_length=1, max_length=64)]
    federation: Federation
    job: JobIdentity
    attempt: Attempt
    site: Name
    dataset: Name
    plan_digest: Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]
    """SHA-256 of the plan's canonical form, in hexadecimal."""
    aggregator: Annotated[str, Field(pattern=r"^[^\s/]{1,253}:[0-9]{1,5}$")]
    """Where to connect: host:port."""
    aggregator_name: Annotated[str, Field(min_length=1, max_length=253)]
    """The TLS server name that the aggregator's certificate holds."""
    required_filters: Annotated[tuple[Filter, ...], Field(max_length=32)] = ()
    """The filters of the hospital's policy and of its dataset, applied after whatever the plan asks for."""
    budget: Budget | None = None
    patient_budget: PatientBudget | None = Field(None, exclude_if=lambda value: value is None)
    noisy_scores: bool = Field(False, exclude_if=lambda value: not value)
    """Whether exact scores stay at the site. A `patient_budget` implies that, unless the job started before 0.13."""
    same_patients: tuple[Name, ...] = Field((), exclude_if=lambda value: not value)
    """The other datasets whose privacy losses count towards these budgets."""
    min_cases: int = Field(0, ge=0, exclude_if=lambda value: not value)
    """The fewest cases that a metric, count or update must be based on to leave the site."""
    hides_training_cases: bool = Field(False, exclude_if=lambda value: not value)
    """Whether a job without secure aggregation must withhold the number of training cases, as one with it does."""
    evaluation: EvaluationLimits | None = Field(None, exclude_if=lambda value: value is None)
    exports: Annotated[tuple[Export, ...], Field(max_length=2, exclude_if=lambda value: not value)] = ()
    """The measures of the trainer's throughput that the gateway may send to the hub."""
    crash_place: bool = Field(False, exclude_if=lambda value: not value)
    """Whether the gateway may report the exception type, file and line of a crash in the job's code to the hub."""
    approval: Approval | None = Field(None, exclude_if=lambda value: value is None)
    bandwidth: Bandwidth | None = Field(None, exclude_if=lambda value: value is None)
    keep_models: int | None = Field(None, ge=0, exclude_if=lambda value: value is None)
    """How many final models the gateway keeps; its default if None."""
    keep_case_scores: bool = Field(False, exclude_if=lambda value: not value)
    """Whether the gateway stores the trainer's table of per-case scores beside the final model."""
    initial_job: Name | None = Field(None, exclude_if=lambda value: value is None)
    """The job in the same namespace whose model this one continues."""
    not_before: AwareDatetime
    expires: AwareDatetime
    study: StudyScope | None = Field(None, exclude_if=lambda value: value is None)

    @model_validator(mode="after")
    def _expires_after_it_begins(self) -> JobToken:
        if self.expires <= self.not_before:
            raise ValueError("a job token expires after it begins")
        return self


def sign(token: JobToken, key: Ed25519PrivateKey) -> bytes:
    """Sign a job token, and return its envelope: JSON that holds the token's text and the signature over it.

    Raises:
        ValueError: the token is too long for a call's metadata; shorten the patterns of the required filters.
    """
    # Defaults are spelt out: they may differ in the gateway's version of this software.
    text = token.model_dump_json(by_alias=True)
    signature = base64.b64encode(key.sign(_PURPOSE + text.encode())).decode()
    envelope = json.dumps({"token": text, "signature": signature}, separators=(",", ":"), ensure_ascii=False).encode()
    if len(envelope) > MAX_ENVELOPE:
        raise ValueError(f"the job token takes {len(envelope)} bytes; at most {MAX_ENVELOPE} fit into a call")
    return envelope


def verify(envelope: bytes, key: Ed25519PublicKey, now: datetime, site: str) -> JobToken:
    """Return the token if the operator signed it, for this site, and it is valid at `now`.

    Nothing of the token is looked at before its signature has been found good.

    Raises:
        RefusedError: JOB_TOKEN_MALFORMED, JOB_TOKEN_FORGED, JOB_TOKEN_EXPIRED or JOB_TOKEN_MISMATCH.
    """
    text, signature = _open_envelope(envelope)
    try:
        key.verify(signature, _PURPOSE + text)
    except InvalidSignature as error:
        raise RefusedError(Reason.JOB_TOKEN_FORGED) from error
    try:
        token = JobToken.model_validate_json(text)
    except ValidationError as error:
        detail = "this release cannot read what the operator signed; run the gateway from the operator's release"
        raise RefusedError(Reason.JOB_TOKEN_MALFORMED, detail) from error
    if not token.not_before <= now < token.expires:
        detail = f"valid from {token.not_before.isoformat()} until {token.expires.isoformat()}, now {now.isoformat()}"
        clock = "; it begins later by this machine's clock, so check the clock" if now < token.not_before else ""
        raise RefusedError(Reason.JOB_TOKEN_EXPIRED, detail + clock)
    if token.site != site:
        raise RefusedError(Reason.JOB_TOKEN_MISMATCH, f"it is for {token.site}, this is {site}")
    return token


def read(envelope: bytes) -> TokenSubject:
    """Return the job and site that a signed job token names, without verifying its signature.

    This is for the trainer, which has its own token but no key. Other fields are ignored, because only the gateway
    needs them.

    Raises:
        RefusedError: JOB_TOKEN_MALFORMED.
    """
    text, _ = _open_envelope(envelope)
    try:
        return TokenSubject.model_validate_json(text)
    except ValidationError as error:
        _refuse_as_malformed(error)


def _open_envelope(envelope: bytes) -> tuple[bytes, bytes]:
    """Parse the JSON of a signed job token without verifying it, and return its text and its signature."""
    if len(envelope) > MAX_ENVELOPE:
        raise RefusedError(Reason.JOB_TOKEN_MALFORMED, f"longer than {MAX_ENVELOPE} bytes")
    try:
        document = json.loads(envelope.decode("utf-8"))
        if not isinstance(document, dict) or document.keys() != {"token", "signature"}:
            raise ValueError("not an envelope")
        return document["token"].encode(), base64.b64decode(document["signature"], validate=True)
    except (ValueError, RecursionError, AttributeError, TypeError, binascii.Error) as error:
        _refuse_as_malformed(error)


def _refuse_as_malformed(error: Exception) -> NoReturn:
    raise RefusedError(Reason.JOB_TOKEN_MALFORMED) from error
