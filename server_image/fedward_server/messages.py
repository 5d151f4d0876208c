"""Checks of what sites send, and messages built from the job's state."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from statistics import median_low, mode

from fedward_protocol.classifier import MOST_SCORED_CLASSES
from fedward_protocol.datasets.patient_counts import count_messages
from fedward_protocol.pki import Identity
from fedward_protocol.plan import MOST_METRICS, MOST_REGIONS, is_metric_name
from fedward_protocol.privacy.required_filters import FILTERS_ADDED, added_filter_warning
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.shown_metrics import IN_A_STATUS, most_important
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.connections import Connections
from fedward_server.pace import rounds_left_s, scoring_left_s
from fedward_server.rosters import find_obstacle
from fedward_server.selection import Candidate
from fedward_server.state import JobState, Phase, Step

MOST_FILTERS = 64
_DIGEST_NBYTES = 32
_AWAITED = {
    Phase.TRAINING: "the other sites' updates",
    Phase.AGGREGATING: "the next model",
    Phase.EVALUATING: "the other sites' evaluations",
}


def check_caller(peer: Identity, *allowed: Identity) -> None:
    """Check that the caller has one of the `allowed` identities.

    Raises:
        RefusedError: IDENTITY_MISMATCH.
    """
    if peer not in allowed:
        raise RefusedError(Reason.IDENTITY_MISMATCH, f"{peer.uri} is not {' or '.join(each.uri for each in allowed)}")


def check_site(peer: Identity, site: str, state: JobState) -> None:
    """Check that the caller is the site that it claims to be, and that the site belongs to the job.

    Raises:
        RefusedError: IDENTITY_MISMATCH, SITE_NOT_IN_PLAN or SITE_REVOKED.
    """
    plan = state.plan
    if (peer.federation, peer.role, peer.name) != (plan.federation, "site", site):
        raise RefusedError(Reason.IDENTITY_MISMATCH, f"{peer.uri} claims to be site {site[:63]!r} of {plan.federation}")
    if site not in plan.sites:
        raise RefusedError(Reason.SITE_NOT_IN_PLAN, site)
    check_not_dismissed(site, state)


def check_not_dismissed(site: str, state: JobState) -> None:
    """Check that a site of the plan has not been dismissed.

    Raises:
        RefusedError: SITE_REVOKED.
    """
    if site in state.dismissed_sites:
        raise RefusedError(Reason.SITE_REVOKED)


def is_superseded(site: str, issued_at: float, state: JobState) -> bool:
    """Return whether a site's certificate, issued at this Unix time, belongs to a membership that has ended."""
    return state.members is not None and site in state.sites and not state.members.accepts(site, issued_at)


def check_certificate(site: str, issued_at: float, state: JobState) -> None:
    """Check that a site is not dismissed, and that its certificate belongs to its present membership.

    Raises:
        RefusedError: SITE_REVOKED, or HUB_UNREACHABLE. Sites of all releases retry after the latter, as they must:
            the gateway of a hospital that has joined again gets its new certificate only after a minute or two.
    """
    check_not_dismissed(site, state)
    if is_superseded(site, issued_at, state):
        raise RefusedError(Reason.HUB_UNREACHABLE, "the hub refuses certificates from before the site's new invitation")


def check_job(job: pb.JobRef, state: JobState) -> None:
    """Check that a message belongs to this job and to its current attempt.

    Raises:
        RefusedError: JOB_UNKNOWN or OLD_ATTEMPT.
    """
    if job.uid != state.plan.job.uid or job.attempt > state.attempt:
        raise RefusedError(Reason.JOB_UNKNOWN, f"attempt {job.attempt} of {job.uid[:64]!r}")
    if job.attempt < state.attempt:
        raise RefusedError(Reason.OLD_ATTEMPT, f"it is of attempt {job.attempt}, the job is at {state.attempt}")


