"""The federation of the end-to-end tests as a demo: `python -m hack.federation.demo up`, and `down` when done."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path

from hack.federation.installation import RESEARCH, Installation
from hack.kube.build import MISSING, binaries
from hack.kube.component import command_of, kill_all, leave_running
from hack.kube.container_runtime import ContainerRuntime, unmount_below
from hack.kube.network import Namespace

FOLDER = Path("/var/tmp/fedward-demo")
_JOB = "brain-tumour"


def up() -> int:
    """Start and install everything, apply the example, follow it to its end, and leave everything running."""
    if binaries() is None:
        sys.stderr.write(f"{MISSING}\n")
        return 1
    if FOLDER.exists():
        sys.stderr.write("the demo is running or was not stopped properly; run make cluster-demo-down\n")
        return 1
    FOLDER.mkdir()
    shown = Installation(FOLDER)
    try:
        shown.start()
        _print("two clusters are running; the hospital's accepts no connections from outside")
        shown.install_hub("--set", f"researchNamespaces={{{RESEARCH}}}")
        for name in shown.sites:
            shown.install_site(name, shown.invite(name), "--set", "policy.datasets[0].share=statistics")
            _print(f"{name} has joined")
        shown.apply(_JOB)
        shown.fedward(shown.hub, "watch", _JOB, "-n", RESEARCH, capture=False)
    finally:
        if shown.gpus is not None:
            shown.gpus.stop()  # it runs in this process
        pids = [*shown.hub.pids(), *shown.hospital.pids()]
        (FOLDER / "pids.json").write_text(json.dumps(pids))
        leave_running(pids)
        for cluster in (shown.hub, shown.hospital):
            _print(f"export KUBECONFIG={cluster.plane.admin_kubeconfig}   # {cluster.network.name}")
        _print(f"export PATH={binaries()}:$PATH\nmake cluster-demo-down   # stops everything")
    return 0


def down() -> int:
    """Stop what `up` started, and delete its data."""
    if not FOLDER.exists():
        sys.stderr.write("the demo is not running\n")
        return 1
    networks = [Namespace(name, "", "", "") for name in ("fw-hub", "fw-hospital")]
    pids = json.loads((FOLDER / "pids.json").read_text())
    # Kubelets first, as they would restart the containers.
    kill_all((pid for pid in reversed(pids) if "containerd.toml" not in command_of(pid)), FOLDER)
    for network in networks:
        ContainerRuntime(FOLDER, FOLDER, network).end_containers()
    kill_all(reversed(pids), FOLDER)
    for folder in (FOLDER, Path("/run/fedward")):
        unmount_below(folder)
        shutil.rmtree(folder, ignore_errors=True)
    for network in networks:
        network.remove()
    return 0


def _print(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit({"up": up, "down": down}[sys.argv[1]]())
