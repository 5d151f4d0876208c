"""The training sites' tests leave in one secure sum or in the clear, and never in both, whatever goes wrong."""

import math
import struct

import numpy as np
import pytest
from tests.unit.node.gateway.calls.summed_tests import (
    CLASSES,
    SEGMENTATION,
    SITES,
    STEPS,
    TRAINING,
    VALIDATION,
    Step,
    running_federation,
    skin_test,
    tumour_test,
)

import fedward
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.reasons import Reason
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summed_test import WORD, Summand, layout_of_sum, summaries_of
from fedward_protocol.secure_sum.total import shares_for
from fedward_server import events

OTHERS = SITES[1:]
"""All hospitals but east, to which the mishaps happen."""
RESTARTS = [
    pytest.param(step, marks=() if step >= Step.MASK else pytest.mark.thorough, id=Step.Step.Name(step))
    for step in STEPS
]
"""The steps at which a process restarts. Restarts before MASK are thorough tests."""


@pytest.fixture
async def federation(tmp_path):
    async with running_federation(tmp_path) as running:
        yield running


def confusion(federation, names):
    """Count these hospitals' single cases by their true and their most probable class."""
    matrix = np.zeros((len(CLASSES), len(CLASSES)), int)
    for name in names:
        single = federation[name].scores.single
        np.add.at(matrix, (np.array(single.labels, int), np.argmax(single.probabilities, axis=1)), 1)
    return matrix.tolist()


def confusion_of(total):
    rows = []
    for name, histogram in sorted(summaries_of(total).histograms.items()):
        called = {mistake.called: mistake.cases for mistake in histogram.mistakes} | {name: histogram.positive.correct}
        rows.append([called.get(other, 0) for other in CLASSES])
    return rows


def ways(tests):
    """Return how each hospital's test has left. Beside a sum it must have no cells."""
    found = {}
    for name, test in tests.items():
        has_cells = bool(test.metrics or test.summaries.ListFields() or test.patients.by_row)
        assert has_cells != test.is_summed
        assert bool(test.main_scores) == test.is_summed
        found[name] = "summed" if test.is_summed else "clear"
    return found


def assert_summed(federation, result, members=SITES, clear=()):
    total, tests = result
    assert tuple(total.members) == members
    assert confusion_of(total) == confusion(federation, members)
    assert ways(tests) == dict.fromkeys(members, "summed") | dict.fromkeys(clear, "clear")


def assert_no_total(result, summed=(), clear=()):
    total, tests = result
    assert total is None
    assert ways(tests) == dict.fromkeys(summed, "summed") | dict.fromkeys(clear, "clear")


def sums_of(values):
    known = [value for value in values if not math.isnan(value)]
    return pytest.approx((len(known), sum(known), sum(value**2 for value in known)))


def as_sums(moments):
    return moments.patients, moments.sum, moments.squares


def without_first_patient(scores):
    single = scores.single
    names = single.patients[1:]
    labels = single.labels[1:]
    return fedward.classification(single.probabilities[1:], labels, cases=names, patients=names, classes=CLASSES)


async def test_the_total_has_a_class_of_which_each_hospital_has_two_patients(federation):
    total, tests = await federation.run()

    assert_summed(federation, (total, tests))
    assert not total.withheld
    melanoma = summaries_of(total).histograms["melanoma"]
    assert (melanoma.positive.patients, melanoma.negative.patients) == (8, 72)
    assert summaries_of(total).moments["accuracy"].sum == np.trace(confusion(federation, SITES))
    patients = {split: each.patients for split, each in total.patients.items()}
    assert patients == {"training": 4 * TRAINING, "validation": 4 * VALIDATION, "test": 80}
    assert dict(total.patients["test"].by_row) == {0: 28, 1: 8, 2: 44}
    for hospital in federation:
        single = hospital.scores.single
        scores = np.array(single.probabilities)[:, 0]
        is_keratosis = np.array(single.labels) == 0
        auc = np.mean(scores[is_keratosis, None] > scores[~is_keratosis])
        own = {score.label: score.value for score in tests[hospital.name].main_scores}
        assert own.keys() == {"keratosis", "naevus"}
        assert own["keratosis"] == pytest.approx(auc, abs=0.01)


