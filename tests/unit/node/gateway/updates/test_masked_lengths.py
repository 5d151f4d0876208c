"""The lengths that gateways report let the hub tell an absurd update from a sound one of a site of another size."""

import numpy as np
import pytest
from tests.unit.imaging.classification.factories import classifier_plan
from tests.unit.node.factories import SITE
from tests.unit.node.gateway.updates.secure_rounds import PLAN, SITES, Round

from fedward_imaging.classification import head
from fedward_imaging.classification.private_fit import PrivateFit
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.tensors import write_tensors
from fedward_server.events import UpdateReady
from fedward_server.screening import refuse_masked

pytestmark = pytest.mark.torch

THREE = SITES[:3]
FEATURES = 384


async def refused(round_):
    """Return the sites that the hub refuses, although it has no earlier lengths to compare with."""
    round_.train(*THREE)
    reports = {site: await round_.ready(site) for site in THREE}
    ready = [
        UpdateReady(at=0, site=site, norm=report.length, exceeds_model=report.exceeds_model)
        for site, report in reports.items()
    ]
    return list(refuse_masked(ready, {}, PLAN, round_.model_norm))


@pytest.mark.parametrize(("small", "large"), [(15, 2000), (20, 3000)])
@pytest.mark.parametrize("number", [1, 20], ids=["centring", "gradient step"])
async def test_the_noise_of_a_small_private_site_is_not_absurd(tmp_path, small, large, number):
    plan = classifier_plan(differentialPrivacy={"targetEpsilon": 3, "maxGradNorm": 1}, optimizer={"lr": 0.1})
    random = np.random.default_rng(0)
    round_ = Round(tmp_path)
    first = head.first_head(FEATURES, 1)
    write_tensors(round_.model, first)
    updates = {}
    for site, patients in (("central", small), ("east", large)):
        features = random.standard_normal((patients, FEATURES), np.float32)
        classes = random.integers(0, 2, (patients, 1))
        tensors = head.first_head(FEATURES, 1)
        fit = PrivateFit(features, classes, list(map(str, range(patients))), [1], PrivateSums(plan))
        fit.take_round(tensors, number, plan)
        updates[site] = {name: values - first[name] for name, values in tensors.items()}
        round_.training[site] = {"samples": patients, "steps": 1, "is_private": True}
    updates[SITE] = updates["east"]
    round_.training[SITE] = round_.training["east"]
    round_.update_of = updates.get

    assert await refused(round_) == []


@pytest.mark.parametrize("steps", [5, 0], ids=["steps", "only cases"])
@pytest.mark.parametrize(("growth", "is_refused"), [(1, False), (200**0.5, False), (200, False), (1e4, True)])
async def test_an_update_may_grow_in_proportion_to_its_sites_steps(tmp_path, steps, growth, is_refused):
    round_ = Round(tmp_path)
    round_.training = {site: {"samples": 10, "steps": steps} for site in THREE}
    round_.training["east"] = {"samples": 2000, "steps": 200 * steps}
    round_.changes["east"] = {"w": round_.update_of("east")["w"] * np.float32(growth)}

    assert await refused(round_) == ["east"] * is_refused
