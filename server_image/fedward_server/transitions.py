"""Apply a job's events to its state. These pure functions give the same state each time the journal is replayed."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from typing import TypeVar

from fedward_protocol.datasets.patient_counts import read_counts
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.label_check.evidence import Evidence, evidence_of_scores
from fedward_protocol.label_check.verdicts import judge
from fedward_protocol.members import Members
from fedward_protocol.plan import Plan, first_names
from fedward_protocol.reasons import Reason
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.roc import auc_of_released_classes
from fedward_protocol.scores.overall import WITHHELD, awaits_first_score, is_outdated
from fedward_protocol.scores.shown_metrics import AUC_OF_RELEASED_CLASSES
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events, headlines
from fedward_server.scores import (
    Evaluated,
    combine,
    has_score,
    mark_released_classes,
    means_by_presence,
    smallest_sizes,
    thresholds,
)
from fedward_server.screening import Conduct
from fedward_server.selection import Attendance, Candidate, Selection
from fedward_server.state import JobState, Masking, Part, Phase, Site, TestSum, TimedRound, TimedValidation

_Sum = TypeVar("_Sum", Masking, TestSum)

_TIMED_ROUNDS = 5
"""The number of recent rounds from which a job's pace is taken."""


_PROMPT_S = 5.0
"""A round that closes this soon after its last update has not waited for the missing sites."""


def begin(plan: Plan) -> JobState:
    """Return the state of a new job."""
    names = frozenset({plan.evaluation.metric} - {""})
    sites = {site: Site() for site in plan.sites}
    return JobState(plan=plan, sites=sites, metric_names=names, last_round=plan.rounds.count)


def replay(
    plan: Plan, history: Iterable[events.AnyEvent], witness: Callable[[JobState, events.AnyEvent], object] | None = None
) -> JobState:
    """Return the state after all events; `witness` is called with each, and the state before it."""
    state = begin(plan)
    for event in history:
        if witness is not None:
            witness(state, event)
        state = apply(state, event)
    return state


def apply(state: JobState, event: events.AnyEvent) -> JobState:  # noqa: C901 - one case for each kind of event
    """Return the state after one more event."""
    state = replace(state, last_event_at=max(state.last_event_at, event.at))
    match event:
        case events.AttemptStarted():
            return _start_attempt(state, event)
        case events.SiteJoined():
            joined = replace(state.sites[event.site], cases=event.cases, software=event.software, failure=None)
            return _with_site(state, event.site, joined)
        case events.SiteFailed():
            failed = replace(state.sites[event.site], failure=event, is_rejected=False)
            return _with_site(state, event.site, failed)
        case events.SiteDismissed():
            return _dismiss(state, event.site)
        case events.MembersChanged():
            return _take_members(state, event.members)
        case events.TrainingStarted() if state.last_round == 0:  # the job only evaluates
            return replace(state, phase=Phase.EVALUATING, opened_at=event.at)
        case events.TrainingStarted():
            return _start_masking(replace(state, phase=Phase.TRAINING, round=1, opened_at=event.at))
        case events.UpgradeAwaited():
            return replace(state, awaits_upgrade_since=event.at)
        case events.UpgradeEnded():
            waited_s = event.at - (state.awaits_upgrade_since or event.at)
            return replace(state, awaits_upgrade_since=None, started_at=state.started_at + waited_s, opened_at=event.at)
        case events.SumPosted() | events.SumLeft() if state.tested is not None:
            return replace(state, test_sum=_take_post(state.test_sum, event))
        case events.TestReady() | events.TestSumBegun() | events.TestSumVoided() | events.TestSumEnded():
            return replace(state, test_sum=_advance_test_sum(state.test_sum, event))
        case events.UpdateReady() | events.SumBegun() | events.SumPosted() | events.SumLeft():
            return replace(state, masking=state.masking and _advance_sum(state.masking, event))
        case events.SumVoided():
            # The sites report again, because they may have helped to open this sum since their last report.
            masking = state.masking and Masking(voided=(*state.masking.voided, event))
            return replace(state, phase=Phase.TRAINING, arrivals={}, closed=None, masking=masking)
        case events.UpdatesRefused():
            return _refuse_updates(state, event)
        case events.UpdateArrived():
            return _take_update(state, event)
        case events.RoundClosed():
            return replace(state, phase=Phase.AGGREGATING, closed=event)
        case events.ModelMade():
            return _take_model(state, event)
        case events.BudgetsSpent():
            return _end_training(state, event)
        case events.SiteEvaluated():
            return _take_evaluation(state, event)
        case events.SamplesCompared():
            return replace(_score_last(state), are_samples_compared=True, evaluations={}, opened_at=event.at)
        case events.ModelSelected():
            return replace(_score_last(state), tested=frozenset(), opened_at=event.at)
        case events.SiteTested():
            return _take_test(state, event)
        case events.JobCompleted():
            if state.tested is None:  # without a test, no ModelSelected has scored the last validation
                state = _score_last(state)
            too_small = state.sites_with(Trait.TEST_TOO_SMALL)
            pooled_tests = tuple(headlines.of_tests(state.plan, state.tests, state.test_sum.total, too_small))
            return replace(state, phase=Phase.COMPLETED, pooled_tests=pooled_tests)
        case events.TestReopened():
            return replace(state, phase=Phase.EVALUATING, opened_at=event.at, is_test_reopened=True)
        case events.JobFailed():
            return replace(state, phase=Phase.FAILED, failure=event)


