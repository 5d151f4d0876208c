"""Planning and admission of jobs with a test split, external sites or training alone."""

import pytest
from tests.unit.operator.hub.test_planning import FEDERATION, job

from fedward_operator.api.policy import Privacy
from fedward_operator.hub.planning import UnresolvableError, resolve
from fedward_operator.site.admission import violates_privacy

SITES = {"east": {}, "north": {}, "south": {}}
EXTERNAL = {"externalSites": ["east"]}


def plan_of(**spec):
    return resolve(job(list(SITES), **spec), SITES, None, FEDERATION)


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"evaluation": {"externalSites": ["west"]}}, "in spec.sites too"),
        ({"evaluation": {"externalSites": list(SITES)}}, "no site that trains"),
        ({"evaluation": EXTERNAL, "aggregation": {"secure": True}}, "at least 3 sites, and there are 2"),
        ({"evaluation": EXTERNAL, "model": {"network": {}, "local": ["head"]}}, "no values for model.local"),
        ({"evaluation": {"trainAlone": True}}, "set data.testFraction"),
        ({"data": {"dataset": "brats", "testFraction": 0.8}}, "no training patients"),
    ],
)
def test_settings_that_contradict_each_other_are_explained(spec, message):
    with pytest.raises(UnresolvableError, match=message):
        plan_of(**spec)


def test_an_external_site_is_outside_the_quorum_and_the_rules_for_training():
    data = {"dataset": "brats", "testFraction": 0.2, "regions": {f"organ{n}": [f"organ{n}"] for n in range(40)}}
    plan = plan_of(evaluation=EXTERNAL | {"trainAlone": True, "maxMetrics": 83}, data=data)
    privacy = Privacy(require_secure_aggregation=True, evaluation={"trainAlone": False, "maxMetrics": 64})
    east, north = ([each.reason for each in violates_privacy(plan, privacy, site)] for site in ("east", "north"))
    assert plan.rounds.quorum == 2
    assert east == ["TooManyMetrics"]
    assert north == ["TooManyMetrics", "TrainingAloneNotAllowed", "SecureAggregationRequired"]
