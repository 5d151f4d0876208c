"""A gateway that connects to the hub through an HTTP proxy with a password."""

from __future__ import annotations

import pytest
from hack.kube.waiting import wait_until
from tests.process.hospital import SITE
from tests.process.tinyproxy import MISSING, PASSWORD, PROGRAM, REFUSED, Tinyproxy

from fedward_node.gateway.audit_log.audit import verify

pytestmark = [pytest.mark.process, pytest.mark.skipif(PROGRAM is None, reason=MISSING)]


@pytest.fixture
def proxy(tmp_path):
    made = Tinyproxy(tmp_path / "proxy")
    made.start()
    yield made
    made.kill()


def test_a_job_completes_through_a_proxy_with_a_password(hospital, proxy):
    north = hospital()
    north.start(proxy.environment())
    assert north.completes()
    assert set(proxy.requests()) == {f"CONNECT {north.aggregator}"}
    assert PASSWORD not in north.log()
    assert verify(north.out.audit(SITE)).broken is None


def test_the_proxy_is_not_used_for_a_hub_in_no_proxy(hospital, proxy):
    north = hospital()
    north.start(proxy.environment(no_proxy="127.0.0.0/8"), forks_gateway=True)
    assert north.completes()
    assert proxy.requests() == []


@pytest.mark.parametrize("login", REFUSED)
def test_a_proxys_refusal_is_logged_with_its_status(hospital, proxy, login):
    north = hospital()
    north.start(proxy.environment(login), forks_gateway=True)
    log = wait_until("the refusal is logged", north.log, is_it=lambda log: str(REFUSED[login]) in log)
    assert "guessed" not in log
    assert north.trainer.poll() is None, "the trainer retries, because the proxy may be fixed"


@pytest.mark.thorough
def test_a_job_survives_a_restart_of_the_proxy(hospital, proxy):
    north = hospital(rounds=3)
    north.pause.touch()
    north.start(proxy.environment(), forks_gateway=True)
    wait_until("the second round", north.round, is_it=lambda number: number == 2)
    proxy.kill()
    north.pause.unlink()
    wait_until("the lost connection is logged", north.log, is_it=lambda log: "Connection refused" in log)
    assert north.round() == 2
    proxy.start()
    assert north.completes()
    assert set(proxy.requests()) == {f"CONNECT {north.aggregator}"}
    assert verify(north.out.audit(SITE)).broken is None