def check_metrics(metrics: Mapping[str, pb.MeanMetric], most: int = MOST_METRICS) -> None:
    """Check that metrics can be stored and averaged.

    Raises:
        RefusedError: BAD_METRICS.
    """
    if len(metrics) > most:
        raise RefusedError(Reason.BAD_METRICS, f"{len(metrics)} of them, {most} at most")
    for name, mean in metrics.items():
        if not is_metric_name(name):
            raise RefusedError(Reason.BAD_METRICS, f"{name[:64]!r} is not a valid name for one")
        if not math.isfinite(mean.sum) or (mean.count == 0 and mean.sum != 0):
            raise RefusedError(Reason.BAD_METRICS, f"{name} is {mean.sum:g} over {mean.count} cases")


def check_main_scores(scores: Sequence[pb.MainScore]) -> None:
    """Check that the scores which a site sends beside the sum of the tests can be stored and shown.

    Raises:
        RefusedError: BAD_METRICS.
    """
    if len(scores) > 2 * (max(MOST_SCORED_CLASSES, MOST_REGIONS) + 1):
        raise RefusedError(Reason.BAD_METRICS, "too many main scores")
    for score in scores:
        has_names = is_metric_name(score.metric) and is_metric_name(f"c{score.label}")
        if not (has_names and -1 <= score.value <= 1 and math.isfinite(score.low) and math.isfinite(score.high)):
            raise RefusedError(Reason.BAD_METRICS, "a main score has an invalid name or value")


def check_header(header: pb.UpdateHeader, state: JobState, largest: int) -> None:
    """Check the header of a site's update against the job's state, before the update's data are received.

    Args:
        header: what the site announces.
        largest: the largest possible size of an update of this model, in bytes.

    Raises:
        RefusedError: with the reason of the first check that fails.
    """
    check_job(header.job, state)
    if len(header.digest) != _DIGEST_NBYTES or len(header.model_digest) != _DIGEST_NBYTES or header.nbytes == 0:
        raise RefusedError(Reason.MALFORMED, "a header has two digests of 32 bytes, and a length")
    check_release(header.release)
    check_round(header, state)
    if state.latest is None or header.model_digest != state.latest.digest:
        raise RefusedError(Reason.WRONG_MODEL)
    if header.nbytes > largest:
        raise RefusedError(Reason.TOO_LARGE, f"{header.nbytes} bytes, {largest} at most")
    cases = state.sites[header.site].cases
    announced = cases.training if cases is not None else 0
    if (header.samples == 0) != state.plan.aggregation.is_secure or header.samples > announced > 0:
        raise RefusedError(
            Reason.BAD_SAMPLE_COUNT, f"{header.samples}, of {announced or 'an unknown number'} announced"
        )
    check_metrics(header.report.metrics, state.plan.evaluation.most_metrics)
    Summaries.read(header.report.summaries).check(header.report.metrics)


def check_release(release: pb.Release) -> None:
    if len(release.filters) > MOST_FILTERS or any(len(name) > 64 for name in release.filters):
        raise RefusedError(Reason.MALFORMED, "the release names too many filters, or too long ones")


def check_round(header: pb.UpdateHeader, state: JobState) -> None:
    """Check that the round still waits for this site's update; this may change while chunks are received.

    Raises:
        RefusedError: SITE_REVOKED, JOB_UNKNOWN, OLD_ATTEMPT, WRONG_ROUND, ROUND_CLOSED or ALREADY_SUBMITTED.
    """
    check_not_dismissed(header.site, state)
    check_job(header.job, state)
    if state.plan.is_external(header.site):
        raise RefusedError(Reason.WRONG_ROUND, "an external site takes part in no round")
    if header.round == 0 or header.round > state.round:
        raise RefusedError(Reason.WRONG_ROUND, f"it is for round {header.round}, the job is at {state.round}")
    if header.round < state.round or state.phase is not Phase.TRAINING:
        raise RefusedError(Reason.ROUND_CLOSED, f"round {header.round}")
    if (masking := state.masking) is not None:
        is_awaited = state.sum_step == Step.MASK and header.digest == state.sum_id and header.site in masking.members
        if not is_awaited:
            raise RefusedError(Reason.ROUND_CLOSED, "the update belongs to a void secure sum")
    if header.site in state.arrivals:
        raise RefusedError(Reason.ALREADY_SUBMITTED, f"round {header.round}")


