"""Create network policies in a site's namespace."""

from __future__ import annotations

from hack.federation.operators import make

DNS = {"podSelector": {}, "egress": [{"ports": [{"protocol": "UDP", "port": 53}]}]}


def policies(site):
    return f"/apis/networking.k8s.io/v1/namespaces/{site}/networkpolicies"


def allow_dns(federation, site, **changes):
    make(federation.hospital, policies(site), {"metadata": {"name": "allow-dns"}, "spec": DNS | changes})
