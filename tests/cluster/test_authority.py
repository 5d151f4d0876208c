"""The federation's CA on a real API server: created once, kept in a Secret, and replaced without a gap."""

from __future__ import annotations

import base64
from dataclasses import replace
from datetime import UTC, datetime

import grpc
import pytest
from cryptography import x509
from hack.federation.operators import FEDERATION, make_secret, read_secret
from hack.kube.waiting import wait_until
from tests.cluster.hub_pages import OPERATING, type_commands
from tests.cluster.invitations import Invitation
from tests.cluster.running_aggregator import aggregator as aggregator  # the fixture
from tests.cluster.running_aggregator import spec as spec  # its job

from fedward_operator import naming
from fedward_protocol.pki import Authority, Credentials, ca_fingerprint

pytestmark = [pytest.mark.cluster, pytest.mark.thorough]

SECRET = "--authority-secret=fedward-authority"
CREATE = [SECRET, "--make-authority"]


def authority_of(federation):
    """Read the files of the hub's authority, none if it is missing."""
    return read_secret(federation.hub, federation.system, "fedward-authority")


def replace_authority(federation, files):
    """Replace the authority's files as an administrator."""
    data = {file: base64.b64encode(content).decode() for file, content in files.items()}
    federation.hub.patch(f"/api/v1/namespaces/{federation.system}/secrets/fedward-authority", {"data": data})


def certificates(pem):
    return x509.load_pem_x509_certificates(pem)


def test_two_operators_create_one_authority_which_remains_after_a_restart(federation):
    first, second = federation.start_hub(authority=CREATE), federation.start_hub(authority=CREATE)
    made = wait_until("an authority", lambda: authority_of(federation))
    north = Invitation(federation, "north")
    assert north.request_certificate() == 201
    north.certificate().verify_directly_issued_by(certificates(made["tls.crt"])[0])
    for each in (first, second):
        each.kill()
    federation.shorten_hub_lease()
    federation.start_hub(authority=CREATE)
    south = Invitation(federation, "south")
    assert south.request_certificate() == 201
    south.certificate().verify_directly_issued_by(certificates(made["tls.crt"])[0])
    assert authority_of(federation) == made


def test_a_deleted_authority_is_replaced_by_one_with_a_new_key(federation):
    federation.start_hub(authority=CREATE)
    made = wait_until("an authority", lambda: authority_of(federation))
    federation.hub.request("DELETE", f"/api/v1/namespaces/{federation.system}/secrets/fedward-authority")
    new = wait_until("another authority", lambda: authority_of(federation))
    assert new["tls.key"] != made["tls.key"]
    assert new["ca.crt"] == new["tls.crt"]


def test_an_operator_waits_for_an_external_authority_and_ignores_invalid_ones(federation):
    operator = federation.start_hub(authority=[SECRET])
    north = Invitation(federation, "north")
    assert north.request_certificate() == 201
    wait_until("the error is logged", lambda: "cannot load the certificate authority" in operator.log.read_text())
    assert north.conditions() == []
    other = Authority.create("other.example.org", datetime.now(UTC))
    files = {"tls.crt": other.ca_pem, "tls.key": other.key_pem}
    make_secret(federation.hub, federation.system, "fedward-authority", files)
    wait_until("the wrong federation is logged", lambda: f"is not of {FEDERATION}" in operator.log.read_text())
    assert north.conditions() == []
    ours = Authority.create(FEDERATION, datetime.now(UTC))
    replace_authority(federation, {"tls.crt": ours.ca_pem, "tls.key": ours.key_pem})
    north.certificate().verify_directly_issued_by(certificates(ours.ca_pem)[0])
    replace_authority(federation, files)
    text = f"is not of {FEDERATION}"
    wait_until("the wrong one is read again", lambda: operator.log.read_text().count(text) == 2)
    south = Invitation(federation, "south")
    assert south.request_certificate() == 201
    south.certificate().verify_directly_issued_by(certificates(ours.ca_pem)[0])


def connects(aggregator, credentials):
    """Return whether a new connection to the aggregator passes TLS at both ends."""
    with aggregator.channel(credentials) as channel:
        try:
            channel.unary_unary("/grpc.health.v1.Health/Check")(b"")
        except grpc.RpcError:
            return False
    return True


def wait_until_closed(stream):
    with pytest.raises(grpc.RpcError):
        list(stream)


def test_the_authority_is_rotated_without_a_gap_and_a_leaked_one_is_replaced_at_once(federation, aggregator):
    north, south = federation.sites
    federation.start_site(north)
    stream = aggregator.attend(south)

    def gateway():
        files = read_secret(federation.hospital, north, "fedward-gateway-tls")
        return Credentials(files["tls.crt"], files["tls.key"], files["ca.crt"])

    def wait_for_both_ends():
        trusted = authority_of(federation)["ca.crt"]
        wait_until("both ends have it", lambda: gateway().ca_pem == aggregator.secret()["ca.crt"] == trusted)

    def wait_until_confirmed():
        lease = f"/apis/coordination.k8s.io/v1/namespaces/fedward-site-{north}/leases/fedward-site"
        wait_until(
            "the site confirms",
            lambda: federation.hub.request("GET", lease)["metadata"].get("annotations", {}).get(naming.TRUSTED),
            is_it=lambda seen: seen == ca_fingerprint(gateway().ca_pem),
        )

    federation.wait_for_connection(south, "HeartbeatMissed")
    for step in range(3):
        wait_until_confirmed()
        three_minutes_later = {"metadata": {"annotations": {"fedward.io/rotated": None}}}
        federation.hub.patch(f"/api/v1/namespaces/{federation.system}/secrets/fedward-authority", three_minutes_later)
        before = gateway()
        type_commands(federation, OPERATING, "Rotate the CA", slice(step, step + 1))
        wait_for_both_ends()
        assert connects(aggregator, gateway()), "the gateway has its files first"
        assert stream.is_active()
        aggregator.mount()
        if step == 2:
            wait_until_closed(stream)
            stream = aggregator.attend(north, gateway())
        assert connects(aggregator, before), "the aggregator has its files first"
        assert connects(aggregator, gateway())
    assert not connects(aggregator, replace(aggregator.issue(north), ca_pem=gateway().ca_pem))
    wait_until_confirmed()
    shown = type_commands(federation, OPERATING, "Rotate the CA", slice(3, 4))
    assert ("behind: []" in shown, "jobsBehind: []" in shown, shown.count("fingerprint")) == (True, True, 1)

    leaked = gateway()
    type_commands(federation, OPERATING, "Replace a leaked CA", slice(0, 1))
    wait_for_both_ends()
    assert type_commands(federation, OPERATING, "Replace a leaked CA", slice(1, None)).count("fingerprint") == 1
    aggregator.mount()
    wait_until_closed(stream)
    aggregator.attend(north, gateway())
    assert not connects(aggregator, replace(leaked, ca_pem=gateway().ca_pem))
    assert federation.get("brain")["status"]["attempt"] == 1
