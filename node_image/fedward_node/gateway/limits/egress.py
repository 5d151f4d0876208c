"""Rebuild every message that leaves the hospital, field by field: what is not named here cannot leave.

Each function raises RefusedError (MALFORMED or BAD_METRICS) for values that make no sense. `min_cases` is that of the
hospital's policy: means and counts of fewer cases are left out.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.datasets.traits import GATEWAY_TRAITS, Trait, known_traits
from fedward_protocol.job_token import Export
from fedward_protocol.plan import MOST_METRICS, is_metric_name
from fedward_protocol.reasons import Reason, RefusedError, describe
from fedward_protocol.releases import SOFTWARE
from fedward_protocol.rpc import SUPPORTED, negotiate
from fedward_protocol.wire import federation_pb2 as pb

_STAGES = frozenset({"fetch", "evaluate", "train", "submit", "wait"})
_DIGEST_NBYTES = 32
_MAX_CASES = 2**53
_MAX_THROUGHPUT = {
    "cases": _MAX_CASES,
    "cases_per_second": 1e6,
    "data_wait_ratio": 1,
    "gpu_memory_used": 2**50,
    "gpu_memory_size": 2**50,
    "gpu_utilisation": 1,
    "amp_scale": 2**128,
}


def hello(message: pb.Hello, min_cases: int) -> pb.Hello:
    """Rebuild a trainer's first message for the hub, without its plan.

    It names the gateway's own Fedward version, and the protocol versions that both trainer and gateway support.
    """
    negotiate(SUPPORTED, message.versions)
    # Some traits follow from the hospital's policy, so a trainer cannot claim them.
    traits = set(message.traits) - GATEWAY_TRAITS
    traits.discard(Trait.NO_FINDINGS)  # the caller adds it where it may leave
    if min_cases > 1:
        traits.add(Trait.MAY_WITHHOLD_SCORES)
    return pb.Hello(
        job=_job(message.job),
        site=message.site,
        versions=pb.VersionRange(
            lowest=max(SUPPORTED.lowest, message.versions.lowest),
            highest=min(SUPPORTED.highest, message.versions.highest),
        ),
        software=SOFTWARE,
        packs=message.packs,
        is_preparing=message.is_preparing,
        training_cases=_count(message.training_cases, min_cases),
        validation_cases=_count(message.validation_cases, min_cases),
        skipped_cases=_count(message.skipped_cases, min_cases),
        set_aside_cases=_count(message.set_aside_cases, min_cases),
        traits=known_traits(traits),
    )


def progress(message: pb.Progress, exports: Collection[Export], min_cases: int) -> pb.Progress:
    """Rebuild a progress report without the loss, and with only the throughput measures in `exports`."""
    if message.stage not in _STAGES or not 0 <= message.fraction <= 1:
        raise RefusedError(Reason.MALFORMED, "a progress report with an unknown stage or an invalid fraction")
    fraction = round(message.fraction, 3)
    if min_cases > 1 and message.stage == "evaluate":
        fraction = 0.0  # one third would reveal that there are three held-out cases
    leaving = pb.Progress(round=message.round, stage=message.stage, fraction=fraction, loss=math.nan)
    leaving.advances = message.advances
    leaving.waits_for_gpu = message.waits_for_gpu
    measured = throughput(message.throughput)
    if "casesPerSecond" in exports and measured.HasField("cases_per_second"):
        leaving.throughput.cases_per_second = round(measured.cases_per_second, 3)
    if "gpuUtilisation" in exports and measured.HasField("gpu_utilisation"):
        leaving.throughput.gpu_utilisation = round(measured.gpu_utilisation, 3)
    return leaving


def throughput(message: pb.Throughput) -> pb.Throughput:
    """Rebuild a trainer's throughput without numbers that are out of range."""
    valid = {}
    for field, value in message.ListFields():
        if 0 <= value <= _MAX_THROUGHPUT[field.name]:
            valid[field.name] = value
    return pb.Throughput(**valid)


