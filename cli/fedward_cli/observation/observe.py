"""Observe a job at its aggregator, and record its rounds in `metrics.jsonl` and `rounds.jsonl`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import grpc

from fedward_cli.records import (
    LARGEST,
    LONGEST_S,
    METRICS,
    ROUNDS,
    ClosedRound,
    Release,
    RoundRecord,
    Seconds,
    read_closed,
    read_rounds,
)
from fedward_cli.records.metrics import means
from fedward_cli.records.rounds import UpdateMeasure
from fedward_protocol import rpc
from fedward_protocol.backoff import Backoff
from fedward_protocol.pki import Credentials, aggregator_name
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.estimates.noisy import pooled
from fedward_protocol.scores.estimates.roc import pooled_auc
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

if TYPE_CHECKING:  # the class exists for type checkers only
    from fedward_protocol.wire.federation_pb2_grpc import FederationAsyncStub

_BACKOFF = Backoff(first=0.2, cap=5.0)
CONNECT_TIMEOUT_S = 30.0
_log = logging.getLogger(__name__)


async def observe(
    address: str,
    credentials: Credentials,
    plan: Plan,
    attempt: int,
    take: Callable[[pb.Observation], None],
    on_failure: Callable[[str], None] = _log.debug,
) -> None:
    """Pass each observation to `take` until the job has ended; reconnects for ever.

    The aggregator repeats the history after a reconnect, so `take` must accept repeated observations.

    Args:
        address: The aggregator, host:port.
        credentials: The hub's TLS credentials.
        plan: The plan of the job.
        attempt: The attempt to observe.
        take: Receives the observations.
        on_failure: Called with the reason when a connection fails.
    """
    # The aggregator takes about a second to start, and local retries are cheap.
    backoff = {"grpc.initial_reconnect_backoff_ms": 100, "grpc.max_reconnect_backoff_ms": 500}
    options = (
        *(option for option in rpc.CHANNEL_OPTIONS if option[0] not in backoff),
        *backoff.items(),
        ("grpc.ssl_target_name_override", aggregator_name(plan.job.name, plan.job.namespace, plan.federation)),
        ("grpc.enable_http_proxy", 0),
    )
    request = pb.ObserveRequest(job=pb.JobRef(uid=plan.job.uid, attempt=attempt))
    failures = 0
    while True:
        async with grpc.aio.secure_channel(address, rpc.channel_credentials(credentials), options) as channel:
            stub: FederationAsyncStub = FederationStub(channel)
            try:
                await asyncio.wait_for(channel.channel_ready(), CONNECT_TIMEOUT_S)
                failures = 0
                if await _read(stub.Observe(request), take):
                    return
                on_failure("the aggregator ended the call")
            except TimeoutError:
                on_failure("no answer, or one side does not trust the other's certificate")
            except grpc.aio.AioRpcError as error:
                on_failure(f"{error.code().name}: {error.details()}")
        failures += 1
        await asyncio.sleep(_BACKOFF.after(failures))


async def _read(
    call: grpc.aio.UnaryStreamCall[pb.ObserveRequest, pb.Observation], take: Callable[[pb.Observation], None]
) -> bool:
    """Read a stream to its end; return whether the job has ended."""
    is_over = False
    try:
        while True:
            # The rest of the history follows the last status at once, or not at all.
            observation = await asyncio.wait_for(call.read(), 0.1 if is_over else None)
            if not isinstance(observation, pb.Observation):
                return is_over
            take(observation)
            is_over = is_over or observation.status.state in rpc.FINAL_STATES
    except TimeoutError:
        return is_over
    finally:
        call.cancel()


class History:
    """Collects the aggregator's reports on a job, and writes them to `metrics.jsonl` and `rounds.jsonl`.

    Each round, and each site's record of a round, is written once, even if reports are repeated or arrive out of order.

    Attributes:
        records: Each site's record of each round, as in `metrics.jsonl`.
        closed: The closed rounds by number.
        status: The latest status.
        tests: The sites' evaluations on their test patients, by site and the model's digest.
        totals: The totals of the tests that the sites have added in a secure sum, by the model's digest.
        validations: Like `tests`, those of the final model on all validation patients, if `records` are of samples.
        withheld: The sites that withheld the scores of some round, because their patients had changed.
    """

    def __init__(self, out: Path) -> None:
        self._metrics, self._rounds = out / METRICS, out / ROUNDS
        self.records = list(read_rounds(out))
        self._written = {(each.round, each.site, each.evaluated_round, not each.has_update) for each in self.records}
        rounds = read_closed(out)
        self._rounds_written = {each.round for each in rounds}
        # Removes a last line that a crash cut off.
        self._metrics.write_text("".join(map(_line, self.records)), encoding="utf-8")
        self._rounds.write_text("".join(map(_line, rounds)), encoding="utf-8")
        self._pending: dict[tuple[int, str, int, bool], pb.SiteRound] = {}
        self.closed: dict[int, pb.RoundClosed] = {}
        self.status = pb.JobStatus()
        self.tests: dict[tuple[str, bytes], pb.Evaluation] = {}
        self.totals: dict[bytes, pb.TestTotal] = {}
        self.validations: dict[tuple[str, bytes], pb.Evaluation] = {}
        self.withheld: set[str] = set()
        # Too large for the files, and not needed there: the aggregator repeats them to each new observer.
        self._summaries: dict[int, dict[str, bytes]] = {}

    def summaries(self, model_round: int) -> dict[str, Summaries]:
        """Return, by site, the sums and histograms of the validation scores for the model of this round."""
        stored = sorted(self._summaries.get(model_round, {}).items())
        return {site: Summaries.read(pb.Summaries.FromString(content)) for site, content in stored}

    def validation_of_best(self) -> dict[str, pb.Evaluation]:
        """Return, by site, the best model's validation on all patients, in a job that has chosen it on samples."""
        best = self.status.best.digest
        return {site: self.validations[site, digest] for site, digest in sorted(self.validations) if digest == best}

    def take(self, observation: pb.Observation) -> ClosedRound | None:
        """Record one message from the aggregator: the job's status, a site's round or test, or the closing of a round.

        Return the closed round if the message closes one that is not in the files yet, and otherwise None.
        """
        match observation.WhichOneof("body"):
            case "status":
                # After the end only the disconnecting sites change.
                if self.status.state not in rpc.FINAL_STATES or observation.status.state != self.status.state:
                    self.status = observation.status
            case "site_round":
                part = observation.site_round
                # The last validation can be of the model that the last round's updates started from.
                self._pending[part.round, part.site, part.evaluated_round, not _has_update(part)] = part
                if WITHHELD in part.report.metrics:
                    self.withheld.add(part.site)
                if content := part.report.summaries.SerializeToString():
                    self._summaries.setdefault(part.evaluated_round, {})[part.site] = content
            case "site_test":
                test = observation.site_test
                self.tests[test.site, test.evaluation.model_digest] = test.evaluation
            case "test_total":
                self.totals[observation.test_total.model_digest] = observation.test_total
            case "site_validation":
                validation = observation.site_validation
                self.validations[validation.site, validation.evaluation.model_digest] = validation.evaluation
            case "round_closed":
                return self._close(observation.round_closed)
        self._write_complete()
        return None

    def _close(self, closed: pb.RoundClosed) -> ClosedRound | None:
        is_new = closed.round not in self._rounds_written
        self.closed[closed.round] = closed
        self._write_complete()
        record = ClosedRound(
            round=closed.round,
            sites=tuple(closed.sites),
            missing=tuple(closed.missing),
            opened_at=closed.opened_at,
            closed_at=closed.closed_at,
            wait_seconds=closed.wait_seconds,
            aggregate_seconds=closed.aggregate_seconds,
        )
        # After its sites' parts, so that a reader of this line finds those complete.
        if is_new:
            self._rounds_written.add(closed.round)
            with self._rounds.open("a", encoding="utf-8") as file:
                file.write(_line(record))
        return record if is_new else None

    def _write_complete(self) -> None:
        """Append the pending site records that are complete to `metrics.jsonl`.

        A record with an update is complete once its round has closed, because only then is the site's waiting time
        known.
        """
        pending = sorted(self._pending.items())
        ready = [key for key, part in pending if part.round in self.closed or not _has_update(part)]
        models = {self._pending[key].evaluated_round for key in ready if key not in self._written}
        of_all_sites = {model: _pooled_fields(list(self.summaries(model).values())) for model in models}
        with self._metrics.open("a", encoding="utf-8") as file:
            for key in ready:
                part = self._pending.pop(key)
                if key not in self._written:
                    self._written.add(key)
                    record = _record(part, self.closed.get(part.round), self.status)
                    self.records.append(record.model_copy(update=of_all_sites[part.evaluated_round]))
                    file.write(_line(self.records[-1]))


