"""Clusters of a hub and a hospital for manual tests: `python -m hack.kube.local_clusters up` and `down`."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path

from hack.kube.build import MISSING, binaries, cache
from hack.kube.component import kill_all, leave_running
from hack.kube.control_plane import ControlPlane


def up(folder: Path) -> int:
    """Start both clusters, and leave them running."""
    found = binaries()
    if found is None:
        sys.stderr.write(f"{MISSING}\n")
        return 1
    if (folder / "pids.json").exists():
        sys.stderr.write("they are up already, or were when this machine stopped: make kube-down\n")
        return 1
    pids: list[int] = []
    for name in ("hub", "hospital"):
        plane = ControlPlane(found, folder / name)
        plane.start()
        plane.start_controllers()
        plane.start_scheduler()
        plane.start_nodes(f"{name}-1", f"{name}-2")
        pids += plane.pids()
        (folder / "pids.json").write_text(json.dumps(pids))
        leave_running(plane.pids())
        sys.stdout.write(f"export KUBECONFIG={plane.admin_kubeconfig}   # {name}\n")
    sys.stdout.write(
        f"export PATH={found}:$PATH\nkubectl apply -f charts/common/files/crds\n# make kube-down ends both\n"
    )
    return 0


def down(folder: Path) -> int:
    """Stop both clusters, and delete their state."""
    try:
        pids = json.loads((folder / "pids.json").read_text())
    except FileNotFoundError:
        sys.stderr.write("nothing is up\n")
        return 1
    kill_all(reversed(pids), folder)
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit({"up": up, "down": down}[sys.argv[1]](cache() / "local-clusters"))
