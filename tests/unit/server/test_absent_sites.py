"""The final model, early stopping and the overall scores of a job in which sites are absent or send no score."""

from contextlib import AsyncExitStack

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from tests.unit.server.aggregator_bench import Bench, ManualClock, SiteClient, update
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan import Evaluation, FedAvg, Model, Network, Rounds, Script, Training
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.journal import read_events
from fedward_server.messages import History, instruction_for
from fedward_server.state import Phase
from fedward_server.transitions import replay

LEVELS = {"easy": 0.5, "hard": 0.1, "third": 0.3}
UNTIL_THE_END = 99
PROGRAM = Model(script=Script(files={"train.py": "pass"}))


def rising(site, number):
    return LEVELS[site] + number / 100


def peaking_at(peak):
    return lambda site, number: LEVELS[site] + 0.3 - abs(number - peak) / 100


def silent(site, models, score=rising):
    return lambda name, number: None if name == site and number in models else score(name, number)


def run(away, score=rising, *, rounds=12, every=1, patience=None, fallback=None, watch=lambda job: None, **changes):
    """Run a job in which sites miss the rounds in `away`. The round after the last one is the last validation."""
    job = SimulatedJob(sites=tuple(dict.fromkeys(["easy", "hard", *away])), rounds=rounds)
    changes["rounds"] = job.plan.rounds.model_copy(update={"patience": patience})
    defaults = {"evaluation": Evaluation(metric="dice", every=every), "model": PROGRAM}
    job.plan = job.plan.model_copy(update=defaults | changes)
    job.restart()
    job.start()

    def present(number):
        return [site for site in job.plan.sites if number not in away.get(site, ())]

    def dice(site, number):
        value = score(site, number) if job.plan.validates(number) or job.state.phase is Phase.EVALUATING else None
        return {} if value is None else {"dice": (value, 1)}

    while job.state.phase is Phase.TRAINING:
        for site in present(job.state.round):
            job.submit(site, dice(site, job.state.round - 1))
        job.close(is_fallback=job.state.round == fallback)
        watch(job)
    for site in present(job.state.round + 1):
        number = instruction_for(job.state, site).evaluate.model.round
        metrics = {name: events.Mean(sum=value, count=1) for name, (value, _) in dice(site, number).items()}
        job.record(events.SiteEvaluated, site=site, round=job.state.round, metrics=metrics, seconds=0)
    job.record(events.JobCompleted, missing=())
    return job


def after(number):
    return range(number + 1, UNTIL_THE_END)


@pytest.mark.parametrize(
    ("away", "score", "every", "final"),
    [
        pytest.param({"hard": range(1, 5)}, rising, 1, 12, id="a hard site joins late"),
        pytest.param({"hard": range(1, 5)}, peaking_at(2), 1, 5, id="the peak was before it joined"),
        pytest.param({"hard": after(9)}, rising, 6, 9, id="it leaves between two validations"),
        pytest.param({"hard": after(9)}, rising, 1, 8, id="the model before has everybody's score"),
        pytest.param({"hard": after(9)}, peaking_at(2), 2, 2, id="it leaves long after the peak"),
        pytest.param({"hard": [12]}, rising, 12, 11, id="it misses the last round, the only one validated"),
        pytest.param({"hard": after(2)}, rising, 1, 12, id="it leaves early"),
        pytest.param({"hard": after(5)}, peaking_at(8), 2, 8, id="the peak passes while it may return"),
        pytest.param({"hard": after(7), "third": after(9)}, rising, 4, 7, id="two leave late"),
        pytest.param({"hard": after(4), "third": after(9)}, rising, 6, 9, id="one leaves early and one late"),
        pytest.param({"hard": range(4, 12)}, peaking_at(2), 2, 2, id="a return brings back the better model"),
        pytest.param({"hard": range(4, 10)}, rising, 2, 12, id="a return and further gains"),
        pytest.param({"easy": range(1, 13, 2), "hard": range(2, 13, 2)}, rising, 2, 12, id="sites alternate"),
        pytest.param({"hard": [1, 2, 3, 4, 5, 6, *after(7)]}, rising, 1, 12, id="a site visits for one round"),
        pytest.param({}, silent("hard", range(4)), 1, 12, id="the scores of poor models are withheld"),
        pytest.param({}, silent("hard", after(8)), 1, 12, id="the scores of the last models are withheld"),
        pytest.param({}, silent("hard", after(2)), 1, 12, id="a site ceases to score early"),
        pytest.param({}, silent("hard", after(-1)), 1, 12, id="a site never scores"),
        pytest.param({"hard": [13]}, rising, 4, 12, id="it misses only the last validation"),
        pytest.param({"hard": [4]}, peaking_at(4), 4, 4, id="it misses a round, and finds the model sound"),
    ],
)
def test_the_final_model_is_chosen_on_equal_terms(away, score, every, final):
    assert run(away, score, every=every).state.best.round == final


