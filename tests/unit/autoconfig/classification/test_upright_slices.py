"""Which classifiers turn a single slice as a viewer shows it."""

import pytest
from tests.unit.autoconfig.classification.factories import hospital, plan_for
from tests.unit.autoconfig.earlier_models import SCORES, TARGETS, planned, trained, without

from fedward_operator.hub.planning import UnresolvableError

SLICES = hospital(channels=["ct"])


def test_a_site_of_the_last_release_gets_no_field_that_it_cannot_read():
    assert plan_for(SLICES).training.upright_slices
    assert "uprightSlices" not in plan_for(SLICES, versions=["0.13.0"]).model_dump_json(by_alias=True)
    with pytest.raises(UnresolvableError, match="upright slices"):
        plan_for(SLICES, versions=["0.13.0"], training={"uprightSlices": True})


def trained_by(release):
    earlier = trained(SLICES, {"malignant": 0.5}, data=TARGETS)
    return without(earlier, "training", "uprightSlices") if release == "0.13" else earlier


@pytest.mark.parametrize("rounds", [SCORES, {}], ids=["evaluates", "trains"])
@pytest.mark.parametrize(("release", "expected"), [("0.13", None), ("0.14", True)])
def test_a_job_sees_slices_as_the_model_did_that_it_starts_from(release, expected, rounds):
    plan, warnings = planned(SLICES, trained_by(release), rounds=rounds)

    assert plan.training.upright_slices is expected
    assert not any("uprightSlices" in each for each in warnings)


def test_a_job_that_turns_the_slices_of_its_initial_model_is_warned():
    plan, warnings = planned(SLICES, trained_by("0.13"), training={"uprightSlices": True})

    assert plan.training.upright_slices
    assert any("uprightSlices is true, but model.initial has false" in each for each in warnings)


def test_a_site_of_the_last_release_does_not_silently_turn_the_slices_of_an_upright_model():
    with pytest.raises(UnresolvableError, match="upright slices"):
        planned(SLICES, trained_by("0.14"), versions=["0.13.0"])


def test_slices_are_upright_after_a_model_of_volumes():
    earlier = trained(hospital(channels=["ct"], shape=(64, 64, 64)), {"malignant": 0.5}, data=TARGETS)

    plan, warnings = planned(SLICES, earlier)

    assert plan.training.upright_slices
    assert not any("uprightSlices" in each for each in warnings)
