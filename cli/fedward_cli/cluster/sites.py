"""`fedward invite` and `fedward revoke site`: the hospitals of a federation, at the hub."""

from __future__ import annotations

import json
import re
import time
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from importlib import resources
from textwrap import indent

import yaml

from fedward_cli.cluster.firewall import API_SERVER_NAME, names_of_jobs
from fedward_cli.cluster.kubectl import (
    ClusterError,
    ForbiddenError,
    KindUnknownError,
    Kubectl,
    apply,
    find,
    kubectl,
    listed,
    within,
)
from fedward_cli.errors import InputError
from fedward_operator import naming
from fedward_operator.api.common import API_VERSION, parse_duration
from fedward_operator.kube.kinds import FEDERATED_SITE, SERVICE_ACCOUNT
from fedward_operator.manifests import Manifest
from fedward_operator.naming import INVITATION, MEMBER, STANDBY
from fedward_operator.site.tokens import read_token
from fedward_protocol.findings import Finding

_TOKEN_SECRET = "kubernetes.io/service-account-token"  # noqa: S105 the type of a Secret
_NEW_KIND_S = 30.0
"""How long to wait for a new kind. A cluster with several API servers delays each by five seconds."""
_TOKEN_CACHE_S = 11.0
"""An API server accepts a token for up to ten seconds after its account was deleted."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """What a hospital needs to join.

    Attributes:
        address: host:port of the hub.
        ca: CA of the hub's API server, PEM.
        token: One-time secret.
        is_manual: A person at the hub has to approve the site.
        warning: Set if the API server shortened the token's lifetime, or refused the standby token.
    """

    site: str
    federation: str
    address: str
    ca: str
    token: str
    expires: str
    is_manual: bool
    warning: Finding | None = None

    def values(self) -> str:
        """Return the values file for the site's chart."""
        return f"""\
# Invitation of {self.site} to {self.federation}: values for the chart fedward-site.
# Contains a one-time token, valid until {self.expires}; transfer this file over a secure channel.
# Firewall: allow outbound TCP to {self.address}, without TLS inspection. If yours filters by TLS server name,
# allow {API_SERVER_NAME} and {names_of_jobs(self.federation)}; no connection carries the name of that host.
site: {json.dumps(self.site)}
federation: {json.dumps(self.federation)}
hub:
  address: {json.dumps(self.address)}
  ca: |
{indent(self.ca.strip(), "    ")}
invitation:
  token: {json.dumps(self.token)}
"""


