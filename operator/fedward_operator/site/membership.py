"""The site's membership in the federation: certificate, token and heartbeat."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import logging
import math
import os
import re
import time
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from importlib.metadata import version

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from kubernetes.aio.client.configuration import Configuration

from fedward_operator import naming, reasons
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.site import Devices
from fedward_operator.api.typed_dicts import FederatedSiteStatusDict
from fedward_operator.conditions import ConditionState, show_time
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client, CountCall, UnavailableError
from fedward_operator.manifests import Manifest
from fedward_operator.naming import INVITATION, MEMBER, SIGNER, certificate_request
from fedward_operator.site.cache import SiteSettings
from fedward_operator.site.tokens import OUTAGE, Validity, read_token
from fedward_protocol import pki
from fedward_protocol.datasets.cohort import KEY_FILE, KEY_NBYTES, key_id
from fedward_protocol.pki import Identity, ca_fingerprint, gateway_name
from fedward_protocol.site_events import COHORT_KEY_ID, LOG_BEGUN, RESTORED

_log = logging.getLogger(__name__)

TOKEN, REQUEST, CERTIFICATE, SIGNING_KEY = (
    "fedward-hub-access",
    "fedward-site-request",
    "fedward-gateway-tls",
    "fedward-site-signing",
)
"""Secrets: the token for the hub, a pending certificate request, the gateway's certificate, the key of job tokens."""

RETRY_S = 2.0
HEARTBEAT_S, _HEARTBEAT_TIMEOUT_S = 5.0, 15
_TOKEN_S = 30 * 24 * 3600
"""Requested lifetime of the token; an API server may give less."""
_STANDBY_FILE = "standby"

_CERTIFICATES = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----\n?", re.DOTALL)


def read_validity(pem: bytes) -> Validity:
    """Return the validity of the first certificate in a PEM file, or raise a ValueError."""
    certificate = x509.load_pem_x509_certificate(pem)
    return Validity(certificate.not_valid_before_utc, certificate.not_valid_after_utc)


class SecretStore:
    """Secrets and ConfigMaps in the site's namespace."""

    def __init__(self, client: Client, namespace: str) -> None:
        self._client, self._namespace = client, namespace

    async def read(self, name: str) -> dict[str, bytes]:
        """Return the files of a Secret; empty if it does not exist."""
        found = await self._client.find(kinds.SECRET, self._namespace, name) or {}
        return {file: base64.b64decode(content) for file, content in (found.get("data") or {}).items()}

    async def write(self, name: str, files: Mapping[str, bytes]) -> None:
        await self._client.apply(kinds.SECRET, self._secret(name, files))

    async def create(self, name: str, files: Mapping[str, bytes]) -> dict[str, bytes]:
        await self._client.create_if_missing(kinds.SECRET, self._secret(name, files))
        return await self.read(name)

    async def publish(self, name: str, files: Mapping[str, str]) -> None:
        metadata = {"namespace": self._namespace, "name": name}
        await self._client.apply(kinds.CONFIG_MAP, kinds.CONFIG_MAP.manifest(metadata, data=dict(files)))

    def _secret(self, name: str, files: Mapping[str, bytes]) -> Manifest:
        data = {file: base64.b64encode(content).decode() for file, content in files.items()}
        return kinds.SECRET.manifest({"namespace": self._namespace, "name": name}, type="Opaque", data=data)


async def signing_key(secrets: SecretStore) -> Ed25519PrivateKey:
    """Return the key that signs job tokens, created if missing, and publish its public key for the gateway.

    It also publishes the id of the key for pseudonyms, and whether that key came from a backup. Call it before
    `cohort_key`, because a key for pseudonyms that exists before the signing key is taken as the sign of a restore.

    Raises:
        ValueError: a Secret contains something else.
    """
    pkcs8, pem = serialization.PrivateFormat.PKCS8, serialization.Encoding.PEM
    created = Ed25519PrivateKey.generate().private_bytes(pem, pkcs8, serialization.NoEncryption())
    # The signing key is created first, so a key of pseudonyms that precedes it comes from a backup.
    restored = {RESTORED: b"true"} if await secrets.read(naming.COHORT_KEY) else {}
    stored = await secrets.create(SIGNING_KEY, {"signing.key": created, **restored})
    key = serialization.load_pem_private_key(stored.get("signing.key", b""), None)
    if not isinstance(key, Ed25519PrivateKey):
        raise ValueError(f"the Secret {SIGNING_KEY} has no Ed25519 key in signing.key")
    public = key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo)
    files = {"operator.pub": public.decode(), COHORT_KEY_ID: key_id(await cohort_key(secrets))}
    marks = {name: "true" for name in (RESTORED, LOG_BEGUN) if name in stored}
    await secrets.publish("fedward-operator-key", files | marks)
    return key


