"""Settings that a plan computes with, and what sites of another version have to read."""

import hashlib

import pytest

from fedward_protocol.plan import Data, JobIdentity, Model, Network, Optimizer, Plan, Rounds


@pytest.mark.parametrize(
    ("schedule", "rates"),
    [
        ("constant", [0.1, 0.1, 0.1, 0.1]),
        ("cosine", [0.1, 0.0853553, 0.05, 0.0146447]),
        ("polynomial", [0.1, 0.0771896, 0.0535887, 0.0287175]),
    ],
)
def test_the_learning_rate_falls_over_all_rounds(schedule, rates):
    optimizer = Optimizer(lr=0.1, schedule=schedule)
    assert [optimizer.rate(number, 4) for number in range(1, 5)] == pytest.approx(rates, rel=1e-5)
    assert optimizer.rate(1, 0) == 0.1, "of a job that only evaluates"


def test_sites_of_the_version_before_can_read_a_plan_without_new_features():
    plan = Plan(
        federation="north.example",
        job=JobIdentity(name="job", namespace="research", uid="0123456789"),
        sites=("east", "north"),
        model=Model(network=Network()),
        data=Data(dataset="brats"),
        rounds=Rounds(count=2, quorum=2, deadline_s=100, grace_s=10),
    )
    # They reject unknown fields: give a new one `exclude_if`, as `Training.differential_privacy` has it.
    assert plan.digest().hex() == "8caea2ac558b6c490714a1ecc9bb0a62bebda50afcaecb4b3b4eeb30012cbb68", plan.canonical()


STORED = b"""{"federation": "north.example", "job": {"name": "job", "namespace": "research", "uid": "0123456789"},
"sites": ["north"], "model": {"network": {}}, "data": {"dataset": "brats"},
"rounds": {"count": 2, "quorum": 1, "deadlineS": 100, "graceS": 10}}"""


def test_a_stored_plan_keeps_its_bytes_and_digest_though_it_lacks_fields_of_this_release():
    plan = Plan.parse(STORED)
    assert plan.canonical() == STORED
    assert plan.digest() == hashlib.sha256(STORED).digest()
    assert plan == Plan.model_validate(plan.model_dump())


def test_a_changed_copy_of_a_stored_plan_is_another_plan():
    plan = Plan.parse(STORED)
    changed = plan.model_copy(update={"seed": 7})
    assert changed != plan
    assert Plan.parse(changed.canonical()).seed == 7
    assert plan.model_copy().digest() == plan.digest()
