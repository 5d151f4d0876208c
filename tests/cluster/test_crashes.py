"""The place of a crash, from a real aggregator to the researcher's commands."""

from __future__ import annotations

import pytest
from hack.federation.commands import fedward, run_kubectl
from hack.federation.operators import end_pod, make, the_pod
from tests.cluster.running_aggregator import aggregator as aggregator  # the fixture
from tests.process.toy_federation import CRASH, CRASHING, PROJECT

from fedward_protocol.rpc import SUPPORTED
from fedward_protocol.wire import federation_pb2 as pb

pytestmark = pytest.mark.cluster


@pytest.fixture
def spec(federation):
    code = {"metadata": {"name": "code"}, "data": PROJECT}
    make(federation.hub, f"/api/v1/namespaces/{federation.namespace}/configmaps", code)
    failing = {"backoffLimit": 0, "waitForRepair": False}
    return {"model": {"script": CRASHING}, "rounds": {"count": 1, "quorum": 1}, **failing}


def fail(aggregator, site, file):
    hello = pb.Hello(job=pb.JobRef(uid=aggregator.plan.job.uid, attempt=1), site=site, versions=SUPPORTED)
    failure = pb.Refusal(reason="TrainingFailed", crash=pb.CrashPlace(exception="KeyError", file=file, line=5))
    messages = [pb.SiteMessage(hello=hello), pb.SiteMessage(failure=failure)]
    list(aggregator.stub(site).Attend(iter(messages), wait_for_ready=True))


def test_describe_and_watch_show_where_a_program_crashed(federation, aggregator):
    north, south = federation.sites
    job = ("brain", "-n", federation.namespace)
    fail(aggregator, north, "saving/checkpoint.py")
    federation.wait_for_site(crash=CRASH)
    assert CRASH in run_kubectl(federation.hub, "describe", "fjob", *job).stdout

    fail(aggregator, south, "not-in-the-plan.py")
    pod = the_pod(federation.hub, federation.namespace, "aggregator")
    end_pod(federation.hub, pod, aggregator.process.wait())
    federation.wait_for("brain", "Failed", "True", "QuorumLost")
    watched = fedward(federation.hub, "watch", *job).stdout
    assert f"{north} (TrainingFailed: {CRASH}), {south} (TrainingFailed)" in watched

    federation.running[0].kill()
    federation.restart(federation.running[0])
    federation.reconcile("brain")
    assert [site.get("crash") for site in federation.get("brain")["status"]["sites"]] == [CRASH, None]