async def test_the_total_of_a_segmentation_has_each_hospitals_few_healthy_patients(tmp_path):
    scores = {"east": tumour_test(0), "north": tumour_test(1, marked=0), "south": tumour_test(2, ill=3, marked=2)}
    async with running_federation(tmp_path, SEGMENTATION, **scores) as federation:
        total, tests = await federation.run()

    dice = [value for each in scores.values() for value in each.single.values["dice"]]
    summaries = summaries_of(total)
    assert as_sums(summaries.moments["dice"]) == sums_of(dice)
    assert as_sums(summaries.presence["dice_present_tumour"]) == sums_of([value for value in dice if value > 0])
    assert as_sums(summaries.presence["false_alarms_tumour"]) == (9, 3, 3)
    assert dict(total.patients["test"].by_row) == {0: 9, 1: 15}
    assert all(test.is_summed and not test.summaries.ListFields() for test in tests.values())
    # In tests of this size, a Dice would show whose the few patients without a tumour are.
    assert not any(test.main_scores for test in tests.values())


@pytest.mark.parametrize("comparing", [SITES[:3], SITES[1:3]], ids=["all", "two"])
async def test_the_gains_over_training_alone_are_added_by_all_members_or_by_none(tmp_path, comparing):
    evaluation = SEGMENTATION.evaluation.model_copy(update={"train_alone": True})
    plan = SEGMENTATION.model_copy(update={"evaluation": evaluation})
    ill = {"east": 7, "north": 6, "south": 3}
    scores = {name: tumour_test(count, count, marked=0) for name, count in ill.items()}
    async with running_federation(tmp_path, plan, **scores) as federation:
        for name in comparing:
            federation[name].alone = tumour_test(10 + ill[name], ill[name], marked=0)
        total, _ = await federation.run()

    gains = summaries_of(total).gains
    if len(comparing) < len(scores):
        assert not gains
        assert ("gains", "dice") in {(each.kind, each.name) for each in total.withheld}
    else:
        pairs = [(each.scores.single.values["dice"], each.alone.single.values["dice"]) for each in federation]
        assert as_sums(gains["dice"]) == sums_of(np.concatenate([np.subtract(*pair) for pair in pairs]))


@pytest.mark.parametrize("step", RESTARTS)
async def test_a_gateway_can_restart_at_each_step_after_or_before_its_answer(federation, step):
    await federation.run_until(step, waiting_for="east")
    for restarted in ("north", "east"):
        await federation[restarted].restart()
        await federation.attend(restarted)
    federation["east"].is_resumed.set()

    assert_summed(federation, await federation.result())


@pytest.mark.parametrize("step", RESTARTS)
async def test_the_hub_can_restart_at_each_step(federation, step):
    await federation.run_until(step, waiting_for="east")
    await federation.restart_hub()

    assert_summed(federation, await federation.run())


async def test_a_restored_hub_repeats_the_same_sum_although_another_hospital_is_ready_now(federation):
    federation["east"].has_tested.clear()
    federation["east"].paused_step = Step.RELEASE
    await federation.attend()
    await federation.answered(Step.READY, *OTHERS)
    await federation.pass_deadline()
    await federation.answered(Step.RELEASE, *OTHERS)
    first = federation.state.test_sum.total

    await federation.restore_hub()
    federation["east"].has_tested.set()
    federation["east"].paused_step = None
    await federation.attend("east")
    await federation.answered(Step.READY, "east")
    total, tests = await federation.run()

    assert total == first
    assert_summed(federation, (total, tests), OTHERS, clear=["east"])


async def test_a_restored_hub_gets_no_sum_of_other_members_and_then_only_main_scores(federation):
    _, first = await federation.run()
    await federation.restore_hub()
    for hospital in federation:
        await hospital.restart()
        hospital.sent.clear()
        hospital.change_step = lambda step: step.step == Step.KEYS and step.test.members.remove("east")
    total, tests = await federation.run()

    assert_no_total((total, tests), summed=SITES)
    assert tests == first
    assert all(answer.sum.is_out for hospital in federation for answer in hospital.answers(Step.KEYS))


async def test_a_continued_run_that_keeps_its_model_repeats_the_sum(federation):
    first, _ = await federation.run()
    await federation.change_plan()
    total, _ = await federation.run()
    assert total == first


