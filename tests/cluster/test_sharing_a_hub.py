"""The commands of the page on sharing a hub. The operator runs with the arguments and the account of Helm's release."""

import itertools
import json
import re

import pytest
from hack.federation import helm
from hack.federation.commands import environment, kubectl_of, run_kubectl
from hack.federation.operators import jobs, make, names
from hack.kube.waiting import wait_until
from hack.releases import RELEASES
from tests import releases, tutorials
from tests.cluster.invitations import Invitation

from fedward_cli.cluster.doctor import examine

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(helm.helm() is None, reason=helm.MISSING)]

PAGE = "how-to/hub-admin.md"
COMMANDS = [
    *tutorials.commands(PAGE, "Research namespaces"),
    *tutorials.commands(PAGE, "Storage"),
]
MISSING_LIMITS = {"AllNamespaces", "IsolationNotVerified", "ConnectionsNotLimited"}
CHART = helm.CHARTS["hub"]


class Release:
    """The hub's chart in a namespace of its own."""

    def __init__(self, federation):
        self.federation, self.plane = federation, federation.hub
        self.namespace, self.team = f"shared-{federation.number}", f"cardiology-{federation.number}"
        self.account = f"system:serviceaccount:{self.namespace}:fedward-hub"
        self.access = ("--namespace", self.namespace, "--kubeconfig", self.plane.admin_kubeconfig)
        (federation.folder / "charts").symlink_to(helm.ROOT / "charts")

    def helm(self, verb, *more):
        return helm.run(verb, "fedward", *more, *self.access)

    def install(self, *more, chart=CHART):
        values = ("--values", helm.VALUES / "hub/defaults.yaml", "--set", "crds.enabled=false")
        self.helm("install", chart, "--create-namespace", *values, *more)

    def upgrade(self, *more):
        self.helm("upgrade", CHART, "--reset-then-reuse-values", *more)

    def write_values(self, *headings):
        """Write hub.yaml with the values in force and those of some sections of the page."""
        file = self.federation.folder / "hub.yaml"
        file.write_text(helm.run("get", "values", "fedward", "--output=yaml", *self.access))
        blocks = [block for heading in headings for block in tutorials.yaml_blocks(PAGE, heading)]
        tutorials.add_values(file, *(block.replace("cardiology", self.team) for block in blocks))

    def type(self, *words, may_fail=False):
        """Run the page's commands that contain these words, in the page's order."""
        lines = [each for each in COMMANDS if any(word in each for word in words)]
        assert lines
        lines = [f"{each} || true" for each in lines] if may_fail else lines
        lines = [
            re.sub(r"-n fedward\b", f"-n {self.namespace}", each).replace("cardiology", self.team) for each in lines
        ]
        variables = {"KUBECONFIG": str(self.plane.admin_kubeconfig), "PATH": environment(self.plane)["PATH"]}
        return tutorials.run(lines, self.federation.folder, **variables)

    def read(self, kind, name, namespace=None):
        return json.loads(kubectl_of(self.plane)(["get", kind, name, "-n", namespace or self.namespace, "-o", "json"]))

    def start_operator(self):
        pod = self.read("deployment", "fedward-hub-operator")["spec"]["template"]
        arguments = [each for each in pod["spec"]["containers"][0]["args"] if not each.startswith("--metrics")]
        return self.federation.start_operator([*arguments, f"--kubeconfig={self.plane.kubeconfig(self.account)}"])

    def may(self, verb, resource, namespace):
        asked = ("auth", "can-i", verb, resource, "-n", namespace, f"--as={self.account}")
        return run_kubectl(self.plane, *asked).returncode == 0

    def missing_limits(self):
        return {
            each.reason for each in examine(self.namespace, kubectl_of(self.plane)).findings if each.subject == "hub"
        }


@pytest.fixture
def release(federation):
    federation.stop()  # the chart looks at the jobs of the whole cluster, also at those that other tests have left
    made = Release(federation)
    yield made
    made.helm("uninstall", "--ignore-not-found")


def test_a_hub_runs_jobs_only_in_its_research_namespaces(federation, release):
    north = federation.invite("north")
    release.install()
    operator = release.start_operator()
    federation.namespace = "research"
    federation.submit("first", [north])
    federation.wait_for("first", "Admitted", "True")
    make(federation.hub, "/api/v1/namespaces", {"metadata": {"name": release.team}})
    federation.namespace = release.team
    federation.submit("heart", [north], model={"network": {"name": "MobileNetUNet"}})

    assert "in research" in federation.wait_for("heart", "Admitted", "False", "NamespaceNotServed")["message"]
    for right in (("list", "secrets"), ("patch", "secrets"), ("create", "jobs"), ("patch", "configmaps")):
        assert not any(release.may(*right, namespace) for namespace in ("kube-system", release.namespace)), right
    assert release.missing_limits() == set()

    release.write_values("Research namespaces")
    release.type("helm upgrade", "create quota", "patch fjob")
    assert release.missing_limits() == set(), "an upgrade keeps the limits"
    operator.stop()
    operator = release.start_operator()
    wait_until("its aggregator", lambda: federation.heartbeat(north) or jobs(federation.hub, release.team))
    pod = release.read("job", "heart-aggregator-1", release.team)["spec"]["template"]["spec"]
    assert [each["name"] for each in pod["initContainers"]] == ["isolate", "initialise"]
    claims = f"/api/v1/namespaces/{release.team}/persistentvolumeclaims"
    (claim,) = wait_until("its claim", lambda: federation.hub.request("GET", claims)["items"])
    assert claim["spec"]["resources"]["requests"] == {"storage": "2Gi"}
    with pytest.raises(helm.HelmError, match=f"{release.team} has a job that has not ended"):
        release.upgrade("--set", "researchNamespaces={research}")

    # A namespace without the operator's rights stops only its own jobs, and these keep their plan.
    before = federation.get("heart")["status"]
    kubectl_of(federation.hub)(["delete", "rolebinding", "fedward-hub-jobs", "-n", release.team])
    wait_until("the right is gone", lambda: not release.may("list", "secrets", release.team))
    operator.stop()
    release.start_operator()
    federation.wait_for("heart", "Running", "False", "OperatorForbidden")
    release.upgrade()
    federation.wait_for("heart", "Running", "True")
    after = federation.get("heart")["status"]
    assert (after["planDigest"], after["attempt"]) == (before["planDigest"], 1)


