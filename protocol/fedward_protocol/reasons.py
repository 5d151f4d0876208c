"""Reason codes of refusals and failures, in conditions, metrics, logs, messages and the documentation."""

from __future__ import annotations

from enum import StrEnum

UPDATE_REFUSED = "UpdateRefused"
"""The code that reports an update that the aggregator left out. It is not a `Reason`, because no site receives it."""


class Reason(StrEnum):
    """A reason code; `describe` gives its sentence."""

    # identity and permissions
    CERTIFICATE_MISSING = "CertificateMissing"
    IDENTITY_MISMATCH = "IdentityMismatch"
    SITE_NOT_IN_PLAN = "SiteNotInPlan"
    SITE_REVOKED = "SiteRevoked"
    VERSION_UNSUPPORTED = "VersionUnsupported"
    JOB_TOKEN_MISSING = "JobTokenMissing"
    JOB_TOKEN_MALFORMED = "JobTokenMalformed"
    JOB_TOKEN_FORGED = "JobTokenForged"
    JOB_TOKEN_EXPIRED = "JobTokenExpired"
    JOB_TOKEN_MISMATCH = "JobTokenMismatch"
    PLAN_MISMATCH = "PlanMismatch"
    PLAN_UNKNOWN = "PlanUnknown"
    # invalid messages
    JOB_UNKNOWN = "JobUnknown"
    OLD_ATTEMPT = "OldAttempt"
    WRONG_ROUND = "WrongRound"
    ROUND_CLOSED = "RoundClosed"
    ALREADY_SUBMITTED = "AlreadySubmitted"
    WRONG_MODEL = "WrongModel"
    MODEL_UNKNOWN = "ModelUnknown"
    WRONG_DIGEST = "WrongDigest"
    WRONG_OFFSET = "WrongOffset"
    WRONG_SHAPE = "WrongShape"
    NOT_FINITE = "NotFinite"
    TOO_LARGE = "TooLarge"
    MALFORMED = "Malformed"
    BAD_SAMPLE_COUNT = "BadSampleCount"
    BAD_METRICS = "BadMetrics"
    # failures of the gateway or the aggregator
    STORAGE_FULL = "StorageFull"
    FILTER_FAILED = "FilterFailed"
    BUDGET_SPENT = "BudgetSpent"
    PATIENTS_UNDECLARED = "PatientsUndeclared"
    TOO_FEW_CASES = "TooFewCases"
    SECURE_AGGREGATION_FAILED = "SecureAggregationFailed"
    AUDIT_FAILED = "AuditFailed"
    HUB_UNREACHABLE = "HubUnreachable"
    NETWORK_OPEN = "NetworkOpen"
    HELD_OUT_CHANGED = "HeldOutChanged"
    # problems of a site's data or program
    DATASET_EMPTY = "DatasetEmpty"
    DATASET_FORMAT_UNKNOWN = "DatasetFormatUnknown"
    DATASET_UNREADABLE = "DatasetUnreadable"
    LABEL_MISSING = "LabelMissing"
    LABEL_CONVENTION = "LabelConvention"
    CASE_UNREADABLE = "CaseUnreadable"
    MODALITY_MISSING = "ModalityMissing"
    AFFINE_MISMATCH = "AffineMismatch"
    NETWORK_INVALID = "NetworkInvalid"
    BUNDLE_INVALID = "BundleInvalid"
    GPU_UNUSABLE = "GpuUnusable"
    GPU_OUT_OF_MEMORY = "GpuOutOfMemory"
    MEMORY_LIMIT_TOO_LOW = "MemoryLimitTooLow"
    CACHE_TOO_SMALL = "CacheTooSmall"
    LOCAL_LAYERS_LOST = "LocalLayersLost"
    METRICS_UNCOUNTED = "MetricsUncounted"
    TRAINING_FAILED = "TrainingFailed"
    # why a job waits
    UPGRADE_NEEDED = "UpgradeNeeded"
    SUM_BLOCKED = "SumBlocked"
    GPU_BUSY = "GpuBusy"
    # outcomes of a job
    QUORUM_LOST = "QuorumLost"
    MASKS_LOST = "MasksLost"  # only in stored jobs
    DEADLINE_EXCEEDED = "DeadlineExceeded"
    BACKOFF_LIMIT_EXCEEDED = "BackoffLimitExceeded"
    CANCELLED = "Cancelled"


