"""Trainers start only where network policies apply."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from fedward_node.trainer.isolation import check_isolation, wait_for_isolation
from fedward_protocol.reasons import Reason, RefusedError


def test_a_pod_that_reaches_a_blocked_address_is_refused():
    with socket.create_server(("127.0.0.1", 0)) as api_server:
        address = api_server.getsockname()
        with pytest.raises(RefusedError) as refused:
            wait_for_isolation(*address, seconds=0)
    assert refused.value.reason is Reason.NETWORK_OPEN
    wait_for_isolation(*address, seconds=0)


def test_a_failed_lookup_is_no_proof_of_isolation_and_the_services_address_needs_none(monkeypatch):
    def blocked(address, timeout):
        raise TimeoutError if address == ("192.0.2.1", 443) else socket.gaierror

    monkeypatch.setattr(socket, "create_connection", blocked)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "api.example.org")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "6443")
    monkeypatch.delenv("KUBERNETES_PORT_443_TCP_ADDR", raising=False)
    with pytest.raises(RefusedError) as refused:
        check_isolation()
    assert refused.value.reason is Reason.NETWORK_OPEN

    monkeypatch.setenv("KUBERNETES_PORT_443_TCP_ADDR", "192.0.2.1")
    monkeypatch.setenv("KUBERNETES_PORT_443_TCP_PORT", "443")
    check_isolation()


LINK = "ip link set lo up; ip link add eth0 up type veth peer name node; ip link set node up"
IPV4 = "ip address add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1"
IPV6 = "ip address add 2001:db8::2/64 dev eth0 nodad; ip -6 route add default via 2001:db8::1"


@pytest.mark.skipif(not Path("/proc/net/ipv6_route").exists(), reason="needs Linux with IPv6")
@pytest.mark.parametrize(
    ("routes", "addresses", "remedy"),
    [
        (IPV4, "192.0.2.2", None),
        (f"{IPV6}; ip route add unreachable default", "2001:db8::2", None),
        (f"{IPV4}; {IPV6}", "192.0.2.2,2001:db8::2", None),
        (f"{IPV4}; {IPV6}", "2001:db8::2", "ENABLE_V4_EGRESS"),
        (f"{IPV4}; {IPV6}", "192.0.2.2", "ENABLE_V6_EGRESS"),
    ],
    ids=["IPv4", "IPv6", "dual stack", "unlisted IPv4", "unlisted IPv6"],
)
def test_a_default_route_of_a_family_that_kubernetes_does_not_list_is_refused(routes, addresses, remedy):
    """The pod is a new network namespace, which is connected to nothing."""
    shell = ["unshare", "--map-root-user", "--net", "sh", "-ec"]
    if not shutil.which("unshare") or subprocess.run([*shell, LINK], capture_output=True).returncode:
        pytest.skip("needs ip and user namespaces, to create IPv6 routes")
    check = [sys.executable, "-c", "from fedward_node.trainer.isolation import check_isolation; check_isolation()"]
    pod = {
        "FEDWARD_POD_IPS": addresses,
        "KUBERNETES_PORT_443_TCP_ADDR": "127.0.0.1",
        "KUBERNETES_PORT_443_TCP_PORT": "443",
    }
    command = [*shell, f'{LINK}; {routes}; exec "$@"', "sh", *check]
    done = subprocess.run(command, env=os.environ | pod, capture_output=True, text=True)
    assert done.returncode == (1 if remedy else 0), done.stderr
    assert remedy is None or remedy in done.stderr