def invite(
    site: str,
    namespace: str,
    expires: str = "168h",
    display_name: str | None = None,
    approval: str | None = None,
    end_membership: bool = False,
    run: Kubectl = kubectl,
    readmit: bool = False,
) -> Invitation:
    """Invite a hospital; an earlier invitation of the same site becomes invalid.

    Args:
        site: The hospital's site name in the federation.
        namespace: Namespace of the hub's release.
        expires: Lifetime of the invitation: `7d`, `168h`, `30m`.
        display_name: The hospital's name; unchanged where None.
        approval: `automatic` or `manual`; unchanged where None.
        end_membership: Whether to invite a site again that has joined with manual approval. This excludes the site
            until it is approved again.
        readmit: Whether to end the site's key and token, and to lift a revocation.

    Raises:
        InputError: The name or the lifetime is invalid.
        ClusterError: There is no hub, the site was revoked, or its membership would end.
    """
    if not re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?", site):
        text = f'"{site}" is not a valid site name: use at most 40 lower-case letters, digits and hyphens'
        raise InputError(f"SITE: {text}")
    lifetime = _lifetime(expires)
    hub, ca = (find(run, "configmap", name, namespace) for name in ("fedward-hub", "kube-root-ca.crt"))
    if hub is None or ca is None:
        raise ClusterError(f"there is no hub in the namespace {namespace}: name its release's namespace with -n")

    found = _find_site(site, run)
    spec = dict((found or {}).get("spec", {}))
    # `revoked` is not applied, so that a revocation at this moment stays.
    is_revoked = spec.pop("revoked", False)
    if is_revoked and not readmit:
        raise ClusterError(f"{site} was revoked; to readmit it, add --readmit. Its earlier key and token stay invalid")
    spec |= {name: value for name, value in (("displayName", display_name), ("approval", approval)) if value}
    is_manual, home = spec.get("approval") == "manual", within(naming.site_namespace(site))
    has_joined = find(run, "serviceaccount", MEMBER, naming.site_namespace(site)) is not None
    stays_member = has_joined and found is not None and not readmit
    if stays_member and is_manual and not end_membership:
        text = f"{site} has joined with manual approval; a new invitation excludes it until it is approved again"
        raise ClusterError(f"{text}. Add --yes to continue")
    # With manual approval, whoever has the new invitation would otherwise get the site's token without an approval.
    if is_manual or not stays_member:
        _end_membership(site, run)
        was_deleted = found is None and find(run, "namespace", naming.site_namespace(site)) is not None
        if has_joined or readmit or was_deleted:
            time.sleep(_TOKEN_CACHE_S)  # or the old token could still read the new standby token
    if is_revoked:
        _set_revoked(site, False, run)

    apply(run, [{"apiVersion": API_VERSION, "kind": "FederatedSite", "metadata": {"name": site}, "spec": spec}])
    without_standby = grant_rights(site, run)
    # Deleting the account invalidates the tokens of earlier invitations.
    run(["delete", "serviceaccount", INVITATION, "--ignore-not-found", *home])
    apply(run, [_account(site, INVITATION, _owners(site, run))])
    duration = f"{lifetime.total_seconds():.0f}s"
    created = json.loads(run(["create", "token", INVITATION, "--duration", duration, "-o", "json", *home]))
    token, ends = created["status"]["token"], created["status"]["expirationTimestamp"]
    data = hub["data"]
    address = data["address"]
    warning = without_standby or shortened(token, lifetime)
    return Invitation(site, data["federation"], address, ca["data"]["ca.crt"], token, ends, is_manual, warning)


def _find_site(site: str, run: Kubectl) -> Manifest | None:
    """Read a FederatedSite. If the hub was installed just now, wait until the API server offers that kind."""
    ends_at = time.monotonic() + _NEW_KIND_S
    while True:
        try:
            return find(run, "federatedsite", site)
        except KindUnknownError:
            if time.monotonic() > ends_at:
                raise
        time.sleep(1)


def _lifetime(expires: str) -> timedelta:
    if days := re.fullmatch(r"([0-9]{1,5})d", expires):
        expires = f"{24 * int(days[1])}h"
    try:
        lifetime = parse_duration(expires)
    except ValueError as error:
        raise InputError(f"--expires: {error}") from None
    if lifetime < timedelta(minutes=10):  # the API server issues no shorter tokens
        raise InputError("--expires: must be at least 10m")
    return lifetime


def shortened(token: str, requested: timedelta) -> Finding | None:
    """Return a warning if the hub's API server gave a token less than the requested lifetime, as EKS and GKE do."""
    validity, _, _ = read_token(token)
    lifetime = validity.ends - validity.begins
    if lifetime >= requested:
        return None
    hour = timedelta(hours=1)
    message = (
        f"the hub's API server limits tokens to {lifetime / hour:g} hours. Invitations expire that early, and a site "
        f"without a standby token that cannot reach the hub for more than {validity.reserve // hour} hours may need "
        "a new one"
    )
    return Finding(code="TokensShortened", message=message)


def rights(site: str) -> list[Manifest]:
    """Return the namespace, roles and bindings that a site has at the hub."""
    text = resources.files(__package__).joinpath("rights/site.yaml").read_text()
    return list(yaml.safe_load_all(text.replace("SITE", site)))


