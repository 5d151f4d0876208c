"""`fedward authority`: replace the certificate authority in three steps while jobs run, or at once."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256

from fedward_cli.cluster.kubectl import ClusterError, find, kubectl, listed
from fedward_operator import naming
from fedward_operator.api.statuses import conditions_of
from fedward_operator.conditions import holds, read_time, show_time
from fedward_operator.hub.authority_secret import read_authority
from fedward_operator.manifests import Manifest
from fedward_protocol.pki import Authority, ca_fingerprint

_ROTATED = "fedward.io/rotated"
_PROPAGATION = timedelta(minutes=3)
"""The time to wait between rotation steps, because a kubelet refreshes a mounted Secret every minute or two."""

_TRUST = "a new authority is made, and believed beside the one that signs"
_SIGN = "the new authority signs; the old one is still believed"
_REMOVE = "the old authority is believed no more"
_DESCRIPTIONS = {
    _TRUST: "step 1 of 3, trust a new authority beside the old one",
    _SIGN: "step 2 of 3, sign with the new authority",
    _REMOVE: "step 3 of 3, stop trusting the old authority",
}
"""The steps as the first release named them in its documents, and as people read them."""


def find_authority(namespace: str) -> tuple[str, Manifest]:
    """Return the federation's domain and the Secret of its authority.

    Raises:
        ClusterError: there is no hub or no such Secret.
    """
    hub = find(kubectl, "configmap", "fedward-hub", namespace)
    if hub is None:
        raise ClusterError(f"there is no hub in the namespace {namespace}: name its release's namespace with -n")
    name = hub["data"]["authority"]
    secret = find(kubectl, "secret", name, namespace)
    if secret is None:
        raise ClusterError(f"the authority's Secret {namespace}/{name} is missing; run fedward doctor")
    return hub["data"]["federation"], secret


class Rotation:
    """The state of the rotation of a hub's certificate authority.

    Attributes:
        step: what the next step does, in the words that the first release printed.
    """

    def __init__(self, namespace: str, now: datetime) -> None:
        self._now = now
        self.federation, self._secret = find_authority(namespace)
        files = {name: base64.b64decode(content) for name, content in (self._secret.get("data") or {}).items()}
        try:
            signer = read_authority(self.federation, files)
            self._trusted = x509.load_pem_x509_certificates(signer.trusted_pem)
            self.step, self._next_files = self._next_step(signer, files)
        except ValueError as error:
            raise ClusterError(f"the Secret {self._secret['metadata']['name']} cannot be used: {error}") from error
        self._behind, self._away = _lagging_sites(ca_fingerprint(signer.trusted_pem))
        self._jobs_behind = _lagging_jobs(ca_fingerprint(signer.trusted_pem))

    @property
    def description(self) -> str:
        return _DESCRIPTIONS[self.step]

    def _next_step(self, signer: Authority, files: Mapping[str, bytes]) -> tuple[str, dict[str, bytes]]:
        if "next.crt" in files and "next.key" in files:
            successor = Authority.load(self.federation, files["next.crt"], files["next.key"])
            return _SIGN, _files(successor, signer.ca_pem)
        if len(self._trusted) > 1:
            return _REMOVE, _files(signer)
        successor = Authority.create(self.federation, self._now)
        staged = _files(signer, successor.ca_pem) | {"next.crt": successor.ca_pem, "next.key": successor.key_pem}
        return _TRUST, staged

    @property
    def obstacle(self) -> str | None:
        """The reason why the next rotation step should wait, or None."""
        rotated = read_time(self._secret["metadata"].get("annotations", {}).get(_ROTATED))
        if rotated and self._now < rotated + _PROPAGATION:
            return f"the last step may not have reached every pod; continue after {rotated + _PROPAGATION:%H:%M:%S} UTC"
        if self._behind:
            return f"{', '.join(self._behind)} did not confirm the last step; wait, upgrade them, or add --anyway"
        if self._jobs_behind:
            return f"{', '.join(self._jobs_behind)} did not get the last step; check that the hub's operator runs"
        return None

    def document(self) -> Manifest:
        """Return what `authority show` prints."""
        trusted = [
            {
                "fingerprint": f"SHA256:{certificate.fingerprint(SHA256()).hex()}",
                "until": show_time(certificate.not_valid_after_utc),
                "signs": index == 0,
            }
            for index, certificate in enumerate(self._trusted)
        ]
        return {
            "federation": self.federation,
            "believed": trusted,
            "behind": self._behind,
            "jobsBehind": self._jobs_behind,
            "away": self._away,
            "nextStep": self.step,
            "obstacle": self.obstacle,
        }

    def take_step(self) -> None:
        """Take the next rotation step by replacing the CA's Secret, which the hub's operator watches.

        Raises:
            ClusterError: a controller manages the Secret, or it has changed since it was read.
        """
        _write(self._secret, self._next_files)


def replace_authority(namespace: str, now: datetime) -> None:
    """Replace all trusted CAs by a new one, also in the middle of a rotation.

    Raises:
        ClusterError: there is no hub, or a controller manages the Secret.
    """
    federation, secret = find_authority(namespace)
    _write(secret, _files(Authority.create(federation, now)))


def _write(secret: Manifest, files: Mapping[str, bytes]) -> None:
    metadata = secret["metadata"]
    annotations = metadata.get("annotations", {})
    if "cert-manager.io/certificate-name" in annotations or metadata.get("ownerReferences"):
        name = metadata["name"]
        raise ClusterError(f"cert-manager or another controller manages the Secret {name}: replace it there")
    # kubectl would keep the old key in this annotation.
    annotations.pop("kubectl.kubernetes.io/last-applied-configuration", None)
    metadata["annotations"] = annotations | {_ROTATED: show_time(datetime.now(UTC))}
    data = {name: base64.b64encode(content).decode() for name, content in files.items()}
    kubectl(["replace", "-f", "-"], json.dumps(secret | {"data": data}))


def _files(signer: Authority, also_trusted: bytes = b"") -> dict[str, bytes]:
    return {"tls.crt": signer.ca_pem, "tls.key": signer.key_pem, "ca.crt": signer.ca_pem + also_trusted}


def _lagging_sites(fingerprint: str) -> tuple[list[str], list[str]]:
    """Return the connected sites that do not report this fingerprint, and the sites that are not connected."""
    leases = listed(kubectl, "leases", "--all-namespaces", "-l", f"{naming.LABEL_COMPONENT}=site")
    reported = {
        each["metadata"]["namespace"]: each["metadata"].get("annotations", {}).get(naming.TRUSTED) for each in leases
    }
    behind, away = [], []
    for site in listed(kubectl, "federatedsites"):
        name = site["metadata"]["name"]
        if site.get("spec", {}).get("revoked"):
            continue
        if not holds(conditions_of(site), "Connected"):
            away.append(name)
        elif reported.get(naming.site_namespace(name)) != fingerprint:
            behind.append(name)
    return behind, away


def _lagging_jobs(fingerprint: str) -> list[str]:
    """Return the jobs, as namespace/name, whose running aggregator has not been given the CAs with this fingerprint."""
    selector = f"{naming.LABEL_COMPONENT}={naming.AGGREGATOR}"
    pods = listed(kubectl, "pods", "--all-namespaces", "-l", selector, "--field-selector=status.phase=Running")
    lagging = []
    for where, job in sorted(
        {(each["metadata"]["namespace"], each["metadata"]["labels"][naming.LABEL_JOB]) for each in pods}
    ):
        secret = find(kubectl, "secret", naming.aggregator_tls(job), where)
        if secret and ca_fingerprint(base64.b64decode(secret["data"]["ca.crt"])) != fingerprint:
            lagging.append(f"{where}/{job}")
    return lagging
