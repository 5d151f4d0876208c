"""`fedward invite` and `fedward revoke site`: the hospitals of a federation, at the hub."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from datetime import timedelta
from importlib import resources
from textwrap import indent

import yaml

from fedward_cli.cluster.kubectl import (
    ClusterError,
    Kubectl,
    Object,
    apply,
    find,
    kubectl,
    listed,
    within,
)
from fedward_cli.errors import InputError
from fedward_operator import naming
from fedward_operator.api.common import API_VERSION, parse_duration
from fedward_operator.naming import INVITATION, MEMBER
from fedward_operator.site.tokens import read_token


@dataclass(frozen=True, slots=True)
class Invitation:
    """What a hospital needs to join.

    Attributes:
        address: host:port of the hub.
        ca: CA of the hub's API server, PEM.
        token: One-time secret.
        is_manual: A person at the hub has to approve the site.
        warning: A message if the API server shortened the token's lifetime.
    """

    site: str
    federation: str
    address: str
    ca: str
    token: str
    expires: str
    is_manual: bool
    warning: str | None = None

    def values(self) -> str:
        """Return the values file for the site's chart."""
        return f"""\
# Invitation of {self.site} to {self.federation}: values for the chart fedward-site.
# Contains a one-time token, valid until {self.expires}; transfer this file over a secure channel.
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

    Raises:
        InputError: The name or the lifetime is invalid.
        ClusterError: There is no hub, the site was revoked, or its membership would end.
    """
    if not re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?", site):
        text = f'"{site}" is no valid site name: use at most 40 lower-case letters, digits and hyphens'
        raise InputError(f"SITE: {text}")
    if days := re.fullmatch(r"([0-9]{1,5})d", expires):
        expires = f"{24 * int(days[1])}h"
    try:
        lifetime = parse_duration(expires)
    except ValueError as error:
        raise InputError(f"--expires: {error}") from None
    if lifetime < timedelta(minutes=10):  # the API server issues no shorter tokens
        raise InputError("--expires: must be at least 10m")
    hub, ca = (find(run, "configmap", name, namespace) for name in ("fedward-hub", "kube-root-ca.crt"))
    if hub is None or ca is None:
        raise ClusterError(f"there is no hub in the namespace {namespace}: name its release's namespace with -n")

    spec = dict((find(run, "federatedsite", site) or {}).get("spec", {}))
    # `revoked` is not applied, so that a revocation at this moment stays.
    if spec.pop("revoked", False):
        command = f"""kubectl patch federatedsite {site} --type=merge -p '{{"spec":{{"revoked":false}}}}'"""
        raise ClusterError(
            f"{site} was revoked; to readmit it, first run: {command}\n"
            "That also makes its old key valid again. If the key may be stolen, invite the hospital under a new name."
        )
    spec |= {name: value for name, value in (("displayName", display_name), ("approval", approval)) if value}
    is_manual, home = spec.get("approval") == "manual", within(naming.site_namespace(site))
    if is_manual and find(run, "serviceaccount", MEMBER, naming.site_namespace(site)) is not None:
        # Otherwise whoever has the new invitation would get the site's token without an approval.
        if not end_membership:
            text = f"{site} has joined with manual approval; a new invitation excludes it until it is approved again"
            raise ClusterError(f"{text}. Add --yes to continue")
        run(["delete", "serviceaccount", MEMBER, "--ignore-not-found", *home])

    metadata = {"name": site}
    apply(
        run, [{"apiVersion": API_VERSION, "kind": "FederatedSite", "metadata": metadata, "spec": spec}, *rights(site)]
    )
    # Deleting the account invalidates the tokens of earlier invitations.
    run(["delete", "serviceaccount", INVITATION, "--ignore-not-found", *home])
    run(["create", "serviceaccount", INVITATION, *home])
    created = json.loads(run(["create", "token", INVITATION, "--duration", expires, "-o", "json", *home]))
    token, ends = created["status"]["token"], created["status"]["expirationTimestamp"]
    data = hub["data"]
    address = data.get("address") or data["door"]  # its name in the first release
    warning = shortened(token, lifetime)
    return Invitation(site, data["federation"], address, ca["data"]["ca.crt"], token, ends, is_manual, warning)


def shortened(token: str, requested: timedelta) -> str | None:
    """Return a warning if the hub's API server gave a token less than the requested lifetime, as EKS and GKE do."""
    validity, _, _ = read_token(token)
    lifetime = validity.ends - validity.begins
    if lifetime >= requested:
        return None
    hour = timedelta(hours=1)
    outage = validity.ends - validity.renewal
    return (
        f"the hub's API server limits tokens to {lifetime / hour:g} hours. Invitations expire that early, and a site "
        f"that cannot reach the hub for more than {outage // hour} hours may need a new one"
    )


def rights(site: str) -> list[Object]:
    """Return the namespace, roles and bindings that a site has at the hub."""
    text = resources.files(__package__).joinpath("rights/site.yaml").read_text()
    return list(yaml.safe_load_all(text.replace("SITE", site)))


def jobs_of(site: str, run: Kubectl = kubectl) -> list[str]:
    """Return the jobs that a site takes part in, as namespace/name.

    Raises:
        ClusterError: there is no such site.
    """
    if find(run, "federatedsite", site) is None:
        raise ClusterError(f"there is no site {site}; kubectl get fsite lists them")
    found = listed(run, "sitejobs.fedward.io", *within(naming.site_namespace(site)))
    return sorted(f"{each['spec']['job']['namespace']}/{each['spec']['job']['name']}" for each in found)


def revoke(site: str, run: Kubectl = kubectl) -> None:
    """Revoke a site; the hub's operator deletes its accounts and dismisses it from running jobs."""
    run(["patch", "federatedsite", site, "--type=merge", "-p", '{"spec":{"revoked":true}}'])