@pytest.mark.parametrize("model", [PROGRAM, Model(network=Network())], ids=["program", "built-in"])
@pytest.mark.parametrize(
    ("away", "score", "scored_until", "final"),
    [
        pytest.param({}, rising, 3, 12, id="the model becomes nearly perfect"),
        pytest.param({}, rising, 11, 12, id="only the last one is"),
        pytest.param({}, peaking_at(6), 7, 12, id="it does after a dip"),
        pytest.param({"third": after(1)}, rising, 3, 12, id="another site has left"),
        pytest.param({}, peaking_at(6), 11, 6, id="the scores have shown the peak"),
    ],
)
def test_no_model_wins_because_all_sites_withhold_the_later_scores(model, away, score, scored_until, final):
    withheld = after(scored_until)
    job = run(away, silent("easy", withheld, silent("hard", withheld, score)), model=model)
    assert job.state.best.round == final


def test_the_best_model_stays_if_only_a_site_that_never_scores_answers_the_last_validation():
    assert run({"hard": [13]}, silent("easy", after(-1), peaking_at(8)), every=4).state.best.round == 8


@pytest.mark.parametrize(("away", "final"), [(after(9), 9), ([13], 12), (after(2), 12)])
def test_a_plan_that_keeps_the_last_model_needs_no_score_of_a_site_that_has_trained_it(away, final):
    assert run({"hard": away}, peaking_at(2), keeps_last_model=True).state.best.round == final


@pytest.mark.parametrize("every", [1, 10, 40])
@pytest.mark.parametrize(
    "away",
    [
        pytest.param({"hard": range(3, 28), "third": after(24)}, id="one returns after another has left"),
        pytest.param(
            {"easy": range(3, 16), "hard": range(12, 30), "third": after(25)}, id="each outage overlaps the next"
        ),
    ],
)
def test_the_first_rounds_do_not_win_because_some_site_is_away_in_all_others(away, every):
    assert run(away, rounds=40, every=every).state.best.round >= 20


@pytest.mark.parametrize("every", [1, 2])
def test_an_early_peak_with_all_sites_beats_a_late_model_that_only_the_remaining_site_prefers(every):
    def score(site, number):
        return 0.99 if number > 9 else peaking_at(2)(site, number)

    assert run({"hard": after(9)}, score, every=every).state.best.round == 2


@pytest.mark.parametrize(("model", "false_alarm"), [(PROGRAM, 0.0), (Model(network=Network()), 0.01)])
def test_a_false_alarm_at_a_site_of_healthy_patients_is_no_advantage(model, false_alarm):
    def score(site, number):
        if site == "easy":
            return rising(site, number)
        return false_alarm if number <= 7 else None

    assert run({}, score, model=model).state.best.round == 12


def test_a_built_in_task_shows_its_overall_metric_if_a_site_answers_without_a_score():
    job = run({}, silent("hard", after(7)), model=Model(network=Network()))
    assert job.sample("metric", metric="dice") == pytest.approx(rising("easy", 12))


@pytest.mark.parametrize("sites", [["hard"], ["easy", "hard"]])
def test_a_journal_of_earlier_rules_keeps_the_last_model_with_all_scores(sites):
    job = run({}, lambda site, number: None if site in sites and number > 8 else rising(site, number))
    earlier = {"rules": events.SelectionRules.TRAINED}
    history = [each.model_copy(update=earlier) if isinstance(each, events.ModelMade) else each for each in job.history]
    assert (job.state.best.round, replay(job.plan, history).best.round) == (12, 8)


def test_the_others_gain_does_not_outweigh_the_harm_to_a_site_that_missed_the_round():
    def score(site, number):
        return {"easy": 0.9, "hard": 0.1}[site] if number == 8 else rising(site, number)

    assert run({"hard": [8]}, score, every=4).state.best.round == 12


