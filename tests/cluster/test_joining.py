"""Joining a federation, renewal and revocation, by the `fedward` command and on real API servers."""

from __future__ import annotations

import asyncio
import base64
import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from hack.federation.commands import fedward, kubectl_of
from hack.federation.operators import FEDERATION, GROUP, names, read_secret
from hack.kube.waiting import PATIENCE_S, wait_until
from tests.cluster.hub_pages import FIRST_HOSPITAL, OPERATING, type_commands
from tests.cluster.invitations import CSRS, Invitation
from tests.unit.operator.site.conftest import SETTINGS

from fedward_cli.cluster import approvals
from fedward_cli.cluster.doctor import examine
from fedward_cli.cluster.kubectl import ClusterError
from fedward_operator.kube.client import Client, load_configuration
from fedward_operator.site.membership import Membership, SecretStore

pytestmark = pytest.mark.cluster


@pytest.fixture
def inviting(federation):
    """A federation whose hub runs."""
    federation.start_hub()
    return federation


def test_a_hospital_joins_with_only_the_printed_file_and_reconnects_after_a_restart(inviting):
    def typed(site):
        return type_commands(inviting, FIRST_HOSPITAL, "5. Invite the hospital", names={"north": site})

    north = Invitation(inviting, "north", typed=typed)
    assert (north.values["site"], north.values["federation"]) == (north.site, FEDERATION)
    assert north.values["hub"] == {"address": "hub.example.org:443", "ca": inviting.hub.ca_pem}
    assert set(north.values["invitation"]) == {"token"}
    assert north.token not in north.printed
    assert f"-f {north.site}.yaml" in north.printed

    operator, token = north.start()
    inviting.wait_for_connection(north.site)
    assert "brats" in type_commands(inviting, FIRST_HOSPITAL, "6. See the hospital connect")
    assert set(read_secret(inviting.hospital, north.site, "fedward-hub-access")) == {"token"}
    north.wait_for_revocation()
    assert north.request_certificate() == 401
    files = read_secret(inviting.hospital, north.site, "fedward-gateway-tls")
    assert set(files) == {"tls.crt", "tls.key", "ca.crt"}
    certificate = x509.load_pem_x509_certificate(files["tls.crt"])
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(files["ca.crt"]))
    assert not read_secret(inviting.hospital, north.site, "fedward-site-request")
    maps = f"/api/v1/namespaces/{north.site}/configmaps"
    assert "PUBLIC KEY" in inviting.hospital.request("GET", f"{maps}/fedward-operator-key")["data"]["operator.pub"]
    trusted = inviting.hospital.request("GET", f"{maps}/fedward-federation-ca")["data"]["ca.crt"]
    assert trusted.encode() == files["ca.crt"]
    status = inviting.hub.request("GET", f"{GROUP}/federatedsites/{north.site}")["status"]
    assert status["certificateExpires"] > datetime.now(UTC).isoformat()
    ends = operator.metric("fedward_operator_membership_not_after_timestamp_seconds")
    assert ends == certificate.not_valid_after_utc.timestamp()
    assert operator.metric("fedward_operator_hub_connected") == 1

    signing = read_secret(inviting.hospital, north.site, "fedward-site-signing")
    token.unlink()
    operator.kill()
    before = inviting.lease(north.site)
    inviting.restart(operator)
    wait_until("another heartbeat", lambda: inviting.lease(north.site), is_it=lambda seen: seen > before)
    assert read_secret(inviting.hospital, north.site, "fedward-gateway-tls") == files
    assert read_secret(inviting.hospital, north.site, "fedward-site-signing") == signing
    assert north.token not in operator.log.read_text()


def test_a_site_renews_its_membership_until_it_is_revoked_and_is_not_invited_again_by_mistake(inviting):
    north = Invitation(inviting, "north")
    assert north.own_token()[0] == 404, "a site has no account before it is approved"
    assert north.request_certificate() == 201
    certificate = north.certificate()
    found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert found.get_values_for_type(x509.UniformResourceIdentifier) == [f"spiffe://{FEDERATION}/site/{north.site}"]

    code, token = north.own_token()
    assert code == 201
    site_jobs = f"{GROUP}/namespaces/{north.site_namespace}/sitejobs"
    assert north.call("GET", site_jobs, token=token)[0] == 200
    assert north.own_token(token)[0] == 201, "a site renews its token by itself"
    assert north.call("DELETE", f"{CSRS}/{north.site_namespace}", token=token)[0] == 200
    assert north.request_certificate(token) == 201
    assert north.certificate().serial_number != certificate.serial_number

    assert fedward(inviting.hub, "revoke", "site", north.site, stdin="n\n").returncode == 1
    assert north.own_token(token)[0] == 201
    done = fedward(inviting.hub, "revoke", "site", north.site, "--yes")
    assert (done.returncode, "is revoked" in done.stdout) == (0, True), done.stderr
    inviting.wait_for_connection(north.site, "Revoked")
    for each in (token, north.token):
        north.wait_for_revocation(each)
    refused = north.invite()
    assert (refused.returncode, refused.stdout) == (2, "")
    assert "was revoked; to readmit it" in refused.stderr
    accounts = f"/api/v1/namespaces/{north.site_namespace}/serviceaccounts"
    assert "fedward-invitation" not in names(inviting.hub, accounts)


