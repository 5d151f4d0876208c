"""The place of a crash leaves only if the policy allows it, and only as values that the plan fixes."""

import pytest

from fedward_protocol.job_token import Budget, EvaluationLimits, PatientBudget
from fedward_protocol.plan import Bundle, GaussianNoise, Model, Script
from fedward_protocol.wire import federation_pb2 as pb

PLACE = {"exception": "KeyError", "file": "nets/unet.py", "line": 2}
SCRIPT = Script(files={"train.py": "pass\n" * 9, "nets.unet.py": "a = '\f'\nb = 2\n", "names.txt": "a\nb\n"})
NOISE = GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=10)


@pytest.fixture
def fail(site, hub):
    """Report a failure through the gateway; return the place that the hub receives, which the audit log must have."""
    site.plan = site.plan.model_copy(update={"model": Model(script=SCRIPT)})

    async def fail(place=PLACE, reason="TrainingFailed", attempt=1, crash_place=True, **token):
        hello = site.hello(job=pb.JobRef(uid=site.plan.job.uid, attempt=attempt))
        call = await site.connect(hello, attempt=attempt, crash_place=crash_place, **token)
        refusal = pb.Refusal(reason=reason, message="Jane Doe", crash=pb.CrashPlace(**place))
        await call.write(pb.SiteMessage(failure=refusal))
        received = await hub.receive("failure")
        call.cancel()
        sent = {field.name: value for field, value in received.crash.ListFields()} or None
        assert (received.reason, site.audit.of("failure")[-1].get("crash")) == (reason, sent)
        assert b"Jane" not in received.SerializeToString()
        return sent

    return fail


async def test_only_a_listed_type_and_a_line_of_the_plans_code_leave(fail):
    wrong = ({"exception": "Jane"}, {"file": "Jane.py"}, {"file": "names.txt"}, {"line": 3}, {"line": 0})
    assert [await fail(PLACE | each) for each in wrong] == [None] * len(wrong)
    assert await fail(reason="DatasetEmpty") is None
    assert await fail() == PLACE


async def test_no_place_leaves_without_permission_or_where_privacy_loss_is_counted(fail):
    policies = (
        {"crash_place": False},
        {"budget": Budget(epsilon=8, delta=1e-5)},
        {"patient_budget": PatientBudget(epsilon=8)},
        {"evaluation": EvaluationLimits(max_epsilon=8)},
        {"required_filters": (NOISE,)},
    )
    assert [await fail(**each) for each in policies] == [None] * len(policies)


async def test_three_places_leave_in_a_job_whatever_restarts(site, fail):
    sent = []
    for attempt in range(1, 5):
        sent.append(await fail(attempt=attempt))
        await site.restart()
    assert sent == [PLACE, PLACE, PLACE, None]


async def test_a_bundles_script_has_places_too(site, fail):
    site.plan = site.plan.model_copy(update={"model": Model(bundle=Bundle(files={"net.py": "a\nb"}))})
    assert await fail(PLACE | {"file": "scripts/net.py"}) == PLACE | {"file": "scripts/net.py"}
