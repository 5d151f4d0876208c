"""Stand in for the pods that Helm waits for when it installs or uninstalls a site, where no container runs."""

from __future__ import annotations

import threading
import urllib.error
from contextlib import suppress
from typing import TYPE_CHECKING

import urllib3

if TYPE_CHECKING:
    from hack.kube.control_plane import ControlPlane

_PODS = "/api/v1/pods?labelSelector=fedward.io/component+in+(wait,clean-up)&resourceVersion=0"
_POLL_S = 0.5


class InstallHook:
    """A thread that ends each such pod, that of an installation once the API server offers SitePolicies."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane
        self._stopped = threading.Event()
        threading.Thread(target=self._run, daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def _run(self) -> None:
        while not self._stopped.wait(_POLL_S):
            # Helm may have deleted the pod, and some tests stop the API server.
            with suppress(urllib.error.HTTPError, urllib3.exceptions.HTTPError):
                self._end_pods()

    def _end_pods(self) -> None:
        for pod in self._plane.request("GET", _PODS)["items"]:
            waits = pod["metadata"]["labels"]["fedward.io/component"] == "wait"
            if pod["status"]["phase"] != "Succeeded" and (not waits or offers_policies(self._plane)):
                path = "/api/v1/namespaces/{namespace}/pods/{name}/status".format_map(pod["metadata"])
                self._plane.patch(path, {"status": {"phase": "Succeeded"}})


def offers_policies(plane: ControlPlane) -> bool:
    """Return whether clients can discover the kind SitePolicy."""
    groups = plane.request("GET", "/apis")["groups"]
    if all(each["groupVersion"] != "fedward.io/v1alpha1" for group in groups for each in group["versions"]):
        return False
    try:
        offered = plane.request("GET", "/apis/fedward.io/v1alpha1")["resources"]
    except urllib.error.HTTPError:  # none of the group's definitions is established
        return False
    return any(each["name"] == "sitepolicies" for each in offered)
