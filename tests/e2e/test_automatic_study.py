"""The manual's job under the default policy, from `helm install` to the report, on two clusters of containers."""

from __future__ import annotations

import hashlib
import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest
from hack.federation.installation import HUB_PORT, RESEARCH, ended, pods, policy, scrape, volume, wait_for_no_objects
from hack.federation.prometheus import Prometheus
from hack.kube.waiting import PATIENCE_S, wait_until
from mlflow import MlflowClient
from tests.documented import documented_command, documented_job, documented_policy
from tests.e2e import liver_scans
from tests.monitoring.prometheus import queries
from tests.tutorials import commands

pytestmark = pytest.mark.e2e

JOB = documented_job()["metadata"]["name"]
DATASET = documented_job()["spec"]["data"]["dataset"]
PATIENTS = {"north": 30, "south": 25, "west": 25}
ROUNDS = 6
UPDATE_NBYTES = 560_000


@pytest.fixture(scope="module")
def prometheus(federation):
    """Prometheus for the hub's cluster, which contains one hospital."""
    return Prometheus(federation.hub)


@pytest.fixture(scope="module")
def hospitals(federation):
    """West under the shortest policy, and the others under the manual's, until the module's end."""
    documented = documented_policy()
    (dataset,) = documented["datasets"]
    dataset["until"] = f"{datetime.now(UTC).year + 1}-12-31"  # the manual asks for the reader's own date
    claim = dataset["volume"]["persistentVolumeClaim"]["claimName"]
    shortest = {
        "datasets": [{name: dataset[name] for name in ("name", "volume", "share")}],
        "privacy": {"exactResults": True},
    }

    def offer(site):
        first = 100 * list(PATIENTS).index(site.name)
        seeds = range(first, first + PATIENTS[site.name])
        liver_scans.write_nifti(new_volume(site, claim), seeds)
        # All hospitals share this machine, so none can reserve three cores.
        chosen = shortest if site.name == "west" else documented
        federation.replace_policy(site.name, chosen | {"limits": policy(site)["limits"]})

    def withdraw(site):
        federation.replace_policy(site.name, policy(site))
        site.cluster.kubectl("delete", "pvc", claim, "-n", site.namespace)  # the next file's test uses this name too

    with ThreadPoolExecutor() as pool:
        list(pool.map(offer, federation.sites.values()))
        yield federation.sites.values()
        # Unless its own test has been selected, the job is still there, and its finished pods hold the claims.
        federation.hub.kubectl("delete", "fjob", JOB, "-n", RESEARCH, "--ignore-not-found")
        list(pool.map(withdraw, federation.sites.values()))


