"""The life of a hub that Helm has installed, by the commands of its administrator's pages."""

import asyncio
import json
import ssl
import sys
from datetime import UTC, datetime

import pytest
import yaml
from hack.federation import helm
from hack.federation.commands import kubectl_of
from hack.federation.operators import POLICY, Federation, jobs, make, make_volume, names, read_secret
from hack.kube.certificates import ClusterAuthority
from hack.kube.waiting import wait_until
from hack.link import Link
from tests.cluster.conftest import control_plane
from tests.cluster.hub_pages import CONFIGURING, FIRST_HOSPITAL, OPERATING, type_commands, write_hub_values
from tests.tutorials import add_values, yaml_blocks

pytestmark = [pytest.mark.cluster, pytest.mark.thorough, pytest.mark.skipif(helm.helm() is None, reason=helm.MISSING)]

FIRST, SECOND, LAST = slice(0, 1), slice(1, 2), slice(-1, None)


class OtherCertificate(Link):
    """The API server, with a certificate of another CA."""

    def __init__(self, plane, authority):
        super().__init__(plane.url.removeprefix("https://"))
        self._inner, self._outer = plane.trusting(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._outer.load_cert_chain(*authority.server("127.0.0.1"))

    async def _serve(self, port):
        self._loop, self._stopped = asyncio.get_running_loop(), asyncio.Event()
        server = await asyncio.start_server(self._accept, "127.0.0.1", 0, ssl=self._outer)
        port.set_result(server.sockets[0].getsockname()[1])
        await self._stopped.wait()
        server.close()

    async def _tunnel(self, reader, writer):
        far_reader, far_writer = await asyncio.open_connection(*self.target.split(":"), ssl=self._inner)
        up, down = self._forward(reader, far_writer, self.up), self._forward(far_reader, writer, self.down)
        await asyncio.gather(up, down, return_exceptions=True)


class Releases:
    """The releases of a hub and a hospital. Processes with the Deployments' arguments stand for their pods."""

    def __init__(self, federation):
        self.federation, self.home, self._running = federation, federation.site_name("north"), {}

    def at_hub(self, page, heading, only=slice(None)):
        return type_commands(self.federation, page, heading, only)

    def at_hospital(self, page, heading, only):
        type_commands(self.federation, page, heading, only, plane=self.federation.hospital, namespace=self.home)
        self.start_site()

    def set_in_invitation(self, **hub):
        add_values(self.federation.folder / "north.yaml", yaml.safe_dump({"hub": hub}))

    def start_hub(self):
        self._start("hub", self.federation.hub, "fedward")

    def start_site(self):
        hospital, folder = self.federation.hospital, self.federation.folder
        trusted = hospital.request("GET", f"/api/v1/namespaces/{self.home}/configmaps/fedward-hub-ca")["data"]
        self.stop("site")
        (folder / "mounted.crt").write_text(trusted["ca.crt"])
        (folder / "token").write_bytes(read_secret(hospital, self.home, "fedward-invitation")["token"])
        mounts = f"--hub-ca={folder / 'mounted.crt'}", f"--invitation={folder / 'token'}"
        self._start("site", hospital, self.home, *mounts, "--audit-log=")

    def stop(self, role):
        if role in self._running:
            self._running.pop(role).stop()

    def _start(self, role, plane, namespace, *more):
        self.stop(role)
        deployment = plane.request("GET", f"/apis/apps/v1/namespaces/{namespace}/deployments/fedward-{role}-operator")
        arguments = deployment["spec"]["template"]["spec"]["containers"][0]["args"]
        access = f"--kubeconfig={plane.kubeconfig(f'system:serviceaccount:{namespace}:fedward-{role}')}"
        self._running[role] = self.federation.start_operator([*arguments, access, *more])

    def wait_for_heartbeats(self):
        for _ in range(2):  # the first may have been on its way
            before = self.federation.lease("north")
            wait_until("a heartbeat", lambda before=before: self.federation.lease("north") > before)

    def gateway_files(self):
        return read_secret(self.federation.hospital, self.home, "fedward-gateway-tls")


@pytest.fixture
def federation(tmp_path):
    """An empty cluster for both roles, in which the pages' names can be used."""
    with control_plane(tmp_path / "cluster", "both") as plane:
        made = Federation(plane, plane, tmp_path, 0)
        made.system, made.namespace = "fedward", "research"
        yield made
        for operator in made.running:
            operator.kill()
        sys.stderr.write(made.logs())  # pytest shows it where a test failed


def install(releases):
    federation = releases.federation
    write_hub_values(federation.folder)
    releases.at_hub(FIRST_HOSPITAL, "2. Install the hub")
    releases.at_hub(CONFIGURING, "Researchers")
    for right in (("create", "federatedjobs"), ("create", "pods"), ("list", "federatedsites")):
        kubectl_of(federation.hub)(["auth", "can-i", *right, "-n", "research", "--as=ada@example.org"])
    releases.start_hub()


def join(releases, address):
    federation, home = releases.federation, releases.home
    releases.at_hub(FIRST_HOSPITAL, "5. Invite the hospital")
    values = {"policy": POLICY | {"approval": "manual"}, "crds": {"enabled": False}}
    (federation.folder / "data.yaml").write_text(yaml.safe_dump(values))
    releases.set_in_invitation(address=address)
    access = ("-n", home, "--create-namespace", "--kubeconfig", federation.hospital.admin_kubeconfig)
    files = ("-f", federation.folder / "north.yaml", "-f", federation.folder / "data.yaml")
    helm.run("install", "fedward-site", helm.CHARTS["site"], *access, *files)
    make_volume(federation.hospital, home, "scans")
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claims = f"/api/v1/namespaces/{home}/persistentvolumeclaims"
    make(federation.hospital, claims, {"metadata": {"name": "scans"}, "spec": claim})
    releases.start_site()
    federation.wait_for_connection("north")
    federation.submit("brain", ["north"])
    federation.approve("brain", home)
    federation.wait_for_site(state="Training")


def reinstall_and_sync(releases):
    """Neither looks like the deletion of a site."""
    federation, kubectl = releases.federation, kubectl_of(releases.federation.hub)
    files = releases.gateway_files()
    releases.stop("hub")
    releases.at_hub(CONFIGURING, "Uninstall", slice(2, 3))
    releases.at_hub(FIRST_HOSPITAL, "2. Install the hub")
    releases.start_hub()
    site = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedSite", "metadata": {"name": "north"}, "spec": {}}
    for sync in ("apply", "replace"):
        kubectl([sync, "-f", "-"], json.dumps(site))
    federation.reconcile("brain")
    releases.wait_for_heartbeats()
    assert (federation.site_of()["state"], federation.get("brain")["status"]["attempt"]) == ("Training", 1)
    assert releases.gateway_files() == files


def test_a_job_outlasts_every_procedure_at_its_hub(federation):
    releases = Releases(federation)
    hub, hospital, folder, home = federation.hub, federation.hospital, federation.folder, releases.home
    api_server, new_ca = hub.url.removeprefix("https://"), ClusterAuthority(folder / "new", datetime.now(UTC))
    install(releases)
    with Link(api_server) as old, Link(api_server) as new, OtherCertificate(hub, new_ca) as recertified:
        join(releases, old.address)
        reinstall_and_sync(releases)

        add_values(folder / "hub.yaml", yaml_blocks(OPERATING, "Use your own CA")[0])
        releases.at_hub(OPERATING, "Use your own CA")
        releases.start_hub()
        wait_until("the site has it", lambda: releases.gateway_files()["ca.crt"] == (folder / "own.crt").read_bytes())

        files = releases.gateway_files()
        releases.at_hub(OPERATING, "Readmit a hospital", FIRST)
        releases.set_in_invitation(address=old.address)
        releases.at_hospital(OPERATING, "Readmit a hospital", SECOND)
        wait_until("a new key", lambda: releases.gateway_files()["tls.key"] != files["tls.key"])
        releases.wait_for_heartbeats()

        releases.set_in_invitation(address=new.address)
        releases.at_hospital(OPERATING, "Change the hub's address", FIRST)
        add_values(folder / "hub.yaml", yaml_blocks(OPERATING, "Change the hub's address")[1])
        releases.at_hub(OPERATING, "Change the hub's address", SECOND)
        releases.start_hub()
        old.target = "127.0.0.1:0"
        old.cut()
        address = lambda: federation.site_job("brain", home)["spec"]["aggregator"]["address"]  # noqa: E731
        wait_until("the job's address", address, is_it=lambda seen: seen == "hub.example.net:443")

        (folder / "new-ca.crt").write_bytes(new_ca.ca.read_bytes())
        releases.at_hub(OPERATING, "Change the API server's CA", slice(0, 2))
        releases.set_in_invitation(ca=(folder / "hub-ca.crt").read_text())
        releases.at_hospital(OPERATING, "Change the API server's CA", LAST)
        releases.wait_for_heartbeats()
        new.target = recertified.address
        new.cut()
        releases.wait_for_heartbeats()
        federation.wait_for_site(state="Training")
        assert (len(jobs(hospital, home)), federation.get("brain")["status"]["attempt"]) == (1, 1)

        releases.at_hub(OPERATING, "Back up")
        assert json.loads((folder / "hub.json").read_text())["items"][0]["metadata"]["name"] == "own-authority"
        proxy = yaml.safe_load((folder / "hub.yaml").read_text())["ingressProxy"]
        ranges = ["198.51.100.7/32"]
        assert proxy == {"host": "hub.example.net", "service": {"loadBalancerSourceRanges": ranges}}
        releases.at_hub(CONFIGURING, "Uninstall", slice(0, 3))
        wait_until("the trainer has stopped", lambda: not jobs(hospital, home))
        releases.stop("hub")
        releases.stop("site")
    releases.at_hub(CONFIGURING, "Uninstall", slice(3, None))
    assert "fedward-site-north" not in names(hub, "/api/v1/namespaces")
    assert "fedward" not in kubectl_of(hub)(["get", "crd", "-o", "name"])
    assert "fedward-site-north" not in kubectl_of(hub)(["get", "clusterrole,clusterrolebinding", "-o", "name"])