def grant_rights(site: str, run: Kubectl = kubectl) -> Finding | None:
    """Create or update the namespace, roles and standby ServiceAccount that a site needs at the hub.

    The standby account has a token that does not expire, with which the site can renew its ordinary token after a long
    outage. Return a warning if the cluster refuses to create that token, and otherwise None.

    Raises:
        ClusterError: there is no such site, or it is revoked.
    """
    owners = _owners(site, run)
    namespace, *roles = rights(site)
    for each in roles:
        each["metadata"]["ownerReferences"] = owners
    # The namespace outlasts the site, because its SiteJobs record what the hospital has declined.
    apply(run, [namespace, *roles, _account(site, STANDBY, owners)])
    metadata = {
        "namespace": naming.site_namespace(site),
        "name": STANDBY,
        "annotations": {"kubernetes.io/service-account.name": STANDBY},
    }
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": _TOKEN_SECRET}
    try:
        apply(run, [secret])
    except ClusterError as error:  # some clusters forbid such Secrets
        message = f"{site} has no standby token, so it may need a new invitation after a long outage: {error}"
        return Finding(code="StandbyTokenRefused", message=message)
    return None


def _owners(site: str, run: Kubectl) -> list[Manifest]:
    """Return the owner references with which Kubernetes deletes an object together with the site."""
    found = find(run, "federatedsite", site)
    if found is None:
        raise ClusterError(_unknown(site))
    if found.get("spec", {}).get("revoked"):
        raise ClusterError(f"{site} is revoked; to readmit it, run: fedward invite {site} --readmit")
    return [FEDERATED_SITE.owner_reference(site, found["metadata"]["uid"])]


def _account(site: str, name: str, owners: list[Manifest]) -> Manifest:
    metadata = {"namespace": naming.site_namespace(site), "name": name, "ownerReferences": owners}
    return SERVICE_ACCOUNT.manifest(metadata, automountServiceAccountToken=False)


def jobs_of(site: str, run: Kubectl = kubectl) -> list[str]:
    """Return the jobs that a site takes part in, as namespace/name; also after its FederatedSite was deleted.

    Raises:
        ClusterError: there is no such site, and nothing is left of one.
    """
    if find(run, "federatedsite", site) is None and find(run, "namespace", naming.site_namespace(site)) is None:
        raise ClusterError(_unknown(site))
    found = listed(run, "sitejobs.fedward.io", *within(naming.site_namespace(site)))
    jobs = [each["spec"]["job"] for each in found if not each["spec"]["job"]["uid"].startswith(naming.VERSION_NOTICE)]
    return sorted(f"{job['namespace']}/{job['name']}" for job in jobs)


def revoke(site: str, run: Kubectl = kubectl) -> bool:
    """Revoke a site and invalidate its tokens. The hub's operator then removes the site from running jobs.

    Return False if the FederatedSite had already been deleted. The site's remaining roles and role bindings are then
    deleted too.
    """
    exists = find(run, "federatedsite", site) is not None
    if exists:
        _set_revoked(site, True, run)
        with suppress(ForbiddenError):  # the operator does the same
            _end_membership(site, run)
    else:
        _end_membership(site, run)
        _, *roles = rights(site)
        run(["delete", "--ignore-not-found", "-f", "-"], yaml.safe_dump_all(roles))
    return exists


def _set_revoked(site: str, revoked: bool, run: Kubectl) -> None:
    run(["patch", "federatedsite", site, "--type=merge", "-p", json.dumps({"spec": {"revoked": revoked}})])


def _end_membership(site: str, run: Kubectl) -> None:
    """Delete a site's ServiceAccounts, the Secret with its non-expiring token, and its certificate signing request.

    The command does this itself, because the hub's operator may be down.
    """
    accounts = [f"serviceaccount/{name}" for name in naming.ACCOUNTS]
    others = [f"secret/{STANDBY}", f"certificatesigningrequest/{naming.certificate_request(site)}"]
    run(["delete", *accounts, *others, "--ignore-not-found", *within(naming.site_namespace(site))])


def _unknown(site: str) -> str:
    return f"there is no site {site}; kubectl get fsite lists them"
