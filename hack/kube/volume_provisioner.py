"""Provision a volume in memory, of the requested size, for each claim of the cluster's default class.

Like a network disk, each volume can be mounted on any node.

`python -m hack.kube.volume_provisioner KUBECONFIG FOLDER`
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

from hack.kube.api import Api
from hack.kube.essentials import STORAGE_CLASS

_USER = 65532
_CLAIMS = "/api/v1/persistentvolumeclaims"
_VOLUMES = "/api/v1/persistentvolumes"


class VolumeProvisioner:
    """Creates and deletes the volumes of one cluster."""

    def __init__(self, api: Api, folder: Path) -> None:
        self._api, self._folder = api, folder

    def provide(self) -> None:
        """Create the volumes of pending claims, and delete released ones.

        Raises:
            OSError: the API server is unavailable.
        """
        volumes = self._api.items(_VOLUMES)
        made = {volume["metadata"]["name"] for volume in volumes}
        for claim in self._api.items(_CLAIMS):
            if claim["status"]["phase"] == "Pending" and _is_ours(claim) and _name(claim) not in made:
                self._api.request("POST", _VOLUMES, self._volume(claim))
        for volume in volumes:
            is_deleted = "deletionTimestamp" in volume["metadata"]
            if volume["status"].get("phase") == "Released" and _is_ours(volume) and not is_deleted:
                self._api.request("DELETE", f"{_VOLUMES}/{volume['metadata']['name']}")
                path = Path(volume["spec"]["local"]["path"])
                subprocess.run(["umount", "--lazy", str(path)], check=True)
                path.rmdir()

    def _volume(self, claim: dict[str, Any]) -> dict[str, Any]:
        metadata = claim["metadata"]
        name = _name(claim)
        path = self._folder / name
        path.mkdir(parents=True, exist_ok=True)
        if not path.is_mount():
            # In memory, because a tmpfs has a maximum size, so tests can fill it.
            size = claim["spec"]["resources"]["requests"]["storage"].removesuffix("i")
            options = f"size={size},uid={_USER},gid={_USER},mode=0770"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "fedward", str(path)], check=True)
        hostname = {"key": "kubernetes.io/hostname", "operator": "Exists"}
        return {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": name},
            "spec": {
                "capacity": claim["spec"]["resources"]["requests"],
                "accessModes": claim["spec"]["accessModes"],
                "storageClassName": STORAGE_CLASS,
                "persistentVolumeReclaimPolicy": "Retain",
                "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
                "local": {"path": str(path)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}},
            },
        }


def _name(claim: dict[str, Any]) -> str:
    metadata = claim["metadata"]
    return f"{metadata['namespace']}-{metadata['name']}-{metadata['uid'][:8]}"[-60:].lstrip("-.")


def _is_ours(thing: dict[str, Any]) -> bool:
    return bool(thing["spec"].get("storageClassName") == STORAGE_CLASS)


if __name__ == "__main__":
    api = Api(Path(sys.argv[1]))
    provisioner = VolumeProvisioner(api, Path(sys.argv[2]))
    for _ in api.changes(_CLAIMS, _VOLUMES):
        try:
            provisioner.provide()
        except OSError as error:
            sys.stderr.write(f"{error}\n")  # usually the API server is unavailable
