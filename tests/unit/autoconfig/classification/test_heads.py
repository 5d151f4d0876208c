"""Which features a linear head reads, and how a private one finds their centre."""

import pytest
from tests.unit.autoconfig.classification.factories import hospital, plan_for
from tests.unit.autoconfig.earlier_models import SCORES, TARGETS, planned, trained

from fedward_autoconfig.estimate.costs import site_traffic
from fedward_imaging.classification.exact_fit import first_tensors
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.classifier import head_inputs

PRIVATE = {"differentialPrivacy": {"targetEpsilon": 8}}
LAST_BLOCK, FOUR_BLOCKS = 2 * 384, 4 * 3 * 384


def with_arguments(**args):
    return {"network": {"name": "DINOv2", "args": args}}


@pytest.mark.parametrize(
    ("site", "given", "features"),
    [
        (hospital(), {}, FOUR_BLOCKS),
        (hospital(shape=(200, 200, 100)), {}, 2 * FOUR_BLOCKS),
        (hospital(*map(str, range(39))), {}, FOUR_BLOCKS),
        (hospital(*map(str, range(40))), {}, LAST_BLOCK),
        (hospital(cases=550_000), {}, FOUR_BLOCKS),
        (hospital(cases=700_000), {}, LAST_BLOCK),
        (hospital(cases=700_000), {"model": {"auto": {"memory": "32Gi"}}}, FOUR_BLOCKS),
        (hospital(), {"training": PRIVATE}, LAST_BLOCK),
        (hospital(), {"model": {"auto": {"effort": "full"}}}, LAST_BLOCK),
        (hospital(), {"model": with_arguments(depth=6)}, LAST_BLOCK),
        (hospital(), {"model": with_arguments(multi_level=False)}, LAST_BLOCK),
    ],
)
def test_a_head_without_noise_reads_the_middle_blocks_unless_it_would_be_too_large(site, given, features):
    assert head_inputs(planned(site, data=TARGETS, **given)[0]) == features


def test_the_penalties_grow_with_the_features():
    site = hospital(cases=375)
    narrow = plan_for(site, model=with_arguments(multi_level=False))

    assert (narrow.training.penalties[0], plan_for(site).training.penalties[0]) == (10, 100)


def test_the_penalties_of_very_few_cases_stay_within_their_limit():
    assert plan_for(hospital(cases=6)).training.penalties[0] <= 1000


@pytest.mark.parametrize("rounds", [{}, SCORES])
@pytest.mark.parametrize(("model", "features"), [(with_arguments(multi_level=False), LAST_BLOCK), (None, FOUR_BLOCKS)])
def test_a_job_keeps_the_features_of_its_initial_model(model, features, rounds):
    earlier = trained(hospital(), {"malignant": 0.5}, data=TARGETS, model=model)

    assert head_inputs(planned(hospital(), earlier, rounds=rounds)[0]) == features


def test_the_estimated_traffic_includes_one_row_of_the_solvers_history():
    site = hospital(*"abcdefg")
    tensors = first_tensors(FOUR_BLOCKS, 7)
    rows = [tensors.pop(name)[0] for name in ("solver.steps", "solver.changes")]
    of_head = [each for name, each in tensors.items() if name.startswith(("head.", "solver."))]
    sent = sum(each.nbytes for each in (*of_head, *rows))

    assert site_traffic(plan_for(site), site).up == pytest.approx(sent, rel=0.01)


@pytest.mark.parametrize(("given", "rounds"), [({}, 12), ({"rounds": {"count": 20}}, None)])
def test_a_private_head_takes_centering_steps_if_it_has_the_rounds_for_them(given, rounds):
    plan, _ = planned(hospital(), data=TARGETS, training=PRIVATE, **given)

    assert plan.training.differential_privacy.centering_rounds == rounds
    assert (b"centeringRounds" in plan.canonical()) == bool(rounds)


@pytest.mark.parametrize(
    ("given", "field"),
    [
        ({"model": with_arguments(depth=6, multi_level=True)}, "multi_level"),
        (
            {"training": {"differentialPrivacy": {"targetEpsilon": 8, "centeringRounds": 12}}, "rounds": {"count": 12}},
            "centeringRounds",
        ),
    ],
)
def test_a_head_that_cannot_be_trained_is_refused(given, field):
    with pytest.raises(UnresolvableError, match=field):
        plan_for(hospital(), **given)


@pytest.mark.parametrize(("every", "patience", "rounds"), [(2, 6, None), (2, 7, 12), (None, 1, 12)])
def test_early_stopping_does_not_end_a_private_head_before_it_has_its_centre(every, patience, rounds):
    evaluation = {"every": every} if every else {}

    plan = plan_for(hospital(), training=PRIVATE, rounds={"patience": patience}, evaluation=evaluation)

    assert plan.training.differential_privacy.centering_rounds == rounds


def test_patience_that_the_given_centering_rounds_would_use_up_is_refused():
    training = {"differentialPrivacy": {"targetEpsilon": 8, "centeringRounds": 12}}

    with pytest.raises(UnresolvableError, match=r"rounds\.patience.*round 13"):
        plan_for(hospital(), training=training, rounds={"patience": 6}, evaluation={"every": 2})
