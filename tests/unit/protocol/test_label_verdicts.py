"""What the hub concludes from the sites' checks of their labels, and when these take place."""

import math

import pytest
from scipy import stats
from tests.unit.node.factories import make_plan

from fedward_protocol.label_check.evidence import Cause, Estimate, Evidence
from fedward_protocol.label_check.schedule import complete_round, sample_round
from fedward_protocol.label_check.verdicts import after_absence, describe_cause, judge
from fedward_protocol.plan import Evaluation, Model, Network, Training
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.wire import federation_pb2 as pb

SOUND = "NoCommonFault"


def site(dice=0.8, size=1.0, error=0.02, confident=None, **more):
    return Evidence(
        agreement=Estimate(dice, error),
        confident_agreement=Estimate(confident or dice, error),
        sizes={"wt": Estimate(math.log(size), error)},
        **more,
    )


def drawing(**dice):
    return site(sum(dice.values()) / len(dice), by_label={name: Estimate(each, 0.02) for name, each in dice.items()})


@pytest.mark.parametrize(
    ("sites", "codes"),
    [
        ([site(0.89, 0.95), site(0.7, 1.1)], [SOUND, SOUND]),
        ([site(size=0.86), site(size=1.31), site(0.4, cause=Cause.MIRRORED)], [SOUND, "MasksWider", "MasksMirrored"]),
        ([site(), site(), site(size=0.67)], [SOUND, SOUND, "MasksNarrower"]),
        ([site(size=0.7), site(size=0.7), site(size=1.05)], [SOUND, SOUND, "MasksWider"]),
        ([site(size=1.5), site(size=1.5)], [SOUND, SOUND]),
        ([site(size=0.82), site(size=1.04), site(size=1.46)], [SOUND, SOUND, "MasksWider"]),
        ([site(), site(size=1.5, error=0.2)], [SOUND, SOUND]),
        ([site(), site(0.3)], [SOUND, "DisagreementUnexplained"]),
        ([site(), site(0.5, confident=0.85)], [SOUND, "ModelPoorAtSite"]),
        ([site(0.3), site(0.1)], ["ModelTooWeak", "ModelTooWeak"]),
        ([site(is_complete=True), site(0.3)], [SOUND, "ModelTooWeak"]),
        ([site(0.6, error=0.4)], ["ModelTooWeak"]),
        ([site(by_label={"et": Estimate(dice, 0.02)}) for dice in (0.8, 0.1)], [SOUND, "DisagreementUnexplained"]),
        ([site(0.4, cause=Cause.SWAPPED)] * 2, ["ModelTooWeak"] * 2),
        ([site(), site(0.4, cause=Cause.SWAPPED)], [SOUND, "LabelsSwapped"]),
        ([drawing(organ=1, lesion=0.1), drawing(organ=1)], [SOUND, SOUND]),
        ([drawing(lesion=0.6), drawing(organ=1)], [SOUND, SOUND]),
        ([drawing(organ=1, lesion=0.2), drawing(organ=0.6)], [SOUND, "DisagreementUnexplained"]),
        ([drawing(organ=0.8, lesion=0), drawing(organ=0.8, lesion=0.5)], ["ModelTooWeak", SOUND]),
        ([drawing(organ=0.8, lesion=0), drawing(organ=0.8, lesion=0.6)], ["DisagreementUnexplained", SOUND]),
        ([Evidence()], ["LabelsNotReported"]),
    ],
)
def test_each_site_gets_the_verdict_that_the_evidence_supports(sites, codes):
    verdicts = judge(dict(zip("abc", sites, strict=False)), make_plan())
    assert [each.code for each in verdicts.values()] == codes


def with_external(name):
    plan = make_plan()
    return plan.model_copy(update={"evaluation": plan.evaluation.model_copy(update={"external_sites": (name,)})})


@pytest.mark.parametrize(
    ("size", "held_out", "code"), [(1.15, 0.8, SOUND), (1.5, 0.8, "MasksWider"), (1.5, 0.6, SOUND)]
)
def test_an_external_site_is_not_accused_because_a_later_or_overfitted_model_draws_narrower(size, held_out, code):
    evidence = {"a": site(size=0.8), "b": site(size=0.8), "c": site(size=size)}
    assert judge(evidence, with_external("c"), held_out=dict.fromkeys("ab", site(held_out)))["c"].code == code


@pytest.mark.parametrize(
    ("held_out", "code", "is_compared"),
    [
        ({"a": drawing(organ=0.7, lesion=0.55)}, SOUND, True),
        ({"a": drawing(organ=0.9, lesion=0.3)}, SOUND, True),
        ({"a": drawing(organ=0.95, lesion=0.9)}, "DisagreementUnexplained", False),
        ({"a": drawing(organ=0.5, lesion=0.3)}, SOUND, False),
        ({}, SOUND, False),
    ],
)
def test_an_external_site_is_compared_only_with_held_out_patients(held_out, code, is_compared):
    evidence = {"a": drawing(organ=0.95, lesion=0.95), "b": drawing(organ=0.8, lesion=0.3)}
    verdict = judge(evidence, with_external("b"), held_out=held_out)["b"]
    assert (verdict.code, verdict.is_compared) == (code, is_compared)


