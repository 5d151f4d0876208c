"""Simulated machines as network namespaces, connected to each other and to this machine, with a firewall."""

from __future__ import annotations

import subprocess
from pathlib import Path

from hack.kube.control_plane import Host

CONSOLE = "10.200.0.254"
"""This machine's address for the others; kubectl and helm connect from it."""

_WAN, _LAN, _CONSOLE = "wan", "lan", "console"


class Namespace:
    """A simulated machine.

    Args:
        name: short; interfaces here are called after it.
        address: the machine's one address.
        pods, services: the networks of the cluster on it.
    """

    def __init__(self, name: str, address: str, pods: str, services: str) -> None:
        self.name, self.address, self.pods = name, address, pods
        enter = ("nsenter", f"--net=/var/run/netns/{name}")
        # Not `ip netns exec`, which would hide the cgroups from a kubelet.
        self.host = Host(address, services, 6443, enter)

    def make(self) -> None:
        """Create it, connected to this machine."""
        self.remove()
        _run("ip", "netns", "add", self.name)
        _run("ip", "link", "add", self.name, "type", "veth", "peer", "name", _CONSOLE, "netns", self.name)
        _run("ip", "address", "add", f"{CONSOLE}/32", "dev", self.name)
        _run("ip", "link", "set", self.name, "up")
        self.run("ip", "link", "set", "lo", "up")
        self.run("ip", "address", "add", f"{self.address}/32", "dev", "lo")
        self.run("ip", "link", "set", _CONSOLE, "up")
        self.run("ip", "route", "add", f"{CONSOLE}/32", "dev", _CONSOLE, "src", self.address)
        _run("ip", "route", "add", f"{self.address}/32", "dev", self.name, "src", CONSOLE)
        self.run("sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv4.conf.all.rp_filter=0")

    def wire(self, other: Namespace, name: str = _WAN) -> None:
        """Connect it to another machine, by interfaces of this name."""
        _run("ip", "link", "add", name, "netns", self.name, "type", "veth", "peer", "name", name, "netns", other.name)
        for one, another in ((self, other), (other, self)):
            one.run("ip", "link", "set", name, "up")
            one.run("ip", "route", "add", f"{another.address}/32", "dev", name, "src", one.address)

    def join(self, other: Namespace) -> None:
        """Connect it to another node of its cluster. Their pods keep their addresses, which network policies need."""
        self.wire(other, _LAN)
        for one, another in ((self, other), (other, self)):
            one.run("ip", "route", "add", another.pods, "via", another.address, "dev", _LAN, "src", one.address)
            one.run("iptables", "-t", "nat", "-I", "POSTROUTING", "-s", one.pods, "-d", another.pods, "-j", "ACCEPT")

    def close(self) -> None:
        """Drop and count all incoming connections from other machines."""
        self.run("iptables", "-t", "mangle", "-I", "PREROUTING", *_incoming("wan-closed"), "-j", "DROP")

    def refused(self) -> int:
        """Return the number of packets dropped by `close`."""
        rules = self.run("iptables", "-t", "mangle", "-nvxL", "PREROUTING")
        return sum(int(line.split()[0]) for line in rules.splitlines() if "wan-closed" in line)

    def cut(self) -> None:
        """Drop all packets from and to other machines."""
        for chain, direction in (("PREROUTING", "-i"), ("POSTROUTING", "-o")):
            self.run("iptables", "-t", "mangle", "-I", chain, direction, _WAN, *_named("wan-cut"), "-j", "DROP")

    def mend(self) -> None:
        """Revert `cut`."""
        for chain, direction in (("PREROUTING", "-i"), ("POSTROUTING", "-o")):
            self.run("iptables", "-t", "mangle", "-D", chain, direction, _WAN, *_named("wan-cut"), "-j", "DROP")

    def slow_down(self, kbit_a_second: int) -> None:
        """Limit the rate of outgoing traffic."""
        rate = ("rate", f"{kbit_a_second}kbit", "burst", "16kbit", "latency", "500ms")
        self.run("tc", "qdisc", "add", "dev", _WAN, "root", "tbf", *rate)

    def speed_up(self) -> None:
        """Revert `slow_down`."""
        self.run("tc", "qdisc", "delete", "dev", _WAN, "root")

    def run(self, *command: str) -> str:
        """Run a command on that machine, and return what it printed."""
        return _run(*self.host.enter, *command)

    def remove(self) -> None:
        """Delete it and its interfaces, if it exists."""
        if Path(f"/var/run/netns/{self.name}").exists():
            subprocess.run(["ip", "link", "delete", self.name], capture_output=True)
            _run("ip", "netns", "delete", self.name)


def _incoming(name: str) -> tuple[str, ...]:
    return ("-i", _WAN, "-m", "conntrack", "--ctstate", "NEW", *_named(name))


def _named(name: str) -> tuple[str, ...]:
    return ("-m", "comment", "--comment", name)


def _run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout
