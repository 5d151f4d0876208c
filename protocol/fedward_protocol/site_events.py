"""Events that a site's operator sends to its gateway, which is the only writer of the audit log."""

from __future__ import annotations

from typing import Annotated, Literal

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from pydantic import Field, JsonValue, ValidationError

from fedward_protocol.job_token import Budget, PatientBudget
from fedward_protocol.plan import Frozen
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

_PURPOSE = b"fedward site event 1\n"
"""Signed along with an event, so that it cannot pass as a job token."""

COHORT_KEY_ID = "cohort-key-id"
RESTORED = "restored"
"""The names of two files that the operator publishes beside its public key.

The first holds the ID of the key for pseudonyms. The second exists if the site was restored from a backup.
"""
LOG_BEGUN = "log-begun"
"""A third such file, which exists once the gateway has recorded an event. From then on, empty volumes are a loss."""

EventName = Literal[
    "approved",
    "declined",
    "withdrawn",
    "decline_lifted",
    "study_approved",
    "study_ended",
    "rejected",
    "statistics",
    "erased",
    "retention",
    "policy",
    "ended",
]


class DatasetBudgets(Frozen):
    """How a policy counts and limits a dataset's privacy loss. The event `policy` has one for each dataset."""

    budget: Budget | None = None
    patient_budget: PatientBudget | None = None
    same_patients: tuple[str, ...] = ()


class SiteEvent(Frozen):
    """A decision of the hospital, an erasure, a release of statistics, or the end of a job.

    If it is sent again, it has the same `id`.
    """

    id: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
    event: EventName
    facts: dict[str, JsonValue]

    def sign(self, key: Ed25519PrivateKey) -> pb.SignedEvent:
        text = self.model_dump_json().encode()
        return pb.SignedEvent(text=text, signature=key.sign(_PURPOSE + text))

    @classmethod
    def verify(cls, signed: pb.SignedEvent, key: Ed25519PublicKey) -> SiteEvent:
        """Return the event if the operator signed it.

        Raises:
            RefusedError: JOB_TOKEN_FORGED or MALFORMED.
        """
        try:
            key.verify(signed.signature, _PURPOSE + signed.text)
            return cls.model_validate_json(signed.text)
        except InvalidSignature as error:
            raise RefusedError(Reason.JOB_TOKEN_FORGED, "of an event for the audit log") from error
        except ValidationError as error:
            raise RefusedError(
                Reason.MALFORMED, "an unknown event; run the gateway of the operator's release"
            ) from error