@pytest.mark.parametrize(
    ("away", "fallback", "final"),
    [
        ({"hard": [12]}, None, 11),
        ({"hard": after(9)}, None, 9),
        ({"hard": after(2)}, None, 12),
        ({"hard": after(4), "third": after(9)}, None, 9),
        ({"easy": range(3, 13, 2), "hard": range(2, 13, 2)}, None, 12),
        ({"hard": [8]}, 8, 7),
        ({"hard": range(1, 10)}, 8, 12),
    ],
)
def test_without_scores_the_final_model_lacks_the_fewest_sites(away, fallback, final):
    assert run(away, lambda *_: None, every=4, fallback=fallback).state.best.round == final


@pytest.mark.parametrize(
    ("away", "score", "last"),
    [
        pytest.param({"hard": range(1, 4)}, rising, 12, id="a lower mean with a new site is no loss"),
        pytest.param({"hard": range(6, 9)}, peaking_at(4), 11, id="models without a site do not count"),
        pytest.param({"hard": after(1)}, peaking_at(5), 8, id="they count once it has lapsed"),
    ],
)
def test_patience_counts_only_comparisons_on_equal_terms(away, score, last):
    assert run(away, score, patience=2).state.last_round == last


def continued(penalties, as_good_as=7):
    """Run a job that is best in round 10, and whose initial model is as good as the one of the given round."""

    def score(site, number):
        return peaking_at(10)(site, number or as_good_as)

    model = Model(task="classification", initial="ab" * 32)
    return run({}, score, rounds=20, every=2, patience=2, model=model, training=Training(penalties=penalties))


@pytest.mark.parametrize(
    ("penalties", "as_good_as", "best", "last"),
    [((10, 1, 0.1), 7, 10, 15), ((10, 1, 0.1), 8, 10, 15), (None, 7, 0, 5)],
    ids=["head", "head with a tie", "network"],
)
def test_patience_begins_once_a_linear_head_has_reached_its_initial_model(penalties, as_good_as, best, last):
    state = continued(penalties, as_good_as).state
    assert (state.best.round, state.last_round) == (best, last)


def test_a_journal_of_earlier_rules_keeps_the_early_end_of_a_continued_head():
    job = continued((10, 1, 0.1))
    earlier = {"rules": events.SelectionRules.TRAINED}
    history = [each.model_copy(update=earlier) if isinstance(each, events.ModelMade) else each for each in job.history]
    fifth = next(at for at, each in enumerate(history) if isinstance(each, events.ModelMade) and each.model.round == 5)
    assert replay(job.plan, history[: fifth + 1]).phase is Phase.EVALUATING


def test_the_final_model_names_its_sites():
    job = run({"hard": after(2), "third": after(0)})
    sites = ModelSites.read(instruction_for(job.state, "easy").finish.sites, job.plan)
    assert sites == ModelSites(trained=("easy",), missing={"hard": 2, "third": 0}, scored=("easy",))
    assert [job.sample("model_has_site", site=site) for site in job.plan.sites] == [1, 0, 0]


def test_a_site_is_told_when_a_model_lacks_it():
    told = []
    run({"hard": [2]}, rounds=4, watch=lambda job: told.append(instruction_for(job.state, "hard").train.lacks_site))
    assert told[:3] == [False, True, False]


def test_a_revoked_site_does_not_hold_the_choice_back():
    def revoke(job):
        if job.state.latest.round == 9:
            job.record(events.SiteDismissed, site="hard")

    assert run({"hard": after(9)}, watch=revoke).state.best.round == 12


def test_local_layers_are_asked_for_only_in_rounds_whose_values_the_sites_keep():
    job = run({"hard": after(9)}, every=4, model=Model(network=Network(), local=("head.*",)))
    assert job.state.best.round == 8


@pytest.mark.parametrize("early", [False, True])
def test_local_layers_do_not_make_a_barely_trained_model_final(early):
    kept = []
    job = run(
        {"hard": after(9)},
        model=Model(network=Network(), local=("head.*",)),
        evaluation=Evaluation(metric="dice", every=12, early=early),
        watch=lambda job: kept.append(instruction_for(job.state, "easy").train.best_round),
    )
    assert job.state.best.round == 9
    # A site would delete its layers of round 9 when it trains round 11 or 12.
    assert kept[9:11] == [9, 9]


