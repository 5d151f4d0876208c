"""A local Prometheus server, and the queries of the dashboards."""

from __future__ import annotations

import json
import shutil
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from string import Template
from threading import Thread
from typing import Any, Self

import pytest
from hack.kube.component import Component
from hack.kube.control_plane import free_ports

CHARTS = Path(__file__).resolve().parents[2] / "charts"
PROMETHEUS = shutil.which("prometheus")
needs_prometheus = pytest.mark.skipif(PROMETHEUS is None, reason="no Prometheus: scripts/prepare_monitoring.sh")


@dataclass(frozen=True, slots=True)
class Series:
    labels: Mapping[str, str]
    values: list[float]


class Prometheus:
    """A Prometheus server that runs until the end of the context.

    Args:
        binary: path of the program.
        configuration: path of its configuration file; data and log are written beside it.
        flags: further arguments.
    """

    def __init__(self, binary: str | Path, configuration: Path, *flags: str) -> None:
        self._address = f"127.0.0.1:{free_ports(1)[0]}"
        command = [
            *(binary, f"--config.file={configuration}", f"--web.listen-address={self._address}"),
            f"--storage.tsdb.path={configuration.parent / 'data'}",
            *flags,
        ]
        self._process = Component(command, configuration.parent / "prometheus.log")
        try:
            self._process.wait_until(self._is_ready)
        except BaseException:
            self._process.stop()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.stop()

    def query(self, expression: str, at: float) -> list[Series]:
        """Evaluate PromQL at a time in Unix seconds."""
        result = self._get("query", query=expression, time=at)["result"]
        return [Series(each["metric"], [float(each["value"][1])]) for each in result]

    def query_range(self, expression: str, start: float, end: float, step: float) -> list[Series]:
        result = self._get("query_range", query=expression, start=start, end=end, step=step)["result"]
        return [Series(each["metric"], [float(value) for _, value in each["values"]]) for each in result]

    def label_values(self, label: str, selector: str, start: float, end: float) -> list[str]:
        return list(self._get(f"label/{label}/values", start=start, end=end, **{"match[]": selector}))

    def rules(self) -> dict[str, str]:
        """Return the health of each alert rule by name: `ok`, `unknown` before the first evaluation, or the error."""
        groups = self._get("rules")["groups"]
        return {rule["name"]: rule.get("lastError") or rule["health"] for group in groups for rule in group["rules"]}

    def _get(self, path: str, **parameters: object) -> Any:
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{parameters}: {error.read().decode()}") from error

    def _is_ready(self) -> bool:
        try:
            with urllib.request.urlopen(f"http://{self._address}/-/ready", timeout=5):
                return True
        except OSError:
            return False


def read_dashboard(name: str) -> Any:
    (path,) = CHARTS.glob(f"*/dashboards/{name}.json")
    return json.loads(path.read_text(encoding="utf-8"))


def all_panels(dashboard: Mapping[str, Any]) -> list[Any]:
    """List a dashboard's panels, including those of its folded rows."""
    return [panel for each in dashboard["panels"] for panel in each.get("panels", [each])]


def fill(query: str, variables: Mapping[str, str]) -> str:
    """Replace Grafana's variables."""
    return Template(query).substitute(variables, __rate_interval="2m", __range="6h")


def queries(dashboard: str, **variables: str) -> list[tuple[str, str]]:
    """Return the panel title and the PromQL of each query in a dashboard."""
    panels = all_panels(read_dashboard(dashboard))
    return [
        (panel["title"], fill(target["expr"], variables)) for panel in panels for target in panel.get("targets", ())
    ]


@contextmanager
def metrics_page(text: str) -> Iterator[str]:
    """Serve a fixed page of metrics; yields its address, host:port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(text.encode())

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
