"""A hospital that reaches the hub only through an HTTP proxy."""

from __future__ import annotations

import contextlib

import pytest
from hack.kube.waiting import wait_until
from tests.cluster.invitations import Invitation
from tests.process.tinyproxy import MISSING, PASSWORD, PROGRAM, REFUSED, Tinyproxy

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(PROGRAM is None, reason=MISSING)]


@pytest.fixture
def proxy(tmp_path):
    made = Tinyproxy(tmp_path / "proxy")
    made.start()
    yield made
    made.kill()


@pytest.fixture
def north(federation):
    """A hospital invited by a running hub."""
    federation.start_hub()
    return Invitation(federation, "north")


@pytest.fixture
def use_proxy(proxy, monkeypatch):
    """Return a context in which started processes use the proxy, except for the hospital's own API server."""

    def environment(**login):
        with monkeypatch.context() as change:
            for name, value in proxy.environment(**login, no_proxy="127.0.0.1").items():
                if value:
                    change.setenv(name, value)
                else:
                    change.delenv(name, raising=False)
            yield

    return contextlib.contextmanager(environment)


@pytest.mark.thorough
def test_a_hospital_receives_jobs_through_a_proxy_with_a_password_and_after_a_restart_of_it(
    federation, north, proxy, use_proxy
):
    with use_proxy():
        operator, _ = north.start()
    federation.wait_for_connection(north.site)
    proxy.kill()
    federation.wait_for_connection(north.site, "HeartbeatMissed")
    federation.submit("brain", [north.site])
    proxy.start()
    federation.wait_for_connection(north.site)
    federation.wait_for_site(reason="GpuNotAllocated")
    assert set(proxy.requests()) == {f"CONNECT {federation.hub_address}"}
    assert PASSWORD not in operator.log.read_text()


@pytest.mark.parametrize("login", REFUSED)
def test_a_proxys_refusal_is_logged_with_its_address(federation, north, proxy, use_proxy, login):
    with use_proxy(login=login):
        operator, _ = north.start()
    refused = f"ClientHttpProxyError: {REFUSED[login]}"
    output = wait_until("the operator logs it", operator.log.read_text, is_it=lambda log: refused in log)
    assert proxy.address in output
    assert "guessed" not in output
    wait_until("it manages its own cluster", lambda: operator.metric("fedward_operator_synced") == 1)
    operator.kill()
    with use_proxy():
        federation.restart(operator)
    federation.wait_for_connection(north.site)