async def note_log_begun(secrets: SecretStore) -> None:
    """Store outside the gateway's volumes that it has an audit log, so that it notices the loss of both."""
    if stored := await secrets.read(SIGNING_KEY):
        await secrets.write(SIGNING_KEY, stored | {LOG_BEGUN: b"true"})
        await signing_key(secrets)  # publishes the mark


async def cohort_key(secrets: SecretStore) -> bytes:
    """Return the key of the cohorts' pseudonyms, created if missing. Trainers get it, and the gateway does not.

    Raises:
        ValueError: the Secret contains something else.
    """
    stored = await secrets.create(naming.COHORT_KEY, {KEY_FILE: os.urandom(KEY_NBYTES)})
    if len(stored.get(KEY_FILE, b"")) != KEY_NBYTES:
        raise ValueError(f"the Secret {naming.COHORT_KEY} has no key of {KEY_NBYTES} bytes in {KEY_FILE}")
    return stored[KEY_FILE]


class NotAdmittedError(Exception):
    """The hub does not admit the site, or not yet."""

    def __init__(self, reason: str, message: str) -> None:
        self.reason = reason
        super().__init__(message)


class Membership:
    """Joins the federation, renews the site's certificate and token, and sends heartbeats.

    Attributes:
        hub: client that authenticates with the current token.
        joined: set once the site has a token.
        condition: whether the hub accepts the site, for the SitePolicy's status.
        certificate_expires: when the site's certificate expires; None before the site has joined.
    """

    def __init__(
        self,
        secrets: SecretStore,
        settings: SiteSettings,
        count: CountCall,
        now: Callable[[], datetime],
        changed: Callable[[], None],
    ) -> None:
        self._secrets, self._settings, self._count = secrets, settings, count
        self._now, self._changed = now, changed
        self._namespace = naming.site_namespace(settings.site)
        self.hub = self._client("")
        self.joined, self._renew_now = asyncio.Event(), asyncio.Event()
        self.condition = ConditionState("Connected", None, reasons.PENDING)
        self.certificate_expires: datetime | None = None
        self._standby = self._trusted = self._announced = ""
        self._token_warning = ""

    def _client(self, token: str) -> Client:
        """Return a client of the hub's API server, which the ingress proxy selects by TLS server name."""
        settings = self._settings
        configuration = Configuration(
            host=f"https://{settings.hub}",
            ssl_ca_cert=str(settings.hub_ca),
            tls_server_name=settings.hub_server_name,
            api_key={"BearerToken": f"Bearer {token}"},
        )
        return Client(configuration, f"fedward-site-{settings.site}", self._count)

    def _invitation(self) -> str:
        file = self._settings.invitation
        return file.read_text().strip() if file.exists() else ""

    def _report(self, error: Exception | None) -> None:
        """Update the SitePolicy's condition Connected after a call to the hub, and log it if it has changed.

        `error` is the call's error, or None if it succeeded.
        """
        reason, message = reasons.CONNECTED, self._token_warning
        if error is not None:
            reason, message = _explain(error), str(error)
        if reason != self.condition.reason or (error is None and message != self.condition.message):
            level = logging.WARNING if message else logging.INFO
            _log.log(level, "connection to the hub: %s", reason, extra={"error": message})
            self.condition = ConditionState("Connected", error is None, reason, message)
            self._changed()

    async def run(self) -> None:
        while True:
            try:
                wait_s = await self.renew()
            except (ApiError, UnavailableError, NotAdmittedError, OSError, ValueError) as error:
                self._report(error)
                await asyncio.sleep(RETRY_S)
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._renew_now.wait()
            self._renew_now.clear()

    async def renew(self) -> float:
        """Renew certificate and token if due, or join by invitation; return the seconds until the next renewal.

        Raises:
            ApiError, UnavailableError: a call to the hub's or the hospital's API server failed.
            NotAdmittedError: there is no valid token and no invitation, or the hub denies the request.
            ValueError: a stored token or certificate is invalid.
        """
        stored = await self._secrets.read(TOKEN)
        token, self._standby = (stored.get(name, b"").decode() for name in ("token", _STANDBY_FILE))
        invitation = self._invitation()
        if token and self._is_usable(token):
            try:
                return await self._renew_as_member(token)
            except ApiError as error:
                # After a reinstallation of the hub, the old token is invalid but there may be a new invitation.
                if error.code != 401 or not (invitation or self._standby):
                    raise
        if token := await self._resume():
            return await self._renew_as_member(token)
        if not invitation:
            raise NotAdmittedError(
                reasons.TOKEN_REFUSED, "the site has no valid token; ask the hub for a new invitation"
            )
        self._standby = ""
        async with self._client(invitation) as hub:
            await self._renew_certificate(hub)
            token = await self._renew_token(hub)
        return await self._renew_as_member(token)

    def _is_usable(self, token: str) -> bool:
        validity, _, namespace = read_token(token)
        # Another namespace belongs to the site's earlier name.
        return self._now() < validity.ends and namespace == self._namespace

    async def _resume(self) -> str:
        """Get a new token for the hub's API server after the site's own has expired, as in a long outage.

        The request uses the standby token, which never expires and may only renew the site's token. The result is empty
        if the site has no standby token, or is no longer a member of the federation.
        """
        if not self._standby:
            return ""
        try:
            async with self._client(self._standby) as hub:
                return await self._renew_token(hub)
        except ApiError as error:
            if error.code not in (401, 403, 404):
                raise
            return ""

    async def _renew_as_member(self, token: str) -> float:
        """Renew the site's token and certificate if they are due, and return the seconds until the next renewal.

        The token comes first, because a certificate has to wait for the hub's operator, and can still be renewed after
        it has expired.
        """
        files = await self._secrets.read(CERTIFICATE)
        self._trusted = ca_fingerprint(files.get("ca.crt", b""))
        if "tls.crt" in files:
            self.certificate_expires = read_validity(files["tls.crt"]).ends
        self._use(token)
        if self._now() >= read_token(token)[0].renewal:
            token = await self._renew_token(self.hub)
            self._use(token)
        await self._end_invitation()
        await self._keep_standby(token)
        token_s = max((read_token(token)[0].renewal - self._now()).total_seconds(), RETRY_S)
        if "tls.crt" not in files or self._now() >= read_validity(files["tls.crt"]).renewal or self._is_outdated():
            try:
                files = await self._renew_certificate(self.hub, token_s)
            except TimeoutError:
                return 0.0  # the request stays, and is awaited again once the token is renewed
        certificate = read_validity(files["tls.crt"])
        self.certificate_expires = certificate.ends
        left = min(certificate.renewal, read_token(token)[0].renewal) - self._now()
        return max(left.total_seconds(), RETRY_S)

    def _use(self, token: str) -> None:
        self.hub.configuration.api_key["BearerToken"] = f"Bearer {token}"
        self.joined.set()

    async def _renew_token(self, hub: Client) -> str:
        token = await hub.token(self._namespace, MEMBER, _TOKEN_S)
        await self._store(token)
        return token

    async def _store(self, token: str) -> None:
        standby = {_STANDBY_FILE: self._standby.encode()} if self._standby else {}
        await self._secrets.write(TOKEN, {"token": token.encode(), **standby})

    async def _keep_standby(self, token: str) -> None:
        """Fetch and store the standby token if the site's `token` could expire during a long outage of the hub.

        The standby token never expires, and may only renew the site's token. If `token` lasts long enough, a stored
        standby token is deleted.
        """
        validity, standby = read_token(token)[0], ""
        is_short = validity.reserve < OUTAGE
        if is_short:
            try:
                found = await self.hub.get(kinds.SECRET, self._namespace, naming.STANDBY)
                standby = base64.b64decode((found.get("data") or {}).get("token", "")).decode()
            except ApiError as error:
                if error.code not in (403, 404):  # the site was invited by release 0.5 or earlier
                    raise
        if standby != self._standby:
            self._standby = standby
            await self._store(token)
        self._token_warning = _short_token_warning(validity) if is_short and not standby else ""

    def _is_outdated(self) -> bool:
        return self._announced not in ("", self._trusted)

    async def _end_invitation(self) -> None:
        """Delete the ServiceAccount at the hub whose token invited this site, so that nobody can reuse the token."""
        if not (invitation := self._invitation()):
            return
        try:
            _, account, _ = read_token(invitation)
            await self.hub.delete(kinds.SERVICE_ACCOUNT, self._namespace, INVITATION, account)
        except (ApiError, ValueError) as error:
            if isinstance(error, ApiError) and error.code != 403:
                raise
            _log.warning("the invitation cannot be ended and stays valid until it expires", extra={"error": str(error)})

    async def _renew_certificate(self, hub: Client, timeout_s: float = math.inf) -> dict[str, bytes]:
        """Request a certificate, and wait until the hub has signed it, or raise a TimeoutError."""
        settings = self._settings
        pending = await self._secrets.read(REQUEST)
        if "request" not in pending:  # else a person may be comparing its fingerprint
            identity = Identity(settings.federation, "site", settings.site)
            key, request = pki.request_certificate(identity, [gateway_name(settings.site, settings.federation)])
            pending = {"tls.key": key, "request": request}
            await self._secrets.write(REQUEST, pending)
            _log.info("requesting a certificate", extra={"key": pki.read_request(request).fingerprint})
        chain = _CERTIFICATES.findall(await self._signed(hub, pending["request"], timeout_s))
        if len(chain) < 2:
            raise ValueError("the hub's answer does not contain a certificate and its CA")
        trusted = b"".join(chain[1:])
        files = {"tls.crt": chain[0], "tls.key": pending["tls.key"], "ca.crt": trusted}
        await self._secrets.write(CERTIFICATE, files)
        await self._secrets.publish(settings.gateway_ca, {"ca.crt": trusted.decode()})
        self._trusted = ca_fingerprint(trusted)
        await self._secrets.write(REQUEST, {})
        await hub.delete(kinds.CERTIFICATE_REQUEST, None, certificate_request(settings.site))
        _log.info("the site has a new certificate")
        return files

    async def _signed(self, hub: Client, request: bytes, timeout_s: float) -> bytes:
        """Create the CertificateSigningRequest, and return its certificate once it is signed."""
        name, encoded = certificate_request(self._settings.site), base64.b64encode(request).decode()
        usages = ["digital signature", "client auth", "server auth"]
        spec = {"signerName": SIGNER, "request": encoded, "usages": usages}
        manifest = kinds.CERTIFICATE_REQUEST.manifest({"name": name}, spec=spec)
        gives_up_at = time.monotonic() + timeout_s
        while True:
            found = await hub.find(kinds.CERTIFICATE_REQUEST, None, name)
            if found is None:
                found = await hub.create(kinds.CERTIFICATE_REQUEST, manifest)
            elif found["spec"]["request"] != encoded:  # left over from an earlier installation
                await hub.delete(kinds.CERTIFICATE_REQUEST, None, name)
                continue
            status = found.get("status") or {}
            if "certificate" in status:
                return base64.b64decode(status["certificate"])
            for condition in status.get("conditions") or ():
                if condition["type"] in ("Denied", "Failed"):
                    await hub.delete(kinds.CERTIFICATE_REQUEST, None, name)
                    await self._secrets.write(REQUEST, {})
                    raise NotAdmittedError(reasons.NOT_ENTITLED, f"the hub denied it: {condition.get('message', '')}")
            if not self.joined.is_set():
                fingerprint = pki.read_request(request).fingerprint
                text = f"the hub has to approve the certificate request with the key {fingerprint}"
                self._report(NotAdmittedError(reasons.APPROVAL_PENDING, text))
            if time.monotonic() >= gives_up_at:
                raise TimeoutError
            await asyncio.sleep(RETRY_S)

    async def send_heartbeats(
        self,
        offer: Callable[[], FederatedSiteStatusDict],
        statistics: Callable[[], str] = str,
        policy: Callable[[], SitePolicySpec | None] = lambda: None,
    ) -> None:
        """Send heartbeats for ever, by renewing the site's Lease at the hub.

        Each carries the site's version, GPUs, devices and datasets from `offer`, and the datasets' statistics from
        `statistics`. Of the `policy`, it carries only `cpuFallback`.
        """
        while True:
            try:
                async with asyncio.timeout(HEARTBEAT_S):  # a connection may break without an error
                    lease = await self.hub.apply(kinds.LEASE, self._lease(offer(), statistics(), policy()))
                self._announced = (lease["metadata"].get("annotations") or {}).get(naming.AUTHORITY, "")
                if self._is_outdated():
                    self._renew_now.set()  # the hub has a new CA
                self._report(None)
            except (ApiError, UnavailableError) as error:
                self._report(error)
                if isinstance(error, ApiError) and error.code == 401:
                    self._renew_now.set()  # there may be a new invitation
            except TimeoutError:
                self._report(UnavailableError(f"no answer to a heartbeat within {HEARTBEAT_S:g} s"))
                continue
            await asyncio.sleep(HEARTBEAT_S)

    def _lease(self, offer: FederatedSiteStatusDict, statistics: str, policy: SitePolicySpec | None) -> Manifest:
        expires = {"certificateExpires": show_time(self.certificate_expires)} if self.certificate_expires else {}
        metadata = {
            "namespace": self._namespace,
            "name": naming.HEARTBEAT,
            "labels": {naming.LABEL_COMPONENT: "site"},
            "annotations": {
                naming.OFFER: json.dumps({**offer, **expires}, separators=(",", ":")),
                naming.STATISTICS: statistics,
                naming.CPU_FALLBACK: json.dumps(policy is not None and policy.cpu_fallback),
                naming.SCHEDULE: policy.schedule.model_dump_json(by_alias=True) if policy and policy.schedule else "",
                naming.TRUSTED: self._trusted,
            },
        }
        spec = {
            "holderIdentity": self._settings.site,
            "leaseDurationSeconds": _HEARTBEAT_TIMEOUT_S,
            "renewTime": self._now().strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
        }
        return kinds.LEASE.manifest(metadata, spec=spec)


