"""A hospital upgrades from 0.12, whose defaults its API server has stored, while a job trains there."""

import json

import pytest
from hack import releases
from hack.federation.commands import run_kubectl
from hack.federation.helm import CHARTS, VALUES, HelmError, run, tool
from hack.federation.operators import GROUP, POLICY, read_secret
from hack.kube.build import MISSING
from hack.kube.simulated import simulated_cluster
from hack.kube.waiting import wait_until

from fedward_operator import conditions, naming
from fedward_operator.api.policy import CHOICES

pytestmark = pytest.mark.cluster

RELEASE = releases.VERSIONS["0.12.0"]
BARE = {name: POLICY[name] for name in ("datasets", "gpus", "concurrency")}
CHOICE = "--set=policy.privacy.exactResults=true"


class Site:
    """A hospital with a cluster of its own, on which the chart of 0.12 is installed."""

    def __init__(self, federation, helm):
        self.federation, self.helm = federation, helm
        self.name = federation.invite("north")
        # The operator runs outside the cluster, but with the Role of the chart.
        self.kubectl("delete", "role,rolebinding", "fedward-site")
        self.kubectl("create", "rolebinding", "process", "--role=fedward-site", f"--user=operator-{self.name}")

    def kubectl(self, *arguments):
        done = run_kubectl(self.federation.hospital, *arguments, "--namespace", self.name)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def run(self, *arguments, given=None):
        access = ("--kubeconfig", self.federation.hospital.admin_kubeconfig, "--namespace", self.name)
        return run("upgrade", "fedward-site", *arguments, *access, given=given, binary=self.helm)

    def apply_0_12(self, policy):
        values = ("--values", VALUES / "site/defaults.yaml", "--values", "-")
        given = json.dumps({"site": self.name, "policy": policy})
        self.run(releases.unpacked(RELEASE) / "charts/fedward-site", "--install", *values, given=given)

    def upgrade(self, *options):
        self.run(CHARTS["site"], "--reset-then-reuse-values", *options)

    def start_job_under_0_12(self):
        self.federation.variables = releases.environment(releases.VERSIONS["0.13.0"])  # the last to serve 0.12
        self.federation.start_hub()
        self.federation.variables = releases.environment(RELEASE)
        self.operator = self.federation.start_site(self.name)
        self.federation.variables = {}
        self.federation.wait_for_connection(self.name)  # or the hub would plan for a site of its own release
        self.federation.submit("brain", [self.name])
        self.federation.wait_for_site("brain", state="Training")

    def replace_operator(self):
        self.operator.stop()
        self.operator = self.federation.start_invited_site(self.name, self.federation.folder / "no invitation")

    def policy(self):
        return self.federation.hospital.request("GET", f"{GROUP}/namespaces/{self.name}/sitepolicies/{self.name}")

    def terms(self):
        spec = self.policy()["spec"]
        return spec["approval"], spec["privacy"]["minCases"]

    def wait_for_ready(self, reason):
        def ready():
            return conditions.find(self.policy().get("status", {}).get("conditions", ()), "Ready") or {}

        return wait_until(f"the policy is {reason}", ready, is_it=lambda seen: seen.get("reason") == reason)

    def trainers(self):
        return self.kubectl("get", "jobs", "-l", naming.LABEL_SITE_JOB, "-o=jsonpath={..metadata.uid}").split()

    def min_cases_of(self, job):
        name = naming.job_token(self.federation.site_job(job, self.name)["metadata"]["name"])
        envelope = read_secret(self.federation.hospital, self.name, name)["job-token"]
        return json.loads(json.loads(envelope)["token"]).get("minCases", 0)


@pytest.fixture
def site(federation, tmp_path, request):
    if tool(request.param) is None:
        pytest.skip(MISSING)
    shared = federation.hospital
    with simulated_cluster(tmp_path / "own", "own") as federation.hospital:
        federation.hospital.start_install_hook()
        yield Site(federation, request.param)
    federation.hospital = shared


@pytest.mark.parametrize("site", [pytest.param("helm3", marks=pytest.mark.thorough), "helm"], indirect=True)
def test_new_jobs_get_the_new_defaults_and_a_running_one_only_what_the_hospital_writes(federation, site):
    site.apply_0_12(BARE | {"concurrency": 1})
    site.apply_0_12(BARE)  # from its first change on, Helm updates a policy in place
    site.start_job_under_0_12()
    trainers, policy = site.trainers(), site.policy()["metadata"]["uid"]
    assert (site.terms(), len(trainers)) == (("automatic", 0), 1)

    with pytest.raises(HelmError, match="exactResults: true"):
        site.upgrade()
    site.operator.stop()
    site.upgrade(CHOICE)
    assert (site.terms(), site.policy()["metadata"]["uid"]) == (("manual", 5), policy)
    assert site.policy()["spec"]["privacy"]["exactResults"]
    site.replace_operator()

    federation.submit("later", [site.name])
    federation.wait_for_site("later", reason="ApprovalPending")
    federation.approve("later", site.name)
    federation.wait_for_site("later", state="Training")
    assert (site.min_cases_of("brain"), site.min_cases_of("later")) == (0, 5)
    assert set(trainers) < set(site.trainers()), "the running trainer is not restarted"

    site.upgrade("--set=policy.approval=manual")
    federation.wait_for_site("brain", reason="ApprovalPending")


@pytest.mark.thorough
@pytest.mark.parametrize("site", ["helm"], indirect=True)
def test_a_stored_policy_without_the_choice_starts_no_job_and_stops_none(federation, site):
    site.apply_0_12(BARE)
    site.start_job_under_0_12()
    trainers = site.trainers()

    site.replace_operator()
    federation.submit("later", [site.name])

    federation.wait_for_site("later", reason="ProtectionNotChosen")
    message = site.wait_for_ready("ProtectionNotChosen")["message"]
    assert all(line in message for line in CHOICES)
    assert site.trainers() == trainers


@pytest.mark.thorough
@pytest.mark.parametrize("site", ["helm3", "helm"], indirect=True)
def test_a_job_goes_on_after_the_old_operator_has_stopped_it_for_the_new_policy(federation, site):
    site.apply_0_12(BARE)
    site.start_job_under_0_12()

    site.upgrade(CHOICE)
    federation.wait_for_site("brain", state="Waiting")
    site.replace_operator()

    federation.wait_for_site("brain", state="Training")
    assert (site.terms(), site.min_cases_of("brain")) == (("manual", 5), 0)
    assert federation.get("brain")["status"]["attempt"] == 1


@pytest.mark.thorough
@pytest.mark.parametrize("site", ["helm3", "helm"], indirect=True)
def test_what_the_hospital_has_written_stays(site):
    site.apply_0_12(BARE | {"approval": "automatic", "privacy": {"minCases": 0}})
    site.upgrade(CHOICE)
    assert site.terms() == ("automatic", 0)
