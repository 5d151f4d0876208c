"""The manifests of a FederatedJob's objects."""

from dataclasses import replace

import pytest
from tests.unit.operator.hub.factories import UID, spec

from fedward_node.trainer.main import EXIT_REFUSED
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.hub import resources
from fedward_operator.hub.children import Owner
from fedward_operator.hub.resources import JOB_FAILED, MODEL_FAILED
from fedward_operator.hub.settings import HubSettings
from fedward_protocol.plan import Data, JobIdentity, Model, Network, Plan, Rounds

SETTINGS = HubSettings("north.example", "hub.example:443", "fedward/aggregator:1", "fedward/trainer:1")
OWNER = Owner("research", "glioma", UID)


def test_the_service_selects_only_the_jobs_aggregators():
    selector = resources.service(OWNER)["spec"]["selector"].items()
    labels = [
        resources.aggregator_job(OWNER, spec(), attempt, SETTINGS)["spec"]["template"]["metadata"]["labels"].items()
        for attempt in (1, 2)
    ]
    other = resources.aggregator_job(Owner("research", "glioma", "other uid"), spec(), 1, SETTINGS)

    assert all(selector <= each for each in labels)
    assert not selector <= other["spec"]["template"]["metadata"]["labels"].items()


@pytest.mark.parametrize("scrapers", [[], [{"namespaceSelector": {"matchLabels": {"team": "watch"}}}]])
def test_only_configured_peers_can_scrape_metrics(scrapers):
    settings = HubSettings("f", "d:1", "a", "t", scrapers=scrapers)
    rules = resources.network_policy(OWNER, settings)["spec"]["ingress"]

    assert [rule["from"] for rule in rules if rule["ports"][0]["port"] == 9090] == ([scrapers] if scrapers else [])
    assert all(rule["from"] for rule in rules), "a rule without peers allows all traffic"


def test_the_hubs_own_image_tests_isolation_before_a_researchers_image_runs():
    settings = replace(SETTINGS, verify_isolation=True)
    job = resources.aggregator_job(OWNER, spec(image="example.org/own:1"), 1, settings)["spec"]
    isolate, initialise = job["template"]["spec"]["initContainers"]

    assert (isolate["image"], isolate["args"], isolate["volumeMounts"]) == (SETTINGS.trainer_image, ["isolate"], [])
    assert initialise["image"] == "example.org/own:1"
    final = {"containerName": "isolate", "operator": "In", "values": [EXIT_REFUSED]}
    assert final in [rule.get("onExitCodes") for rule in job["podFailurePolicy"]["rules"]]


@pytest.mark.parametrize(
    ("network", "sites", "most", "storage"),
    [
        ("MobileNetUNet", 3, "20Gi", "2Gi"),
        ("DINOv2Probe", 3, "20Gi", "3Gi"),
        ("DINOv2Probe", 100, "20Gi", "20Gi"),
        ("MobileNetUNet", 3, "200Mi", "200Mi"),
        ("SegResNet", 3, "20Gi", "20Gi"),
        ("DynUNet", 3, "20Gi", "20Gi"),  # without its stages
    ],
)
def test_a_claim_is_smaller_only_if_the_plan_tells_the_models_size(network, sites, most, storage):
    plan = Plan(
        federation="north.example",
        job=JobIdentity(name="glioma", namespace="research", uid=UID),
        sites=tuple(f"site-{number:03}" for number in range(sites)),
        model=Model(network=Network(name=network)),
        data=Data(dataset="brats"),
        rounds=Rounds(count=10, quorum=1, deadline_s=1, grace_s=0),
    )
    claim = resources.claim(OWNER, replace(SETTINGS, storage=most), plan)
    assert claim["spec"]["resources"]["requests"] == {"storage": storage}


def test_an_aggregators_pod_has_the_attempt_the_plan_and_the_volume():
    pod = resources.aggregator_job(OWNER, spec(), 7, SETTINGS)["spec"]["template"]["spec"]
    (initialise,), (aggregator,) = pod["initContainers"], pod["containers"]

    assert aggregator["image"] == "fedward/aggregator:1"
    assert aggregator["args"][aggregator["args"].index("--attempt") + 1] == "7"
    assert initialise["image"] == "fedward/trainer:1"
    volumes = {volume["name"]: volume for volume in pod["volumes"]}
    assert volumes["plan"]["configMap"] == {"name": "glioma-plan"}
    assert volumes["state"]["persistentVolumeClaim"] == {"claimName": "glioma-aggregator"}
    assert volumes["tls"]["secret"]["secretName"] == "glioma-aggregator-tls"
    for container in (initialise, aggregator):
        assert {mount["name"] for mount in container["volumeMounts"]} <= set(volumes)
    # The first container runs a researcher's code: it sees no update, no key, and nothing that the other one writes to.
    theirs, ours = ({mount["name"]: mount for mount in each["volumeMounts"]} for each in (initialise, aggregator))
    assert theirs.keys() & ours.keys() == {"plan", "initial"}
    assert not {"state", "tls"} & theirs.keys()
    assert ours["initial"]["readOnly"]


CLAIM = {"persistentVolumeClaim": {"claimName": "pretrained", "path": "swin/a$(b).safetensors"}, "sha256": "e" * 64}


