"""`fedward run --metrics`: the metrics of all processes of a run on one page."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException

from prometheus_client import CollectorRegistry, Metric, start_http_server
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.registry import Collector

from fedward_cli.deprecated.arguments import ADDRESS, METRICS_ADDRESS
from fedward_cli.errors import InputError

_TIMEOUT_S = 2.0


class MetricsPage(Collector):
    """A Prometheus collector that merges the metrics of several processes, and skips unreachable processes."""

    def __init__(self) -> None:
        self._addresses: tuple[str, ...] = ()

    def follow(self, addresses: Iterable[str]) -> None:
        """Set the addresses (host:port) of the processes whose metrics are collected."""
        self._addresses = tuple(addresses)

    def collect(self) -> Iterable[Metric]:
        families: dict[str, Metric] = {}
        with ThreadPoolExecutor() as pool:
            pages = list(pool.map(_fetch, self._addresses))
        for page in pages:
            for family in text_string_to_metric_families(page):
                if family.name in families:
                    families[family.name].samples += family.samples
                else:
                    families[family.name] = family
        return families.values()

    @contextmanager
    def served(self, address: str) -> Iterator[str]:
        """Serve the page during the block, and yield its URL.

        Raises:
            InputError: the address is malformed or in use.
        """
        match = ADDRESS.fullmatch(address)
        if match is None or int(match[2]) > 65535:
            raise InputError(f"--metrics {address}: must be HOST:PORT, such as {METRICS_ADDRESS}")
        registry = CollectorRegistry()
        registry.register(self)
        try:
            server, _ = start_http_server(int(match[2]), match[1].strip("[]"), registry)
        except OSError as error:
            raise InputError(f"--metrics {address}: {error.strerror}; choose another HOST:PORT") from error
        try:
            yield f"http://{match[1]}:{server.server_port}/metrics"
        finally:
            server.shutdown()
            server.server_close()


def _fetch(address: str) -> str:
    try:
        with closing(HTTPConnection(address, timeout=_TIMEOUT_S)) as connection:
            connection.request("GET", "/metrics")
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else ""
    except (OSError, HTTPException):
        return ""
