"""A gateway states if a program's test is too small to be scored, so that the other sites keep their overall score."""

import pytest
from tests.unit.node.scoring import new_job, released, segmented, trainers_evaluation

from fedward_protocol.datasets.cohort import Cohort, Member
from fedward_protocol.plan import Model, Script
from fedward_protocol.wire import federation_pb2 as pb


async def is_stated(site, tested, *, is_program=True, epsilon=None):
    """Return whether the gateway reports a small test, which the trainer always claims. None means no cohort."""
    new_job(site, epsilon, classifies=False)
    if is_program:
        site.plan = site.plan.model_copy(update={"model": Model(script=Script(files={"train.py": "pass"}))})
    if tested is not None:
        parts = ["training"] * 7 + ["test"] * tested
        members = tuple(Member(f"{case:016}", f"{case:016}", part) for case, part in enumerate(parts))
        chunk = pb.Chunk(data=Cohort("c" * 16, members).to_json())
        await site.stub().KeepCohort(iter([chunk]), metadata=site.metadata())
    job = pb.JobRef(uid=site.plan.job.uid, attempt=1)
    call = await site.connect(site.hello(job=job, training_cases=7, traits=["TestTooSmall"]), min_cases=5)
    hello = await site.hub.receive("hello")
    call.cancel()
    return "TestTooSmall" in hello.traits


@pytest.mark.parametrize(("tested", "is_small"), [(0, True), (4, True), (5, False), (None, False)])
async def test_it_is_stated_exactly_if_no_value_could_leave(site, tested, is_small):
    assert await is_stated(site, tested) == is_small
    sent = trainers_evaluation(site, segmented([0.5, 0.6, 0.7, 0.8, 0.9]), test=True)
    assert ("dice" not in (await released(site, sent, min_cases=5)).metrics) == is_small


@pytest.mark.parametrize("job", [{"is_program": False}, {"epsilon": 1}])
async def test_a_built_in_task_and_noisy_scores_keep_the_size_secret(site, job):
    assert not await is_stated(site, 4, **job)
