"""Choose the members of a round's secure sum: pure functions of the job's state.

The gateways refuse a second, different sum of the same updates. These rules never ask for one, and name what they wait
for instead.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from fedward_autoconfig.spec.capabilities import Capability
from fedward_protocol.healthy_sites import has_quorum
from fedward_protocol.plan.rounds import FEWEST_SUMMANDS
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.screening import refuse_masked
from fedward_server.state import JobState, Masking, Step

Ready = Mapping[str, events.UpdateReady]

_FREE_VOIDS = 2
"""After so many void sums in a round, the next ones begin after a pause, and the job's status names the sites."""
_MAX_PAUSE_S = 60.0
_MAX_MESSAGE_LENGTH = 1024


def awaits_upgrade(state: JobState, away: Collection[str]) -> bool:
    """Return whether the job waits for outdated sites. One that is away is left out if the others are a quorum."""
    outdated = set(state.outdated_sites)
    if outdated.difference(away):
        return True
    return bool(outdated) and not state.is_quorum(set(state.expected_sites) - outdated)


def ready_sites(state: JobState, away: Collection[str]) -> dict[str, events.UpdateReady]:
    """Return the reports of the sites that can join a sum now."""
    reports = state.masking.ready if state.masking else {}
    return {site: reports[site] for site in state.expected_sites if site in reports and site not in away}


def roster_to_repeat(state: JobState, ready: Ready) -> events.Roster | None:
    """Return the roster of a sum of these updates that may have been opened; None if there is none.

    Sites can name different ones, if a sum was voided while it was being opened. Only a quorum can have opened one.
    """
    reports = state.masking.ready.values() if state.masking else ()
    named = Counter(report.earlier for report in reports if report.earlier is not None)
    return min(
        named, key=lambda roster: (len(lacking_for(roster, ready)), -named[roster], roster.members), default=None
    )


def lacking_for(roster: events.Roster, ready: Ready) -> list[str]:
    """Return the members that cannot repeat a sum at present."""
    return [
        site
        for site in roster.members
        if site not in ready or ready[site].has_changed or ready[site].earlier not in (None, roster)
    ]


def unreliable_sites(state: JobState, ready: Ready) -> frozenset[str]:
    """Return the sites that were late for a sum of this round, or voided two, once a quorum of others is ready."""
    voided = state.masking.voided if state.masking else ()
    missed = Counter(site for event in voided for site in (*event.missing, *event.late))
    unreliable = frozenset(site for site, count in missed.items() if count > 1)
    return unreliable if state.is_quorum(ready.keys() - unreliable) else frozenset()


def next_sum_at(masking: Masking) -> float:
    """Return the earliest time for the next sum, so that a lasting fault does not fill the journal."""
    surplus = len(masking.voided) - _FREE_VOIDS
    if surplus <= 0:
        return 0.0
    return masking.voided[-1].at + min(2.0 ** min(surplus, 10) / 2, _MAX_PAUSE_S)


def begin_sum(
    state: JobState, ready: Ready, repeated: events.Roster | None, now: float
) -> events.SumBegun | events.RoundClosed | events.UpdatesRefused:
    """Return the sum of the sites that are ready, with an encoding that fits them all.

    A site with an absurd update abstains. If too few updates are left to hide each other, the round is void. If that
    recurs, or would leave the job without a trained model, those sites are stopped until they have been repaired.
    """
    members = repeated.members if repeated else tuple(sorted(ready))
    refused = refuse_masked([ready[site] for site in members], state.conducts, state.plan, state.model_norm or 0.0)
    roster = repeated or events.Roster(members=members, abstaining=tuple(refused))
    sound = [ready[site] for site in members if site not in roster.abstaining]
    stopped = {site: measure for site, measure in refused.items() if site not in roster.abstaining}
    if not repeated and not has_quorum([each.site for each in sound], FEWEST_SUMMANDS, state.sites_without_findings):
        is_last_chance = state.round == state.last_round and not state.is_trained
        if state.round - 1 not in state.void_rounds and not is_last_chance:
            why = "too few updates are sound"
            return events.RoundClosed(
                at=now, round=state.round, counted={}, missing=state.expected_sites, why=why, refused=refused
            )
        stopped = refused
    if stopped:
        return events.UpdatesRefused(at=now, round=state.round, measures=stopped, stops_sites=True)

    added_bits: dict[str, int] = {}
    for report in sound:
        for name, bits in report.missing_bits.items():
            added_bits[name] = max(bits, added_bits.get(name, 0))
    is_compact = not added_bits and not any(report.needs_full_encoding for report in sound)
    for site in roster.abstaining:
        refused.setdefault(site, events.Measure(norm=ready[site].norm or 0.0, is_refused=True))
    return events.SumBegun(at=now, roster=roster, added_bits=added_bits, is_compact=is_compact, refused=refused)


