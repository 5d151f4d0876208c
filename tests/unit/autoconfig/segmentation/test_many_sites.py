"""The rules for many small sites, and for the two filters of Li et al."""

import numpy as np
import pytest
from tests.unit.autoconfig.factories import job_spec, plan_for, site
from tests.unit.autoconfig.segmentation.factories import lesion

from fedward_autoconfig import ConfigurationError
from fedward_autoconfig.segmentation.rules import segmentation_cautions
from fedward_node.trainer.alone import plan_without_federation
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub.planning import given_fields

THIRTEEN = (24, 11, 7, 7, 6, 5, 5, 5, 4, 4, 3, 3, 3)


def hospitals(sizes):
    return [site((128, 128, 36), (1.9, 1.9, 4.6), cases=size, labels=[lesion(cases=size)]) for size in sizes]


def quick(sizes, *filters, **given):
    return plan_for(*hospitals(sizes), effort="quick", privacy={"filters": list(filters)}, **given)


@pytest.mark.parametrize("effort", ["quick", "full"])
@pytest.mark.parametrize(
    ("sizes", "rate"),
    [((87,), 0.002), ((400, *(3,) * 12), 0.002), ((20,) * 4, 0.0027), ((20,) * 9, 0.004), ((20,) * 16, 0.004)],
)
def test_the_rate_grows_with_the_root_of_the_effective_number_of_sites(sizes, rate, effort):
    plan = plan_for(*(site((256, 256), cases=size) for size in sizes), effort=effort)
    assert (plan.model.network.args["logit_scale"], plan.training.optimizer.lr) == (4, rate)


@pytest.mark.parametrize("keep", [0.1, 0.4, 1])
def test_the_server_restores_the_length_that_partial_sharing_takes_from_an_update(keep):
    update = np.sort(np.abs(np.random.default_rng(0).normal(size=100_000)))
    shortening = np.linalg.norm(update) / np.linalg.norm(update[-int(keep * update.size) :])
    plan = quick(THIRTEEN, {"name": "percentile", "keep": keep})
    assert plan.aggregation.server_learning_rate == pytest.approx(shortening, abs=0.05)


@pytest.mark.parametrize("rule", [{"name": "percentile", "keep": 0}, {"name": "svt", "clip": 0}])
def test_an_impossible_filter_is_refused_by_its_field(rule):
    with pytest.raises(ConfigurationError, match=r"privacy\.filters"):
        quick(THIRTEEN, rule)


def test_the_sparse_vector_technique_keeps_the_pretrained_network_and_its_statistics():
    plan = quick(THIRTEEN, {"name": "svt"})
    assert (plan.model.network.name, plan.training.optimizer.name) == ("MobileNetUNet", "Muon")
    changing = [plan.model.may_change(f"encoder.bn1.{each}") for each in ("weight", "bias", "running_var", "unit")]
    assert changing == [True, True, False, False]
    assert plan.training.update_rms > plan.privacy.filters[0].clip == 0.01


def test_the_users_clip_is_kept_and_does_not_change_the_steps_of_the_model():
    small, large = (quick(THIRTEEN, {"name": "svt", "keep": 0.4, "clip": clip}) for clip in (0.005, 0.5))
    assert (small.privacy.filters[0].clip, large.privacy.filters[0].clip) == (0.005, 0.5)
    assert large.training.update_rms == pytest.approx(100 * small.training.update_rms)
    assert small.aggregation.server_learning_rate == pytest.approx(100 * large.aggregation.server_learning_rate)


@pytest.mark.parametrize(("clip", "warnings"), [(0.01, 0), (1e-4, 1)])
def test_a_clip_too_small_for_the_server_to_make_up_for_gets_a_warning(clip, warnings):
    plan = quick(THIRTEEN, {"name": "svt", "clip": clip})
    assert sum("clip" in str(each) for each in segmentation_cautions(plan, hospitals(THIRTEEN))) == warnings


@pytest.mark.parametrize(
    ("aggregation", "network", "warnings"),
    [({"secure": True}, "MobileNetUNet", 0), ({"secure": True, "algorithm": "FedAvg"}, "DynUNet", 1)],
)
def test_a_secure_job_with_svt_keeps_the_pretrained_network_or_gets_a_warning(aggregation, network, warnings):
    sites = hospitals(THIRTEEN)
    parsed = given_fields(FederatedJobSpec.model_validate(job_spec(sites, aggregation=aggregation)))
    plan = quick(THIRTEEN, {"name": "svt"}, aggregation=parsed["aggregation"])
    assert (plan.aggregation.is_secure, plan.model.network.name) == (True, network)
    assert sum("FedAvgM" in str(each) for each in segmentation_cautions(plan, sites)) == warnings


def test_a_site_that_trains_alone_takes_steps_of_their_own_size_that_fall_like_those_of_the_server():
    alone = plan_without_federation(quick(THIRTEEN, {"name": "svt"})).training
    assert (alone.update_rms, alone.optimizer.schedule) == (None, "polynomial")
