"""The pages for a hospital's administrator, with their own commands and YAML, from joining to leaving."""

import json
import re

import pytest
import yaml
from hack.federation import gateway
from hack.federation.commands import fedward
from hack.federation.operators import GROUP, end_pod, install_crds, jobs, make, make_volume, names, site_jobs, the_pod
from hack.kube.waiting import wait_until
from tests.cluster.hospital import FIRST_JOB, NAMESPACE, new_hospital, write_cohort
from tests.cluster.inspections import end_inspection
from tests.cluster.invitations import Invitation
from tests.cluster.network_policies import allow_dns, policies
from tests.tutorials import commands, text, yaml_blocks
from tests.unit.operator.made_up_statistics import statistics

from fedward_node.gateway.audit_log.audit import verify
from fedward_node.gateway.integrity.continuity import VOLUMES_LOST
from fedward_node.gateway.integrity.guarded_log import GuardedLog, Paths
from fedward_operator import naming
from fedward_protocol.datasets.inspection import Inspection, Report, unpack_statistics
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.site_events import LOG_BEGUN

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]

SITE = "how-to/hospital-admin.md"
OPERATING = "how-to/operate-a-site.md"
PLATFORM = "how-to/gpus.md"


def prepare(hospital, *options):
    """Receive an invitation, provide the scans and write the policy; return the invitation."""
    invitation = Invitation(hospital.federation, "north", *options)
    hospital.prepare(invitation.done.stdout)
    return invitation


@pytest.fixture(scope="module")
def hub_with_crds(hub):
    install_crds(hub)
    return hub


@pytest.fixture(scope="module")
def north(hub_with_crds, tmp_path_factory):
    """A hospital that has joined, and whose dataset is inspected. The test of leaving ends it, and so comes last."""
    with new_hospital(hub_with_crds, tmp_path_factory.mktemp("north")) as hospital:
        site = prepare(hospital, "--approval", "manual").site
        template, _ = commands(SITE, "Preview and test the chart")
        (doctor,) = commands(FIRST_JOB, "6. Check the site")
        assert "kind: SitePolicy" in hospital.run(template)
        hospital.run(*commands(FIRST_JOB, "5. Install the site"))
        hospital.start_operator()

        hospital.wait_for("Connected", reason="ApprovalPending")
        assert "ApprovalPending" in hospital.run(doctor, code=1)
        (key,) = re.findall(r"SHA256:\w{64}\b", hospital.run(*commands(SITE, "Confirm your key")))
        assert key in fedward(hub_with_crds, "approve", "site", site, stdin="y\n").stdout
        hospital.wait_for("Connected", status="True")
        hospital.start_gateway()

        report = Report(Inspection(cases=115, labelled=115, complete=115), {}, statistics(labels=512, digits=20))
        end_inspection(hospital.federation, NAMESPACE, report)
        hospital.wait_for("DatasetsValid", status="True")
        yield hospital


@pytest.fixture
def liver(north):
    """The job "liver", which waits for the hospital's approval."""
    federation = north.federation
    collection = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs"
    job = federation.job("liver", [federation.site_name("north")], data={"dataset": "liver-ct"})
    volume = f"-{len(names(federation.hub, '/api/v1/persistentvolumes'))}"
    make_volume(federation.hub, federation.namespace, "liver-aggregator", volume)
    make_volume(north.plane, NAMESPACE, naming.state(naming.site_job("liver", federation.namespace)), volume)
    make(federation.hub, collection, job)
    federation.wait_for_site("liver", reason="ApprovalPending")
    yield federation
    federation.hub.request("DELETE", collection)
    wait_until("no job is left", lambda: not names(federation.hub, collection) + site_jobs(north.plane, NAMESPACE))
    claims = f"/api/v1/namespaces/{federation.namespace}/persistentvolumeclaims"
    wait_until("nor its claim", lambda: not names(federation.hub, claims))


def train(federation):
    federation.approve("liver", NAMESPACE)
    federation.wait_for_site("liver", state="Training")


# This comes before the tests of `north`, whose hub's operator would also answer this site's request.
def test_a_site_joins_with_its_token_in_a_secret_instead_of_the_values(hub_with_crds, tmp_path):
    with new_hospital(hub_with_crds, tmp_path) as hospital:
        invitation = prepare(hospital)
        (tmp_path / "token").write_text(f"{invitation.token}\n")
        (replacement,) = map(yaml.safe_load, yaml_blocks(PLATFORM, "Install with Argo CD or Flux"))
        (tmp_path / "north.yaml").write_text(yaml.safe_dump(invitation.values | replacement))
        template, _ = commands(SITE, "Preview and test the chart")
        (install,) = commands(FIRST_JOB, "5. Install the site")

        hospital.run(*commands(PLATFORM, "Install with Argo CD or Flux"), install)

        assert invitation.token not in hospital.run(template)
        hospital.start_operator()
        hospital.federation.wait_for_connection(invitation.site)