def is_acknowledged(header: pb.UpdateHeader, state: JobState) -> bool:
    """Return whether the site's last accepted update has this attempt, round and digest, so that this is a retry."""
    return state.sites[header.site].receipt == (header.job.attempt, header.round, header.digest)


def read_metrics(metrics: Mapping[str, pb.MeanMetric]) -> dict[str, events.Mean]:
    return {name: events.Mean(sum=mean.sum, count=mean.count) for name, mean in metrics.items()}


def read_report(report: pb.UpdateReport) -> events.Report:
    fields = {name: getattr(report, name) for name in events.Report.model_fields}
    return events.Report.model_validate(fields | {"summaries": read_summaries(report.summaries)}, from_attributes=True)


def read_summaries(summaries: pb.Summaries) -> bytes:
    """Serialise the statistics that a site sent with an evaluation, such as histograms, for the job's journal.

    Fields that this version does not know are dropped.
    """
    return Summaries.read(summaries).message().SerializeToString(deterministic=True)


def _summaries_message(stored: bytes) -> pb.Summaries | None:
    return pb.Summaries.FromString(stored) if stored else None


def read_release(release: pb.Release) -> events.Release:
    """Return a gateway's report of how it has filtered an update.

    Raises:
        RefusedError: MALFORMED.
    """
    check_release(release)
    return events.Release.model_validate(release, from_attributes=True)


def model_ref(model: events.Model) -> pb.ModelRef:
    return pb.ModelRef(round=model.round, digest=model.digest, nbytes=model.nbytes)


def metrics_map(metrics: Mapping[str, events.Mean]) -> dict[str, pb.MeanMetric]:
    return {name: pb.MeanMetric(sum=mean.sum, count=mean.count) for name, mean in metrics.items()}


def report_message(report: events.Report) -> pb.UpdateReport:
    return pb.UpdateReport(
        metrics=metrics_map(report.metrics),
        summaries=_summaries_message(report.summaries),
        **report.model_dump(exclude={"metrics", "summaries"}),
    )


def release_message(release: events.Release | None) -> pb.Release | None:
    return None if release is None else pb.Release(**release.model_dump())


def _contributed_round(state: JobState, site: str) -> int:
    """Return the last aggregated round that included an update of the site, or 0.

    The site needs this to tell whether it has lost the layers that it keeps to itself, or has not trained them yet.
    A linear head also needs it, because a site adds its feature statistics in its first round.
    """
    part = state.sites[site].part
    return part.update.round if part else 0


def _evaluate(state: JobState, site: str, candidate: Candidate) -> pb.Evaluate:
    contributed = candidate.last_rounds.get(site, 0) if state.plan.model.local else None
    model = model_ref(candidate.model)
    return pb.Evaluate(model=model, contributed_round=contributed, lacks_site=candidate.was_absent(site))


def _test_instruction(state: JobState, site: str, best: Candidate) -> pb.Evaluate:
    instruction = _evaluate(state, site, best)
    instruction.test = True
    instruction.thresholds.update(state.thresholds)
    if state.plan.evaluation.train_alone and state.initial is not None and not state.plan.is_external(site):
        instruction.initial.CopyFrom(model_ref(state.initial))
    return instruction


def _abort_for(state: JobState, name: str) -> pb.Refusal | None:
    site = state.sites[name]
    if site.is_dismissed:
        return pb.Refusal(reason=Reason.SITE_REVOKED.value)
    if state.failure is not None:
        return _failure_message(state.failure)
    if site.failure is not None and site.is_rejected:
        return pb.Refusal(reason=site.failure.reason.value, message=site.failure.message)
    return None


