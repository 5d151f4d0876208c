"""The federation's CA on a real API server: created once, kept in a Secret, and replaced without a gap."""

from __future__ import annotations

import base64
from datetime import UTC, datetime

import pytest
from cryptography import x509
from hack.federation.operators import FEDERATION, make_secret, read_secret
from hack.kube.waiting import wait_until
from tests.cluster.invitations import Invitation

from fedward_protocol.pki import Authority

pytestmark = pytest.mark.cluster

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


def test_a_deleted_authority_is_restored(federation):
    federation.start_hub(authority=CREATE)
    made = wait_until("an authority", lambda: authority_of(federation))
    federation.hub.request("DELETE", f"/api/v1/namespaces/{federation.system}/secrets/fedward-authority")
    assert wait_until("the authority is restored", lambda: authority_of(federation)) == made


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


def test_a_new_authority_is_used_while_the_old_one_is_still_trusted(federation):
    federation.start_hub(authority=CREATE)
    north = Invitation(federation, "north")
    north.start()
    federation.wait_for_connection(north.site)
    federation.submit("brain", [north.site])

    def certificates_in_use():
        gateway = read_secret(federation.hospital, north.site, "fedward-gateway-tls")
        return [gateway, read_secret(federation.hub, federation.namespace, "brain-aggregator-tls")]

    wait_until("the aggregator's certificate", lambda: certificates_in_use()[1])
    old, new = authority_of(federation), Authority.create(FEDERATION, datetime.now(UTC))
    replace_authority(
        federation, {"tls.crt": new.ca_pem, "tls.key": new.key_pem, "ca.crt": new.ca_pem + old["tls.crt"]}
    )
    wait_until(
        "both certificates are renewed",
        lambda: [each["ca.crt"] for each in certificates_in_use()],
        is_it=lambda trusted: trusted == [new.ca_pem + old["tls.crt"]] * 2,
    )
    for each in certificates_in_use():
        certificates(each["tls.crt"])[0].verify_directly_issued_by(certificates(new.ca_pem)[0])
