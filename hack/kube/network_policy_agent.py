"""Enforce NetworkPolicies on a node with iptables, because Debian has no network plugin that does.

`python -m hack.kube.network_policy_agent KUBECONFIG NAMESPACE`
"""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

from hack.kube.api import Api
from hack.kube.network_policies import CHAIN, Scene, rules

_EVERY_S = 0.3


def read_scene(api: Api) -> Scene:
    """Read pods, namespaces and policies from the API server."""
    pods = [
        pod
        for pod in api.items("/api/v1/pods")
        if pod["status"].get("podIP")
        and not pod["spec"].get("hostNetwork")
        and pod["status"].get("phase") not in ("Succeeded", "Failed")
    ]
    labels = {
        each["metadata"]["name"]: each["metadata"].get("labels") or {} for each in api.items("/api/v1/namespaces")
    }
    return Scene(pods, labels, api.items("/apis/networking.k8s.io/v1/networkpolicies"))


def main(kubeconfig: str, namespace: str) -> None:
    """Apply the policies' rules whenever they change."""
    api, enter = Api(Path(kubeconfig)), ["nsenter", f"--net=/var/run/netns/{namespace}"]
    applied = ""
    while True:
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
        time.sleep(_EVERY_S)


if __name__ == "__main__":
    main(*sys.argv[1:])