def test_a_training_site_is_not_accused_because_an_external_site_has_checked_a_better_model():
    assert judge({"a": site(0.55), "b": site(0.9)}, with_external("b"))["a"].code == SOUND


def test_an_external_sites_classes_are_compared_with_those_of_validation_patients():
    evidence = {
        name: Evidence(agreement=Estimate(each, 0.02), is_of_classes=True) for name, each in (("a", 0.9), ("b", 0.1))
    }
    assert judge(evidence, with_external("b"))["b"].code == "DisagreementUnexplained"


@pytest.mark.parametrize(("later", "code"), [(site(0.33, size=0.7), "MasksMirrored"), (site(), SOUND)])
def test_an_early_cause_stays_while_the_site_disagrees(later, code):
    early = judge({"a": site(), "b": site(0.3, cause=Cause.MIRRORED)}, make_plan())
    assert judge({"a": site(), "b": later}, make_plan(), early)["b"].code == code


@pytest.mark.parametrize("patients", [5, 12, 100])
def test_three_errors_are_as_unlikely_with_few_patients_as_with_many(patients):
    values = [number / patients for number in range(patients)]
    expected = stats.t.ppf(stats.norm.cdf(3), patients - 1) * stats.sem(values)
    assert 3 * Estimate.of(values).error == pytest.approx(expected, rel=0.11)
    assert 3 * Estimate.of_moments(summarise(values)).error == pytest.approx(expected, rel=0.11)


def test_impossible_numbers_and_unknown_codes_are_not_read():
    sizes = {"wt": {"mean": 1e300}, "\x1b[2J": {"mean": 0.1}}
    message = pb.LabelCheck(agreement={"mean": math.nan}, sizes=sizes, cause="Ada Lovelace", swapped=["wt", "tc"])
    assert Evidence.read(message) == Evidence()


@pytest.mark.parametrize(
    ("rounds", "every", "checked"),
    [(15, 3, (3, 6)), (42, 4, (12, 20)), (500, 10, (20, 50)), (6, 1, (1, 6)), (2, 5, (2, 2)), (0, 1, (0, 0))],
)
def test_the_checks_use_validated_models_and_come_early_in_a_long_job(rounds, every, checked):
    plan = make_plan()
    changes = {"rounds": {"count": rounds}, "evaluation": {"every": every}}
    plan = plan.model_copy(update={key: getattr(plan, key).model_copy(update=each) for key, each in changes.items()})
    assert (sample_round(plan), complete_round(plan)) == checked


@pytest.mark.parametrize(
    ("own", "other", "code"), [(False, True, "MasksWider"), (True, False, "MasksWider"), (True, True, SOUND)]
)
def test_only_a_new_comparison_lifts_a_warning(own, other, code):
    early = judge({"a": site(), "b": site(size=1.5)}, make_plan())
    later = {"a": site(is_complete=other), "b": site(size=1 if own else 1.5, is_complete=own)}
    assert judge(later, make_plan(), early)["b"].code == code


@pytest.mark.parametrize(
    ("own", "is_fitted", "code"),
    [
        (site(0.3, is_complete=True), False, "LabelsNotReported"),
        (site(size=1.5, is_complete=True), False, "LabelsNotReported"),
        (site(0.1, cause=Cause.SWAPPED, is_complete=True), False, "LabelsNotReported"),
        (site(0.3, cause=Cause.MIRRORED), False, "MasksMirrored"),
        (site(0.3), True, "ModelTooWeak"),
        (site(0.3, is_complete=True), True, "DisagreementUnexplained"),
    ],
)
def test_an_absent_site_is_not_blamed_for_a_model_that_lacks_it_or_for_an_early_one(own, is_fitted, code):
    verdict = judge({"a": site(is_complete=own.is_complete), "b": own}, make_plan())["b"]
    assert after_absence(verdict, own, make_plan(), is_fitted=is_fitted).code == code


def test_a_sample_that_is_a_sites_only_check_is_compared_with_whole_sites_and_named():
    plan = make_plan().model_copy(update={"evaluation": Evaluation(label_check_cases=8)})
    verdicts = judge({"small": site(is_complete=True), "large": site(0.3)}, plan)
    assert verdicts["large"].code == "DisagreementUnexplained"
    assert [each.is_of_sample for each in verdicts.values()] == [False, True]


@pytest.mark.parametrize(
    ("outputs", "peers", "code"),
    [
        (None, {}, "ModelTooWeak"),
        (None, {"b": drawing(et=0.9)}, "ModelTooWeak"),
        (None, {"b": drawing(wt=0.9, tc=0.9)}, "LabelsSwapped"),
        (("wt", "tc", "et"), {}, "LabelsSwapped"),
    ],
)
def test_labels_are_not_blamed_for_initial_weights_whose_outputs_have_an_unknown_order(outputs, peers, code):
    changes = {"model": Model(network=Network(), initial="0" * 64), "training": Training(initial_outputs=outputs)}
    plan = make_plan().model_copy(update=changes)
    evidence = site(0.1, cause=Cause.SWAPPED, swapped=("wt", "tc"))

    assert judge({"a": evidence, **peers}, plan)["a"].code == code
    assert ("look wrong" in describe_cause(evidence, plan)) == (outputs is not None)
