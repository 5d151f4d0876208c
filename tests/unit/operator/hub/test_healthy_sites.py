"""The hub plans a training unless all of its sites have only healthy patients."""

import pytest
from tests.unit.operator.hub.factories import SITES, spec
from tests.unit.operator.hub.simulated_hub import Hub, join, settle, sharing
from tests.unit.operator.made_up_statistics import statistics


@pytest.mark.parametrize("healthy", [SITES, SITES[1:]])
async def test_a_job_gets_a_plan_only_if_a_site_has_findings(healthy):
    hub = Hub()
    ill = statistics()
    nobody = ill.model_copy(update={"labels": tuple(each.model_copy(update={"cases": 0}) for each in ill.labels)})
    for site in SITES:
        join(hub, site, sharing(nobody if site in healthy else ill))
    assert bool(await settle(hub, spec(model={"auto": {}}, rounds={}))) == (healthy != SITES)
