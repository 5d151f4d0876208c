"""A plan says which sites will probably keep their scores, before anybody approves it."""

import json
from datetime import UTC, datetime

import pytest
from tests.unit.autoconfig import factories
from tests.unit.autoconfig.classification.factories import plan_for
from tests.unit.autoconfig.study_sizes import hospital
from tests.unit.operator.hub.factories import RUNNING, SITES, SimulatedJob, aggregator, spec
from tests.unit.operator.hub.simulated_hub import Hub, join, settle
from tests.unit.operator.made_up_statistics import statistics
from tests.unit.operator.site.policies import sharing

from fedward_operator.api.policy_status import SharedDataset
from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.conditions import find
from fedward_operator.hub.cache import Heartbeat
from fedward_operator.hub.statistics import shared_data
from fedward_operator.hub.withheld_scores import Outlook, shared_sizes
from fedward_operator.site.sharing import published
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.datasets.statistics import LabelStatistics

LARGE = hospital(900, benign=500, malignant=400)
SMALL = hospital(100, benign=70, malignant=30)


def warned(plan, site, min_cases=10):
    """Return what the plan's first site is expected to withhold."""
    name = plan.sites[0]
    outlook = Outlook(plan, shared_sizes({name: site}, {name: min_cases}))
    losses = []
    for split in ("validation", "test"):
        answer = outlook.answer(name, split)
        if answer.is_negative:
            losses.append(f"{split} scores")
        losses += [f"{split} scores of {region}" for region in answer.rare_regions]
    assert len(Outlook(plan, shared_sizes({name: site}, {name: min_cases})).warnings()) == len(losses)
    return losses


@pytest.mark.parametrize(
    ("site", "min_cases", "data", "expected"),
    [
        (SMALL, 10, {}, ["validation scores"]),
        (SMALL, 5, {"testFraction": 0.1}, ["test scores"]),
        (SMALL, 10, {"validationFraction": 0.4}, []),
        (SMALL, 0, {}, []),
        (LARGE, 10, {}, []),
        pytest.param(LARGE.model_copy(update={"patients": 90}), 10, {}, ["validation scores"], id="ten scans each"),
        pytest.param(hospital(100, benign=None), 10, {}, ["validation scores"], id="a withheld class"),
        pytest.param(hospital(100, benign=100), 10, {}, [], id="an absent class"),
    ],
)
def test_a_classifier_needs_enough_held_out_patients_of_each_class(site, min_cases, data, expected):
    assert warned(plan_for(site, LARGE, data=data), site, min_cases) == expected


def test_noisy_scores_and_an_external_site_need_fewer_patients():
    assert not warned(plan_for(SMALL, LARGE, evaluation={"noise": {"epsilon": 3}}), SMALL)
    first, _ = factories.named([SMALL, LARGE])
    external = plan_for(SMALL, LARGE, evaluation={"externalSites": [first]})
    assert [warned(external, SMALL, least) for least in (30, 31)] == [[], ["test scores"]]


@pytest.mark.parametrize(
    ("tumour", "is_rare"),
    [({"cases": 20}, True), ({"cases": 60}, False), ({}, True), ({"kept_dice": (1, 1, 1, 1)}, False)],
)
def test_a_rare_region_is_named(tumour, is_rare):
    labels = [LabelStatistics(name="liver", value=1, cases=100), LabelStatistics(name="tumour", value=2, **tumour)]
    site = factories.site(cases=100, labels=labels)
    plan = factories.plan_for(site, data={"smallestSizes": {"tumour": 1}})
    assert warned(plan, site) == ["validation scores of tumour"] * is_rare


async def test_a_jobs_status_names_the_site_whose_policy_will_withhold_scores():
    hub = Hub()
    shared = {"brats": SharedDataset(name="brats", statistics=statistics())}
    for site in SITES:
        join(hub, site, json.loads(published(sharing(min_cases=30 if site == "east" else 0), shared)))
    await settle(hub, spec())
    message = find(hub.api.status["conditions"], "ScoresExpected")["message"]
    assert [site for site in SITES if site in message] == ["east"]
    assert [row["site"] for row in hub.api.status["outlook"] if row["validation"] != "yes"] == ["east"]

    job = SimulatedJob()
    job.status = hub.api.status
    assert "outlook" in job.after(10, **RUNNING).status
    assert job.condition("ScoresExpected") == ("False", "SettingsDoubtful")
    job.after(10, **RUNNING | {"aggregator": aggregator(complete=True)})
    assert job.condition("Completed") == ("True", "Completed")
    assert "outlook" not in job.status
    assert find(job.status["conditions"], "ScoresExpected") is None


def test_a_misspelt_dataset_gets_the_offered_names_with_the_closest_first():
    offer = FederatedSiteStatus(datasets=("brain", "liver-ct"))
    shared = shared_data("liver", {"north": Heartbeat(datetime.now(UTC), offer, statistics="{}")})
    assert "(liver-ct, brain)" in shared.missing().message


def test_a_class_that_a_site_may_withhold_is_not_called_absent():
    north, south = hospital(43, benign=None, malignant=20), hospital(40, benign=20, normal=20)
    (difference,) = compare_sites({"north": north, "south": south})
    assert "malignant and normal" in difference.remedy
    assert "malignant and normal" not in difference.message
