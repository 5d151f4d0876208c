"""Health probes, metrics and the termination message of a process."""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, make_server

from prometheus_client import CollectorRegistry, Metric, make_wsgi_app
from prometheus_client.exposition import ThreadingWSGIServer


class ProbesError(OSError):
    """The HTTP server for health probes and metrics cannot listen on its address; the message says what to do."""


@contextlib.contextmanager
def serve(
    address: str,
    registry: CollectorRegistry,
    ready: Callable[[], str | None],
    alive: Callable[[], str | None] = lambda: None,
) -> Iterator[int]:
    """Serve /healthz, /readyz and /metrics on threads, so that a process whose event loop hangs still answers.

    Yields the port.

    Args:
        address: host:port; port 0 lets the system choose. 0.0.0.0 includes IPv6, as for gRPC.
        registry: the metrics that /metrics serves.
        ready: called for each /readyz from another thread; returns None, or why the process is not ready.
        alive: called for each /healthz; returns None, or why the process must be restarted.

    Raises:
        ProbesError: the address is in use, or not of this machine.
    """
    checks = {"/healthz": (alive, "ok"), "/readyz": (ready, "ready")}
    show_metrics: Callable[..., Iterable[bytes]] = make_wsgi_app(registry)

    def answer(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        path = environ["PATH_INFO"]
        if path == "/metrics":
            return show_metrics(environ, start_response)
        status, text = "404 Not Found", "not found"
        if path in checks:
            check, text = checks[path]
            status, text = ("200 OK", text) if (obstacle := check()) is None else ("503 Service Unavailable", obstacle)
        start_response(status, [("Content-Type", "text/plain; charset=utf-8")])
        return [f"{text}\n".encode()]

    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    if host == "0.0.0.0" and socket.has_dualstack_ipv6():  # noqa: S104 not an address to bind to
        host = "::"

    class Server(ThreadingWSGIServer):
        address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        allow_reuse_port = True  # `fedward run` reserves the port with a socket that does not listen

    try:
        server = make_server(host, int(port), answer, Server, _Handler)
    except OSError as error:
        hint = "free the port, or name another with --metrics"
        raise ProbesError(f"cannot listen on {address}: {error.strerror}; {hint}") from error
    with server:
        threading.Thread(target=server.serve_forever, name="probes", daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


class _Handler(WSGIRequestHandler):
    timeout = 5.0

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 (the base class names it so)
        """Log nothing: probes come every few seconds."""


class LabelledRegistry(CollectorRegistry):
    """Adds constant labels to every sample, so that they do not depend on how Prometheus is configured."""

    def __init__(self, labels: Mapping[str, str]) -> None:
        super().__init__()
        self.labels = dict(labels)

    def collect(self) -> Iterator[Metric]:
        """Yield all metrics with the constant labels added, and without prometheus_client's `_created` series."""
        for metric in super().collect():
            copy = Metric(metric.name, metric.documentation, metric.type, metric.unit)
            copy.samples = [
                sample._replace(labels={**self.labels, **sample.labels})
                for sample in metric.samples
                if sample.name != f"{metric.name}_created"
            ]
            yield copy


TERMINATION_LOG = "FEDWARD_TERMINATION_LOG"
"""The environment variable with the path of the termination log outside a container, where `fedward run` reads it."""


def write_termination_message(text: str, file: Path | None = None) -> None:
    """Write why the process ends to its termination log, which Kubernetes copies to the pod's status."""
    file = file or Path(os.environ.get(TERMINATION_LOG, "/dev/termination-log"))
    if file.exists():
        file.write_text(text[:4096])


_TRIM_THRESHOLD, _MMAP_THRESHOLD, _ARENA_MAX = -1, -3, -8  # mallopt(3)


def keep_chunk_buffers() -> None:
    """Make glibc reuse freed buffers of a few MiB, such as the chunks in which models and updates are transferred.

    Otherwise it would map and clear new pages for each chunk.
    """
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_ARENA_MAX, 1)
        mallopt(_MMAP_THRESHOLD, 8 << 20)
        mallopt(_TRIM_THRESHOLD, 16 << 20)
