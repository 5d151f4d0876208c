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


@pytest.mark.parametrize(
    ("is_stored", "rounds", "expected"), [(True, SCORES, None), (False, SCORES, True), (True, {}, True)]
)
def test_only_an_evaluation_keeps_the_rule_of_a_stored_model(is_stored, rounds, expected):
    earlier = trained(SLICES, {"malignant": 0.5}, data=TARGETS)
    if is_stored:
        earlier = without(earlier, "training", "uprightSlices")

    plan, warnings = planned(SLICES, earlier, rounds=rounds)

    assert plan.training.upright_slices is expected
    assert not any("uprightSlices" in each for each in warnings)
