"""A budget is checked before it is spent, holds for all names of a dataset, and is not wasted."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest
from tests.unit.node.factories import DAY, SITE, refusal_of
from tests.unit.node.gateway.budgets.charges import charge_reported
from tests.unit.node.scoring import new_job

from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import find_uncharged
from fedward_protocol.job_token import Budget, PatientBudget
from fedward_protocol.plan import DifferentialPrivacy, GaussianNoise, Training
from fedward_protocol.privacy.composition import JobLoss, compose, planned_loss, round_cost
from fedward_protocol.privacy.gaussian import gaussian_epsilon
from fedward_protocol.privacy.score_noise import NoisyScores
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.site_events import SiteEvent
from fedward_protocol.wire import federation_pb2 as pb

FOR_ONE_JOB = PatientBudget(epsilon=3, delta=1e-4)


@pytest.fixture
def ledger(site):
    return Ledger(site.folder / "gateway/ledger.db")


def private_job(site, *, rounds=2, classifies=True, **settings):
    """Give the site another job: a linear head, or else a segmentation with DP-SGD."""
    new_job(site, rounds=rounds, classifies=classifies)
    private = DifferentialPrivacy(**(settings or {"target_epsilon": 3}))
    site.plan = site.plan.model_copy(update={"training": Training(differential_privacy=private)})
    return site.plan


async def start(site, budget=FOR_ONE_JOB, attempt=1, **hello):
    job = pb.JobRef(uid=site.plan.job.uid, attempt=attempt)
    (await site.connect(site.hello(job=job, **hello), patient_budget=budget, attempt=attempt)).cancel()


async def report_end(site, plan, attempt=1):
    event = SiteEvent(id="0" * 64, event="ended", facts={"job_uid": plan.job.uid, "attempt": attempt})
    await site.stub().Record(event.sign(site.operator))


def train(ledger, site, number, budget, digest="a"):
    """Charge a linear head's round, and return the patients' total ε."""
    cost = round_cost(site.plan)
    loss = (gaussian_epsilon((number * cost) ** 0.5, 1e-5), 1e-5)
    return ledger.charge_update(site.token(patient_budget=budget), number, digest, digest, None, loss, cost)[1]


async def test_six_jobs_fit_where_adding_their_epsilon_would_allow_two(site, ledger):
    budget = PatientBudget(epsilon=8, delta=1e-4)
    for _ in range(6):
        private_job(site)
        await start(site, budget)
        spent = [train(ledger, site, number, budget) for number in (1, 2)]
    private_job(site)

    assert await refusal_of(start(site, budget)) is Reason.BUDGET_SPENT
    assert (await site.hub.receive("failure")).reason == Reason.BUDGET_SPENT
    await site.record_policy(patientBudget={"epsilon": 8, "delta": 1e-4})
    assert site.value("gateway_spent_epsilon", dataset="brats", unit="patient") == spent[-1] < 8


def test_a_second_accountant_confirms_the_total_of_gaussian_and_other_jobs():
    from dp_accounting.pld import common
    from dp_accounting.pld import privacy_loss_distribution as distributions

    budget, step = PatientBudget(epsilon=20, delta=1e-4), {"value_discretization_interval": 1e-3}
    heads = [JobLoss.of_gaussian(1, 1e-5)] * 6
    gaussian = distributions.from_gaussian_mechanism(3.730631634, **step).self_compose(6)  # Balle & Wang's σ for ε = 1
    worst = distributions.from_privacy_parameters(common.DifferentialPrivacyParameters(2, 5e-5), **step)

    assert compose(heads, budget) == (pytest.approx(gaussian.get_epsilon_for_delta(1e-4), abs=1e-3), 1e-4)
    mixed, _ = compose([*heads, JobLoss(2, 5e-5, None)], budget)
    assert 0 <= mixed - gaussian.compose(worst).get_epsilon_for_delta(1e-4) < 0.05


async def test_a_repeated_round_costs_one_round(site, ledger):
    private_job(site, rounds=40)
    spent = [train(ledger, site, number, FOR_ONE_JOB, digest) for number, digest in [(30, "a"), (30, "b"), (40, "c")]]
    assert spent[-1] == pytest.approx(2.62, abs=0.005)  # 41 releases, at the budget's δ


async def test_a_trainer_that_reports_more_than_the_plan_explains_is_charged_that(site, ledger):
    cost = round_cost(private_job(site))
    assert ledger.charge_update(site.token(), 1, "a", "a", None, (5, 1e-5), cost)[1] == 5


async def test_the_losses_of_a_trainer_with_other_noise_than_the_plans_are_added(site, ledger):
    for _ in range(3):
        cost = round_cost(private_job(site))
        for number in (1, 2):  # as with Laplace noise
            ledger.charge_update(site.token(), number, "a", "a", None, (1.5 * number, 1e-5), cost)
    assert ledger.reported("brats") == 9


async def test_a_ledger_that_is_rebuilt_from_the_log_has_the_same_total(site, ledger, make_update, tmp_path):
    for seed in (1, 2):
        update = make_update(seed, uid=private_job(site, rounds=1).job.uid)
        await start(site, None)
        update.header.epsilon, update.header.delta = 3, 1e-5
        await site.submit(update)
    rebuilt = Ledger(tmp_path / "rebuilt.db")
    rebuilt.charge_sent(
        find_uncharged(rebuilt, ({"event": name, "facts": facts} for name, facts in site.audit.records))
    )

    assert 4 < rebuilt.reported("brats") == ledger.reported("brats") < 5


@pytest.mark.parametrize(
    ("second", "epsilon"),
    [({"attempt": 2}, 4), ({"repeat": 1}, 4), ({"repeat": 1, "charged_as": "empty"}, 2), ({}, 2)],
    ids=["trained in another attempt", "trained for another masking", "masked again", "sent again"],
)
def test_a_rebuilt_ledger_counts_each_update_of_0_13_that_did_not_fit_its_masks(tmp_path, second, epsilon):
    first = {"dataset": "brats", "job_uid": "uid", "attempt": 1, "round": 1, "digest": "empty", "missing_bits": 3}
    first |= {"masked_with": {}, "reported_epsilon": 2, "reported_delta": 1e-5}
    records = [{"event": "update", "facts": facts} for facts in (first, first | second)]
    rebuilt = Ledger(tmp_path / "rebuilt.db")

    rebuilt.charge_sent(find_uncharged(rebuilt, records))

    assert rebuilt.reported("brats") == epsilon
    assert find_uncharged(rebuilt, records) == []


async def test_of_jobs_that_start_at_once_only_those_that_fit_get_a_reservation(site, ledger):
    def reserve(token):
        try:
            ledger.reserve(token, planned_loss(site.plan, SITE))
        except RefusedError:
            return False
        return True

    tokens = [site.token(job=private_job(site).job, patient_budget=FOR_ONE_JOB) for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(reserve, tokens)) == 1


async def test_a_reservation_survives_a_restart_and_ends_with_its_attempt(site):
    first = private_job(site)
    await start(site, attempt=2)
    await site.restart()
    await report_end(site, first, attempt=1)
    private_job(site)
    assert await refusal_of(start(site)) is Reason.BUDGET_SPENT

    await report_end(site, first, attempt=2)
    await start(site)
    site.plan = first
    assert await refusal_of(start(site, attempt=3)) is Reason.BUDGET_SPENT


async def test_a_reservation_ends_with_its_token_at_the_latest(site, ledger):
    planned = planned_loss(private_job(site), SITE)
    ledger.reserve(site.token(expires=datetime.now(UTC) - DAY / 2), planned)
    assert ledger.reservations("brats") == {}


async def test_a_job_cannot_spend_what_another_has_reserved(site, ledger):
    private_job(site)
    await start(site)
    private_job(site)
    with pytest.raises(RefusedError, match="reserved"):
        train(ledger, site, 1, FOR_ONE_JOB)


async def test_dp_sgd_with_a_fixed_noise_reserves_what_its_trainer_plans_and_the_hub_does_not_learn_it(site):
    private_job(site, classifies=False, noise_multiplier=1)
    assert await refusal_of(start(site, planned_epsilon=3.1)) is Reason.BUDGET_SPENT
    await start(site, planned_epsilon=2.9)
    assert (await site.hub.receive("hello")).planned_epsilon == 0


async def test_a_new_job_needs_declared_patients_only_under_a_budget(site):
    private_job(site)
    assert await refusal_of(start(site, traits=["PatientsUndeclared"])) is Reason.PATIENTS_UNDECLARED
    await start(site, None, traits=["PatientsUndeclared"])


async def test_a_job_that_began_under_an_earlier_release_goes_on(site, ledger):
    plan = private_job(site, rounds=40, target_epsilon=8)
    charge_reported(ledger, "brats", (plan.job.uid, 1, "a"), 0.9, 1e-5, None)
    await start(site, traits=["PatientsUndeclared"])
    assert train(ledger, site, 2, FOR_ONE_JOB) < 3


async def test_rounding_does_not_refuse_the_last_job_that_fits(site, ledger):
    budget = PatientBudget(epsilon=0.3, delta=3e-5)
    for _ in range(3):
        new_job(site)
        ledger.charge_update(site.token(patient_budget=budget), 1, "a", "a", None, (0.1, 1e-5))
    assert ledger.reported("brats") == pytest.approx(0.3)


async def test_a_job_whose_filters_cannot_last_all_rounds_sends_nothing(make_site, hub, make_update):
    # One such update has an ε of 1.99, and the plan's three have 3.71.
    noise = GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=4)
    site = await make_site(required_filters=(noise,), budget=Budget(epsilon=3, delta=1e-5))
    (await site.connect()).cancel()

    assert (await site.submit(make_update())).refusal.reason == Reason.BUDGET_SPENT
    assert (hub.headers, Ledger(site.folder / "gateway/ledger.db").count_releases()) == ([], 0)


def filtered_update_leaves(ledger, token, number, rounds):
    """Charge an update whose filters cost an ε of 1, and return whether the budget allows it."""
    try:
        ledger.charge_update(token, number, "a", "a", Cost(pure=1), (0, 0), later_rounds=rounds - number)
    except RefusedError:
        return False
    return True


async def test_the_filters_of_later_rounds_are_reserved_until_the_job_ends(site, ledger):
    first, second = (site.token(job=private_job(site).job, budget=Budget(epsilon=5)) for _ in range(2))
    assert filtered_update_leaves(ledger, first, 1, rounds=4)
    assert not filtered_update_leaves(ledger, second, 1, rounds=3)
    assert filtered_update_leaves(ledger, first, 2, rounds=4)

    ledger.end_reservation(first.job.uid, first.attempt)
    assert filtered_update_leaves(ledger, second, 1, rounds=3)
    assert not filtered_update_leaves(ledger, first, 3, rounds=4)
    assert all(filtered_update_leaves(ledger, second, number, rounds=3) for number in (2, 3))


async def test_a_filtered_job_that_began_without_a_reservation_goes_on_while_the_budget_lasts(site, ledger):
    assert filtered_update_leaves(ledger, site.token(), 1, rounds=9)
    token = site.token(budget=Budget(epsilon=3))
    assert [filtered_update_leaves(ledger, token, number, rounds=9) for number in (2, 3, 4)] == [True, True, False]


SPENDERS = {
    "filters": lambda ledger, token: ledger.charge_update(token, 1, "a", "a", Cost(pure=3), (0.1, 1e-5)),
    "training": lambda ledger, token: ledger.charge_update(token, 1, "a", "a", Cost(pure=0.1), (3, 1e-5)),
    "scores": lambda ledger, token: ledger.charge_scores(token, NoisyScores(3, 1e-5, 1), "a", b"a", is_test=True),
    "reservation": lambda ledger, token: ledger.reserve(token, JobLoss(3, 1e-5, None)),
}


@pytest.mark.parametrize("kind", SPENDERS)
async def test_a_spent_budget_stays_spent_for_the_same_patients_under_any_name(site, ledger, kind):
    def fits(dataset, same_patients=()):
        new_job(site)
        budgets = {"budget": Budget(epsilon=3), "patient_budget": FOR_ONE_JOB}
        try:
            SPENDERS[kind](ledger, site.token(dataset=dataset, same_patients=same_patients, **budgets))
        except RefusedError as refused:
            return refused.reason
        return True

    assert [fits("all"), fits("others")] == [True, True]
    assert [fits("all"), fits("young", ("all",))] == [Reason.BUDGET_SPENT] * 2
    ledger.rename("all", "renamed")
    assert fits("renamed") is Reason.BUDGET_SPENT


async def test_the_total_of_the_filters_includes_the_datasets_of_the_same_patients(site, ledger):
    tokens = [site.token(dataset="all"), site.token(dataset="young", same_patients=("all",))]
    assert [ledger.charge_update(token, 1, "a", "a", Cost(pure=3), (0, 0))[0] for token in tokens] == [3, 6]
