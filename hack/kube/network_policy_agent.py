"""Enforce NetworkPolicies on a node with iptables, because Debian has no network plugin that does.

`python -m hack.kube.network_policy_agent KUBECONFIG NAMESPACE`
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from hack.kube.api import Api
from hack.kube.network_policies import CHAIN, Scene, rules

_PODS = "/api/v1/pods"
_NAMESPACES = "/api/v1/namespaces"
_POLICIES = "/apis/networking.k8s.io/v1/networkpolicies"


def read_scene(api: Api) -> Scene:
    """Read pods, namespaces and policies from the API server."""
    pods = [
        pod
        for pod in api.items(_PODS)
        if pod["status"].get("podIP")
        and not pod["spec"].get("hostNetwork")
        and pod["status"].get("phase") not in ("Succeeded", "Failed")
    ]
    labels = {each["metadata"]["name"]: each["metadata"].get("labels") or {} for each in api.items(_NAMESPACES)}
    return Scene(pods, labels, api.items(_POLICIES))


def main(kubeconfig: str, namespace: str) -> None:
    """Apply the policies' rules whenever they change."""
    api, enter = Api(Path(kubeconfig)), ["nsenter", f"--net=/var/run/netns/{namespace}"]
    applied = ""
    for _ in api.changes(_PODS, _NAMESPACES, _POLICIES):
        try:
            wanted = rules(read_scene(api))
        except OSError as error:
            sys.stderr.write(f"{error}\n")  # usually the API server is unavailable
        else:
            if wanted != applied:
                subprocess.run([*enter, "iptables-restore", "--noflush"], input=wanted, text=True, check=True)
                if not applied:
                    for chain in ("INPUT", "FORWARD"):
                        subprocess.run([*enter, "iptables", "-I", chain, "-j", CHAIN], check=True)
                applied = wanted


if __name__ == "__main__":
    main(*sys.argv[1:])