def _pooled_fields(sites: list[Summaries]) -> dict[str, object]:
    """Return the fields of a `RoundRecord` that are computed from all sites' summaries of one model."""
    noisy = {name: value for name, (value, _) in pooled(site.noisy for site in sites).scores().items()}
    auc = noisy[AUC] if AUC in noisy else pooled_auc(site.histograms for site in sites)
    return {"pooled_auc": auc, "noisy_scores": noisy}


def _has_update(part: pb.SiteRound) -> bool:
    return bool(part.samples or part.nbytes)  # secure aggregation hides the samples


def _record(part: pb.SiteRound, closed: pb.RoundClosed | None, status: pb.JobStatus) -> RoundRecord:
    """Convert a site's report of a round into a record. Numbers that are out of range become 0 or None."""
    report, release = part.report, part.release
    has_waited = closed and _has_update(part) and part.received_at
    return RoundRecord(
        attempt=status.attempt or 1,
        round=part.round,
        site=part.site,
        samples=part.samples,
        weight=part.weight,
        metrics=means(report.metrics),
        evaluated_round=part.evaluated_round,
        train_loss=report.train_loss if _has_update(part) and abs(report.train_loss) <= LARGEST else None,
        steps=report.steps,
        nbytes_up=part.nbytes,
        nbytes_down=part.nbytes_down or status.latest.nbytes,
        seconds=Seconds(
            fetch=_within(report.fetch_seconds, LONGEST_S),
            evaluate=_within(report.evaluate_seconds, LONGEST_S),
            train=_within(report.train_seconds, LONGEST_S),
            filter=_within(release.filter_seconds, LONGEST_S),
            submit=part.submit_seconds,
            wait=max(0.0, closed.closed_at - part.received_at) if closed and has_waited else 0.0,
        ),
        release=Release(
            filters=tuple(release.filters),
            epsilon=_within(release.epsilon, LARGEST),
            delta=_within(release.delta, LARGEST),
            spent_epsilon=_within(release.spent_epsilon, LARGEST),
            meaningful=release.meaningful,
            nbytes_in=release.nbytes_in,
        )
        if _has_update(part)
        else None,
        received_at=part.received_at or None,
        update=_measure(part.measure) if part.HasField("measure") else None,
    )


def _measure(measure: pb.UpdateMeasure) -> UpdateMeasure:
    return UpdateMeasure.model_validate({"norm": 0.0} | {field.name: value for field, value in measure.ListFields()})


def _within(value: float, largest: float) -> float:
    return value if 0 <= value <= largest else 0.0


def _line(record: RoundRecord | ClosedRound) -> str:
    return record.model_dump_json(by_alias=True) + "\n"