@pytest.mark.thorough
def test_a_site_that_is_deleted_and_invited_again_while_the_operator_is_down_loses_its_token(inviting):
    north = Invitation(inviting, "north")
    assert north.request_certificate() == 201
    north.certificate()
    _, token = north.own_token()
    standby = read_secret(inviting.hub, north.site_namespace, "fedward-standby")["token"].decode()
    assert north.own_token(standby)[0] == 201
    assert north.call("GET", f"{GROUP}/namespaces/{north.site_namespace}/sitejobs", token=standby)[0] == 403
    inviting.running[0].kill()

    type_commands(inviting, OPERATING, "Remove a hospital", slice(1, 2), {"north": north.site})

    for each in (token, standby, north.token):
        north.wait_for_revocation(each)
    rbac = "/apis/rbac.authorization.k8s.io/v1"
    wait_until("no rights", lambda: not names(inviting.hub, f"{rbac}/namespaces/{north.site_namespace}/rolebindings"))
    wait_until("nor in the cluster", lambda: north.site_namespace not in names(inviting.hub, f"{rbac}/clusterroles"))
    done = fedward(inviting.hub, "revoke", "site", north.site, "--yes")
    assert (done.returncode, "had been deleted" in done.stdout) == (0, True), done.stderr
    assert north.invite().returncode == 0
    assert [north.own_token(each)[0] for each in (token, standby)] == [401, 401]


@pytest.mark.thorough
def test_a_token_that_is_in_use_has_ended_when_its_site_has_been_readmitted(inviting):
    north = Invitation(inviting, "north")
    assert north.request_certificate() == 201
    north.certificate()
    _, token = north.own_token()
    path = f"/api/v1/namespaces/{north.site_namespace}/secrets/fedward-standby"
    assert north.call("GET", path, token=token)[0] == 200
    assert north.invite("--readmit").returncode == 0
    assert north.call("GET", path, token=token)[0] == 401


def expired(token):
    """Return the token as it would be a year later: the API server refuses it, and its claims show why."""
    header, payload, signature = token.decode().split(".")
    claims = json.loads(base64.urlsafe_b64decode(payload + "=="))
    claims |= {name: claims[name] - 365 * 86400 for name in ("iat", "exp")}
    return ".".join([header, base64.urlsafe_b64encode(json.dumps(claims).encode()).decode(), signature])


@pytest.mark.thorough
def test_a_site_of_an_earlier_release_returns_after_its_short_token_has_expired(federation):
    north = federation.invite("north")

    def outdated():
        findings = examine(None, kubectl_of(federation.hub)).findings
        return [each.command for each in findings if each.reason == "RightsOutdated"]

    def access():
        return read_secret(federation.hospital, north, "fedward-hub-access")

    assert outdated() == [f"fedward invite {north} --rights-only"]
    type_commands(federation, OPERATING, "After an outage", names={"north": north})
    assert outdated() == []
    kubectl_of(federation.hub)(["delete", "secret", "fedward-standby", "-n", f"fedward-site-{north}"])
    assert outdated() == [f"fedward invite {north} --rights-only"]
    type_commands(federation, OPERATING, "After an outage", names={"north": north})
    wait_until("a standby token", lambda: read_secret(federation.hub, f"fedward-site-{north}", "fedward-standby"))
    operator = federation.start_site(north, token_days=1)
    wait_until("the site has it", lambda: "standby" in access())
    operator.kill()
    token = base64.b64encode(expired(access()["token"]).encode()).decode()
    federation.hospital.patch(f"/api/v1/namespaces/{north}/secrets/fedward-hub-access", {"data": {"token": token}})
    kubectl_of(federation.hub)(["delete", "lease", "--all", "-n", f"fedward-site-{north}"])

    federation.restart(operator)

    leases = f"/apis/coordination.k8s.io/v1/namespaces/fedward-site-{north}/leases"
    wait_until("a heartbeat", lambda: names(federation.hub, leases))