@pytest.mark.parametrize(
    ("away", "score", "shown"),
    [
        ({"hard": range(1, 4)}, rising, [None, None, None, 0.33, 0.34, 0.35]),
        ({}, silent("hard", range(3)), [None, None, None, 0.33, 0.34, 0.35]),
        ({"hard": [4]}, rising, [0.3, 0.31, 0.32, 0.32, 0.34, 0.35]),
        ({"hard": after(1)}, rising, [0.3, 0.3, 0.3, 0.53, 0.54, 0.55]),
    ],
)
def test_the_overall_metric_skips_a_validation_that_lacks_a_site(away, score, shown):
    found = []
    run(away, score, rounds=6, watch=lambda job: found.append(job.sample("metric", metric="dice")))
    assert found == pytest.approx(shown)


@given(st.sets(st.integers(1, 9)), st.sets(st.integers(1, 9)), st.integers(0, 8), st.integers(1, 4))
def test_any_absences_end_with_a_trained_model_whose_file_was_always_kept(hard, third, peak, every):
    kept = []

    def watch(job):
        kept.append({model.round for model in job.state.kept_models})

    score = silent("easy", [0], peaking_at(peak))
    job = run({"hard": hard, "third": third}, silent("hard", [0], score), rounds=8, every=every, watch=watch)
    final = job.state.best.round
    assert all(final in rounds for rounds in kept[max(final - 1, 0) :])
    assert replay(job.plan, [events.from_json(events.to_json(event)) for event in job.history]) == job.state


OUTAGES = st.lists(st.tuples(st.integers(1, 21), st.integers(1, 21)), max_size=2).map(
    lambda outages: {number for first, length in outages for number in range(first, first + length)}
)


@given(st.fixed_dictionaries(dict.fromkeys(["hard", "third", "fourth"], OUTAGES)), st.integers(1, 20), st.booleans())
@example({"hard": range(6, 9), "third": range(10, 17), "fourth": after(11)}, 1, False)
@example({"hard": range(6, 9), "third": (), "fourth": [14, 15, 16, *after(18)]}, 7, True)
def test_with_rising_scores_the_final_model_has_had_at_least_half_of_the_rounds(away, every, has_local_layers):
    model = Model(network=Network(), local=("head.*",)) if has_local_layers else PROGRAM
    job = run(away, lambda _, number: number / 100, rounds=20, every=every, model=model)
    assert job.state.best.round >= 10


def test_secure_aggregation_gives_the_same_choice():
    assert run({"hard": after(9)}, every=6, aggregation=FedAvg(secure=True)).state.best.round == 9


async def test_a_restarted_aggregator_validates_and_selects_the_last_model_with_all_sites(tmp_path, initial):
    rounds = Rounds(count=5, quorum=1, deadline_s=100, grace_s=0)
    evaluation = Evaluation(metric="dice", every=5)
    bench = Bench(tmp_path, ManualClock(), sites=("north", "south"), rounds=rounds, evaluation=evaluation)
    data = update(tmp_path)
    async with bench.running(), AsyncExitStack() as stack:
        north, south = [await stack.enter_async_context(SiteClient(bench, name)) for name in bench.plan.sites]
        for site in (north, south):
            await site.attend()
        for number in range(1, 6):
            if number == 4:
                await south.stream.write(pb.SiteMessage(failure=pb.Refusal(reason="TrainingFailed")))
                await bench.until(lambda state: state.failed_sites)
            for site in (north, south) if number < 4 else (north,):
                await site.submit(site.header(await site.receive("train"), data), data)
            await bench.until(lambda state, number=number: state.latest.round == number)
    async with bench.running(), SiteClient(bench) as north:
        await north.attend()
        model = (await north.receive("evaluate")).model
        assert len(await north.fetch(model)) == model.nbytes
        metrics = {"dice": pb.MeanMetric(sum=1, count=2)}
        scores = pb.Evaluation(round=model.round, model_digest=model.digest, metrics=metrics)
        await north.stream.write(pb.SiteMessage(evaluation=scores))
        finish = await north.receive("finish")
    assert (model.round, finish.model.round, list(finish.sites.trained)) == (3, 3, ["north", "south"])
    history = History()
    *_, last = (message for event in read_events(tmp_path / "journal.db") for message in history.add(event))
    assert (last.site_round.round, last.site_round.evaluated_round) == (5, 3)


def test_two_outages_and_a_departure_do_not_make_an_early_model_final():
    away = {"hard": range(12, 19), "third": range(20, 34), "fourth": after(22)}
    assert run(away, lambda _, number: number / 100, rounds=40, every=2).state.best.round >= 20