def evaluation(message: pb.Evaluation, min_cases: int, most_metrics: int = MOST_METRICS) -> pb.Evaluation:
    """Rebuild an evaluation with only its means. `evaluations.release` adds the summaries that the policy allows."""
    _check_digest(message.model_digest)
    return pb.Evaluation(
        round=message.round,
        model_digest=message.model_digest,
        metrics=_metrics(message.metrics, min_cases, most_metrics),
        evaluate_seconds=_seconds(message.evaluate_seconds),
        test=message.test,
        sample=message.sample,
    )


def failure(message: pb.Refusal) -> pb.Refusal:
    """Rebuild the reason why a site cannot take part, without its text, which may name files or patients."""
    try:
        reason = Reason(message.reason)
    except ValueError as error:
        raise RefusedError(Reason.MALFORMED, "a failure with an unknown reason") from error
    return pb.Refusal(reason=reason.value, message=describe(reason))


def fetch(message: pb.FetchModelRequest) -> pb.FetchModelRequest:
    """Rebuild a request for a model, without the names of unknown compressions, which could carry any text."""
    _check_digest(message.digest)
    accepted = ["zstd"] if "zstd" in message.accept_compression else []
    return pb.FetchModelRequest(
        job=_job(message.job), digest=message.digest, offset=message.offset, accept_compression=accepted
    )


def header(message: pb.UpdateHeader, min_cases: int, most_metrics: int = MOST_METRICS) -> pb.UpdateHeader:
    """Rebuild an update's header for the hub. The gateway adds the description of its privacy filters afterwards.

    `min_cases` applies only to the metrics here, because the caller refuses a whole update of too few training cases.
    """
    _check_digest(message.digest)
    _check_digest(message.model_digest)
    if message.nbytes == 0:
        raise RefusedError(Reason.MALFORMED, "an update without bytes")
    report = message.report
    return pb.UpdateHeader(
        job=_job(message.job),
        site=message.site,
        round=message.round,
        digest=message.digest,
        nbytes=message.nbytes,
        model_digest=message.model_digest,
        samples=message.samples,
        report=pb.UpdateReport(
            metrics=_metrics(report.metrics, min_cases, most_metrics),
            train_loss=report.train_loss if math.isfinite(report.train_loss) else math.nan,  # a NaN has 51 free bits
            fetch_seconds=_seconds(report.fetch_seconds),
            evaluate_seconds=_seconds(report.evaluate_seconds),
            train_seconds=_seconds(report.train_seconds),
            steps=report.steps,
        ),
    )


def privacy_loss(message: pb.UpdateHeader) -> tuple[float, float]:
    """Check and return the ε and δ that a trainer states in an update's header.

    They are for the hospital's ledger and audit log. The hub's header states only the ε of the gateway's own filters.
    """
    if not (0 <= message.epsilon < math.inf and 0 <= message.delta < 1):
        raise RefusedError(Reason.MALFORMED, f"a privacy loss of ε = {message.epsilon:.4g}, δ = {message.delta:.4g}")
    return message.epsilon, message.delta


def _job(job: pb.JobRef) -> pb.JobRef:
    return pb.JobRef(uid=job.uid, attempt=job.attempt)


def _count(cases: int, min_cases: int) -> int:
    return 0 if is_small_group(cases, min_cases) else cases


def _metrics(metrics: Mapping[str, pb.MeanMetric], min_cases: int, max_metrics: int) -> dict[str, pb.MeanMetric]:
    """Check all metrics, and rebuild those that describe at least `min_cases` cases."""
    if len(metrics) > max_metrics:
        raise RefusedError(Reason.BAD_METRICS, f"{len(metrics)} metrics, {max_metrics} at most")
    released = {}
    for name, mean in metrics.items():
        if not is_metric_name(name) or not math.isfinite(mean.sum):
            raise RefusedError(Reason.BAD_METRICS, "a metric with an invalid name, or a value that is not finite")
        # A sum without a count is of at least one case.
        if not is_small_group(max(mean.count, 1), min_cases):
            released[name] = pb.MeanMetric(sum=mean.sum, count=mean.count)
    return released


def _seconds(duration: float) -> float:
    if not (math.isfinite(duration) and duration >= 0):
        raise RefusedError(Reason.MALFORMED, "an invalid duration")
    return duration


def _check_digest(digest: bytes) -> None:
    if len(digest) != _DIGEST_NBYTES:
        raise RefusedError(Reason.MALFORMED, f"a digest of {len(digest)} bytes")