def awaited_members(state: JobState) -> tuple[str, ...]:
    """Return the members that have not answered the open step of the sum."""
    if state.masking is None:
        return ()
    answered = state.arrivals if state.sum_step == Step.MASK else state.masking.posts_of(state.sum_step)
    return tuple(site for site in state.masking.members if site not in answered)


def lost_members(state: JobState) -> set[str]:
    """Return the members that will answer no further step of the sum."""
    if state.masking is None:
        return set()
    gone = state.masking.out | state.dismissed_sites | state.failed_sites.keys()
    return set(state.masking.members) & gone


def describe_repeat(state: JobState, roster: events.Roster) -> str:
    return (
        f"a sum of round {state.round} may have been opened, and another one would reveal single updates, so the round "
        f"can only be repeated by {', '.join(roster.members)} with the same cases and filters"
    )


def find_obstacle(state: JobState, away: Collection[str], now: float) -> pb.Refusal | None:
    """Return why secure aggregation keeps the job waiting where a plain job could go on; None if it does not."""
    if state.awaits_upgrade_since is not None and state.outdated_sites:
        since = Capability.SECURE_SUM.value.since
        message = f"secure aggregation needs version {since} at each site; upgrade {', '.join(state.outdated_sites)}"
        return pb.Refusal(reason=Reason.UPGRADE_NEEDED, message=message[:_MAX_MESSAGE_LENGTH])
    message = _why_blocked(state, state.masking, away, now) if state.masking and not state.is_over else ""
    return pb.Refusal(reason=Reason.SUM_BLOCKED, message=message[:_MAX_MESSAGE_LENGTH]) if message else None


def _why_blocked(state: JobState, masking: Masking, away: Collection[str], now: float) -> str:
    new_job = "start a new job from the last model"
    ready = ready_sites(state, away)
    repeated = roster_to_repeat(state, ready) if masking.sum is None else None
    if repeated is not None:
        lacking = lacking_for(repeated, ready)
        if changed := [site for site in lacking if site in ready]:
            return f"{describe_repeat(state, repeated)}, which {', '.join(changed)} cannot do; {new_job}"
        gone = {*away, *state.dismissed_sites, *state.failed_sites}
        is_overdue = now >= min(report.at for report in masking.ready.values()) + state.plan.rounds.deadline_s
        if absent := [site for site in lacking if site in gone or is_overdue]:
            return f"{describe_repeat(state, repeated)}; bring back {', '.join(absent)}, or {new_job}"
    if state.sum_step == Step.REVEAL and not state.can_aggregate:
        lost = lost_members(state).intersection(awaited_members(state))
        absent = [site for site in awaited_members(state) if site in away and site not in lost]
        if absent and len(masking.members) - len(lost) - len(absent) < state.plan.rounds.quorum:
            return f"the sum of round {state.round} is being opened; bring back {', '.join(absent)}, or {new_job}"
    if len(masking.voided) > _FREE_VOIDS and state.sum_step < Step.MASK:
        sites = ", ".join(masking.voided[-1].missing)
        return f"{len(masking.voided)} sums of round {state.round} were void; see the gateway's log at {sites}"
    return ""