def _start_masking(state: JobState) -> JobState:
    """Start the secure aggregation of a round that has just opened."""
    is_masked = state.plan.aggregation.is_secure and state.phase is Phase.TRAINING
    return replace(state, masking=Masking() if is_masked else None)


def _advance_sum(
    masking: Masking, event: events.UpdateReady | events.SumBegun | events.SumPosted | events.SumLeft
) -> Masking:
    match event:
        case events.UpdateReady():
            return replace(masking, ready={**masking.ready, event.site: event})
        case events.SumBegun():
            return replace(masking, sum=event)
        case events.SumPosted() | events.SumLeft():
            return _take_post(masking, event)


def _take_post(summing: _Sum, event: events.SumPosted | events.SumLeft) -> _Sum:
    if isinstance(event, events.SumLeft):
        return replace(summing, out=summing.out | {event.site})
    posts_of_step = {**summing.posts_of(event.step), event.site: event.data}
    return replace(summing, posts={**summing.posts, event.step: posts_of_step})


def _advance_test_sum(
    summing: TestSum, event: events.TestReady | events.TestSumBegun | events.TestSumVoided | events.TestSumEnded
) -> TestSum:
    match event:
        case events.TestReady():
            asked_at = {**summing.asked_at, event.site: event.at}
            return replace(summing, ready={**summing.ready, event.site: event}, asked_at=asked_at)
        case events.TestSumBegun():
            return replace(summing, begun=event)
        case events.TestSumVoided():
            # The sites report again, because they may have helped to open this sum since their last report.
            asked_at = {**summing.asked_at, **dict.fromkeys(summing.members, event.at)}
            return TestSum(voided=summing.voided + 1, asked_at=asked_at)
        case events.TestSumEnded():
            return TestSum(asked_at={**summing.asked_at, **dict.fromkeys(event.released, event.at)}, ended=event)


def _refuse_updates(state: JobState, event: events.UpdatesRefused) -> JobState:
    assert state.masking is not None, "plain updates are screened when they are aggregated"
    ready = {site: report for site, report in state.masking.ready.items() if site not in event.measures}
    arrivals = {site: update for site, update in state.arrivals.items() if site not in event.measures}
    state = replace(state, masking=replace(state.masking, ready=ready), arrivals=arrivals)
    message = (
        f"the site's update of round {event.round} is absurdly long, and the other sites' cannot be summed without it; "
        "check the trainer's log, the scans' intensities and the GPU"
    )
    for name in event.measures if event.stops_sites else ():
        site = state.sites[name]
        failure = events.SiteFailed(at=event.at, site=name, reason=Reason.TRAINING_FAILED, message=message)
        stopped = replace(site, failure=failure, is_rejected=True, rejections=site.rejections + 1)
        state = _with_site(state, name, stopped)
    return _with_measures(state, event.round, event.measures)


def _with_measures(state: JobState, round_number: int, measures: Mapping[str, events.Measure]) -> JobState:
    conducts = dict(state.conducts)
    for name, measure in measures.items():
        conducts[name] = conducts.get(name, Conduct()).after(round_number, measure, state.plan)
    return replace(state, conducts=conducts)


def _with_site(state: JobState, name: str, site: Site) -> JobState:
    return replace(state, sites={**state.sites, name: site})


def _with_metric_names(state: JobState, metrics: Mapping[str, events.Mean]) -> JobState:
    """Add the names of reported metrics, up to the plan's limit."""
    reported = (name for name, mean in metrics.items() if mean.count)
    return replace(state, metric_names=first_names(state.metric_names, reported, state.plan.evaluation.most_metrics))