@pytest.mark.parametrize(
    ("initial", "claim", "source"),
    [
        ({"job": "earlier"}, "earlier-aggregator", "/source/models"),
        (CLAIM, "pretrained", "/source/swin/a$$(b).safetensors"),
    ],
)
def test_a_program_gets_a_copy_of_its_initial_weights_but_not_their_volume(initial, claim, source):
    model = {"network": {}, "initial": initial}
    pod = resources.aggregator_job(OWNER, spec(model=model), 1, SETTINGS)["spec"]["template"]["spec"]
    copy, initialise = pod["initContainers"]
    volumes = {volume["name"]: volume for volume in pod["volumes"]}

    assert volumes["source"]["persistentVolumeClaim"] == {"claimName": claim, "readOnly": True}
    assert (copy["image"], copy["args"][copy["args"].index("--source") + 1]) == ("fedward/aggregator:1", source)
    copied, given = copy["args"][copy["args"].index("--out") + 1], initialise["args"]
    assert given[given.index("--weights") + 1] == copied
    assert {mount["name"] for mount in initialise["volumeMounts"]} == {"plan", "initial", "scratch", "weights"}


def test_a_disrupted_aggregator_is_restarted_but_not_one_whose_job_failed():
    job = resources.aggregator_job(OWNER, spec(backoffLimit=6), 1, SETTINGS)["spec"]
    final, refused, disrupted = job["podFailurePolicy"]["rules"]

    assert job["backoffLimit"] == 6
    assert job["template"]["spec"]["restartPolicy"] == "Never"
    assert (final["action"], final["onExitCodes"]["containerName"]) == ("FailJob", "aggregator")
    assert (final["onExitCodes"]["operator"], final["onExitCodes"]["values"]) == ("In", [JOB_FAILED])
    assert (refused["onExitCodes"]["containerName"], refused["onExitCodes"]["values"]) == ("initialise", [MODEL_FAILED])
    assert disrupted == {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}


@pytest.mark.parametrize(("given", "waits"), [({}, True), ({"waitForRepair": False}, False)])
def test_an_aggregator_waits_for_repairs_unless_its_job_declines(given, waits):
    job = resources.aggregator_job(OWNER, spec(**given), 1, SETTINGS)
    assert ("--wait-for-repair" in job["spec"]["template"]["spec"]["containers"][0]["args"]) == waits


def test_a_jobs_pod_template_has_no_effect_at_the_hub():
    asked = {"nodeSelector": {"a": "b"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "urgent"}
    plain, demanding = (
        resources.aggregator_job(OWNER, each, 1, SETTINGS) for each in (spec(), spec(podTemplate=asked))
    )
    assert demanding == plain


def test_a_site_job_is_in_the_sites_namespace_and_satisfies_the_schema():
    wanted = spec(resources={"gpu": {"count": 2}}, podTemplate={"nodeSelector": {"disk": "fast"}}, backoffLimit=1)
    manifest = resources.site_job(OWNER, wanted, "north", ("{}", "d" * 64), SETTINGS, attempt=2, suspend=False)
    checked = SiteJobSpec.model_validate(manifest["spec"])

    assert manifest["metadata"]["namespace"] == "fedward-site-north"
    assert "ownerReferences" not in manifest["metadata"], "an owner in another namespace would have it collected"
    assert (checked.resources.gpu.count, checked.backoff_limit) == (2, 1)
    assert checked.pod_template.node_selector == {"disk": "fast"}
    assert (checked.plan, checked.plan_digest, checked.image) == ("{}", "d" * 64, None)


@pytest.mark.parametrize(("offered", "gpus"), [(0, 1), (2, 2), (8, 4)])
def test_a_site_gets_as_many_gpus_as_it_offers_within_the_jobs_range(offered, gpus):
    model = {"script": {"configMap": "code", "processes": 4}}
    wanted = spec(model=model, resources={"gpu": {"upTo": 4}})
    assert resources.gpus_at(wanted, FederatedSiteStatus(gpus=offered)) == gpus


@pytest.mark.parametrize("model", [{"network": {"name": "UNet"}}, {"bundle": {"configMap": "bundle"}}])
@pytest.mark.parametrize(
    ("gpu", "offered", "gpus"),
    [({"count": 4}, 4, 1), ({"count": 2, "upTo": 4}, 4, 1), ({"count": 0, "upTo": 4}, 4, 1), ({"count": 0}, 4, 0)],
)
def test_a_job_without_a_script_requests_at_most_one_gpu(model, gpu, offered, gpus):
    wanted = spec(model=model, resources={"gpu": gpu})
    count = resources.gpus_at(wanted, FederatedSiteStatus(gpus=offered))

    part = resources.site_job(OWNER, wanted, "north", ("{}", "d" * 64), SETTINGS, attempt=1, suspend=False, gpus=count)

    assert part["spec"]["resources"]["gpu"] == {"count": gpus}


def test_only_a_deadline_that_the_user_has_set_ends_a_test_that_advances():
    def arguments(**rounds):
        job = resources.aggregator_job(OWNER, spec(rounds={"count": 1, **rounds}), 1, SETTINGS)
        return job["spec"]["template"]["spec"]["containers"][0]["args"]

    assert arguments(deadline="30m") == [*arguments(), "--firm-deadline"]