@pytest.mark.thorough
def test_a_hub_for_all_namespaces_creates_no_namespace_and_helm_never_deletes_one(federation, release):
    def namespaces():
        found = federation.hub.request("GET", "/api/v1/namespaces")["items"]
        return {each["metadata"]["name"] for each in found if each["status"]["phase"] == "Active"}

    release.install("--set", "researchNamespaces={*}")
    assert "kind: Namespace\n" not in helm.run("get", "manifest", "fedward", *release.access)
    kubectl_of(federation.hub)(["create", "namespace", release.team])
    wait_until("it may run jobs there", lambda: release.may("create", "jobs", release.team))
    assert release.missing_limits() == {"AllNamespaces"}

    dropped, last = f"{release.team}-dropped", f"{release.team}-last"
    for created in (dropped, last):
        release.upgrade("--set", f"researchNamespaces={{{release.team},{created}}}")
    release.helm("uninstall")
    assert {release.team, dropped, last} <= namespaces()


@pytest.mark.thorough
def test_an_upgrade_gives_a_hub_the_limits_that_it_lacked(federation, release):
    off = "researchNamespaces={*},networkPolicy.verify=false,ingressProxy.service.externalTrafficPolicy=Cluster"
    release.install("--set", off, chart=releases.unpacked(RELEASES[-1]) / "charts/fedward-hub")
    assert release.missing_limits() == MISSING_LIMITS

    values = ("--values", helm.VALUES / "hub/defaults.yaml", "--set", "crds.enabled=false")
    release.helm("upgrade", CHART, *values, "--set", f"researchNamespaces={{{release.team}}}")
    assert release.missing_limits() == set()
    wait_until("it is limited", lambda: not release.may("create", "jobs", federation.namespace))
    assert release.may("create", "jobs", release.team)


@pytest.mark.thorough
def test_only_a_new_namespace_gets_a_pod_security_level_and_the_doctor_names_the_others(federation, release):
    old, new = f"{release.team}-old", f"{release.team}-new"
    kubectl = kubectl_of(federation.hub)

    def warnings():
        return [each for each in examine(release.namespace, kubectl).findings if each.reason == "NoPodSecurity"]

    def refuses_privileges(namespace):
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        wait_until("the default account", lambda: names(federation.hub, accounts))
        sees_node = '--overrides={"spec": {"hostPID": true}}'
        done = run_kubectl(federation.hub, "run", "spy", "--image=none", sees_node, "--dry-run=server", "-n", namespace)
        assert done.returncode == 0 or "violates PodSecurity" in done.stderr, done.stderr
        return done.returncode != 0

    kubectl(["create", "namespace", old])
    release.install("--set", f"researchNamespaces={{{old}}}")
    release.upgrade("--set", f"researchNamespaces={{{old},{new}}}")

    assert (refuses_privileges(old), refuses_privileges(new)) == (False, True)
    (warning,) = warnings()
    kubectl(warning.command.split()[1:])
    release.upgrade()
    assert (refuses_privileges(old), refuses_privileges(new), warnings()) == (True, True, [])


def test_a_site_creates_only_its_own_objects_at_the_hub(federation, release):
    invitation = Invitation(federation, "north")
    home = invitation.site_namespace
    make(federation.hub, f"/api/v1/namespaces/{home}/serviceaccounts", {"metadata": {"name": "fedward-site"}})
    token = kubectl_of(federation.hub)(["create", "token", "fedward-site", "-n", home]).strip()
    numbers = itertools.count()

    def create_lease(name, options=""):
        path = f"/apis/coordination.k8s.io/v1/namespaces/{home}/leases{options}"
        return invitation.call("POST", path, {"metadata": {"name": name}}, token)[1].get("message", "")

    release.install()
    refusal = "only under the name fedward-site"
    wait_until("the policy applies", lambda: refusal in create_lease("other", "?dryRun=All"))
    wait_until("its own Lease is accepted", lambda: create_lease("fedward-site") == "")
    assert invitation.request_certificate(signer="kubernetes.io/kube-apiserver-client") == 403
    assert [invitation.request_certificate(name=name) for name in ("other", home)] == [403, 201]

    release.helm("uninstall")
    wait_until("the quota holds by itself", lambda: "exceeded quota" in create_lease(f"other-{next(numbers)}"))