def _dismiss(state: JobState, name: str) -> JobState:
    """Mark a site as revoked from the federation, and drop its evaluation and its update.

    The update is kept if its round has already closed and is being aggregated.
    """
    site = state.sites[name]
    dismissed = Site(cases=site.cases, is_dismissed=True, validation_revision=site.validation_revision)
    state = _with_site(state, name, dismissed)
    evaluations = {site: evaluation for site, evaluation in state.evaluations.items() if site != name}
    if state.closed is not None:
        return replace(state, evaluations=evaluations)
    arrivals = {site: update for site, update in state.arrivals.items() if site != name}
    return replace(state, arrivals=arrivals, evaluations=evaluations)


def _take_members(state: JobState, members: Members) -> JobState:
    """Record which of the job's sites are members of the federation.

    A site that was revoked and has joined again takes part in the job again.
    """
    sites = dict(state.sites)
    for name in state.dismissed_sites:
        if name in members.since:
            sites[name] = replace(sites[name], is_dismissed=False)
    return replace(state, members=members, sites=sites)


def _start_attempt(state: JobState, event: events.AttemptStarted) -> JobState:
    """Return the state in which a new attempt resumes from the last model, with the sites' failures cleared."""
    sites = {name: replace(site, failure=None) for name, site in state.sites.items()}
    started_at = state.started_at if state.attempt else event.at
    has_wrong_shares = state.failure is not None and state.failure.reason is Reason.SECURE_AGGREGATION_FAILED
    state = replace(state, attempt=event.attempt, sites=sites, failure=None, started_at=started_at)
    if state.phase is Phase.COMPLETED:
        return state
    # A round that has closed need not be trained again, unless its sum could not be unmasked.
    is_of_earlier_protocol = state.closed is not None and state.masking is not None and state.masking.sum is None
    if (state.can_aggregate or is_of_earlier_protocol) and not has_wrong_shares:
        return replace(state, phase=Phase.AGGREGATING)

    # Any other round opens again, because a gateway holds only the update of its own attempt.
    state = replace(state, closed=None, opened_at=event.at)
    if state.round == 0 and state.tested is None:
        return replace(state, phase=Phase.WAITING)
    if state.latest is not None and state.latest.round == state.last_round:
        return replace(state, phase=Phase.EVALUATING)
    return _start_masking(replace(state, phase=Phase.TRAINING, arrivals={}))


def _take_update(state: JobState, event: events.UpdateArrived) -> JobState:
    receipt = (event.attempt, event.round, event.digest)
    state = _with_site(state, event.site, replace(state.sites[event.site], receipt=receipt))
    state = _with_metric_names(state, event.report.metrics)
    return replace(state, arrivals={**state.arrivals, event.site: event})


def _take_evaluation(state: JobState, event: events.SiteEvaluated) -> JobState:
    state = _with_metric_names(state, event.metrics)
    return replace(state, evaluations={**state.evaluations, event.site: event})


def _take_test(state: JobState, event: events.SiteTested) -> JobState:
    test = pb.Evaluation.FromString(event.evaluation)
    summaries = {event.site: test.summaries}
    state = replace(state, has_test_scores=state.has_test_scores or _has_scores(test))
    state = replace(state, tests={**state.tests, event.site: event.evaluation})
    if state.plan.is_external(event.site):
        # An external site does not validate, so its test is its held-out score.
        state = replace(state, held_out={**state.held_out, **_held_out(state.plan, summaries)})
    state = _judge_labels(state, summaries)
    site = state.sites[event.site]
    if site.cases is not None and test.HasField("patients"):
        patients = site.cases.patients | read_counts({Split.TEST: test.patients}, state.plan)
        state = _with_site(state, event.site, replace(site, cases=site.cases.model_copy(update={"patients": patients})))
    return replace(state, tested=frozenset({event.site, *(state.tested or ())}))


def _has_scores(test: pb.Evaluation) -> bool:
    summaries = Summaries.read(test.summaries)
    has_means = any(mean.count for mean in test.metrics.values())
    has_histograms = any(histogram != Histogram() for histogram in summaries.histograms.values())
    return has_means or has_histograms or bool(summaries.noisy or summaries.rounded or test.main_scores)