@pytest.mark.thorough
async def test_a_site_keeps_renewing_its_token_while_the_hubs_operator_is_stopped_for_two_weeks(federation):
    north = federation.invite("north")
    federation.start_site(north).kill()
    hub = {"hub": federation.hub_address, "hub_ca": federation.hub_ca, "hub_server_name": "localhost"}
    settings = replace(SETTINGS, site=north, federation=FEDERATION, invitation=federation.folder / "none", **hub)
    async with Client(await load_configuration(federation.hospital.admin_kubeconfig), "fedward-site") as client:
        secrets, later = SecretStore(client, north), datetime.now(UTC) + timedelta(days=14)
        site = Membership(secrets, settings, lambda *_: None, lambda: later, lambda: None)
        async with site.hub:
            tokens = {(await secrets.read("fedward-hub-access"))["token"]}
            for _ in range(2):
                await site.renew()
                tokens.add((await secrets.read("fedward-hub-access"))["token"])
            assert len(tokens) == 3

            federation.start_hub()
            before = site.certificate_expires
            async with asyncio.timeout(PATIENCE_S):
                while site.certificate_expires == before:
                    await site.renew()
    assert before < later < site.certificate_expires


def test_an_invitation_can_only_request_membership(inviting):
    north, south = Invitation(inviting, "north"), Invitation(inviting, "south")
    for path in (
        "/api/v1/namespaces",
        f"/api/v1/namespaces/{inviting.system}/secrets",
        f"/api/v1/namespaces/{north.site_namespace}/secrets",
        f"{GROUP}/federatedjobs",
        f"{GROUP}/namespaces/{north.site_namespace}/sitejobs",
        f"{CSRS}/{south.site_namespace}",
    ):
        assert north.call("GET", path)[0] == 403, path
    other = f"/api/v1/namespaces/{south.site_namespace}/serviceaccounts/fedward-site/token"
    assert north.call("POST", other, {"spec": {"expirationSeconds": 600}})[0] == 403


def test_a_site_cannot_get_a_certificate_of_another_site(inviting):
    north, south = Invitation(inviting, "north"), Invitation(inviting, "south")
    assert north.request_certificate(identity=south.site) == 201
    wait_until("a denial", north.conditions, is_it=lambda seen: seen == ["Denied"])
    assert north.request_certificate(name=south.site_namespace) == 201
    wait_until("a denial", lambda: north.conditions(south.site_namespace), is_it=lambda seen: seen == ["Denied"])
    # South may delete the request with its name.
    assert south.call("DELETE", f"{CSRS}/{south.site_namespace}")[0] == 200
    assert south.request_certificate() == 201
    south.certificate()


def test_a_new_invitation_revokes_the_old_one_and_keeps_the_sites_settings(inviting):
    north = Invitation(inviting, "north", "--approval", "manual", "--display-name", "North Hospital")
    first = north.token
    north.invite("--expires", "30m")
    spec = inviting.hub.request("GET", f"{GROUP}/federatedsites/{north.site}")["spec"]
    assert spec == {"approval": "manual", "displayName": "North Hospital", "revoked": False}
    north.wait_for_revocation(first)
    assert north.request_certificate() == 201


def test_a_site_is_approved_by_comparing_its_key(inviting):
    def typed(site):
        return type_commands(inviting, OPERATING, "Confirm who has joined", slice(0, 1), {"south": site})

    north = Invitation(inviting, "north", typed=typed)
    assert f"fedward approve site {north.site}" in north.printed
    operator, _ = north.start()
    wait_until("it requests a certificate", lambda: north.site in fedward(inviting.hub, "approve", "site").stdout)
    shown = fedward(inviting.hub, "approve", "site", north.site, stdin="n\n")
    assert (shown.returncode, f"spiffe://{FEDERATION}/site/{north.site}" in shown.stdout) == (1, True)
    (key,) = [line.split()[-1] for line in shown.stdout.splitlines() if "SHA256:" in line]
    assert key in operator.log.read_text(), "the hospital's log shows the same key"
    assert north.conditions() == []
    approved = type_commands(inviting, OPERATING, "Confirm who has joined", slice(1, 2), {"south": north.site})
    assert approved.endswith("Approved.\n")
    inviting.wait_for_connection(north.site)


