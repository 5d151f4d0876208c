"""The commands of a hub's administrator, on real API servers."""

import pytest
import yaml
from hack.federation.commands import fedward, run_kubectl
from hack.federation.operators import read_secret
from hack.kube.waiting import wait_until
from tests.cluster.invitations import Invitation

pytestmark = pytest.mark.cluster


def output(plane, *arguments):
    done = fedward(plane, *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_site_is_invited_approved_given_a_new_authority_and_revoked(federation):
    hub, system = federation.hub, ("-n", federation.system)
    federation.start_hub(authority=["--authority-secret=fedward-authority", "--make-authority"])
    north = Invitation(federation, "north", "--expires", "7d", "--approval", "manual")
    assert "warning" not in north.done.stderr
    north.start()
    wait_until("its request", lambda: run_kubectl(hub, "get", "csr", north.site_namespace).returncode == 0)
    assert "Approved." in output(hub, "approve", "site", north.site, "--yes")
    federation.wait_for_connection(north.site)
    federation.submit("brain", [north.site])
    federation.wait_for("brain", "Admitted", "True")

    def authority():
        return read_secret(hub, federation.system, "fedward-authority")

    def rotate_to(*options):
        """Take a step, and return what the gateway trusts once it has arrived."""
        assert "Done" in output(hub, "authority", "rotate", "--yes", *options, *system)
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
    wait_until(
        "it confirms", lambda: north.site not in yaml.safe_load(output(hub, "authority", "show", *system))["behind"]
    )

    revoked = output(hub, "revoke", "site", north.site, "--yes")
    assert f"takes part in {federation.namespace}/brain." in revoked