def new_volume(site, name):
    """Create a claim, and return the folder of its volume."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}
    site.cluster.kubectl("apply", "-n", site.namespace, "-f", "-", manifest=claim)
    site.cluster.kubectl("wait", "pvc", name, "-n", site.namespace, "--for=jsonpath={.status.phase}=Bound")
    return volume(site.cluster, site.namespace, name)


def shortened_job(**more):
    """Return the manual's job for this federation's hospitals, with a short training on CPUs."""
    job = documented_job()
    spec = job["spec"]
    del spec["resources"]["gpu"]
    assert len(spec["sites"]["names"]) == len(PATIENTS)
    spec["sites"]["names"] = list(PATIENTS)
    spec |= {"rounds": {"count": ROUNDS}, "training": {"localSteps": 8}, **more}
    return job


def approve(federation, site):
    reasons = "jsonpath={.items[*].status.conditions[*].reason}"
    read = partial(site.cluster.kubectl, "get", "sjob", "-n", site.namespace, "-o", reasons)
    wait_until(f"{site.name} is asked", read, 3 * PATIENCE_S, lambda seen: "ApprovalPending" in seen)
    arguments = documented_command("approve")
    arguments[arguments.index("-n") + 1] = site.namespace
    if site.name == "west":
        arguments.remove("--study")  # its policy gives the study no last day, so it approves each job
    federation.fedward(site.cluster, *arguments, "--yes")


@pytest.fixture(scope="module")
def trained(federation, hospitals, prometheus, mlflow):
    """The job after its end; its MLflow server was down during the first rounds."""
    counted_cases = f"jsonpath={{.items[*].status.cases.{DATASET}}}"
    wait_until(
        "all are connected, and their cases are counted",
        lambda: federation.hub.kubectl("get", "fsite", "-o", counted_cases).split(),
        is_it=lambda counts: len(counts) == 3,
    )
    user, _, password = mlflow.password.partition(":")
    credentials = {"MLFLOW_TRACKING_USERNAME": user, "MLFLOW_TRACKING_PASSWORD": password}
    secret = {"metadata": {"name": "ada"}, "stringData": credentials}
    federation.hub.plane.request("POST", f"/api/v1/namespaces/{RESEARCH}/secrets", secret)
    prometheus.start()
    started = time.monotonic()
    job = shortened_job(tracking={"mlflow": {"uri": mlflow.address, "secretName": "ada"}})
    federation.hub.kubectl("apply", "-f", "-", manifest=job)
    for site in hospitals:
        approve(federation, site)
    federation.wait_for_round(JOB, 1)
    federation.seconds["kubectl apply to first round open"] = time.monotonic() - started
    opened = time.monotonic()
    federation.wait_for_round(JOB, 4)
    mlflow.open()
    federation.wait_for_round(JOB, 5)
    prometheus.moment = time.time()
    status = federation.wait_for_end(JOB)
    federation.seconds["a round on the cluster"] = (time.monotonic() - opened) / ROUNDS
    assert ended(status) == "Completed", (status, federation.hub.kubectl("get", "fjob,sjob,pods", "-A", "-o", "wide"))
    return federation, status


def test_every_hospital_is_connected_with_its_number_of_cases(trained):
    federation, _ = trained
    federation.wait_until_connected()
    found = json.loads(federation.hub.kubectl("get", "fsite", "north", "-o", "json"))["status"]
    assert found["cases"] == {DATASET: PATIENTS["north"]}
    assert found["gpus"] == 1


def test_the_hospital_accepts_no_connections_from_outside(federation):
    before = federation.hospital.network.refused()
    address = federation.hospital.network.address
    for port in (6443, 10250):
        with pytest.raises(RuntimeError):
            federation.hub.network.run("timeout", "3", "bash", "-c", f"exec 3<>/dev/tcp/{address}/{port}")
    assert federation.hospital.network.refused() > before
    # In the other direction, only the ingress proxy is open.
    federation.hospital.network.run(
        *("timeout", "30", "bash", "-c", f"exec 3<>/dev/tcp/{federation.hub.network.address}/{HUB_PORT}"),
    )


def test_the_model_is_trained_with_the_data_of_every_hospital(trained):
    _, status = trained
    assert (status["round"], status["rounds"]) == (6, 6)
    assert status["metrics"]["dice"] > 0.55
    assert not any(site.get("samples") for site in status["sites"]), "secure aggregation masks these too"
    assert all(site["metrics"]["dice"] > 0.4 for site in status["sites"])


def test_each_hospital_has_an_intact_audit_log_of_its_updates(trained):
    federation, _ = trained
    for site in federation.sites.values():
        output = federation.fedward(site.cluster, "audit", "verify", str(audit_folder(site)))
        assert ": intact" in output, output
        assert set(sent_updates(site)) == set(range(1, 7)), "each round's update is recorded"


def test_by_default_a_person_has_approved_the_job_and_every_update_is_masked(trained):
    federation, _ = trained
    assert "aggregation" not in documented_job()["spec"]
    for site in federation.sites.values():
        (part,) = json.loads(site.cluster.kubectl("get", "sjob", "-n", site.namespace, "-o", "json"))["items"]
        assert part["status"]["approval"]["user"]
        assert {facts["terms"]["min_cases"] for facts in recorded(site, "attend")} == {5}
        assert {bool(facts.get("masked_with")) for facts in recorded(site, "update")} == {True}


def test_every_component_exports_metrics(trained):
    federation, _ = trained
    hub = federation.hub
    (operator,) = pods(hub, "fedward", "hub-operator")
    assert f'fedward_operator_job_round{{job_name="{JOB}",job_namespace="{RESEARCH}"}} 6.0' in scrape(hub, operator)
    for site in federation.sites.values():
        (gateway,) = pods(site.cluster, site.namespace, "gateway")
        page = scrape(site.cluster, gateway)
        labels = f'job_name="{JOB}",job_namespace="{RESEARCH}",site="{site.name}"'
        # An update that is sent again after a broken connection is recorded and counted again.
        assert counted(page, f"fedward_gateway_released_total{{{labels}}}") == len(sent_updates(site))
        up = f'direction="up",{labels}'
        assert counted(page, f"fedward_gateway_bytes_total{{{up}}}") > 6 * UPDATE_NBYTES
        (operator,) = pods(site.cluster, site.namespace, "site-operator")
        assert 'fedward_operator_reconciles_total{kind="SiteJob"' in scrape(site.cluster, operator)


@pytest.mark.prometheus
def test_prometheus_discovers_every_component_by_its_annotations(trained, prometheus):
    found = prometheus.query("max_over_time(up[1m])", prometheus.moment)
    up = {each["metric"]["fedward_io_component"]: each["value"][1] for each in found}
    assert up == dict.fromkeys(("hub-operator", "aggregator", "site-operator", "gateway"), "1")
    dice = f'max_over_time(fedward_aggregator_site_metric{{job_name="{JOB}",metric="dice"}}[15m])'
    assert {each["metric"]["site"] for each in prometheus.query(dice)} == set(trained[0].sites)
    (trainer,) = prometheus.query(f'last_over_time(fedward_trainer_round{{job_name="{JOB}",site="west"}}[1m])')
    assert trainer["value"][1] == "6", "the last value outlives its pod"
    assert prometheus.query('ALERTS{alertname=~"Fedward.*",alertstate="firing"}') == []


OF_SINGLE_UPDATES = {"Update length", "Update direction"}
"""Secure aggregation hides these from the hub."""
NO_DATA = {
    "federation": {"Firing alerts"},
    # The job has no privacy filter, and no site a real GPU.
    "job": {"Privacy loss of whole datasets (ε)", "GPU utilisation", *OF_SINGLE_UPDATES},
    "site": {"GPU utilisation", "GPU memory", "Loss scale"},
}
ONLY_WHILE_IT_TRAINS = {"Throughput", "Training loss", "Waiting for data"}


@pytest.mark.prometheus
@pytest.mark.parametrize("dashboard", NO_DATA)
def test_every_panel_of_a_dashboard_shows_data(trained, prometheus, dashboard):
    variables = {"job_namespace": RESEARCH, "job_name": JOB, "site": "west" if dashboard == "site" else ".*"}
    panels = queries(dashboard, **variables, metric="dice")
    shown = {}
    for title, query in panels:
        # Within a minute, because a late scrape leaves a gap.
        for series in prometheus.query(f"({query})[1m:2s]", prometheus.moment):
            # On a fast machine, that minute reaches back to when the job rightly waited for its approval.
            if series["metric"].get("alertname") != "FedwardApprovalPending":
                shown[title] = series["metric"]
    without_data = {title for title, _ in panels} - shown.keys() - ONLY_WHILE_IT_TRAINS
    assert without_data == NO_DATA[dashboard], {title: shown.get(title) for title in NO_DATA[dashboard]}


@pytest.mark.prometheus
def test_the_dashboard_of_a_completed_job_shows_its_scores_and_its_pooled_test(trained, prometheus):
    panels = dict(queries("job", job_namespace=RESEARCH, job_name=JOB, site=".*", metric="dice"))

    def scores(title):
        return [float(series["value"][1]) for series in prometheus.query(panels[title])]

    for title in ("Best score", "Worst site", "Test score"):
        # A negative value stands for the reason why there is no score.
        wait_until(title, partial(scores, title), is_it=lambda shown: len(shown) == 1 and 0 < shown[0] <= 1)


def test_mlflow_has_every_round_once_with_model_and_report_after_an_outage(trained, mlflow, tmp_path):
    federation, _ = trained
    wait_until("all is logged", lambda: tracked(federation.status(JOB)), is_it=lambda seen: seen == ("True", "Logged"))

    client = MlflowClient(mlflow.server)
    (experiment,) = client.search_experiments(filter_string=f"name = '{RESEARCH}/{JOB}'")
    (run,) = client.search_runs([experiment.experiment_id])
    assert (run.info.status, run.data.tags["fedward.state"]) == ("FINISHED", "Completed")
    assert [point.step for point in client.get_metric_history(run.info.run_id, "sites")] == [1, 2, 3, 4, 5, 6]
    for site in federation.sites:
        assert run.data.metrics[f"{site}/dice"] > 0.4
    model = client.download_artifacts(run.info.run_id, "model.safetensors", str(tmp_path))
    assert hashlib.sha256(Path(model).read_bytes()).hexdigest() == run.data.tags["fedward.model_sha256"]
    assert {each.path for each in client.list_artifacts(run.info.run_id)} >= {"plan.json", "report.html"}


def tracked(status):
    """Return status and reason of a job's Tracked condition."""
    (condition,) = [each for each in status["conditions"] if each["type"] == "Tracked"]
    return condition["status"], condition["reason"]