def test_both_checks_pass(north):
    _, test = commands(SITE, "Preview and test the chart")
    (doctor,) = commands(FIRST_JOB, "6. Check the site")

    assert "Succeeded" in north.run_with_pod(test, "check", "fedward_operator")
    printed = north.run(doctor)
    assert ("no problems found" in printed, "not checked" in printed) == (True, False), printed
    assert re.search("rules for liver-ct at .*: approval: manual, exactResults: true, minCases: 5", printed)


def test_a_gateway_that_gets_empty_volumes_names_that_cause(north, tmp_path):
    def published():
        gateway.mount_keys(north.plane, NAMESPACE, tmp_path)
        return (tmp_path / "operator" / LOG_BEGUN).exists()

    wait_until("the operator has noted the audit log", published)
    (tmp_path / "audit").mkdir()
    log = GuardedLog(Paths(*(tmp_path / each for each in ("state", "audit", "tls", "operator/operator.pub"))), print)
    log.refresh()

    assert log.obstacle == VOLUMES_LOST


def test_the_hospital_sees_the_statistics_that_the_hub_receives(north):
    shared, describe = commands(SITE, "Share statistics")
    site = north.federation.site_name("north")
    lease = f"/apis/coordination.k8s.io/v1/namespaces/fedward-site-{site}/leases/fedward-site"

    def received():
        annotations = north.federation.hub.request("GET", lease)["metadata"]["annotations"]
        return json.loads(annotations.get("fedward.io/statistics", "{}")).get("liver-ct", {}).get("statistics")

    shown = Statistics.model_validate(json.loads(north.run(shared))["statistics"])
    assert shown == unpack_statistics(wait_until("the hub has them", received))
    assert re.search(r"Type: +DatasetsValid", north.run(describe))


@pytest.fixture
def restored_values(north):
    """Take back what a test has added to the values, also if it fails, because the later tests share the hospital."""
    before = (north.folder / "data.yaml").read_text()
    yield
    (north.folder / "data.yaml").write_text(before)
    north.run(*commands(SITE, "Change the policy"))
    assert "schedule" not in north.policy()["spec"]


def test_every_addition_to_the_values_takes_effect(north, restored_values):
    rows = re.findall(r"^\|.*\| `(.*)` \|$", text(SITE, "Add rules to the policy"), re.MULTILINE)
    (ending,) = map(yaml.safe_load, yaml_blocks("how-to/approving.md", "End a study (data retention)"))
    rows.append(f"retentionDays: {ending['spec']['retentionDays']}")
    rows += yaml_blocks(SITE, "Train only at night")
    firewall = yaml_blocks(SITE, "Firewall: which ports to open")
    values = north.add_values(*(f"policy: {{{row}}}" for row in rows), *firewall)

    north.run(*commands(SITE, "Change the policy"))

    live = north.policy()["spec"]
    assert {"schedule", "bandwidth", "export", "retentionDays"} < values["policy"].keys()
    assert {name: live[name] for name in ("concurrency", "keepCaseScores")} == {
        "concurrency": 2,
        "keepCaseScores": True,
    }
    assert values["policy"].keys() <= live.keys()
    wait_until(
        "it is recorded", lambda: live["retentionDays"] in [each["days"] for each in north.recorded("retention")]
    )
    rules = north.plane.request("GET", f"{policies(NAMESPACE)}/fedward-site-operator")["spec"]["egress"]
    allowed = {peer["ipBlock"]["cidr"] for rule in rules for peer in rule.get("to", ()) if "ipBlock" in peer}
    assert allowed == {cidr for peer in values["networkPolicy"].values() for cidr in peer["cidrs"]}


def test_a_job_is_reviewed_approved_and_declined_and_the_exported_log_shows_it(north, liver):
    waiting, decline = commands("how-to/approving.md", "Review, approve and decline jobs")
    assert "liver" in north.run(waiting)
    north.run(*commands(FIRST_JOB, "7. Review the job"))
    assert "liver-ct" in (north.folder / "liver.html").read_text()
    assert not jobs(north.plane, NAMESPACE)

    north.run(*commands(FIRST_JOB, "8. Approve the job"))
    liver.wait_for_site("liver", state="Training")
    north.run(decline)
    assert liver.wait_for_site("liver", reason="Declined")["message"].endswith(": no ethics vote yet")
    wait_until("no trainer", lambda: not jobs(north.plane, NAMESPACE))
    assert re.search(r"liver.* Refused .*no ethics vote yet", north.run(*commands(OPERATING, "List the jobs")))
    assert "Declined" in north.run(f"fedward doctor -n {NAMESPACE} || true")

    wait_until("the decision is recorded", lambda: north.recorded("withdrawn"))
    write_cohort(north.plane, NAMESPACE, north.mounts / "state", "liver-ct", "P0017")
    assert "research/earlier" in north.run(*commands(OPERATING, "Export the audit log"))
    assert verify(north.folder / "audit").is_intact
    assert "no ethics vote yet" in (north.folder / "audit/events.csv").read_text()
    for name in re.findall(r"^\| `(\w+\.(?:html|csv))`", text(OPERATING, "Export the audit log"), re.MULTILINE):
        assert (north.folder / "audit" / name).is_file()