async def test_a_restored_hub_that_lacks_a_member_makes_no_smaller_sum(federation):
    await federation.run()
    await federation.restore_hub()
    await federation.attend(*OTHERS)
    await federation.answered(Step.READY, *OTHERS)
    await federation.pass_deadline("east")

    assert_no_total(await federation.result(), summed=OTHERS)
    assert not [event for event in await federation.journal() if isinstance(event, events.TestSumBegun)]


async def lose_east(federation, step):
    await federation.run_until(step, waiting_for="east")
    await federation["east"].leave()
    await federation.bench.until(lambda state: state.test_sum.voided)
    await federation.answered(Step.READY, *OTHERS)
    await federation.pass_deadline("east")


@pytest.mark.parametrize("step", [Step.KEYS, Step.SHARES, Step.MASK], ids=Step.Step.Name)
async def test_the_others_make_a_sum_without_a_member_that_is_lost_before_any_has_revealed(federation, step):
    await lose_east(federation, step)

    assert_summed(federation, await federation.result(), OTHERS)


async def test_there_is_no_total_and_no_clear_test_if_a_member_is_lost_while_the_sum_is_opened(federation):
    await lose_east(federation, Step.REVEAL)

    assert_no_total(await federation.result(), summed=OTHERS)


async def test_a_late_hospital_sends_a_clear_test_beside_the_total_of_the_others(federation):
    federation["east"].has_tested.clear()
    await federation.attend()
    await federation.answered(Step.READY, *OTHERS)
    federation["north"].paused_step = Step.RELEASE
    await federation.pass_deadline()
    await federation["north"].is_paused.wait()
    federation["east"].has_tested.set()
    await federation.answered(Step.RELEASE, "east")
    federation["north"].is_resumed.set()
    total, tests = await federation.result()

    assert_summed(federation, (total, tests), OTHERS, clear=["east"])
    assert tests["east"].patients.patients == 20
    assert not tests["east"].summaries.histograms["melanoma"].positive.cells


async def test_too_few_ready_hospitals_send_clear_tests_and_then_join_no_sum(federation):
    for name in ("south", "west"):
        federation[name].has_tested.clear()
    await federation.attend()
    await federation.answered(Step.READY, "east", "north")
    await federation.pass_deadline()
    assert_no_total(await federation.result(), clear=["east", "north"])
    assert (await federation["east"].ask(Step.KEYS, SITES)).sum.is_out

    await federation.restore_hub()
    for hospital in federation:
        await hospital.restart()
        hospital.has_tested.set()
    assert_no_total(await federation.run(), clear=SITES)
    assert not any(hospital.audit.of("test_sum") for hospital in federation)


async def test_a_hospital_with_too_few_test_patients_is_no_member_and_sends_no_score(federation):
    federation["east"].scores = skin_test(0, by_class=(1, 2, 1))
    total, tests = await federation.run()

    small = tests.pop("east")
    assert_summed(federation, (total, tests), OTHERS)
    assert (small.is_summed, list(small.main_scores), small.patients.patients) == (False, [], 0)
    assert not any(mean.count for mean in small.metrics.values())
    assert not federation["east"].answers(Step.READY)


@pytest.mark.parametrize("limits", [{"intervals": False}, {"max_classes": 2}, {"max_metrics": 1}], ids=str)
async def test_a_hospital_whose_policy_limits_its_scores_is_no_member(federation, limits):
    federation["east"].limits = EvaluationLimits(**limits)
    total, tests = await federation.run()

    assert not tests.pop("east").is_summed
    assert_summed(federation, (total, tests), OTHERS)


@pytest.mark.parametrize("step", [Step.READY, Step.KEYS, Step.SHARES, Step.MASK], ids=Step.Step.Name)
async def test_a_patient_who_opts_out_before_the_sum_is_opened_is_not_in_the_total(federation, step):
    north = federation["north"]
    await federation.run_until(step, waiting_for="east")
    await north.opt_out(without_first_patient(north.scores))
    federation["east"].is_resumed.set()
    await federation.bench.until(lambda state: state.test_sum.voided or state.test_sum.ended)
    await north.attend()

    assert_summed(federation, await federation.result())