def test_helm_test_finds_nothing_wrong(trained):
    federation, _ = trained
    federation.wait_until_connected()
    federation.hub.command("helm", "test", "fedward", "-n", "fedward")
    for site in federation.sites.values():
        site.cluster.command("helm", "test", "fedward-site", "-n", site.namespace)


def test_doctor_finds_nothing_wrong(trained):
    federation, _ = trained
    federation.wait_until_connected()
    federation.fedward(federation.hub, "doctor", "-n", "fedward")
    for site in federation.sites.values():
        printed = federation.fedward(site.cluster, "doctor", "-n", site.namespace)
        assert f"gateway in {site.namespace}" not in printed, "both kinds of connection were tried, and work"


def test_a_researcher_watches_the_job_and_downloads_its_report(trained, tmp_path):
    federation, _ = trained
    hub = federation.hub
    assert f"{JOB}: Completed, round 6/6" in federation.fedward(hub, *documented_command("watch"))

    federation.fedward(hub, *documented_command("report")[:-1], str(tmp_path))
    result = json.loads((tmp_path / "result.json").read_text())
    assert (result["state"], result["roundsDone"]) == ("Completed", 6)
    assert {each["site"] for each in result["scores"] if each["split"] == "test"} >= PATIENTS.keys()
    assert hashlib.sha256((tmp_path / "model.safetensors").read_bytes()).hexdigest() == result["model"]["digest"]
    assert "</html>" in (tmp_path / "report.html").read_text()
    reader = ("get", "pods", "-n", RESEARCH, "-l", "fedward.io/component=reader", "-o", "name")
    wait_until("its pod is gone", lambda: hub.kubectl(*reader), is_it=lambda it: it == "")


