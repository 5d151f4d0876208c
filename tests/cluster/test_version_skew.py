"""A site that is more than one release behind stays a member, and gets its jobs once it has been upgraded."""

import os
import sys
from datetime import timedelta

import pytest
from hack.federation.operators import GROUP, POLICY, read_secret, site_jobs
from hack.kube.waiting import wait_until
from hack.releases import metadata_folder

from fedward_operator import naming
from fedward_operator.diagnosis import diagnose
from fedward_operator.site.membership import CERTIFICATE
from fedward_protocol.releases import RELEASE

pytestmark = pytest.mark.cluster


def test_both_sides_see_which_site_has_to_upgrade_before_it_gets_a_job(federation):
    north = federation.invite("north", POLICY)
    federation.start_hub(more=["--site-certificate-life=6s"])
    federation.variables = {"PYTHONPATH": os.pathsep.join([str(metadata_folder("0.10.0")), *sys.path])}
    outdated = federation.start_site(north, certificate_life=timedelta(seconds=6))
    federation.wait_for_connection(north)
    federation.submit("brain", [north])

    waiting = federation.wait_for("brain", "Degraded", "True", "VersionSkew")
    (at_hub,) = diagnose([federation.hub.request("GET", f"{GROUP}/federatedsites/{north}")])
    assert (at_hub.level, at_hub.reason) == ("error", "VersionSkew")
    assert at_hub.message.startswith(f"{north} runs 0.10")
    assert at_hub.message in waiting["message"]

    def certificate():
        return read_secret(federation.hospital, north, CERTIFICATE)["tls.crt"]

    first = certificate()
    wait_until("the site has renewed its certificate", lambda: certificate() != first)

    notice = f"upgrade-this-site-to-{RELEASE.major}-{RELEASE.minor - 1}"
    wait_until("the hospital has the notice", lambda: site_jobs(federation.hospital, north) == [notice])

    def problems():
        found = federation.hospital.request("GET", f"{GROUP}/namespaces/{north}/sitejobs/{notice}")
        return [(each.reason, each.message) for each in diagnose([found]) if each.level == "error"]

    assert wait_until("the site refuses the notice", problems) == [("VersionSkew", at_hub.message)]

    outdated.stop()
    federation.variables = {}
    federation.restart(outdated)

    federation.wait_for_site("brain", state="Training")
    job = naming.site_job("brain", federation.namespace)
    wait_until("the notice is gone", lambda: site_jobs(federation.hospital, north) == [job])
    assert diagnose([federation.hub.request("GET", f"{GROUP}/federatedsites/{north}")]) == []