def instruction_for(state: JobState, site: str) -> pb.HubMessage:
    """Return the message that tells a site what to do next: train, evaluate, wait, finish or abort."""
    if (abort := _abort_for(state, site)) is not None:
        return pb.HubMessage(abort=abort)
    selection = state.selection
    latest, best = selection.latest, selection.chosen
    why = _AWAITED.get(state.phase, "the other sites")
    match state.phase:
        case Phase.TRAINING if site not in state.expected_sites:
            why = "the next round"
        case Phase.TRAINING if site in state.outdated_sites:
            why = "the site's upgrade"
        # A trainer goes on offering a masked update, because a void sum needs it again.
        case Phase.TRAINING if latest is not None and (site not in state.arrivals or state.masking is not None):
            train = pb.Train(
                round=state.round,
                model=model_ref(latest.model),
                evaluate=state.plan.validates(latest.round),
                contributed_round=_contributed_round(state, site),
                lacks_site=latest.was_absent(site),
                rejections=state.sites[site].rejections,
            )
            if state.plan.model.local and selection.locally_kept is not None:
                train.best_round = selection.locally_kept.round
            return pb.HubMessage(train=train)
        case Phase.EVALUATING if best is not None and site in state.untested_sites:
            return pb.HubMessage(evaluate=_test_instruction(state, site, best))
        case Phase.EVALUATING if best is not None and state.are_samples_compared and state.awaits_validation(site):
            return pb.HubMessage(evaluate=_evaluate(state, site, best))
        case Phase.EVALUATING if selection.finalist is not None and state.awaits_validation(site):
            last = _evaluate(state, site, selection.finalist)
            last.sample = state.awaits_samples
            return pb.HubMessage(evaluate=last)
        case Phase.COMPLETED if best is not None:
            finish = pb.Finish(model=model_ref(best.model), thresholds=state.thresholds, sites=best.sites.message())
            return pb.HubMessage(finish=finish)
    return pb.HubMessage(wait=pb.Wait(why=why))


def _failure_message(failure: events.JobFailed) -> pb.Refusal:
    return pb.Refusal(reason=failure.reason.value, message=failure.message)


def job_status(state: JobState, connections: Connections, now: float) -> pb.JobStatus:
    """Return the job's status at Unix time `now`."""
    status = pb.JobStatus(
        state=state.phase.value,
        round=state.round,
        rounds=state.plan.rounds.count,
        attempt=state.attempt,
        arrived=len(state.evaluations if state.phase is Phase.EVALUATING else state.delivered),
        quorum=state.plan.rounds.quorum,
        quorum_met=state.is_quorum(state.delivered),
        sites=[_site_status(state, connections, name) for name in state.plan.sites],
        excused=pb.Excused(sites=sorted(connections.excused), scheduled=sorted(connections.scheduled)),
        updated_at=now,
        round_opened_at=state.opened_at if state.round else 0.0,
        ended_early=state.ended_early,
        metrics=state.scores,
        evaluated_round=state.evaluated_round,
        thresholds=state.thresholds,
        best_score=state.best_score,
        headlines=[pb.Headline(split=each.split, name=each.name, value=each.value) for each in state.headlines],
        is_sample=state.plan.compares_on_samples and state.tested is None and state.phase is not Phase.COMPLETED,
    )
    if state.recent_rounds:
        # A median, so that one round which has waited for an outage or in a queue does not set the pace.
        status.round_seconds = median_low(each.seconds for each in state.recent_rounds)
        status.slowest_site = mode(each.slowest_site for each in reversed(state.recent_rounds))
        status.closed_rounds_seconds = state.closed_rounds_s
        status.rounds_left_seconds = rounds_left_s(state)
        if (scoring_s := scoring_left_s(state)) is not None:
            status.scoring_left_seconds = scoring_s
    if state.latest is not None:
        status.latest.CopyFrom(model_ref(state.latest))
    if state.best is not None:
        status.best.CopyFrom(model_ref(state.best))
        status.best_sites.CopyFrom(state.best_sites.message())
    if state.failure is not None:
        status.failure.CopyFrom(_failure_message(state.failure))
    elif (obstacle := find_obstacle(state, connections.away().keys(), now)) is not None:
        status.obstacle.CopyFrom(obstacle)
    return status


