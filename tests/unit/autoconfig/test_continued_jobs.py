"""What the plan of a job that starts from an earlier model records, warns of and refuses."""

import pytest
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.autoconfig.earlier_models import PICTURES, TARGETS, planned, trained
from tests.unit.autoconfig.factories import job_spec, site

from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.cautions import cautions
from fedward_operator.hub.planning import UnresolvableError, configured
from fedward_protocol.plan import Plan

SVT = {"filters": [{"name": "svt"}]}
PRIVATE = {"differentialPrivacy": {"targetEpsilon": 8}}


@pytest.mark.parametrize(("rounds", "sites"), [(0, ("south",)), (5, ("north", "south"))])
def test_a_model_remembers_the_sites_that_trained_its_ancestors(rounds, sites):
    first = trained(site()).plan.model_copy(update={"sites": ("south",)})
    second, _ = planned(site(), EarlierModel(first), rounds={"count": rounds})
    stored = second.model_copy(update={"ancestors": first.lineage}).canonical()
    assert EarlierModel(Plan.parse(stored)).training_sites == sites


@pytest.mark.parametrize("first", [site(), PICTURES])
def test_a_new_label_is_learnt_with_the_optimiser_of_a_new_model(first):
    cyst = first.labels[0].model_copy(update={"name": "cyst", "value": 9})
    grown = first.model_copy(update={"labels": (*first.labels, cyst)})
    earlier = trained(first)
    assert planned(grown, earlier)[0].training.optimizer == planned(grown)[0].training.optimizer
    assert planned(first, earlier)[0].training.optimizer.lr < earlier.plan.training.optimizer.lr


@pytest.mark.parametrize(("data", "warnings"), [({}, 1), ({"modalities": ["t1n"]}, 0)])
def test_a_new_sequence_is_named_unless_the_job_chooses_its_channels(data, warnings):
    earlier, grown = trained(site(channels=("t1n",))), site(channels=("t1n", "adc"))
    plan, _ = planned(grown, earlier, data=data)
    assert (
        sum("adc" in str(each) for each in cautions(job_spec([grown], data=data), plan, earlier, [grown])) == warnings
    )


@pytest.mark.parametrize(("then", "now"), [({}, PRIVATE), (PRIVATE, {})])
def test_a_linear_head_cannot_change_between_the_exact_and_the_private_fit(then, now):
    earlier = trained(hospital(), data=TARGETS, training=then)
    with pytest.raises(UnresolvableError, match=r"spec\.model\.initial: .* differential privacy"):
        planned(hospital(), earlier, training=now)


def test_an_external_site_that_lacks_a_sequence_needs_channel_dropout():
    def configure(**training):
        statistics = {"north": site(channels=("t1n", "t2f")), "east": site(channels=("t1n",))}
        spec = job_spec([statistics["north"]], training=training, evaluation={"externalSites": ["east"]})
        spec["sites"] = {"names": list(statistics)}
        job = FederatedJob(api_version="fedward.io/v1alpha1", kind="FederatedJob", metadata={"name": "a"}, spec=spec)
        return configured(job, statistics, has_gpu=False)[0]

    with pytest.raises(UnresolvableError, match=r"east has no channel t2f.*channelDropout"):
        configure()
    assert configure(channelDropout=0.15).spec.data.modalities == ("t1n", "t2f")


@pytest.mark.parametrize("new_labels", [(), ("cyst",)])
@pytest.mark.parametrize(("before", "warned"), [({"privacy": SVT}, 0), ({}, 1)])
def test_a_continued_job_gets_the_settings_for_svt_but_keeps_its_network(before, warned, new_labels):
    earlier = trained(PICTURES, **before)
    data = site((300, 200), channels=("image",), labels=("liver", "tumour", *new_labels))

    plan, warnings = planned(data, earlier, privacy=SVT)

    def settings(plan):
        training = {"update_rms": True, "weight_cap": True, "local_steps": True, "optimizer": {"name", "schedule"}}
        sections = {"privacy": True, "aggregation": True, "rounds": {"count"}, "model": {"trainable"}}
        return plan.model_dump(include=sections | {"training": training})

    assert plan.training.update_rms
    assert settings(plan) == settings(planned(data, privacy=SVT)[0])
    assert plan.model.network.args.get("logit_scale") == earlier.plan.model.network.args.get("logit_scale")
    assert ["logit_scale" in each for each in warnings if "svt" in each] == [True] * warned


@pytest.mark.parametrize(
    ("data", "given", "cause"),
    [
        (site(), {}, "DynUNet"),
        (PICTURES, {"privacy": {"filters": [{"name": "svt"}, {"name": "normClip", "maxNorm": 1}]}}, "only filter"),
        (PICTURES, {"aggregation": {"algorithm": "FedAvg"}}, "FedAvgM"),
        (PICTURES, {"rounds": {"count": 0}}, None),
    ],
)
def test_a_continued_job_that_trains_without_the_settings_for_svt_gets_a_warning(data, given, cause):
    earlier = trained(data)
    plan, warnings = planned(data, earlier, **{"privacy": SVT} | given)
    assert plan.training.update_rms is None
    assert [cause in each for each in warnings if "svt" in each] == [True] * bool(cause)
