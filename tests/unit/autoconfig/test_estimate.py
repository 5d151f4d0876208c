"""The estimate of a job on full-size CTs, and the settings that follow from it."""

import pytest
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site

from fedward_autoconfig import configure
from fedward_autoconfig.estimate.costs import GPU
from fedward_autoconfig.estimate.phases import Phase, disk_need, estimate_site, job_phases
from fedward_protocol.datasets.split_sizes import DeclaredSplit
from fedward_protocol.workload import validations_after

GIVEN = {"data": {"testFraction": 0.2}, "aggregation": {"secure": True}}
SCORED_CT_S = 0.85 * 2 * 7**3 * 0.2 / 6
"""Seven windows along each axis and their mirror images, less the air, each at a third of a crop's half of a step."""


def livers(cases=300):
    return site((512, 512, 482), (0.77, 0.77, 1.0), cases=cases, channels=("ct",))


@pytest.mark.parametrize("sites", [3, 10])
def test_the_phases_are_those_counted_by_hand(sites):
    plan = plan_for(*[livers()] * sites, **GIVEN)

    estimate = estimate_site(plan, livers(), GPU, min_cases=5)

    phases = estimate.phases
    assert phases[Phase.TRAINING] == pytest.approx(0.2 * 250_000 / 3, rel=0.02)
    # The first download, the first upload's full words, and 62 MB up and 32 MB down in each round.
    nbytes = 250e6 + 62e6 + plan.rounds.count * 94e6
    assert phases[Phase.TRANSFERS] == pytest.approx(nbytes * 8 / 20e6, rel=0.005)
    assert phases[Phase.VALIDATION] == pytest.approx((3 * 30 + 30) * SCORED_CT_S)
    assert phases[Phase.LABEL_CHECK] == pytest.approx(32 * SCORED_CT_S / 2)
    assert phases[Phase.TEST] == pytest.approx(60 * SCORED_CT_S)
    assert phases[Phase.BETWEEN_ROUNDS] == pytest.approx(plan.rounds.count * (10.5 + 0.0625 * sites), rel=0.02)
    assert estimate.first_score_s <= 3600


@pytest.mark.parametrize(
    ("sites", "is_secure", "earlier_groups", "round_bytes"),
    # A masked upload has 125 MB, and waits for all downloads of 32 MB. A plain one has 32 MB, and overlaps them.
    [(32, True, 0, 157e6), (33, True, 1, 157e6), (100, True, 3, 157e6), (33, False, 1, 32e6)],
)
def test_sites_beyond_the_hubs_32_transfers_wait_for_those_before_them(sites, is_secure, earlier_groups, round_bytes):
    plan = plan_for(*[livers()] * sites, **GIVEN | {"aggregation": {"secure": is_secure}})
    estimate = estimate_site(plan, livers(), GPU)

    waiting_s = job_phases([estimate] * sites)[Phase.TRANSFERS] - estimate.phases[Phase.TRANSFERS]

    assert waiting_s == pytest.approx(earlier_groups * (250e6 + plan.rounds.count * round_bytes) * 8 / 20e6, rel=0.02)


@pytest.mark.parametrize(
    "training", [{"fitWindows": False}, {"normalization": [{"method": "window", "lower": -1000, "upper": 400}]}]
)
def test_the_air_costs_its_windows_unless_it_is_blank_and_skipped(training):
    estimate = estimate_site(plan_for(*[livers()] * 3, training=training, **GIVEN), livers(), GPU)
    assert estimate.costs.scoring_s == pytest.approx(SCORED_CT_S / 0.85)


@pytest.mark.parametrize(("channel", "fits"), [("ct", True), ("t1", None)])
def test_a_3d_network_skips_the_air_only_around_a_ct(channel, fits):
    scans = site((512, 512, 482), (0.77, 0.77, 1.0), cases=300, channels=(channel,))
    assert plan_for(scans).training.fit_windows is fits


def test_a_site_whose_min_cases_forbids_a_sample_validates_everybody():
    estimate = estimate_site(plan_for(*[livers()] * 3, **GIVEN), livers(), GPU, min_cases=10)
    assert estimate.phases[Phase.VALIDATION] == pytest.approx(3 * 60 * SCORED_CT_S)


@pytest.mark.parametrize(("min_cases", "trained"), [(0, 6), (5, 10)])
def test_the_steps_follow_the_split_that_is_fitted_to_min_cases(min_cases, trained):
    plan = plan_for(
        livers(10), data={"testFraction": 0.2, "fitSplit": True}, training={"localEpochs": 1, "batchSize": 1}
    )
    assert estimate_site(plan, livers(10), GPU, min_cases=min_cases).round_steps == trained


@pytest.mark.parametrize(
    ("rate", "declared", "share"),
    [(1, None, 0.6), (0.5, None, 1), (1, DeclaredSplit(training=270, validation=15, test=15), 0.9)],
)
def test_the_disk_for_training_follows_the_split_and_the_cache_rate(rate, declared, share):
    need = disk_need(plan_for(*[livers()] * 3, training={"cacheRate": rate}, **GIVEN), livers(), declared=declared)
    assert need.training / need.total == pytest.approx(share)


def test_an_external_site_tests_all_cases_and_fetches_one_model():
    estimate = estimate_site(plan_for(*[livers()] * 3, **GIVEN), livers(50), GPU, is_external=True)
    assert estimate.phases[Phase.TRAINING] == estimate.phases[Phase.VALIDATION] == 0
    assert estimate.phases[Phase.TEST] == pytest.approx(50 * SCORED_CT_S)
    assert estimate.traffic_bytes == pytest.approx(249.5e6, rel=0.01)


def test_the_deadline_follows_the_slowest_site_unless_all_share_a_machine():
    def hours(*cases, **options):
        sites = [livers(count) for count in cases]
        spec = configure(named(sites), job_spec(sites, **GIVEN), effort="full", **options).spec
        return int(spec["rounds"]["deadline"].removesuffix("h"))

    assert hours(*[300] * 3) == hours(*[300] * 10) < 12
    assert hours(300, 300, 900) > 2 * hours(*[300] * 3)
    assert hours(*[300] * 10, shares_machine=True) > 8 * hours(*[300] * 10)


@pytest.mark.parametrize(("cases", "given", "checked"), [(44, None, None), (3000, None, 32), (3000, 3000, 3000)])
def test_only_a_long_label_check_takes_a_sample(cases, given, checked):
    plan = plan_for(*[livers(cases)] * 3, evaluation={"labelCheckCases": given})
    assert plan.evaluation.label_check_cases == checked


@pytest.mark.parametrize("early", [True, False])
@pytest.mark.parametrize(("rounds", "every"), [(1, 1), (2, 1), (7, 1), (7, 3), (6, 3), (4, 9)])
def test_the_validations_to_come_are_those_of_the_plan(rounds, every, early):
    plan = plan_for(site(), rounds={"count": rounds}, evaluation={"every": every, "early": early})
    for done in range(-1, rounds + 1):
        assert validations_after(plan, done) == sum(map(plan.validates, range(done + 1, rounds + 1)))
