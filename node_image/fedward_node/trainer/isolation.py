"""Check from inside a trainer's pod that network policies apply to it, before the researcher's code starts."""

from __future__ import annotations

import ipaddress
import os
import socket
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from fedward_protocol.reasons import Reason, RefusedError

_REJECTS = 0x200
"""RTF_REJECT, the flag of a route that leads nowhere."""


def check_isolation() -> None:
    """Check that network policies isolate the pod that this process runs in.

    Raises:
        RefusedError: it is not isolated.
    """
    if addresses := os.environ.get("FEDWARD_POD_IPS"):
        check_address_families(addresses.split(","))
    # Some clusters put a name into KUBERNETES_SERVICE_HOST, and the pod has no DNS.
    host = os.environ.get("KUBERNETES_PORT_443_TCP_ADDR") or os.environ["KUBERNETES_SERVICE_HOST"]
    port = os.environ.get("KUBERNETES_PORT_443_TCP_PORT") or os.environ["KUBERNETES_SERVICE_PORT"]
    wait_for_isolation(host, int(port))


def check_address_families(addresses: Sequence[str]) -> None:
    """Refuse a default route of an address family in which Kubernetes lists no address for the pod.

    Network plugins do not filter such traffic. This reads the routing tables and sends nothing.

    Raises:
        RefusedError: there is such a route.
    """
    known = {ipaddress.ip_address(address).version for address in addresses}
    for version, interface in _default_routes():
        if version not in known:
            detail = (
                f"the pod has a default route for IPv{version} through {interface}, but no IPv{version} address in "
                "Kubernetes, so network policies do not cover it; turn that route off in the network plugin, "
                f"on EKS with ENABLE_V{version}_EGRESS=false"
            )
            raise RefusedError(Reason.NETWORK_OPEN, detail)


def wait_for_isolation(host: str, port: int, seconds: float = 30) -> None:
    """Wait until network policies block an address; some network plugins apply them only after a pod has started.

    Raises:
        RefusedError: the address is still reachable, or is a name that cannot be looked up.
    """
    ends_at = time.monotonic() + seconds
    while True:
        try:
            socket.create_connection((host, port), timeout=1).close()
        except socket.gaierror as error:
            detail = (
                f"the isolation cannot be tested, because the API server's name {host} cannot be looked up; "
                "the pod needs its address in KUBERNETES_PORT_443_TCP_ADDR, which the kubelet normally sets"
            )
            raise RefusedError(Reason.NETWORK_OPEN, detail) from error
        except OSError:
            return
        if time.monotonic() > ends_at:
            raise RefusedError(Reason.NETWORK_OPEN, f"connected to {host}:{port}")
        time.sleep(0.1)


def _default_routes() -> Iterator[tuple[int, str]]:
    """Yield IP version and interface of each default route that leads out of this network namespace."""
    for interface, _, _, flags, _, _, _, mask, *_ in _table("route")[1:]:
        if int(mask, 16) == 0 and _leads_out(interface, flags):
            yield 4, interface
    for _, prefix_length, *_, flags, interface in _table("ipv6_route"):
        if int(prefix_length, 16) == 0 and _leads_out(interface, flags):
            yield 6, interface


def _leads_out(interface: str, flags: str) -> bool:
    return interface not in ("lo", "*") and not int(flags, 16) & _REJECTS


def _table(name: str) -> list[list[str]]:
    path = Path("/proc/net", name)
    if not path.exists():  # the kernel lacks this address family
        return []
    return [line.split() for line in path.read_text().splitlines()]