@pytest.mark.thorough
def test_a_site_approved_with_kubectl_needs_another_approval_after_a_second_invitation(inviting, kubectl):
    north = Invitation(inviting, "north", "--approval", "manual")
    assert north.request_certificate() == 201
    assert north.own_token()[0] == 404
    assert kubectl("certificate", "approve", north.site_namespace).returncode == 0
    north.certificate()
    _, member = north.own_token()
    refused = north.invite()
    assert (refused.returncode, refused.stdout) == (2, "")
    assert "Add --yes to continue" in refused.stderr
    assert north.own_token(member)[0] == 201
    north.invite("--yes")
    assert north.own_token()[0] == 404
    north.wait_for_revocation(member)


def test_a_request_that_changed_after_its_review_is_not_approved(inviting):
    north, run = Invitation(inviting, "north", "--approval", "manual"), kubectl_of(inviting.hub)
    assert north.request_certificate() == 201
    seen = approvals.site_request(north.site, run)
    assert north.call("DELETE", f"{CSRS}/{north.site_namespace}")[0] == 200
    assert north.request_certificate() == 201
    with pytest.raises(ClusterError):
        approvals.approve_site(seen, run)
    assert north.conditions() == []


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["invite", "North", "-n", "SYSTEM"], 'SITE: "North" is not a valid site name'),
        (["invite", "n" * 41, "-n", "SYSTEM"], "at most 40"),
        (["invite", "north", "--expires", "5m", "-n", "SYSTEM"], "--expires: must be at least 10m"),
        (["invite", "north", "-n", "default"], "there is no hub in the namespace default"),
        (["approve", "site", "nobody"], "nobody does not request a certificate"),
        (["approve", "nobody", "else"], '"nobody else" cannot be approved'),
        (["revoke", "site", "nobody", "--yes"], "there is no site nobody"),
    ],
)
def test_an_error_is_written_only_to_stderr(federation, arguments, message):
    done = fedward(federation.hub, *(federation.system if each == "SYSTEM" else each for each in arguments))
    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr


@pytest.mark.thorough
def test_a_certificate_has_the_lifetime_set_at_the_hub_and_is_renewed_repeatedly(federation):
    federation.start_hub(more=["--site-certificate-life=6s"])
    north = Invitation(federation, "north")
    north.start()
    seen = set()

    def look():
        seen.add(read_secret(federation.hospital, north.site, "fedward-gateway-tls").get("tls.crt"))
        return seen - {None}

    found = wait_until("three certificates", look, is_it=lambda certificates: len(certificates) >= 3)
    lives = {
        each.not_valid_after_utc - each.not_valid_before_utc for each in map(x509.load_pem_x509_certificate, found)
    }
    assert lives == {timedelta(seconds=6, minutes=5)}, "with five minutes for slow clocks"
    federation.wait_for_connection(north.site)


@pytest.mark.thorough
def test_a_hospital_joins_although_its_operator_crashes_after_any_write(inviting):
    north = Invitation(inviting, "north")
    operator, _ = north.start()
    operator.kill()
    number = 0
    while inviting.connection(north.site) != "Connected":
        number += 1
        operator = inviting.restart(operator, ("after", number))
        wait_until(
            "it has crashed or joined",
            lambda process=operator.process: process.poll() or inviting.connection(north.site) == "Connected",
        )
        operator.kill()
    assert number > 8, "it crashed after every write until it joined"
    inviting.restart(operator)
    north.wait_for_revocation()


@pytest.mark.thorough
def test_a_renamed_hospital_joins_with_the_invitation_for_its_new_name(inviting):
    north, renamed = Invitation(inviting, "north"), Invitation(inviting, "renamed")
    operator, file = north.start()
    inviting.wait_for_connection(north.site)
    operator.stop()
    file.write_text(renamed.token)
    operator.arguments = [each.replace(f"--site={north.site}", f"--site={renamed.site}") for each in operator.arguments]
    inviting.restart(operator)
    inviting.wait_for_connection(renamed.site)


@pytest.mark.thorough
def test_a_hospital_rejoins_with_a_new_invitation_without_a_restart(inviting):
    north = Invitation(inviting, "north")
    _, file = north.start()
    north.wait_for_revocation()
    inviting.wait_for_connection(north.site)
    account = f"/api/v1/namespaces/{north.site_namespace}/serviceaccounts/fedward-site"
    inviting.hub.request("DELETE", account)

    def overdue():
        renewed = inviting.lease(north.site)
        return renewed if datetime.now(UTC) - datetime.fromisoformat(renewed) > timedelta(seconds=12) else None

    before = wait_until("its heartbeats have stopped", overdue)
    north.invite()
    file.write_text(north.token)
    wait_until("another heartbeat", lambda: inviting.lease(north.site), is_it=lambda seen: seen > before)