def test_a_hospital_watches_the_job_too(trained):
    federation, _ = trained
    north = federation.sites["north"]
    (command,) = commands("how-to/operate-a-site.md", "Follow a job")
    arguments = command.replace("-n fedward", f"-n {north.namespace}").split()[1:]
    assert "Completed" in federation.fedward(north.cluster, *arguments)


def test_a_deleted_job_leaves_nothing(trained):
    federation, _ = trained
    federation.hub.kubectl("delete", "fjob", JOB, "-n", RESEARCH)
    wait_for_no_objects(federation.hub, RESEARCH)
    for site in federation.sites.values():
        wait_for_no_objects(site.cluster, site.namespace)
        wait_for_no_objects(federation.hub, site.site_namespace)


def test_the_approval_outlasts_its_job_and_only_a_hospital_with_withdrawals_is_asked_again(trained):
    federation, _ = trained
    north = federation.sites["north"]
    (dataset,) = documented_policy()["datasets"]
    scans = volume(north.cluster, north.namespace, dataset["volume"]["persistentVolumeClaim"]["claimName"])
    (scans / "opt-out.txt").write_text("\n".join(f"case{number}" for number in range(10)))
    federation.hub.kubectl("apply", "-f", "-", manifest=shortened_job(rounds={"count": 1}, training={"localSteps": 1}))

    approve(federation, federation.sites["west"])  # north notices the withdrawals once the job has started
    approve(federation, north)

    status = federation.wait_for_end(JOB)
    assert ended(status) == "Completed", status
    federation.hub.kubectl("delete", "fjob", JOB, "-n", RESEARCH)
    for site in federation.sites.values():
        wait_for_no_objects(site.cluster, site.namespace)


def audit_folder(site):
    """Return the volume with a site's audit log."""
    return volume(site.cluster, site.namespace, "fedward-gateway-audit")


def recorded(site, event):
    """Return the facts of each event of this kind that a site's audit log records for the job."""
    files = sorted(audit_folder(site).glob("*.jsonl"))
    entries = [json.loads(line) for file in files for line in file.read_text().splitlines()]
    of_job = [each for each in entries if each["facts"].get("job") == f"{RESEARCH}/{JOB}"]
    return [each["facts"] for each in of_job if each["event"] == event]


def sent_updates(site):
    """Return the round of each update that a site has sent for the job."""
    return [facts["round"] for facts in recorded(site, "update")]


def counted(page, series):
    """Read a value from a page of metrics."""
    found = re.search(rf"^{re.escape(series)} (\S+)$", page, re.MULTILINE)
    assert found is not None, f"no {series} in {page}"
    return float(found[1])
