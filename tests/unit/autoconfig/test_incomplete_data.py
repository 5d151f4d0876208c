"""The plans for sites that lack a channel, and for data that have gained a label."""

import pytest
from tests.unit.autoconfig.factories import channel, job_spec, named, plan_for, site

from fedward_autoconfig import ConfigurationError, configure
from fedward_autoconfig.inheritance import inherit
from fedward_autoconfig.segmentation.rules import segmentation_cautions
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_protocol.datasets.statistics import LabelStatistics

COMPLETE = site(channels=("t1n", "t2f", "t1c"))
LACKING = site(channels=("t1n", "t2f"), cases=80)
PARTLY = site(channels=("t1n", "t2f", "t1c"), incomplete_channels=("t2f",))


def reasons(*sites, **given):
    made = configure(named(sites), job_spec(sites, **given), effort="quick")
    return {each.field: each.reason for each in made.choices}


def test_the_plan_says_which_site_lacks_what():
    reason = reasons(COMPLETE, LACKING, PARTLY)["training.channelDropout"]

    assert "south has no t1c" in reason
    assert "some patients of west have no t2f" in reason
    assert "north" not in reason


def test_complete_data_lose_channels_only_on_request():
    assert b"channelDropout" not in plan_for(COMPLETE, COMPLETE).canonical()
    assert plan_for(COMPLETE, training={"channelDropout": 0.2}).training.channel_dropout == 0.2


def test_a_window_comes_from_the_sites_that_have_the_channel():
    both = site(channels=("pet", channel("ct", mean=60)))

    assert plan_for(both, site(channels=("pet",))).training.normalization == plan_for(both).training.normalization


@pytest.mark.parametrize(
    ("sites", "given"),
    [
        ((COMPLETE, site(channels=("t1n", "t2f", "t1post"))), {}),
        ((COMPLETE, site(channels=("t1n", "t2f", "t1post"))), {"training": {"channelDropout": 0.2}}),
        ((COMPLETE, site(channels=("t1n", "t1post"))), {"data": {"modalities": ["t1n", "t1c"]}}),
        ((site(channels=("image", "image_1", "image_2")), site(channels=("image", "image_1"))), {}),
        ((COMPLETE, LACKING), {"training": {"channelDropout": 0}}),
    ],
)
def test_a_channel_that_may_be_misnamed_or_cannot_be_spared_is_refused(sites, given):
    with pytest.raises(ConfigurationError, match="has no"):
        reasons(*sites, **given)


def continued(earlier, *sites, **given):
    spec = inherit(job_spec(sites, **given), EarlierModel(earlier), sites).spec
    del spec["sites"]
    plan = plan_for(*sites, **spec)
    plan = plan.model_copy(update={"model": plan.model.model_copy(update={"initial": "0" * 64})})
    return plan, " ".join(map(str, segmentation_cautions(plan, sites)))


def test_a_model_keeps_its_channels_at_a_site_that_lacks_one():
    earlier = plan_for(COMPLETE, LACKING)

    plan, _ = continued(earlier, LACKING)

    assert plan.data.modalities == earlier.data.modalities
    assert plan.training.channel_dropout == earlier.training.channel_dropout


def test_a_new_label_is_learnt_beside_the_earlier_regions():
    earlier = plan_for(site(), data={"regions": {"organ": ["liver", "tumour"]}})
    undrawn = LabelStatistics(name="cyst", value=3, drawn=False)

    plan, warnings = continued(earlier, *(site(labels=("liver", "tumour", cyst)) for cyst in ("cyst", undrawn)))

    assert plan.data.regions == {"organ": ("liver", "tumour"), "cyst": ("cyst",)}
    assert {each.region: each.value for each in plan.data.label_values}["cyst"] == 3
    assert plan.training.initial_outputs == ("background", "organ")
    assert "also learns cyst" in warnings


def test_a_new_label_that_another_site_does_not_declare_gets_a_warning():
    plan, warnings = continued(plan_for(site()), site(labels=("liver", "tumour", "cyst")), site())

    assert set(plan.data.regions) == {"liver", "tumour"}
    assert "does not learn: cyst" in warnings


def test_a_job_that_only_scores_gains_no_region():
    sites = [site(labels=("liver", "tumour", "cyst"))]

    spec = inherit(job_spec(sites, rounds={"count": 0}), EarlierModel(plan_for(site())), sites).spec

    assert set(spec["data"]["regions"]) == {"liver", "tumour"}


def test_a_model_of_brats_learns_a_new_label_beside_its_three_regions():
    labels = ("core", "oedema", "enhancing")
    before, after = (site(format="brats2023", labels=each) for each in (labels, (*labels, "cavity")))
    earlier = plan_for(before)

    plan, _ = continued(earlier, after)

    regions = {name: set(each) for name, each in plan.data.regions.items()}
    assert regions == {"wt": set(labels), "tc": {"core", "enhancing"}, "et": {"enhancing"}, "cavity": {"cavity"}}
    assert [each for each in plan.data.label_values if each.region != "cavity"] == list(earlier.data.label_values)
    assert plan.training.initial_outputs == earlier.output_names
    assert continued(earlier, before)[0].data.regions is None
    assert "does not learn: cavity" in continued(earlier, before, after)[1]
