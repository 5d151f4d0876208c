"""Invitations and `fedward doctor`, with a fake kubectl."""

import base64
import json
import re
from datetime import timedelta

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.cli.jobs import UNKNOWN, Kubectl, condition, forbidden, job

from fedward_cli.cluster.doctor import examine
from fedward_cli.cluster.kubectl import ClusterError
from fedward_cli.cluster.sites import Invitation, rights, shortened


def test_the_doctor_lists_unreadable_resources():
    failed = {**job(condition("Failed", "True", "QuorumLost")), "kind": "FederatedJob"}
    run = Kubectl(federatedjobs=[failed], federatedsites=forbidden("list", "federatedsites", ""), sitejobs=UNKNOWN)
    diagnosis = examine("research", run)
    assert [finding.reason for finding in diagnosis.findings] == ["QuorumLost"]
    assert diagnosis.unreadable == ["list federatedsites in the whole cluster"]
    assert not diagnosis.is_healthy
    with pytest.raises(ClusterError, match="nothing of Fedward is in this cluster"):
        examine(None, Kubectl())


@pytest.mark.parametrize("namespace", [None, "research"])
def test_the_doctor_asks_for_a_namespace_only_if_none_is_given(namespace):
    with pytest.raises(ClusterError, match="no right to list federatedsites") as raised:
        examine(namespace, Kubectl(federatedsites=forbidden("list", "federatedsites", "")))
    assert ("with -n" in str(raised.value)) == (namespace is None)


@given(st.from_regex(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?", fullmatch=True))
def test_a_sites_rights_have_valid_names_and_bind_each_account_to_its_own(name):
    documents = rights(name)
    assert all(re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", each["metadata"]["name"]) for each in documents)
    bound = {
        each["metadata"]["name"]: [(who["namespace"], who["name"]) for who in each["subjects"]]
        for each in documents
        if each["kind"].endswith("Binding")
    }
    invitation, member = (f"fedward-site-{name}", "fedward-invitation"), (f"fedward-site-{name}", "fedward-site")
    assert bound == {
        "fedward-invitation": [invitation],
        "fedward-site": [member],
        "fedward-standby": [(f"fedward-site-{name}", "fedward-standby")],
        f"fedward-site-{name}": [invitation, member],
    }


def test_an_invitation_is_valid_yaml_with_any_values():
    pem = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"
    made = Invitation("1e3", "1.5", "hub:443", pem, "a.b.c", "2026-03-08T12:00:00Z", is_manual=False)
    assert yaml.safe_load(made.values()) == {
        "site": "1e3",
        "federation": "1.5",
        "hub": {"address": "hub:443", "ca": pem},
        "invitation": {"token": "a.b.c"},
    }


def test_a_token_that_the_api_server_shortened_gives_a_warning():
    claims = {"iat": 0, "exp": 86400, "kubernetes.io": {"namespace": "n", "serviceaccount": {"uid": "u"}}}
    token = f"a.{base64.urlsafe_b64encode(json.dumps(claims).encode()).decode()}.c"
    assert re.search("to 24 hours.* more than 20 hours", shortened(token, timedelta(days=7)).message)
    assert shortened(token, timedelta(days=1)) is None
