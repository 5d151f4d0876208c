"""The administrators' two tutorials as written, from two empty clusters to a finished job.

The nodes are simulated, so the test ends the pods that would inspect and train. `tests/e2e/test_automatic_study.py`
really trains under the same policy.
"""

import re
import stat
import sys

import pytest
from hack.federation import helm
from hack.federation.operators import GROUP, Federation, end_pod, jobs, make, make_volume, the_pod
from hack.kube.waiting import wait_until
from tests.cluster.conftest import control_plane
from tests.cluster.hospital import FIRST_JOB, NAMESPACE, Hospital
from tests.cluster.hub_pages import FIRST_HOSPITAL, write_hub_values
from tests.cluster.inspections import end_inspection
from tests.documented import documented_job
from tests.e2e import liver_scans
from tests.tutorials import blocks, commands
from tests.unit.operator.made_up_statistics import statistics

from fedward_operator import naming
from fedward_protocol.datasets.inspection import Inspection, Report

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(helm.helm() is None, reason=helm.MISSING)]


@pytest.fixture
def north(tmp_path):
    """A hospital and a hub, each with a cluster of its own, in which the pages' names can be used."""
    with control_plane(tmp_path / "hub", "hub") as hub, control_plane(tmp_path / "clinic", "clinic") as clinic:
        federation = Federation(hub, clinic, tmp_path, 0)
        federation.system, federation.namespace = "fedward", "research"
        hospital = Hospital(federation, tmp_path)
        try:
            yield hospital
        finally:
            hospital.stop_gateway()
            for operator in federation.running:
                operator.kill()
            sys.stderr.write(federation.logs())  # pytest shows it where a test failed


def install_hub_and_invite(north):
    """Return the invitation's text."""
    federation, hub = north.federation, north.federation.hub
    write_hub_values(north.folder)
    north.run(*commands(FIRST_HOSPITAL, "2. Install the hub"), at=hub)
    arguments = the_pod(hub, "fedward", "hub-operator")["spec"]["containers"][0]["args"]
    kubeconfig = hub.kubeconfig("system:serviceaccount:fedward:fedward-hub")
    federation.start_operator([*arguments, f"--kubeconfig={kubeconfig}"])

    assigned = {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.10"}]}}}  # in place of a cloud
    hub.patch("/api/v1/namespaces/fedward/services/fedward-ingress-proxy/status", assigned)
    assert "192.0.2.10" in north.run(*commands(FIRST_HOSPITAL, "3. Point the DNS name to the hub"), at=hub)
    north.run("kubectl wait deployment --all -n fedward --for=condition=Available", at=hub)
    assert "no problems found" in north.run(*commands(FIRST_HOSPITAL, "4. Check the hub"), at=hub)

    north.run("umask 022", *commands(FIRST_HOSPITAL, "5. Invite the hospital"), at=hub)
    invitation = north.folder / "north.yaml"
    assert stat.S_IMODE(invitation.stat().st_mode) == 0o600
    return invitation.read_text()


def check_scans(north):
    scans = north.folder / "liver"
    liver_scans.write_nifti(scans)
    (scans / "imagesTr").rename(scans / "images")
    (scans / "labelsTr").rename(scans / "masks")
    for file in list(scans.glob("*/case*")):
        number = int(re.match(r"case(\d+)", file.name)[1])
        file.rename(file.with_name(f"P{number:04}.nii.gz"))
    (scans / "dataset.json").write_text(*blocks("json", FIRST_JOB, "2. Check the scans"))
    (check,) = commands(FIRST_JOB, "2. Check the scans")

    printed = north.run(check.replace("/data/liver", str(scans)))

    assert "25 found, 25 usable" in printed
    assert "\n0 problems, 0 warnings" in printed


def install_site(north):
    north.run(*commands(FIRST_JOB, "5. Install the site"))
    north.start_operator()
    north.wait_for("Connected", status="True")
    north.start_gateway()

    (doctor,) = commands(FIRST_JOB, "6. Check the site")
    north.wait_for("DatasetsValid", reason="Inspecting")
    assert "not checked: the scans of liver-ct" in north.run(doctor)
    report = Report(Inspection(cases=115, labelled=115, complete=115), {}, statistics())
    end_inspection(north.federation, NAMESPACE, report)
    north.wait_for("DatasetsValid", status="True")
    printed = north.run(doctor)
    assert "rules for liver-ct at north: approval: manual, exactResults: true, minCases: 5" in printed
    assert "no problems found" in printed
    assert "not checked" not in printed


def submit_job(federation):
    job = documented_job()
    job["spec"]["sites"]["names"] = ["north"]
    # In place of a default StorageClass.
    make_volume(federation.hub, "research", "liver-aggregator")
    make_volume(federation.hospital, NAMESPACE, naming.state(naming.site_job("liver", "research")))
    make(federation.hub, f"{GROUP}/namespaces/research/federatedjobs", job)


def test_a_new_hub_invites_a_hospital_which_approves_and_finishes_a_job(north):
    federation, hub = north.federation, north.federation.hub
    invitation = install_hub_and_invite(north)
    check_scans(north)
    north.prepare(invitation)
    install_site(north)
    wait_until(
        "the hub shows the hospital with its dataset",
        lambda: north.run(*commands(FIRST_HOSPITAL, "6. See the hospital connect"), at=hub),
        is_it=lambda printed: bool(re.search(r"north +True +Connected .*liver-ct", printed)),
    )

    submit_job(federation)
    federation.wait_for_site("liver", reason="ApprovalPending")
    north.run(*commands(FIRST_JOB, "7. Review the job"))
    assert "liver-ct" in (north.folder / "liver.html").read_text()
    assert not jobs(north.plane, NAMESPACE)
    north.run(*commands(FIRST_JOB, "8. Approve the job"))
    federation.wait_for_site("liver", state="Training")

    federation.wait_for_aggregator("liver")
    end_pod(north.plane, the_pod(north.plane, NAMESPACE, "trainer"), 0)
    end_pod(hub, the_pod(hub, "research", "aggregator"), 0)
    assert "liver: Completed" in north.run(*commands(FIRST_JOB, "9. Follow the job to its end"))
    federation.wait_for("liver", "Completed", "True")
