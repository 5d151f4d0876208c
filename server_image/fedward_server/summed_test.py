"""The aggregator's part in the secure sum of the training sites' tests: its steps, the sites' posts, and the total."""

from __future__ import annotations

import numpy as np

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.summed_test import WORD, layout_of_sum, terms_of_release
from fedward_protocol.secure_sum.total import Total, shares_for
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.state import JobState, Step


def is_asked(state: JobState, site: str) -> bool:
    """Return whether a site's gateway owes an answer to the open step."""
    if not state.plan.sums_tests or site not in state.untested_sites or state.plan.is_external(site):
        return False
    summing = state.test_sum
    if summing.step == Step.READY:
        return site not in summing.ready
    if summing.step == Step.RELEASE:
        return True
    return site in summing.members and site not in summing.out and site not in summing.posts_of(summing.step)


def step_for(state: JobState, site: str) -> pb.SumStep:
    """Return the open step for a site that `is_asked`."""
    summing = state.test_sum
    step = pb.SumStep(id=summing.id, step=summing.step, test=pb.TestTerms(members=summing.members))
    if step.step == Step.SHARES:
        step.posts.update(summing.posts_of(Step.KEYS))
    elif step.step == Step.MASK:
        step.posts.update(shares_for(site, summing.posts_of(Step.SHARES)))
    elif step.step == Step.RELEASE and (total := summing.total):
        step.test.CopyFrom(terms_of_release(total))
    return step


def read_post(
    site: str, post: pb.SumPost, state: JobState, now: float
) -> events.TestReady | events.SumPosted | events.SumLeft | None:
    """Return the event for a gateway's post; None if the post is no longer needed.

    Raises:
        RefusedError: MALFORMED.
    """
    summing = state.test_sum
    if not is_asked(state, site) or (post.id, post.step) != (summing.id, summing.step) or post.step == Step.RELEASE:
        return None
    if post.step == Step.READY:
        earlier = tuple(sorted(set(post.ready.earlier.members)))
        if earlier and (site not in earlier or not set(earlier) <= set(state.plan.training_sites)):
            raise RefusedError(Reason.MALFORMED, "an earlier sum that the plan does not allow")
        return events.TestReady(at=now, site=site, earlier=earlier)
    if post.is_out or (post.step == Step.MASK and len(post.data) != layout_of_sum(state.plan).nbytes):
        return events.SumLeft(at=now, site=site)
    return events.SumPosted(at=now, site=site, step=post.step, data=post.data)


def open_sum(state: JobState, now: float) -> events.TestSumEnded:
    """Return the event with the total, once all members have revealed their shares."""
    assert state.best is not None, "a test has a model"
    summing = state.test_sum
    layout = layout_of_sum(state.plan)
    vectors = {site: np.frombuffer(data, np.uint8) for site, data in summing.posts_of(Step.MASK).items()}
    released = tuple(sorted(summing.ready))
    try:
        opened = Total(vectors, summing.posts_of(Step.REVEAL), len(summing.members))
        total = layout.decode(opened.read(0, layout.nbytes // WORD.itemsize, WORD), state.thresholds)
    except (ValueError, ArithmeticError) as error:
        return events.TestSumEnded(at=now, released=released, why=f"a site has sent wrong numbers: {error}")
    total.MergeFrom(pb.TestTotal(members=summing.members, model_digest=state.best.digest, round=state.round))
    return events.TestSumEnded(at=now, released=released, total=total.SerializeToString(deterministic=True))