def _held_out(plan: Plan, summaries: Mapping[str, pb.Summaries]) -> dict[str, Evidence]:
    """Return each site's Dice in an evaluation, if the job has an external site whose labels are judged by it."""
    if not plan.evaluation.external_sites:
        return {}
    read = {site: Summaries.read(message) for site, message in summaries.items()}
    return {site: evidence_of_scores(sums.moments, sums.presence) for site, sums in read.items()}


def _score_last(state: JobState) -> JobState:
    """Record the scores of the validation that follows the last round."""
    reports = {site: state.evaluations[site] for site in state.plan.sites if site in state.evaluations}
    if state.are_samples_compared:
        return _score_final_model(state, reports)
    return _score(state, state.selection.finalist, reports, is_last=True)


def _score_final_model(state: JobState, reports: Mapping[str, Evaluated]) -> JobState:
    """Replace all scores of samples by the best model's scores on all validation patients. The choice stands."""
    sites = dict(state.sites)
    for name, site in state.sites.items():
        if WITHHELD not in site.metrics:
            sites[name] = replace(site, metrics={})
    selection = state.selection.settled(state.plan)
    state = _with_selection(replace(state, sites=sites), selection)
    return _score(_restart_selection(state), selection.chosen, reports, is_last=True)


def _score_round(state: JobState, closed: events.RoundClosed) -> JobState:
    """Record the validation scores of a closed round, and make it the last round if early stopping is due.

    The scores are those of the previous global model, which the sites evaluated before they trained.
    """
    reports = {site: state.arrivals[site].report for site in state.plan.sites if site in closed.counted}
    state = _score(state, state.selection.latest, reports)
    patience = state.plan.rounds.patience
    if patience is not None and state.selection.without_gain >= patience:
        return replace(state, last_round=closed.round)
    return state


def _take_model(state: JobState, event: events.ModelMade) -> JobState:
    """End the round that has made a model, and open the next one, or the final evaluation."""
    selection = replace(state.selection, rules=event.rules)
    state = _with_selection(state, selection)
    counted: Collection[str] = ()
    # The round is scored only now, because one with secure aggregation may be closed again.
    if (closed := state.closed) is not None:
        counted = closed.counted
        state = _score_round(state, closed)
        state = _time_round(state, closed, event.at)
        if not counted:
            state = replace(state, void_rounds=state.void_rounds | {closed.round})

    chosen_before = state.selection.chosen
    selection = state.selection.with_model(event, counted, state.plan, state.dismissed_sites)
    state = _with_selection(replace(state, latest=event.model, previous=state.latest), selection)
    state = replace(state, model_norm=event.norm, total_weight=event.total_weight, changes=event.changes)
    if selection.best is None and selection.chosen is not chosen_before:
        state = replace(state, best_thresholds={}, best_validation=None, held_out={})
    if event.model.round == 0:
        return replace(state, initial=event.model)

    state = _with_contributions(state, event, counted)
    state = replace(state, opened_at=event.at, arrivals={}, closed=None)
    if event.model.round == state.last_round:
        state = replace(state, phase=Phase.EVALUATING, round=event.model.round)
    else:
        state = replace(state, phase=Phase.TRAINING, round=event.model.round + 1)
    return _start_masking(state)


def _with_contributions(state: JobState, made: events.ModelMade, counted: Collection[str]) -> JobState:
    """Record each counted site's share in a new model, and how its update compared with the others."""
    sites = dict(state.sites)
    measures = dict(made.measures)
    for name in counted:
        part = Part(state.arrivals[name], made.shares.get(name, 0.0), state.opened_at, made.measures.get(name))
        sites[name] = replace(sites[name], part=part)
        ready = state.masking.ready.get(name) if state.masking else None
        if ready is not None and ready.norm is not None:
            # It is too coarse for any finding, and only serves as the site's usual length.
            measures.setdefault(name, events.Measure(norm=ready.norm))
    return _with_measures(replace(state, sites=sites), made.model.round, measures)