def site_state(state: JobState, connections: Connections, name: str) -> str:
    """Return the word that describes a site in the job's status, such as "Training", "Submitted" or "Lost"."""
    if state.sites[name].reason_gone is not None:
        return "Failed"
    connection = connections.of(name)
    if connection.away_since is not None:
        if state.is_over and connection.attaches and connection.away_since >= state.last_event_at:
            return "Attending"  # it stayed until the job ended
        return "Lost" if state.sites[name].cases is not None else "Absent"
    if name in state.delivered and not state.is_over:
        return "Submitted"
    return "Training" if state.phase is Phase.TRAINING and not state.plan.is_external(name) else "Attending"


def _site_status(state: JobState, connections: Connections, name: str) -> pb.SiteStatus:
    site, connection = state.sites[name], connections.of(name)
    shown = most_important(site.metrics, state.plan.evaluation.metric, IN_A_STATUS // len(state.sites))
    status = pb.SiteStatus(
        name=name,
        state=site_state(state, connections, name),
        round=connection.progress.round if connection.progress is not None else state.round,
        reason=site.reason_gone or "",
        crash=site.crash,
        last_seen=connection.seen_at,
        metrics=metrics_map({metric: site.metrics[metric] for metric in shown}),
        bytes_up=connection.bytes_up,
        bytes_down=connection.bytes_down,
        refusals=connection.refusals,
        evaluated_round=site.evaluated_round if site.metrics else None,
        awaited=state.awaits(name),
        waits_for_gpu=connection.busy_since is not None,
    )
    if site.cases is not None:
        status.training_cases = site.cases.training
        status.validation_cases = site.cases.validation
        status.skipped_cases = site.cases.skipped
        status.set_aside_cases = site.cases.set_aside
        status.traits.extend(site.cases.traits)
        if state.is_over:  # only the report needs them, and a status is sent often
            status.MergeFrom(pb.SiteStatus(patients=count_messages(site.cases.patients)))
    if verdict := state.shown_verdict(name):
        status.label_check.CopyFrom(
            pb.LabelVerdict(
                reason=verdict.code,
                message=verdict.message,
                statement=verdict.statement,
                remedy=verdict.remedy,
                is_compared=verdict.is_compared,
                is_of_sample=verdict.is_of_sample,
            )
        )
    if conduct := state.conducts.get(name):
        for each in conduct.verdicts:
            status.update_verdicts.add(
                reason=each.code, statement=each.statement, remedy=each.remedy, rounds=each.rounds
            )
    release = site.part.update.release if site.part else None
    steps = site.part.update.report.steps if site.part else 0
    if release and (added := added_filter_warning(state.plan, release.filters, steps)):
        statement, remedy = (f"{each[0].upper()}{each[1:]}." for each in (added.message, added.remedy))
        status.update_verdicts.add(reason=FILTERS_ADDED, statement=statement, remedy=remedy, rounds=1)
    if connection.progress is not None:
        status.progress.CopyFrom(connection.progress)
    return status


class History:
    """Converts journal events into the observations that the hub reads. A round appears once its model is stored."""

    def __init__(self) -> None:
        self._opened_at = 0.0
        self._arrivals: dict[str, events.UpdateArrived] = {}
        self._closed: events.RoundClosed | None = None
        self._digest = b""

    def add(self, event: events.AnyEvent) -> Iterator[pb.Observation]:  # noqa: C901 - one case for each kind of event
        """Process the journal's next event, and yield any messages for observers that are complete with it."""
        match event:
            case events.AttemptStarted(at=at):
                if self._closed is None:
                    self._opened_at, self._arrivals = at, {}
            case events.TrainingStarted(at=at) | events.UpgradeEnded(at=at):
                self._opened_at = at
            case events.SumVoided():
                self._closed = None
            case events.UpdateArrived():
                self._arrivals[event.site] = event
            case events.RoundClosed():
                self._closed = event
            case events.ModelMade() if self._closed is not None:
                yield from self._round(self._closed, event)
                self._opened_at, self._arrivals, self._closed = event.at, {}, None
                self._digest = event.model.digest
            case events.ModelMade():
                self._digest = event.model.digest
            case events.SiteEvaluated():
                yield _validation_of(event.delivered, event) if event.delivered else _evaluation(event)
            case events.SiteTested():
                evaluation = pb.Evaluation.FromString(event.evaluation)
                test = pb.SiteTest(site=event.site, evaluation=evaluation, round=event.round, received_at=event.at)
                yield pb.Observation(site_test=test)
            case events.TestSumEnded() if event.total:
                yield pb.Observation(test_total=pb.TestTotal.FromString(event.total))

    def _round(self, closed: events.RoundClosed, made: events.ModelMade) -> Iterator[pb.Observation]:
        counted = [self._arrivals[site] for site in sorted(closed.counted)]
        for arrival in counted:
            yield _part(arrival, made.shares.get(arrival.site, 0.0), made.measures.get(arrival.site))
        times = [arrival.own_end for arrival in counted]
        yield pb.Observation(
            round_closed=pb.RoundClosed(
                round=closed.round,
                sites=sorted(closed.counted),
                missing=closed.missing,
                opened_at=self._opened_at,
                closed_at=closed.at,
                wait_seconds=max(times, default=0) - min(times, default=0),
                aggregate_seconds=made.seconds,
                model=model_ref(made.model),
                is_unchanged=made.model.digest == self._digest,
            )
        )


def round_of(observation: pb.Observation) -> int:
    """Return the number of the round that a message for observers is about."""
    if observation.WhichOneof("body") == "round_closed":
        return observation.round_closed.round
    if observation.WhichOneof("body") == "site_test":
        return observation.site_test.round
    if observation.WhichOneof("body") == "test_total":
        return observation.test_total.round
    if observation.WhichOneof("body") == "site_validation":
        return observation.site_validation.round
    return observation.site_round.round


def _part(arrival: events.UpdateArrived, share: float, measure: events.Measure | None) -> pb.Observation:
    return pb.Observation(
        site_round=pb.SiteRound(
            round=arrival.round,
            site=arrival.site,
            samples=arrival.samples,
            weight=share,
            report=report_message(arrival.report),
            release=release_message(arrival.release),
            nbytes=arrival.nbytes,
            nbytes_down=arrival.nbytes_down,
            received_at=arrival.at,
            submit_seconds=arrival.submit_seconds,
            evaluated_round=arrival.round - 1,
            measure=pb.UpdateMeasure(**measure.model_dump(exclude={"is_tolerated", "clipped_to"})) if measure else None,
        )
    )


def _evaluation(event: events.SiteEvaluated) -> pb.Observation:
    report = pb.UpdateReport(
        metrics=metrics_map(event.metrics),
        evaluate_seconds=event.seconds,
        summaries=_summaries_message(event.summaries),
    )
    return pb.Observation(
        site_round=pb.SiteRound(
            round=event.round,
            site=event.site,
            report=report,
            received_at=event.at,
            evaluated_round=event.round if event.model_round is None else event.model_round,
            nbytes_down=event.nbytes_down,
        )
    )


def _validation_of(final: events.Model, event: events.SiteEvaluated) -> pb.Observation:
    evaluation = pb.Evaluation(
        round=final.round,
        model_digest=final.digest,
        metrics=metrics_map(event.metrics),
        evaluate_seconds=event.seconds,
        summaries=_summaries_message(event.summaries),
    )
    validation = pb.SiteTest(site=event.site, evaluation=evaluation, round=event.round, received_at=event.at)
    return pb.Observation(site_validation=validation)
