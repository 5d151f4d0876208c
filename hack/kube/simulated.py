"""A cluster whose nodes are simulated."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane


@contextmanager
def simulated_cluster(folder: Path, name: str) -> Iterator[ControlPlane]:
    """Run an API server with its controllers, scheduler and two nodes with GPUs."""
    found = binaries()
    if found is None:
        raise RuntimeError(MISSING)
    plane = ControlPlane(found, folder)
    try:
        plane.start()
        plane.start_controllers()
        plane.start_scheduler()
        plane.start_nodes(f"{name}-1", f"{name}-2")
        yield plane
    finally:
        plane.stop()