async def test_a_restored_hub_gets_no_second_total_without_a_patient_who_has_opted_out(federation):
    await federation.run()
    await federation.restore_hub()
    await federation["east"].opt_out(without_first_patient(federation["east"].scores))
    total, tests = await federation.run()

    changed = tests.pop("east")
    assert_no_total((total, tests), summed=OTHERS)
    assert list(changed.metrics) == [WITHHELD]
    assert (list(changed.main_scores), changed.summaries.ListFields(), changed.patients.patients) == ([], [], 0)


@pytest.mark.parametrize("sums_tests", [True, False])
async def test_a_later_job_gets_no_scores_of_the_same_model_on_some_of_the_same_patients(federation, sums_tests):
    await federation.run()
    federation.plan = federation.plan.model_copy(update={"sums_tests": sums_tests})
    await federation.start_later_job()
    for hospital in federation:
        hospital.scores = skin_test(7, first=19)

    total, tests = await federation.run()
    assert total is None
    assert tests.keys() == set(SITES)
    assert not any(test.main_scores or test.metrics or test.summaries.ListFields() for test in tests.values())


async def test_a_repeated_job_gets_the_same_total(federation):
    first, _ = await federation.run()
    await federation.start_later_job()
    total, _ = await federation.run()
    assert total == first


async def test_a_repeated_job_adds_no_test_that_has_left_in_the_clear(federation):
    for name in ("south", "west"):
        federation[name].has_tested.clear()
    await federation.attend()
    await federation.answered(Step.READY, "east", "north")
    await federation.pass_deadline()
    await federation.result()

    await federation.start_later_job()
    for hospital in federation:
        hospital.has_tested.set()
    assert_no_total(await federation.run(), clear=SITES)


async def test_a_later_job_gets_a_total_of_the_same_model_on_other_patients(federation):
    await federation.run()
    await federation.start_later_job()
    for hospital in federation:
        hospital.scores = skin_test(7, first=20)

    assert_summed(federation, await federation.run())


async def ask_members(federation, until):
    """Act as a hub that leads three gateways up to a step, while the aggregator waits for east."""
    await federation.run_until(Step.READY, waiting_for="east")
    posts = {}
    for step in range(Step.KEYS, until + 1):
        answers = {}
        for name in OTHERS:
            own = shares_for(name, posts) if step == Step.MASK else posts
            answer = await federation[name].ask(step, OTHERS, own)
            assert not answer.sum.is_out
            answers[name] = answer.sum.data
        posts = answers
    return posts


@pytest.mark.parametrize(
    "members",
    [("north", "south"), ("north", "south", "south"), ("north", "south", "stranger"), ("east", "south", "west")],
    ids=["two", "one twice", "a stranger", "without it"],
)
async def test_a_gateway_joins_only_a_sum_of_enough_training_sites(federation, members):
    await federation.run_until(Step.READY, waiting_for="east")

    assert (await federation["north"].ask(Step.KEYS, members)).sum.is_out


@pytest.mark.parametrize(
    ("last", "asked"),
    [(Step.READY, Step.MASK), (Step.KEYS, Step.REVEAL), (Step.SHARES, Step.REVEAL), (Step.KEYS, Step.MASK)],
    ids=Step.Step.Name,
)
async def test_a_gateway_leaves_a_sum_whose_hub_skips_a_step(federation, last, asked):
    await ask_members(federation, until=last)
    answer = await federation["north"].ask(asked, OTHERS)

    assert (answer.sum.is_out, answer.sum.data) == (True, b"")
    federation["east"].is_resumed.set()
    assert_summed(federation, await federation.result())


async def test_a_gateway_that_has_sent_its_clear_test_does_not_open_the_sum_that_it_has_masked_for(federation):
    await ask_members(federation, until=Step.MASK)
    north = federation["north"]

    assert not (await north.ask(Step.RELEASE)).evaluation.is_summed
    assert (await north.ask(Step.REVEAL, OTHERS)).sum.is_out


def garble(step, change):
    def change_post(post):
        if post.step == step:
            post.data = change(post.data)

    return change_post


@pytest.mark.parametrize("step", [Step.KEYS, Step.SHARES, Step.MASK], ids=Step.Step.Name)
async def test_all_send_clear_tests_if_a_member_keeps_posting_what_cannot_be_read(federation, step):
    federation["east"].change_post = garble(step, lambda data: b"nonsense")

    assert_no_total(await federation.run(), clear=SITES)


