"""A Kubernetes control plane as processes on this machine: etcd, API server and optionally the controllers."""

from __future__ import annotations

import io
import ipaddress
import json
import socket
import ssl
import urllib.error
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from http import HTTPStatus
from pathlib import Path
from typing import Any

import urllib3

from hack.kube.certificates import ClusterAuthority
from hack.kube.component import Component
from hack.kube.install_hook import InstallHook
from hack.kube.nodes import GPU, STAGES, node
from hack.kube.waiting import PATIENCE_S, wait_until

_ADMINISTRATORS = ("system:masters",)


@dataclass(frozen=True, slots=True)
class Host:
    """A place for a cluster's processes; by default this machine's loopback interface.

    Attributes:
        address: where they listen, and by which others reach them.
        services: addresses of the cluster's Services.
        port: of the API server; any free one where None.
        enter: a command that runs its arguments there.
    """

    address: str = "127.0.0.1"
    services: str = "10.0.0.0/16"
    port: int | None = None
    enter: tuple[str, ...] = ()


class ControlPlane:
    """One cluster without nodes; its state is in `folder`. Its API server acts as one of `api_servers`."""

    def __init__(self, binaries: Path, folder: Path, host: Host | None = None, *, api_servers: int = 1) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._binaries, self._folder, self._host = binaries, folder, (host := host or Host())
        self.authority = ClusterAuthority(folder / "pki", datetime.now(UTC))
        self._etcd_port, self._peer_port, free = free_ports(3)
        self._port = host.port or free
        self._serving = self.authority.server(host.address, str(ipaddress.ip_network(host.services)[1]))
        self._running: dict[str, Component] = {}
        self._api_servers = api_servers
        self._install_hook: InstallHook | None = None
        self._admin = self.authority.client("admin", _ADMINISTRATORS)
        self.admin_kubeconfig = self.kubeconfig("admin", _ADMINISTRATORS)

    @property
    def url(self) -> str:
        """Where the API server listens; the same after a restart."""
        return f"https://{self._host.address}:{self._port}"

    def start(self) -> None:
        """Start etcd and the API server and wait until it is ready.

        Raises:
            ComponentError: one of them died, with the end of its log.
        """
        client, peer = f"http://127.0.0.1:{self._etcd_port}", f"http://127.0.0.1:{self._peer_port}"
        self._start(
            *("etcd", "--unsafe-no-fsync", "--log-level=warn", f"--data-dir={self._folder / 'etcd'}"),
            *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"),
            *(f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"),
        )
        self._start_api_server()

    def _start_api_server(self) -> None:
        key = self.authority.service_account_key
        server = self._start(
            *("kube-apiserver", f"--etcd-servers=http://127.0.0.1:{self._etcd_port}", f"--secure-port={self._port}"),
            *(f"--bind-address={self._host.address}", f"--advertise-address={self._host.address}"),
            f"--service-cluster-ip-range={self._host.services}",
            *(f"--tls-cert-file={self._serving[0]}", f"--tls-private-key-file={self._serving[1]}"),
            *(f"--client-ca-file={self.authority.ca}", "--authorization-mode=Node,RBAC"),
            *("--service-account-issuer=https://kubernetes.default.svc", f"--service-account-key-file={key}"),
            f"--service-account-signing-key-file={key}",
            # For `kubectl logs` and `exec`: the API server's certificate for kubelets.
            *(f"--kubelet-client-certificate={self._admin[0]}", f"--kubelet-client-key={self._admin[1]}"),
            "--kubelet-preferred-address-types=InternalIP",
            f"--apiserver-count={self._api_servers}",
        )
        server.wait_until(self._is_ready)

    def stop_api_server(self) -> None:
        """Stop the API server; etcd keeps the state."""
        self._connections.clear()
        self._running["kube-apiserver"].stop()

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Stop the API server for the time of a `with` block."""
        self.stop_api_server()
        try:
            yield
        finally:
            self.ensure_running()

    def ensure_running(self) -> None:
        """Start each process again that was stopped or has died, and wait until the API server is ready.

        Raises:
            ComponentError: the API server died, with the end of its log.
        """
        for name, component in self._running.items():
            component.ensure_running()
            if name == "kube-apiserver":  # the later processes need it to start
                component.wait_until(self._is_ready)

    def start_controllers(self, *more: str) -> None:
        """Start the controller manager: garbage collection, Jobs, namespaces' ends, signing."""
        key = self.authority.service_account_key
        ca = self.authority.ca
        self._start(
            *("kube-controller-manager", f"--kubeconfig={self.admin_kubeconfig}", "--leader-elect=false"),
            *(f"--service-account-private-key-file={key}", f"--root-ca-file={ca}"),
            *(f"--cluster-signing-cert-file={ca}", f"--cluster-signing-key-file={self.authority.ca_key}"),
            # One cluster stands for many hospitals.
            *("--secure-port=0", "--kube-api-qps=1000", "--kube-api-burst=1000"),
            *more,
        )

    def start_install_hook(self) -> None:
        """Let a site's first `helm install` end, although no container runs."""
        self._install_hook = self._install_hook or InstallHook(self)

    def start_scheduler(self) -> None:
        """Start the scheduler."""
        self._start(
            *("kube-scheduler", f"--kubeconfig={self.admin_kubeconfig}", "--leader-elect=false", "--secure-port=0"),
            # The scheduler can miss that a pod's claim was bound. By default it looks again after five minutes,
            # which is longer than a test waits.
            "--pod-max-in-unschedulable-pods-duration=5s",
        )

    def start_nodes(self, *names: str, gpus: int = 8) -> None:
        """Create simulated nodes, on which every pod runs at once and until a test ends it."""
        self.start_install_hook()
        stages = self._folder / "stages.yaml"
        stages.write_text(STAGES)
        self._start(
            *("kwok", f"--kubeconfig={self.admin_kubeconfig}", f"--config={stages}"),
            *("--manage-nodes-with-annotation-selector=kwok.x-k8s.io/node=fake", "--node-lease-duration-seconds=40"),
        )
        for name in names:
            self.request("POST", "/api/v1/nodes", node(name, {GPU: gpus}))

    def request(
        self, method: str, path: str, body: object = None, content_type: str = "application/json", user: str = ""
    ) -> Any:
        """Send a request to the API server, by default as the administrator.

        Raises:
            urllib.error.HTTPError: the request failed.
        """
        url = f"{self.url}{path}"
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": content_type} | ({"Impersonate-User": user} if user else {})
        answer = wait_until(
            "the API server has installed its new kinds",
            lambda: self._connections.request(method, url, body=data, headers=headers),
            is_it=lambda seen: seen.status != HTTPStatus.TOO_MANY_REQUESTS,
        )
        if answer.status >= HTTPStatus.BAD_REQUEST:
            raise urllib.error.HTTPError(url, answer.status, answer.reason, answer.headers, io.BytesIO(answer.data))
        return answer.json()

    def patch(self, path: str, change: object, user: str = "") -> Any:
        """Send a merge patch, see `request`."""
        return self.request("PATCH", path, change, "application/merge-patch+json", user)

    def pids(self) -> list[int]:
        """Return the ids of its processes, in the order in which they were started."""
        return [component.pid for component in self._running.values()]

    def stop(self) -> None:
        """End every process, the last one started first."""
        if self._install_hook is not None:
            self._install_hook.stop()
        while self._running:
            self._running.popitem()[1].stop()

    def kubeconfig(self, user: str, groups: Sequence[str] = ()) -> Path:
        """Write the kubeconfig of a user with a client certificate, and return its path."""
        certificate, key = self.authority.client(user, groups)
        access = {"client-certificate": str(certificate), "client-key": str(key)}
        document = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [
                {"name": "test", "cluster": {"server": self.url, "certificate-authority": str(self.authority.ca)}}
            ],
            "users": [{"name": user, "user": access}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": user}}],
            "current-context": "test",
        }
        path = self._folder / f"{user.replace(':', '_')}.kubeconfig"
        path.write_text(json.dumps(document))
        return path

    def _start(self, name: str, *arguments: str) -> Component:
        command = [*self._host.enter, self._binaries / name, *arguments]
        component = Component(command, self._folder / f"{name}.log", name)
        self._running[name] = component
        return component

    def _is_ready(self) -> bool:
        try:
            return self._connections.request("GET", f"{self.url}/readyz", timeout=5).status == HTTPStatus.OK
        except urllib3.exceptions.HTTPError:
            return False

    @property
    def ca_pem(self) -> str:
        """The authority of the API server."""
        return self.authority.ca.read_text()

    def trusting(self) -> ssl.SSLContext:
        """Return TLS settings that trust the API server, without a client certificate."""
        return ssl.create_default_context(cafile=str(self.authority.ca))

    @cached_property
    def _connections(self) -> urllib3.PoolManager:
        """The administrator's connections. They stay open, because a handshake costs more than most requests."""
        context = self.trusting()
        context.load_cert_chain(*self._admin)
        return urllib3.PoolManager(maxsize=8, ssl_context=context, timeout=PATIENCE_S, retries=False)


def free_ports(count: int) -> list[int]:
    """Return free TCP ports."""
    sockets = [socket.socket() for _ in range(count)]
    try:
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return [each.getsockname()[1] for each in sockets]
    finally:
        for each in sockets:
            each.close()


def listens(port: int) -> bool:
    """Return whether a process listens on a local TCP port."""
    with socket.socket() as tried:
        return tried.connect_ex(("127.0.0.1", port)) == 0
