"""A cluster with DNS, volumes and one or two nodes, each in its own network namespace."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from hack.kube import essentials
from hack.kube.component import Component
from hack.kube.container_runtime import unmount_below
from hack.kube.control_plane import ControlPlane
from hack.kube.machine import Machine, reserve_cpu
from hack.kube.network import Namespace
from hack.kube.waiting import wait_until


class Cluster:
    """One cluster; its state is in `folder`."""

    def __init__(self, binaries: Path, folder: Path, network: Namespace) -> None:
        self._binaries, self._folder, self.network = binaries, folder, network
        folder.mkdir(parents=True, exist_ok=True)
        self.plane = ControlPlane(binaries, folder / "plane", network.host)
        dns = essentials.dns_address(network.host.services)
        self.machine = Machine(binaries, folder / "machine", network, self.plane, dns)
        self.volumes = folder / "volumes"
        self.gpu_libraries: Path | None = None
        """A folder that the nodes mount into every container; set it before they start."""
        self._helpers: list[Component] = []

    def prepare(self, images: Iterable[Path]) -> None:
        """Start the control plane and load these archives, with those of `essentials`. Clusters can do this at once."""
        self.plane.start()
        self.plane.start_controllers()
        self.plane.start_scheduler()
        self.machine.runtime.start(self.gpu_libraries)
        needed = essentials.archives(self._binaries, self._folder / "essentials")
        self.machine.runtime.load([*needed, *images])

    def start(self, hosts: Mapping[str, str]) -> None:
        """Start the node after `prepare`, and wait until pods can run; `hosts` are more DNS names with addresses."""
        items = essentials.manifests(self.network.host.services, hosts)
        self.kubectl("apply", "-f", "-", manifest={"apiVersion": "v1", "kind": "List", "items": items})
        self.machine.start()
        kubeconfig = str(self.plane.admin_kubeconfig)
        self._helpers.append(_start_module(self._folder, "volume_provisioner", kubeconfig, str(self.volumes)))
        self._helpers.append(_start_module(self._folder, "network_policy_agent", kubeconfig, self.network.name))
        reserve_cpu(self.pids())
        wait_until("names are answered", self._names_are_answered)

    @contextmanager
    def second_node(self, network: Namespace, images: Iterable[Path]) -> Iterator[Machine]:
        """Add a node with these images, and remove it afterwards. Meanwhile the device plugins belong to it."""
        folder = self._folder / network.name
        dns = essentials.dns_address(self.network.host.services)
        machine = Machine(self._binaries, folder, network, self.plane, dns)
        with ExitStack() as afterwards:
            # The kubelet that starts last gets the device plugins back.
            afterwards.callback(self.machine.start_kubelet)
            afterwards.callback(self.machine.kill_kubelet)
            afterwards.callback(self.kubectl, "delete", "node", machine.name, "--ignore-not-found")
            afterwards.callback(network.remove)
            afterwards.callback(machine.stop)

            network.make()
            network.join(self.network)
            machine.runtime.start(self.gpu_libraries)
            machine.runtime.load([*essentials.archives(self._binaries, self._folder / "essentials"), *images])
            machine.start()
            agent = _start_module(folder, "network_policy_agent", str(self.plane.admin_kubeconfig), network.name)
            afterwards.callback(agent.stop)
            reserve_cpu([agent.pid])
            yield machine

    def kubectl(self, *arguments: str, manifest: object = None) -> str:
        """Run kubectl as the administrator and return what it printed.

        Raises:
            RuntimeError: it failed.
        """
        return self.command("kubectl", *arguments, given=None if manifest is None else json.dumps(manifest))

    def command(self, name: str, *arguments: str, given: str | None = None) -> str:
        """Run kubectl or helm as the administrator and return what it printed.

        Raises:
            RuntimeError: it failed.
        """
        command = [str(self._binaries / name), f"--kubeconfig={self.plane.admin_kubeconfig}", *arguments]
        done = subprocess.run(command, input=given, capture_output=True, text=True)
        if done.returncode:
            raise RuntimeError(f"{name} {' '.join(arguments)}: {done.stderr.strip()}")
        return done.stdout

    def pids(self) -> list[int]:
        """Return the ids of its processes, in the order in which they were started."""
        return [*self.plane.pids(), *self.machine.pids(), *(each.pid for each in self._helpers)]

    def stop(self) -> None:
        """End every process and container."""
        for each in self._helpers:
            each.stop()
        self.machine.stop()
        self.plane.stop()
        unmount_below(self.volumes)
        self.network.remove()

    def _names_are_answered(self) -> bool:
        found = json.loads(self.kubectl("get", "deployment", "coredns", "-n", "kube-system", "-o", "json"))
        return bool(found["status"].get("readyReplicas"))


def _start_module(logs: Path, module: str, *arguments: str) -> Component:
    return Component([sys.executable, "-m", f"hack.kube.{module}", *arguments], logs / f"{module}.log", module)


def hub_and_hospital(binaries: Path, folder: Path) -> tuple[Cluster, Cluster]:
    """Create two clusters without starting them; only the hospital can open connections to the other."""
    hub = Namespace("fw-hub", "10.200.0.1", "10.210.0.0/16", "10.96.0.0/16")
    hospital = Namespace("fw-hospital", "10.200.0.2", "10.211.0.0/16", "10.97.0.0/16")
    for each in (hub, hospital):
        each.make()
    hub.wire(hospital)
    hospital.close()
    return Cluster(binaries, folder / "hub", hub), Cluster(binaries, folder / "hospital", hospital)
