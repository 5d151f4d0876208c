"""`fedward doctor` tries both kinds of connection, here to a local server that filters by TLS server name."""

import json
import re
import socketserver
import ssl
import subprocess
import sys
import threading
from contextlib import suppress
from datetime import UTC, datetime
from fnmatch import fnmatch

import pytest
from hack.kube.certificates import ClusterAuthority

from fedward_cli.cluster.firewall import examine_firewalls
from fedward_cli.cluster.sites import Invitation

FEDERATION = "fed.example.org"


class FilteredHub(socketserver.StreamRequestHandler):
    """Answers the allowed server names, also as an HTTP proxy's tunnel."""

    def handle(self):
        if self.server.is_proxy:
            self.server.headers = b"".join(iter(self.rfile.readline, b"\r\n"))
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        with suppress(OSError):
            self.server.context.wrap_socket(self.request.dup(), server_side=True).close()


@pytest.fixture
def hub(tmp_path):
    def filter_name(_connection, name, _context):
        return None if any(fnmatch(name, each) for each in server.allowed) else ssl.ALERT_DESCRIPTION_ACCESS_DENIED

    with socketserver.TCPServer(("127.0.0.1", 0), FilteredHub) as server:
        server.authority = ClusterAuthority(tmp_path / "hub", datetime.now(UTC))
        server.address, server.allowed, server.is_proxy = f"127.0.0.1:{server.server_address[1]}", ["*"], False
        server.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.context.load_cert_chain(*server.authority.server("127.0.0.1"))
        server.context.sni_callback = filter_name
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def problems(hub, **environment):
    def kubectl(arguments, given=None):
        if arguments[0] == "exec":
            command = [sys.executable, "-S", *arguments[arguments.index("--") + 2 :]]
            return subprocess.check_output(command, input=given, text=True, env=environment)
        pods = {"items": [{"metadata": {"name": "gateway"}, "status": {"phase": "Running"}}]}
        return json.dumps(pods) if "pods" in arguments else hub.authority.ca.read_text()

    metadata = {"namespace": "fedward", "name": "fedward-site-operator"}
    pod = {"containers": [{"args": [f"--hub={hub.address}", f"--federation={FEDERATION}"]}]}
    operator = {"kind": "Deployment", "metadata": metadata, "spec": {"template": {"spec": pod}}}
    status = {"conditions": [{"type": "Connected", "status": "True"}]}
    found, unchecked = examine_firewalls(
        [operator, {"kind": "SitePolicy", "metadata": metadata, "status": status}], kubectl
    )
    assert unchecked == []
    return {each.reason: each.message for each in found}


def test_the_names_in_the_invitation_suffice(hub):
    text = Invitation("north", FEDERATION, hub.address, "ca", "token", "tomorrow", False).values()
    hub.allowed = re.search(r"allow (\S+) and (\S+);", text).groups()
    assert problems(hub) == {}


@pytest.mark.parametrize(
    ("allowed", "reason"), [(FEDERATION, "Unreachable"), ("kubernetes.default.svc", "JobNamesUnanswered")]
)
def test_a_firewall_that_allows_less_is_found(hub, allowed, reason):
    hub.allowed = [allowed]
    assert list(problems(hub)) == [reason]


def test_another_certificate_is_not_taken_for_the_hub(hub, tmp_path):
    hub.authority = ClusterAuthority(tmp_path / "other", datetime.now(UTC))
    assert "TLS inspection" in problems(hub)["Unreachable"]


def test_the_check_takes_the_gateways_proxy_with_its_password(hub):
    hub.is_proxy = True
    assert problems(hub, https_proxy=f"http://Aladdin:open%20sesame@{hub.address}") == {}
    assert b"Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==" in hub.headers  # the example of RFC 7617