@pytest.mark.parametrize(
    ("step", "change"),
    [(Step.MASK, lambda data: data[::-1]), (Step.REVEAL, lambda data: b"nonsense"), (Step.REVEAL, lambda data: b"")],
    ids=["wrong vector", "unreadable shares", "no shares"],
)
async def test_the_job_completes_with_main_scores_if_a_member_spoils_the_opened_sum(federation, step, change):
    federation["east"].change_post = garble(step, change)

    assert_no_total(await federation.run(), summed=SITES)


async def test_the_job_completes_if_a_members_negative_counts_cancel_those_of_the_others(federation):
    figures = layout_of_sum(federation.plan).figures
    place = [figure.name for figure in figures].index("melanoma")
    first_range = sum(figure.size + 1 for figure in figures[:place]) + 3

    def without_eight_melanomas(data):
        words = np.frombuffer(data, WORD).copy()
        words[first_range : first_range + 1] -= 8
        return words.tobytes()

    federation["east"].change_post = garble(Step.MASK, without_eight_melanomas)

    assert_no_total(await federation.run(), summed=SITES)


async def test_the_audit_log_has_each_cell_and_the_members_before_the_masked_vector_leaves(federation):
    await federation.run_until(Step.MASK, waiting_for="east")
    records = {hospital.name: hospital.audit.of("test_sum")[0] for hospital in federation}
    federation["east"].is_resumed.set()
    total, tests = await federation.result()

    assert records["east"]["members"].keys() == set(SITES)
    assert all(record["members"] == records["east"]["members"] for record in records.values())
    assert records["east"]["cells"]["patients test diagnosis"] == [7, 2, 11]
    # The records alone give the whole total.
    layout = layout_of_sum(federation.plan)
    figures = [each for each in layout.figures if each.title in records["east"]["cells"]]
    cells = {each: np.sum([own["cells"][each.title] for own in records.values()], 0).tolist() for each in figures}
    recorded = layout.decode(layout.encode(Summand(cells, frozenset())), {})
    assert (recorded.summaries, recorded.patients) == (total.summaries, total.patients)
    (beside,) = [record for record in federation["east"].audit.of("evaluation") if record["split"] == "test"]
    assert beside["is_summed"]
    assert [score["value"] for score in beside["main_scores"]] == [score.value for score in tests["east"].main_scores]
    assert beside["patients"]["test"]["patients"] == tests["east"].patients.patients


@pytest.mark.parametrize("step", [Step.READY, Step.MASK, Step.RELEASE], ids=Step.Step.Name)
async def test_nothing_leaves_for_a_step_that_the_audit_log_cannot_record(federation, step):
    east = federation["east"]
    east.change_step = lambda asked: setattr(east.audit, "is_broken", asked.step == step)
    await federation.attend()

    assert await east.training is Reason.AUDIT_FAILED
    assert not east.answers(step)

    east.change_step = lambda asked: None
    east.audit.is_broken = False
    await east.attend()
    assert_summed(federation, await federation.result())


async def test_the_journal_holds_no_cell_of_a_named_hospital(tmp_path):
    scores = {name: tumour_test(seed, ill=10, marked=0, unmarked=5) for seed, name in enumerate(SITES[:3])}
    async with running_federation(tmp_path, SEGMENTATION, **scores) as federation:
        total, tests = await federation.run()
        history = await federation.journal()

    assert ways(tests) == dict.fromkeys(scores, "summed")
    assert not any("test" in event.cases.patients for event in history if isinstance(event, events.SiteJoined))
    stored = b"".join(value for event in history for value in dict(event).values() if isinstance(value, bytes))
    assert struct.pack("<d", total.summaries.moments["dice"].sum) in stored
    for hospital in federation:
        _, _, own_sum, *_ = hospital.audit.of("test_sum")[0]["cells"]["moments dice"]
        assert struct.pack("<d", own_sum) not in stored
    vectors = [event.data for event in history if isinstance(event, events.SumPosted) and event.step == Step.MASK]
    assert len(vectors) == len(scores)
    # Without its mask, each count would be a small word.
    assert np.frombuffer(b"".join(vectors), WORD).min() > 2**24