def _time_round(state: JobState, closed: events.RoundClosed, now: float) -> JobState:
    """Add the times of the round whose model is made `now`."""
    updates = state.arrivals.values()
    if not updates:  # a void round has no transfers, so it does not show the job's pace
        return replace(state, closed_rounds_s=state.closed_rounds_s + max(0.0, now - state.opened_at))
    last_arrival = max(updates, key=lambda update: update.at)
    slowest_update = max(updates, key=lambda update: update.own_end)
    slowest = slowest_update.site
    waited_s = closed.at - last_arrival.at + min(update.waited_seconds for update in updates)
    if closed.missing and waited_s > _PROMPT_S:
        slowest = closed.missing[0]
    timed = TimedRound(max(0.0, now - state.opened_at), slowest)

    # Other programs need not report where their validation ends and their training begins.
    scored = [update for update in updates if 0 < update.report.evaluate_seconds <= timed.seconds]
    if scored and state.plan.model.is_built_in:
        scoring_s = {update.site: update.report.evaluate_seconds for update in scored}
        end_without_scoring = max(update.own_end - scoring_s.get(update.site, 0) for update in updates)
        timed = replace(timed, scoring_s=slowest_update.own_end - end_without_scoring)
        longest = max(scored, key=lambda update: update.report.evaluate_seconds)
        cases = max((mean.count for mean in longest.report.metrics.values()), default=0)
        validation = TimedValidation(longest.site, closed.round - 1, longest.report.evaluate_seconds, cases)
        state = replace(state, timed_validation=validation)
    recent = (*state.recent_rounds, timed)[-_TIMED_ROUNDS:]
    return replace(state, recent_rounds=recent, closed_rounds_s=state.closed_rounds_s + timed.seconds)


def _end_training(state: JobState, event: events.BudgetsSpent) -> JobState:
    """Drop the open round, and go on to the final evaluation with the sites that are left.

    Their scores cannot be compared with those of all sites. So if a trained model has been validated, the best one so
    far is tested at once. Otherwise the latest model is final, and never the initial one.
    """
    last = state.round - 1
    state = replace(
        state,
        phase=Phase.EVALUATING,
        round=last,
        last_round=last,
        opened_at=event.at,
        arrivals={},
        closed=None,
        masking=None,
        spent_sites=event.sites,
    )
    if state.best_score is None:
        return state
    if not state.validated_round:  # only the initial model has a score
        return _restart_selection(state)
    if state.plan.keeps_last_model:  # which has no score yet
        return _restart_selection(state)
    if state.awaits_samples:
        return replace(state, are_samples_compared=True)
    return replace(state, tested=frozenset())


def _with_selection(state: JobState, selection: Selection) -> JobState:
    """Return the state with another selection, and with what follows from it about the best model."""
    chosen = selection.chosen
    return replace(
        state,
        selection=selection,
        best=chosen.model if chosen else None,
        best_score=selection.best.score if selection.best else None,
        best_parts=chosen.last_rounds if chosen else None,
        fallback=selection.fallback.model if selection.fallback else None,
    )


def _restart_selection(state: JobState) -> JobState:
    """Restart the selection of the best model, because the scores so far cannot be compared with the next ones.

    That is so if a site has begun or ceased to send its scores, or if its validation cases have changed.
    """
    unselected = _with_selection(state, state.selection.without_scores(state.plan))
    unselected = replace(unselected, best_thresholds={}, best_validation=None, held_out={})
    return replace(unselected, scores={}, evaluated_round=None, validated_round=None)


def _judge_labels(state: JobState, summaries: Mapping[str, pb.Summaries]) -> JobState:
    """Store the results of label checks in the sites' `summaries`, and judge all sites' labels again if any are new."""
    evidence = dict(state.label_evidence)
    for site, message in summaries.items():
        if message.HasField("label_check"):
            evidence[site] = Evidence.read(message.label_check)
    if evidence == state.label_evidence:
        return state
    verdicts = judge(evidence, state.plan, state.label_verdicts, state.held_out)
    return replace(state, label_evidence=evidence, label_verdicts=verdicts)


def _score(
    state: JobState, model: Candidate | None, reports: Mapping[str, Evaluated], *, is_last: bool = False
) -> JobState:
    """Publish the sites' metrics of a model, average them over all cases, and keep the best model.

    The reports come in site order, so that the sums are the same on every replay.
    """
    if model is None:
        return state
    for name, report in reports.items():
        state = _take_report(state, name, report, model.round)
    state = _judge_labels(state, _summaries_of(reports))
    scores = combine(list(reports.values()), state.metric_names)
    lacks_last_score = is_last and state.plan.evaluation.metric not in scores
    if lacks_last_score and (
        state.plan.keeps_last_model or state.selection.wins_by_withholding(model, reports, state.plan)
    ):
        # An earlier model must not become final only because it has a score.
        state = _restart_selection(state)
    if _is_final_without_score(state.selection, model, is_last=is_last):
        state = _with_best_validation(state, reports, scores)
    if not scores:
        return state
    state = replace(state, validated_round=model.round)
    if _may_publish(state, model.round, reports, is_last=is_last):
        state = replace(state, scores=mark_released_classes(scores, reports.values()), evaluated_round=model.round)

    previous_best = state.selection.best
    selection = state.selection.with_validation(model, reports, state.plan, state.dismissed_sites)
    state = _with_selection(state, selection)
    best = selection.best
    if best is None or best is previous_best:
        return state
    if best.reports != reports:
        scores = combine(list(best.reports.values()), state.metric_names)
    state = _with_best_validation(state, best.reports, scores)
    return replace(state, held_out=_held_out(state.plan, _summaries_of(best.reports)))