def test_a_policy_that_opens_trainers_is_found_and_each_remedy_lets_them_run(north, liver):
    (doctor,) = commands(PLATFORM, "Keep trainers isolated")
    (exclusion,) = map(yaml.safe_load, yaml_blocks(PLATFORM, "Exclude Fedward's pods from the policy"))
    (acceptance,) = yaml_blocks(PLATFORM, "Accept the policy")
    other = f"{policies(NAMESPACE)}/allow-dns"
    train(liver)

    def wait_until_stopped():
        liver.wait_for_site("liver", state="Waiting", reason="NetworkPolicyOpen")
        wait_until("no trainer", lambda: not jobs(north.plane, NAMESPACE))

    def wait_until_resumed():
        north.start_operator()
        liver.wait_for_site("liver", state="Training")

    allow_dns(liver, NAMESPACE, podSelector={"matchLabels": {"dns": "yes"}})
    trainer = the_pod(north.plane, NAMESPACE, "trainer")["metadata"]["name"]
    north.kubectl(["label", "pod", trainer, "-n", NAMESPACE, "dns=yes"])
    wait_until_stopped()
    north.run(*commands(PLATFORM, "Exclude Fedward's pods from the policy"))
    wait_until_resumed()

    north.plane.patch(other, {"spec": {"podSelector": {"matchLabels": None}}})
    wait_until_stopped()
    (reference,) = set(re.findall(r"allow-dns@\w+", north.run(doctor, code=1)))
    north.plane.patch(other, exclusion)
    wait_until_resumed()

    north.plane.patch(other, {"spec": {"podSelector": {"matchExpressions": None}}})
    wait_until_stopped()
    north.add_values(re.sub(r"allow-dns@\w+", reference, acceptance))
    north.run(*commands(PLATFORM, "Accept the policy"))
    wait_until_resumed()
    north.wait_for("Isolated", reason="NetworkPolicyAccepted")
    assert "NetworkPolicyAccepted" in north.run(doctor)
    north.plane.request("DELETE", other)


def test_a_completed_jobs_model_is_sent_again(north, liver):
    train(liver)
    end_pod(north.plane, the_pod(north.plane, NAMESPACE, "trainer"), 0)
    collection = f"{GROUP}/namespaces/{liver.namespace}/federatedjobs"
    liver.wait_for_aggregator("liver")
    liver.hub.patch(f"{collection}/liver/status", {"status": {"model": {"round": 3, "sha256": "e" * 64}}})
    end_pod(liver.hub, the_pod(liver.hub, liver.namespace, "aggregator"), 0)
    liver.wait_for("liver", "Completed", "True")
    (resend,) = commands(OPERATING, "If a model is missing")

    north.run(resend.replace("north", liver.site_name("north")).replace("research", liver.namespace), at=liver.hub)

    (again,) = set(names(liver.hub, collection)) - {"liver"}
    liver.wait_for_site(again, reason="ApprovalPending")
    stored = liver.hub.request("GET", f"/api/v1/namespaces/{liver.namespace}/configmaps/{again}-plan")
    plan = json.loads(stored["data"]["plan.json"])
    assert (plan["model"]["initial"], plan["rounds"]["count"]) == ("e" * 64, 0)


@pytest.mark.torch
def test_a_kept_model_is_fetched_from_the_gateway_and_predicts(north):
    from safetensors.torch import save
    from tests.unit.cli import trained_models
    from tests.unit.cli.models.stored_models import keep, liver_plan

    from fedward_imaging.segmentation.networks import build_network

    weights = save(build_network(liver_plan()).state_dict())
    keep(north.mounts / "state", liver_plan(), weights=weights)
    image, _ = trained_models.draw()
    trained_models.save(north.folder / "new-scans/new.nii.gz", image, trained_models.AFFINE)
    listing, *use = commands(OPERATING, "Use a model at the hospital")

    assert "liver" in north.run(listing)
    north.run(*use)

    assert (north.folder / "liver/model.safetensors").read_bytes() == weights
    assert trained_models.voxels(north.folder / "results/new.nii.gz").shape == image.shape


@pytest.mark.torch
def test_both_checks_of_the_gpu_name_the_same_problem_where_there_is_none(north, monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "-1")
    at_hospital, here = commands(PLATFORM, "Check that the GPU works")

    problem = json.loads(north.run(here, code=1).splitlines()[-1])["problem"]

    assert problem in north.run_with_pod(at_hospital, "gpu-check", "fedward_node.trainer", code=1)


def test_nothing_is_left_after_leaving(north, liver):
    uninstall, delete = commands(SITE, "Leave the federation")
    train(liver)

    north.run(uninstall)
    north.stop_operator()
    assert "fedward-gateway-audit" in names(north.plane, f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims")
    north.run(delete)

    assert NAMESPACE not in names(north.plane, "/api/v1/namespaces")
