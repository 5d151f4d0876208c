"""Decide what the hospitals see of a job's progress and end. This module does no I/O."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from fedward_autoconfig.estimate.phases import Phase
from fedward_operator import conditions, reasons
from fedward_operator.api.turn import JobProgress
from fedward_operator.hub.duration import current_duration
from fedward_operator.hub.observed import ENDED, Observed, Stage
from fedward_operator.hub.queue import Standing, standing_of

_PAUSE = timedelta(seconds=30)
"""The least time between two reports to a site. Each one rewrites a SiteJob, with its plan, in two clusters."""
_MAX_REMAINING_S = 100 * 365 * 86_400
"""The longest remaining time for which a date is given."""


def standing_with_progress(seen: Observed, stage: Stage) -> Standing:
    """Return the job's priorities at its sites, each with the job's progress or end."""
    if stage in ENDED:
        return _after_the_end(seen)
    if stage is not Stage.RUNNING:
        return Standing()
    standing = standing_of(seen)
    current = _current_progress(seen, standing)
    busy = {site.name for site in seen.progress.sites if site.waits_for_gpu} if seen.progress else set()
    turns = dict(standing.turns)
    timers_s = [] if standing.again_s is None else [standing.again_s]
    for site, part in seen.site_jobs.items():
        if site not in turns or not part.admitted or site in seen.revoked:
            continue
        sent = part.turn.progress if part.turn else None
        own = current and current.model_copy(update={"waits_for_gpu": site in busy})
        if own is not None and _is_news(own, sent):
            sent_at = conditions.read_time(sent.time) if sent else None
            if sent_at is None or seen.now >= sent_at + _PAUSE:
                sent = own
            else:
                timers_s.append((sent_at + _PAUSE - seen.now).total_seconds())
        turns[site] = turns[site].model_copy(update={"progress": sent})
    return replace(standing, turns=turns, again_s=min(timers_s, default=None))


def _after_the_end(seen: Observed) -> Standing:
    """Report the end to the sites at which a person would otherwise be asked for an approval or a repair."""
    turns = {}
    for site, part in seen.site_jobs.items():
        needs_person = part.reason == reasons.APPROVAL_PENDING or part.state == reasons.FAILED
        if needs_person and part.turn is not None:
            turns[site] = part.turn.model_copy(update={"ended": True})
    return Standing(turns)


def _current_progress(seen: Observed, standing: Standing) -> JobProgress | None:
    if seen.progress is None:
        return None
    advances = standing.released_at is not None and standing.stalled_since is None
    remaining_s = _remaining_s(seen) if advances else None
    end = None
    if remaining_s is not None and remaining_s < _MAX_REMAINING_S:
        end = conditions.show_time(seen.now + timedelta(seconds=remaining_s))
    return JobProgress(
        round=seen.progress.round, rounds=seen.rounds, time=conditions.show_time(seen.now), expected_end=end
    )


def _remaining_s(seen: Observed) -> float | None:
    duration = current_duration(seen)
    if duration is None or seen.progress is None:
        return None
    if "remainingSeconds" in duration:
        return duration["remainingSeconds"]
    if seen.progress.round == 0:
        return duration["seconds"]
    return duration["seconds"] - duration.get("phases", {}).get(Phase.PREPROCESSING, 0)


def _is_news(current: JobProgress, sent: JobProgress | None) -> bool:
    """Return whether the round or the wait for the GPU has changed, or the end has become known or unknown."""
    before = (sent.round, sent.expected_end is not None, sent.waits_for_gpu) if sent else (0, False, False)
    return (current.round, current.expected_end is not None, current.waits_for_gpu) != before