def _is_final_without_score(selection: Selection, model: Candidate, *, is_last: bool) -> bool:
    """Return whether a model is final unless a score selects one.

    One rare class withholds the job's metric, but not the histograms from which other targets get their thresholds.
    """
    if selection.rules < events.SelectionRules.WITHHELD_IS_UNKNOWN or selection.best is not None:
        return False
    return is_last if selection.fallback is None else selection.fallback.round == model.round


def _with_best_validation(state: JobState, reports: Mapping[str, Evaluated], scores: dict[str, float]) -> JobState:
    """Store what follows from the best model's validation: its thresholds and its main figure."""
    validations = list(reports.values())
    chosen = thresholds(validations) if state.plan.data.has_classes else smallest_sizes(validations)
    headline = headlines.of_validation(state.plan, reports, scores)
    return replace(state, best_thresholds=chosen, best_validation=headline)


def _take_report(state: JobState, name: str, report: Evaluated, model_round: int) -> JobState:
    """Store one site's validation of a model."""
    if has_score(report):
        revision = pb.Summaries.FromString(report.summaries).validation_revision
        if state.sites[name].validation_revision not in (None, revision):
            state = _restart_selection(state)
        state = _with_site(state, name, replace(state.sites[name], validation_revision=revision))
    if report.metrics:
        withholds = WITHHELD in report.metrics
        withheld_before = WITHHELD in state.sites[name].metrics
        if withholds != withheld_before:
            state = _restart_selection(state)
        metrics = {**means_by_presence(report), **report.metrics}
        state = _with_site(state, name, replace(state.sites[name], metrics=metrics, evaluated_round=model_round))
    elif WITHHELD not in state.sites[name].metrics:
        auc = auc_of_released_classes(Summaries.read(pb.Summaries.FromString(report.summaries)).histograms)
        if auc is not None:
            metrics = {AUC_OF_RELEASED_CLASSES: events.Mean(sum=auc, count=1)}
            state = _with_site(state, name, replace(state.sites[name], metrics=metrics, evaluated_round=model_round))
    if has_score(report, state.plan.evaluation.metric):
        state = _with_site(state, name, replace(state.sites[name], scored_round=model_round))
    return state


def _may_publish(state: JobState, model_round: int, reports: Mapping[str, Evaluated], *, is_last: bool) -> bool:
    """Return whether the mean of these reports is shown as the job's score."""
    if not state.selection.compares_sites:
        return True
    if is_last and not state.evaluated_round:
        return True  # at the end, an incomplete mean is better than none
    # A mean without one of the sites would look like a gain or a loss.
    return not any(_is_score_missing(state, name, model_round, reports) for name in state.expected_sites)


def _summaries_of(reports: Mapping[str, Evaluated]) -> dict[str, pb.Summaries]:
    return {name: pb.Summaries.FromString(report.summaries) for name, report in reports.items()}


def _is_score_missing(state: JobState, name: str, model_round: int, reports: Mapping[str, Evaluated]) -> bool:
    """Return whether a model's validation lacks the score of a site that is expected to score the job's models."""
    site = state.sites[name]
    report = reports.get(name)
    if WITHHELD in site.metrics:
        return False  # its gateway releases no more exact scores
    if report is not None and has_score(report, state.plan.evaluation.metric):
        return False
    if report is not None and state.plan.model.is_built_in:
        return False  # its labels allow no score, or its healthy patients have had no false positive

    attendance = state.selection.attendance.get(name, Attendance())
    if attendance.rounds and attendance.has_lapsed(state.round - 1):
        return False  # it has been away for longer than it has trained

    if site.scored_round is not None:
        # A site that answers without a score is no longer expected once its last score is old.
        return report is None or not is_outdated(site.scored_round, model_round)

    if report is not None and has_score(report):
        return False  # it measures only other metrics
    can_score = site.cases is None or site.cases.validation > 0
    return can_score and awaits_first_score(model_round, state.plan.rounds.count)