def _short_token_warning(token: Validity) -> str:
    life_h, reserve_h = (each / timedelta(hours=1) for each in (token.ends - token.begins, token.reserve))
    return (
        f"the site's token lasts {life_h:.3g} hours: after {reserve_h:.3g} hours without the hub, the site may "
        "need a new invitation. Ask the hub's administrator to run fedward doctor"
    )


def _explain(error: Exception) -> str:
    if isinstance(error, NotAdmittedError):
        return error.reason
    return reasons.TOKEN_REFUSED if isinstance(error, ApiError) and error.code == 401 else reasons.UNREACHABLE


def offer_of(
    policy: SitePolicySpec | None, cases: Mapping[str, int], devices: Devices | None = None
) -> FederatedSiteStatusDict:
    """Return what the hub may know of the site: version, GPUs, devices, and the datasets that the policy shares."""
    datasets, min_cases = (policy.datasets, policy.privacy.min_cases) if policy else ((), 0)
    counted = [
        each.name
        for each in datasets
        if each.share in ("counts", "statistics") and cases.get(each.name, -1) >= each.min_cases(min_cases)
    ]
    offer: FederatedSiteStatusDict = {
        "version": version("fedward"),
        "gpus": policy.gpus.count if policy and policy.gpus else 0,
        "datasets": [each.name for each in datasets if each.share != "none"],
        "cases": {name: cases[name] for name in counted},
    }
    if devices is not None:
        offer["devices"] = devices.as_stored()
    return offer
