"""The messages of secure aggregation: the steps that the aggregator sends, and the posts that it accepts."""

from __future__ import annotations

import math

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_aggregation import MAX_EXPONENT
from fedward_protocol.secure_sum.total import shares_for
from fedward_protocol.tensors import Layout
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.messages import check_not_dismissed, read_release
from fedward_server.rosters import awaited_members
from fedward_server.state import JobState, Phase, Step
from fedward_server.unmasking import Encoding


def is_asked(state: JobState, site: str) -> bool:
    """Return whether a site's gateway owes an answer to the open step."""
    masking = state.masking
    if masking is None or state.is_over or site in masking.out or site in state.failed_sites:
        return False
    if state.sum_step != Step.READY:
        return site in awaited_members(state)
    can_join = site in state.expected_sites and site not in state.outdated_sites
    return state.phase is Phase.TRAINING and can_join and site not in masking.ready


def step_for(state: JobState, site: str, model: Layout, proposed: Encoding) -> pb.SumStep:
    """Return the open step for a site that `is_asked`."""
    masking = state.masking
    assert masking is not None, "only a masked round has steps"
    assert state.latest is not None, "a round has a model"
    step = pb.SumStep(id=state.sum_id, step=state.sum_step)
    if step.step == Step.SHARES:
        step.posts.update(masking.posts_of(Step.KEYS))
    elif step.step == Step.MASK:
        step.posts.update(shares_for(site, masking.posts_of(Step.SHARES)))
    elif step.step != Step.REVEAL:
        encoding = proposed.fitted(model, masking.sum) if masking.sum else proposed
        terms = pb.RoundTerms(
            round=state.round,
            model_digest=state.latest.digest,
            exponents=encoding.ranges,
            compaction=encoding.compaction.message(),
            model_norm=state.model_norm or 0.0,
            roster=pb.Roster(**masking.sum.roster.model_dump()) if masking.sum else None,
        )
        step.terms.CopyFrom(terms)
    return step


def read_post(
    site: str, post: pb.SumPost, model: Layout, state: JobState, now: float
) -> events.UpdateReady | events.SumPosted | events.SumLeft | None:
    """Return the event for a gateway's post; None if the post is no longer needed.

    Raises:
        RefusedError: SITE_REVOKED or MALFORMED.
    """
    check_not_dismissed(site, state)
    masking = state.masking
    if masking is None or post.id != state.sum_id:
        return None
    if post.is_out:
        is_member = site in masking.members and site not in masking.out
        return events.SumLeft(at=now, site=site) if is_member else None
    if post.step != state.sum_step or post.step == Step.MASK or not is_asked(state, site):
        return None
    if post.step == Step.READY:
        return _read_readiness(site, post.ready, model, state, now)
    return events.SumPosted(at=now, site=site, step=post.step, data=post.data)


def _read_readiness(site: str, ready: pb.Readiness, model: Layout, state: JobState, now: float) -> events.UpdateReady:
    if not 0 <= ready.length < math.inf:
        raise RefusedError(Reason.MALFORMED, f"a length of {ready.length}")
    for name, bits in ready.missing_bits.items():
        if name not in model.offsets or not 0 < bits <= MAX_EXPONENT:
            raise RefusedError(Reason.MALFORMED, f"{bits} more bits for the range of {name[:80]!r}")
    earlier = None
    if ready.HasField("earlier"):
        members = set(ready.earlier.members)
        abstaining = set(ready.earlier.abstaining)
        if not abstaining < members <= set(state.plan.training_sites) or len(members) < state.plan.rounds.quorum:
            raise RefusedError(Reason.MALFORMED, "an earlier sum that the plan does not allow")
        earlier = events.Roster(members=tuple(sorted(members)), abstaining=tuple(sorted(abstaining)))
    return events.UpdateReady(
        at=now,
        site=site,
        norm=ready.length if ready.HasField("length") else None,
        exceeds_model=ready.exceeds_model,
        missing_bits=dict(ready.missing_bits),
        needs_full_encoding=ready.needs_full_encoding,
        release=read_release(ready.release),
        earlier=earlier,
        has_changed=ready.has_changed,
    )
