"""Diagnosis from status conditions."""

from datetime import UTC, datetime, timedelta

import pytest

from fedward_operator.diagnosis import Level, check_proxy, diagnose, printable
from fedward_operator.hub.label_check import labels_condition
from fedward_protocol.label_check.verdicts import NO_FAULT, SUSPECT


def condition(kind, status="True", reason="Because", message="so it is"):
    return {"type": kind, "status": str(status), "reason": reason, "message": message}


def resource(kind, *conditions, name="one", labels=None, spec=None, **status):
    metadata = {"name": name, "namespace": "fedward", "labels": labels or {}}
    return {"kind": kind, "metadata": metadata, "spec": spec or {}, "status": {"conditions": conditions, **status}}


def deployment(name, *conditions):
    return resource("Deployment", *conditions, name=name, labels={"app.kubernetes.io/part-of": "fedward"})


RUNS = [condition("Admitted"), condition("Running"), condition("Degraded", False), condition("Failed", False)]
WEST = {"name": "west", "state": "Refused", "reason": "ImageNotAllowed", "message": "not this image"}
SOUTH = {"name": "south", "state": "Training"}
WITHOUT_WEST = condition("Degraded", reason="ImageNotAllowed", message="west: ImageNotAllowed (not this image)")


NOT_RUNNING, UNREADY = (
    condition("Running", False, "Failed"),
    condition("Available", False, "MinimumReplicasUnavailable"),
)


@pytest.mark.parametrize(
    ("found", "reasons"),
    [
        (resource("FederatedJob", *RUNS, condition("Completed", False)), []),
        (resource("FederatedJob"), ["Pending"]),
        (resource("FederatedJob", condition("Completed"), NOT_RUNNING), []),
        (resource("FederatedJob", condition("Suspended"), NOT_RUNNING), []),
        (resource("FederatedJob", NOT_RUNNING, condition("Failed", True, "QuorumLost")), ["QuorumLost"]),
        (resource("FederatedJob", condition("Admitted", False, "SpecInvalid"), NOT_RUNNING), ["SpecInvalid"]),
        (resource("FederatedJob", WITHOUT_WEST, sites=[WEST, SOUTH]), ["ImageNotAllowed"]),
        (resource("SiteJob", condition("Admitted", "Unknown", "ApprovalPending")), ["ApprovalPending"]),
        (resource("SiteJob", labels={"fedward.io/side": "hub"}), []),
        (resource("SitePolicy", condition("Ready", False, "SpecInvalid")), ["SpecInvalid"]),
        (resource("FederatedSite", condition("Connected", False, "HeartbeatMissed")), ["HeartbeatMissed"]),
        (resource("FederatedSite", condition("Connected", False, "Revoked"), spec={"revoked": True}), []),
        (deployment("fedward-gateway", condition("Available"), condition("Progressing")), []),
        (deployment("fedward-gateway", UNREADY), ["MinimumReplicasUnavailable"]),
        (resource("Deployment", UNREADY), []),
    ],
)
def test_conditions_that_matter_are_found(found, reasons):
    assert [finding.reason for finding in diagnose([found])] == reasons


@pytest.mark.parametrize("verdict", [NO_FAULT, min(SUSPECT)])
def test_doubtful_labels_are_a_warning_and_sound_ones_no_problem(verdict):
    labels = labels_condition([{"name": "north", "labelCheck": {"reason": verdict, "message": "so it is"}}])
    job = resource("FederatedJob", *RUNS, condition(labels.type, labels.holds, labels.reason))
    expected = [] if verdict == NO_FAULT else [(Level.WARNING, "LabelsDisagree")]
    assert [(finding.level, finding.reason) for finding in diagnose([job])] == expected


def test_a_site_without_a_policy_runs_no_jobs():
    operator = deployment("fedward-site-operator", condition("Available"))
    assert [finding.reason for finding in diagnose([operator])] == ["NoSitePolicy"]
    assert diagnose([operator, resource("SitePolicy", condition("Ready"))]) == []


def test_errors_come_first_with_the_next_command():
    degraded = resource("FederatedJob", condition("Degraded"))
    first, second = diagnose([degraded, resource("SitePolicy", condition("Ready", False, "SpecInvalid"))])
    assert (first.level, second.level) == (Level.ERROR, Level.WARNING)
    assert str(first).splitlines()[-1].strip() == "next: kubectl describe sitepolicy one -n fedward"


def test_text_from_others_cannot_control_a_terminal():
    assert printable({"a\x1b[2J": ["b\r", 1, None]}) == {"a [2J": ["b ", 1, None]}
    finding = diagnose([resource("SitePolicy", condition("Ready", False, "X", "\x1b[2Aline\nline"))])[0]
    assert "\x1b" not in str(finding)


BALANCED = {"type": "LoadBalancer"}
ADDRESS = {"ingress": [{"hostname": "balancer.example.org"}]}


@pytest.mark.parametrize(
    ("spec", "balancer", "minutes", "expected"),
    [
        (BALANCED, ADDRESS, 60, []),
        (BALANCED, {}, 1, [("warning", "LoadBalancerPending")]),
        (BALANCED, {}, 60, [("error", "LoadBalancerPending")]),
        (BALANCED | {"externalIPs": ["192.0.2.1"]}, {}, 60, []),
        ({"type": "NodePort"}, {}, 60, []),
    ],
)
def test_doctor_and_helm_test_name_a_load_balancer_without_an_address(spec, balancer, minutes, expected):
    service = resource("Service", labels={"fedward.io/component": "ingress-proxy"}, spec=spec, loadBalancer=balancer)
    service["metadata"]["creationTimestamp"] = f"{datetime.now(UTC) - timedelta(minutes=minutes):%Y-%m-%dT%H:%M:%SZ}"
    found = diagnose([service, resource("Service", name="of-another-program", spec=BALANCED)])
    assert [(each.level, each.reason) for each in found] == expected
    assert list(check_proxy([service], {"data": {"nginx.conf": "limit_conn clients 512;"}})) == found