_SENTENCES: dict[Reason, str] = {
    Reason.CERTIFICATE_MISSING: "the client has no certificate of this federation",
    Reason.IDENTITY_MISMATCH: "the certificate does not match the claimed identity",
    Reason.SITE_NOT_IN_PLAN: "the site is not one of the job's sites",
    Reason.SITE_REVOKED: "the site was revoked",
    Reason.VERSION_UNSUPPORTED: "the trainer's image does not fit the site's release; build it on the hub's release",
    Reason.JOB_TOKEN_MISSING: "the trainer sent no job token",
    Reason.JOB_TOKEN_MALFORMED: "the job token cannot be read",
    Reason.JOB_TOKEN_FORGED: "the job token was not signed by the site's operator",
    Reason.JOB_TOKEN_EXPIRED: "the job token is not valid at this time",
    Reason.JOB_TOKEN_MISMATCH: "the job token is for another job, attempt or site",
    Reason.PLAN_MISMATCH: "the plan does not belong to this job",
    Reason.PLAN_UNKNOWN: "the gateway has not received this job's plan; send a hello first",
    Reason.JOB_UNKNOWN: "no such job here",
    Reason.OLD_ATTEMPT: "the job has been restarted since; this belongs to an older attempt",
    Reason.WRONG_ROUND: "the round is not open",
    Reason.ROUND_CLOSED: "the round closed before the update was complete",
    Reason.ALREADY_SUBMITTED: "the site has submitted another update for this round",
    Reason.WRONG_MODEL: "the update is not based on this round's model",
    Reason.MODEL_UNKNOWN: "no model with this digest",
    Reason.WRONG_DIGEST: "the data does not match its announced digest",
    Reason.WRONG_OFFSET: "a chunk does not start where the one before it ended",
    Reason.WRONG_SHAPE: "the tensors' names, shapes or encodings do not match the model",
    Reason.NOT_FINITE: "the update contains NaN or infinity",
    Reason.TOO_LARGE: "the update is too large for this model",
    Reason.MALFORMED: "the message or file cannot be read",
    Reason.BAD_SAMPLE_COUNT: "the sample count is zero or above what the site announced",
    Reason.BAD_METRICS: "the metrics are missing, too many, badly named or not finite",
    Reason.STORAGE_FULL: "no space left on the disk; free space to continue",
    Reason.FILTER_FAILED: "a privacy filter failed, so nothing was sent",
    Reason.BUDGET_SPENT: "the dataset's privacy budget is spent, or too little of it is left for this job",
    Reason.PATIENTS_UNDECLARED: "the dataset has a patient-level privacy budget, but does not declare its patients",
    Reason.TOO_FEW_CASES: "the dataset has too few cases for the site's policy",
    Reason.SECURE_AGGREGATION_FAILED: "secure aggregation cannot continue without the risk of exposing a site's update",
    Reason.AUDIT_FAILED: "the audit log could not be written, so nothing was sent",
    Reason.HUB_UNREACHABLE: "the gateway cannot reach the aggregator",
    Reason.NETWORK_OPEN: "the cluster does not enforce network policies on all of a trainer's traffic",
    Reason.HELD_OUT_CHANGED: "the held-out patients differ from those of the approved study, so a person has to decide",
    Reason.DATASET_EMPTY: "the dataset has no usable training case",
    Reason.DATASET_FORMAT_UNKNOWN: "the folder's layout is unknown",
    Reason.DATASET_UNREADABLE: "the dataset's folder cannot be opened",
    Reason.LABEL_MISSING: "a case has no label map",
    Reason.LABEL_CONVENTION: "the label values do not match the label convention",
    Reason.CASE_UNREADABLE: "a case could not be read",
    Reason.MODALITY_MISSING: "a case is missing a modality that the job needs",
    Reason.AFFINE_MISMATCH: "a case's volumes are not on the same voxel grid",
    Reason.NETWORK_INVALID: "the network cannot be built",
    Reason.BUNDLE_INVALID: "the MONAI bundle cannot be run",
    Reason.GPU_UNUSABLE: "the trainer cannot use its allocated GPU",
    Reason.GPU_OUT_OF_MEMORY: "the job needs more memory than the site's GPU has",
    Reason.MEMORY_LIMIT_TOO_LOW: "the site's scans need more main memory than its trainer has",
    Reason.CACHE_TOO_SMALL: "the site's training scans need more disk space than its trainer has",
    Reason.LOCAL_LAYERS_LOST: "the site's own values of the tensors in model.local are lost",
    Reason.METRICS_UNCOUNTED: (
        "the program's metrics need a number of cases, such as federation.validation_cases = len(validation_set)"
    ),
    Reason.TRAINING_FAILED: "local training failed",
    Reason.UPGRADE_NEEDED: "secure aggregation waits for sites that run an earlier release",
    Reason.SUM_BLOCKED: "secure aggregation cannot sum the round at present",
    Reason.GPU_BUSY: "the trainer waits until other programs free the memory of its GPU",
    Reason.QUORUM_LOST: "too few sites are left to reach the quorum",
    Reason.MASKS_LOST: "too few sites were left to finish a round's secure aggregation",
    Reason.DEADLINE_EXCEEDED: "the job ran longer than activeDeadlineSeconds",
    Reason.BACKOFF_LIMIT_EXCEEDED: "a process failed more often than backoffLimit allows",
    Reason.CANCELLED: "the job was cancelled",
}


def describe(reason: Reason) -> str:
    """Return the sentence for a reason, in lower case and without a full stop, to which a detail may be added."""
    return _SENTENCES[reason]


class RefusedError(Exception):
    """Something was refused for a `reason`; `detail` never contains patient data.

    Attributes:
        cause: what exactly was wrong; may be empty.
        remedy: what to do, if it is given apart from the cause.
        detail: the cause and the remedy as one text.
    """

    def __init__(self, reason: Reason, detail: str = "", remedy: str = "") -> None:
        self.reason = reason
        self.cause = detail
        self.remedy = remedy
        self.detail = f"{detail}; {remedy}" if remedy else detail
        super().__init__(f"{describe(reason)}: {self.detail}" if detail else describe(reason))
