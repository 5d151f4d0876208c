"""An evaluation applies the smallest sizes of its model."""

from dataclasses import replace

import pytest
from tests.unit.autoconfig.earlier_models import PICTURES, SCORES, planned, trained

from fedward_operator.hub.planning import UnresolvableError

MODEL = trained(PICTURES)
REGION = MODEL.plan.data.region_names[0]
SIZED = replace(MODEL, thresholds={REGION: 20.0})


def test_an_evaluation_has_the_size_of_its_model():
    plan, warnings = planned(PICTURES, SIZED, rounds=SCORES)
    assert (plan.data.smallest_sizes, warnings) == ({REGION: 20}, [])


def test_a_further_training_chooses_again():
    assert b"smallestSizes" not in planned(PICTURES, SIZED, rounds={"count": 20})[0].canonical()


def test_a_stated_size_replaces_that_of_the_model_with_a_warning():
    plan, (warning,) = planned(PICTURES, SIZED, rounds=SCORES, data={"smallestSizes": {REGION: 2}})
    assert plan.data.smallest_sizes == {REGION: 2}
    assert "has 20" in warning


def test_a_size_of_an_unknown_region_is_refused():
    with pytest.raises(UnresolvableError, match="smallestSizes"):
        planned(PICTURES, data={"smallestSizes": {"misspelt": 2}})
