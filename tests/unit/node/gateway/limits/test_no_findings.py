"""A gateway states that its site has no findings only on the policy's terms, and never after one patient's change."""

import pytest
from tests.unit.node.scoring import new_job

from fedward_protocol.datasets.cohort import Changes, Cohort, Member
from fedward_protocol.job_token import Budget, EvaluationLimits
from fedward_protocol.plan import Evaluation, GaussianNoise, Median
from fedward_protocol.wire import federation_pb2 as pb

NOISE = GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=1)


async def keep_cohort(site, patients=7, left=None, changes=None):
    members = [Member(f"{case:016}", f"{case:016}", "training", has_left=case == left) for case in range(patients)]
    chunk = pb.Chunk(data=Cohort("c" * 16, tuple(members), changes or Changes()).to_json())
    await site.stub().KeepCohort(iter([chunk]), metadata=site.metadata())


async def is_stated(site, *, is_claimed=True, **token):
    job = pb.JobRef(uid=site.plan.job.uid, attempt=1)
    call = site.stub().Attend(metadata=site.metadata(**token))
    await call.write(site.hello(job=job, traits=["NoFindings"] if is_claimed else []))
    hello = await site.hub.receive("hello")
    call.cancel()
    assert ("NoFindings" in site.audit.of("attend")[-1].get("traits", ())) == ("NoFindings" in hello.traits)
    return "NoFindings" in hello.traits


@pytest.mark.parametrize(("patients", "leaves"), [(1, False), (4, False), (5, True)])
async def test_it_describes_at_least_min_cases_patients(site, patients, leaves):
    await keep_cohort(site, patients)
    assert await is_stated(site, min_cases=5) == leaves


async def test_a_site_with_findings_states_nothing(site):
    assert not await is_stated(site, is_claimed=False)


@pytest.mark.parametrize(
    "policy",
    [
        {"noisy_scores": True},
        {"budget": Budget(epsilon=10)},
        {"required_filters": (NOISE,)},
        {"evaluation": EvaluationLimits(max_epsilon=1)},
    ],
    ids=lambda policy: next(iter(policy)),
)
async def test_a_policy_that_asks_for_noise_keeps_it_secret(site, policy):
    assert not await is_stated(site, **policy)


async def test_a_job_with_noisy_scores_keeps_it_secret(site):
    new_job(site, epsilon=1, classifies=False)
    assert not await is_stated(site)


@pytest.mark.parametrize(
    "job", [{"aggregation": Median(algorithm="Median")}, {"evaluation": Evaluation(external_sites=("other",))}]
)
async def test_it_stays_where_no_weight_depends_on_it(site, job):
    site.plan = site.plan.model_copy(update=job)
    assert not await is_stated(site)


@pytest.mark.parametrize("change", [{"left": 3}, {"changes": Changes(changed_labels=1)}], ids=["left", "corrected"])
async def test_it_does_not_show_that_the_patient_who_has_changed_was_the_only_ill_one(site, change):
    await keep_cohort(site)
    assert not await is_stated(site, is_claimed=False)
    await keep_cohort(site, **change)
    assert not await is_stated(site)


async def test_it_does_not_show_that_a_corrected_mask_has_a_finding(site):
    assert await is_stated(site)
    await site.restart()
    assert await is_stated(site, is_claimed=False)


async def test_the_first_update_fixes_it_for_a_program_without_a_cohort(site, make_update):
    assert not await is_stated(site, is_claimed=False)
    await site.submit(make_update())
    assert not await is_stated(site)
