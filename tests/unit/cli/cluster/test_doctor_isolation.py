"""What `fedward doctor` says about network plugins, whose own rules it cannot evaluate."""

import json

import pytest

from fedward_cli.cluster.doctor import examine

POLICY = {"kind": "SitePolicy", "metadata": {"name": "north", "namespace": "fedward"}}


def kubectl_with(variables, kinds=""):
    """Return the kubectl of a cluster with Amazon's network plugin."""

    def run(arguments, given=None):
        if arguments[0] == "api-resources":
            return f"pods networkpolicies.networking.k8s.io {kinds}"
        if "aws-node" in arguments:
            container = {"env": [{"name": name, "value": value} for name, value in variables.items()]}
            return json.dumps({"spec": {"template": {"spec": {"containers": [container]}}}})
        return json.dumps({"items": [POLICY] if "sitepolicies.fedward.io" in arguments else []})

    return run


@pytest.mark.parametrize(
    ("variables", "is_open"),
    [
        ({}, False),
        ({"ENABLE_V6_EGRESS": "true"}, True),
        ({"ENABLE_IPv6": "true"}, True),
        ({"ENABLE_IPv6": "true", "ENABLE_V4_EGRESS": "false"}, False),
    ],
)
def test_a_second_address_family_on_eks_is_reported(variables, is_open):
    findings = examine("fedward", kubectl_with(variables)).findings
    assert ("NetworkOpen" in [each.reason for each in findings]) == is_open


def test_other_kinds_of_policies_are_listed_as_not_checked():
    assert not examine("fedward", kubectl_with({})).unreadable
    (line,) = examine("fedward", kubectl_with({}, "ciliumnetworkpolicies.cilium.io")).unreadable
    assert "ciliumnetworkpolicies.cilium.io" in line
