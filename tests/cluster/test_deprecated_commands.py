"""The first release's commands on real API servers."""

import json

import pytest
import yaml
from hack.federation.commands import fedward, run_kubectl
from hack.federation.operators import read_secret
from hack.kube.waiting import wait_until
from tests.cluster.invitations import Invitation

pytestmark = pytest.mark.cluster


def document(plane, *arguments):
    done = fedward(plane, *arguments, "-o", "json")
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def test_a_site_is_invited_approved_listed_backed_up_given_a_new_authority_and_revoked(federation):
    hub, system = federation.hub, ("-n", federation.system)
    federation.start_hub(authority=["--authority-secret=fedward-authority", "--make-authority"])
    north = Invitation(federation, "north", "--expires", "7d", "--approval", "manual")
    assert "warning" not in north.done.stderr
    north.start()
    wait_until("its request", lambda: run_kubectl(hub, "get", "csr", north.site_namespace).returncode == 0)
    assert document(hub, "approve", "site", north.site, "--yes")["site"] == north.site
    federation.wait_for_connection(north.site)
    federation.submit("brain", [north.site])
    federation.wait_for("brain", "Admitted", "True")

    assert {each["name"]: each["connected"] for each in document(hub, "sites")["sites"]}[north.site]
    assert document(hub, "describe", "brain", "-n", federation.namespace)["progress"]["name"] == "brain"
    assert document(hub, "doctor", "-n", federation.namespace)["installations"][0]["what"]
    wait_until("its SiteJob", lambda: run_kubectl(federation.hospital, "get", "sjob", "-n", north.site).stdout)
    assert document(federation.hospital, "describe", "brain", "-n", north.site)["details"]["dataset"] == "brats"
    assert "no site south" in fedward(hub, "logs", "brain", "--site=south", "-n", federation.namespace).stderr

    saved = list(yaml.safe_load_all(fedward(hub, "backup", *system).stdout))
    assert "tls.key" in saved[0]["data"]
    assert {each["spec"]["suspend"] for each in saved if each["kind"] == "FederatedJob"} == {True}

    def authority():
        return read_secret(hub, federation.system, "fedward-authority")

    def rotate_to(*options):
        """Take a step, and return what the gateway trusts once it has arrived."""
        assert document(hub, "authority", "rotate", "--yes", *options, *system)["done"]
        wait_until(
            "the site has the step",
            lambda: read_secret(federation.hospital, north.site, "fedward-gateway-tls")["ca.crt"],
            is_it=lambda trusted: trusted == authority()["ca.crt"],
        )
        return authority()["ca.crt"]

    old = authority()["tls.crt"]
    new = rotate_to().removeprefix(old)
    assert fedward(hub, "authority", "rotate", "--yes", *system).returncode == 1, "too early"
    assert authority()["tls.crt"] == old
    assert rotate_to("--anyway") == new + old
    assert rotate_to("--anyway") == new == authority()["tls.crt"]
    wait_until("it confirms", lambda: north.site not in document(hub, "authority", "show", *system)["behind"])

    assert document(hub, "revoke", "site", north.site, "--yes")["jobs"] == [f"{federation.namespace}/brain"]
