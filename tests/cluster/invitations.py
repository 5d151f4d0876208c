"""Invited sites: their permissions and requests at the hub, and their operators."""

from __future__ import annotations

import base64
import json
import urllib.error
import urllib.request

import yaml
from cryptography import x509
from hack.federation.commands import fedward
from hack.federation.operators import FEDERATION, POLICY, names
from hack.kube.waiting import wait_until

from fedward_protocol import pki
from fedward_protocol.pki import Identity, gateway_name

CSRS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"


class Invitation:
    """A site invited by `fedward invite`, and the requests that its operator sends to the hub."""

    def __init__(self, federation, site, *options, typed=None):
        """Invite the site, or have the function `typed` write its invitation to the file NAME.yaml."""
        self.federation, self.plane, self.site = federation, federation.hub, federation.site_name(site)
        self.site_namespace = f"fedward-site-{self.site}"
        maps = f"/api/v1/namespaces/{federation.system}/configmaps"
        wait_until("Kubernetes has published its CA", lambda: "kube-root-ca.crt" in names(self.plane, maps))
        if typed is not None:
            self.printed = typed(self.site)
            self._read((federation.folder / f"{self.site}.yaml").read_text())
            return
        self.done = self.invite(*options)
        assert self.done.returncode == 0, self.done.stderr

    def invite(self, *options):
        """Run the command, and use the new invitation if it succeeds."""
        done = fedward(self.plane, "invite", self.site, "-n", self.federation.system, *options)
        if done.returncode == 0:
            self._read(done.stdout)
        return done

    def _read(self, text):
        self.values = yaml.safe_load(text)
        self.token = self.values["invitation"]["token"]

    def start(self):
        """Start the operator of a hospital that has only this invitation; return it and the token's file."""
        self.federation.make_hospital(self.site, {name: POLICY[name] for name in ("datasets", "approval", "privacy")})
        token = self.federation.folder / f"{self.site}.token"
        token.write_text(self.token)
        return self.federation.start_invited_site(self.site, token), token

    def call(self, method, path, body=None, token=None):
        """Send a request to the hub as the site; return the status code and the body."""
        headers = {"Authorization": f"Bearer {token or self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.plane.url}{path}", data, headers, method=method)
        try:
            with urllib.request.urlopen(request, context=self.plane.trusting()) as response:
                return response.status, json.loads(response.read())
        except urllib.error.HTTPError as error:
            return error.code, json.loads(error.read())

    def request_certificate(self, token=None, identity=None, name=None, signer="fedward.io/site"):
        """Request a certificate; return the status code."""
        wanted = Identity(FEDERATION, "site", identity or self.site)
        _, pem = pki.request_certificate(wanted, [gateway_name(wanted.name, FEDERATION)])
        spec = {
            "signerName": signer,
            "request": base64.b64encode(pem).decode(),
            "usages": ["digital signature", "client auth", "server auth"],
        }
        document = {"metadata": {"name": name or self.site_namespace}, "spec": spec}
        return self.call("POST", CSRS, document, token)[0]

    def certificate(self):
        """Wait for the certificate as the site."""
        found = wait_until(
            "a certificate",
            lambda: self.call("GET", f"{CSRS}/{self.site_namespace}")[1].get("status", {}).get("certificate"),
        )
        return x509.load_pem_x509_certificate(base64.b64decode(found))

    def own_token(self, token=None):
        """Request a token of the site's own account; return the status code and the token."""
        path = f"/api/v1/namespaces/{self.site_namespace}/serviceaccounts/fedward-site/token"
        code, response = self.call("POST", path, {"spec": {"expirationSeconds": 600}}, token)
        return code, response["status"]["token"] if code == 201 else None

    def wait_for_revocation(self, token=None):
        """Wait until the invitation, or another token, is no longer valid."""
        wait_until("the token is revoked", lambda: self.own_token(token)[0], is_it=lambda code: code == 401)

    def conditions(self, name=None):
        """Return the types of the request's conditions."""
        found = self.plane.request("GET", f"{CSRS}/{name or self.site_namespace}")
        return [each["type"] for each in found.get("status", {}).get("conditions", [])]
