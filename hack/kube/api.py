"""A client for a cluster's API server that reuses one connection."""

from __future__ import annotations

import http.client
import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from hack.kube.waiting import PATIENCE_S

_PAUSE_S = 0.3
"""Changes within this time are handled together."""
_RETRY_S = 5.0


class Api:
    """Connects as the user of a test's kubeconfig, whose certificates are in files."""

    def __init__(self, kubeconfig: Path) -> None:
        document = json.loads(kubeconfig.read_text())
        cluster, user = document["clusters"][0]["cluster"], document["users"][0]["user"]
        context = ssl.create_default_context(cafile=cluster["certificate-authority"])
        context.load_cert_chain(user["client-certificate"], user["client-key"])
        self._host, self._context = urlsplit(cluster["server"]).netloc, context
        self._connection = self._connected()

    def items(self, path: str) -> list[dict[str, Any]]:
        """Read a collection.

        Raises:
            OSError: the request failed.
        """
        found: list[dict[str, Any]] = self.request("GET", path)["items"]
        return found

    def request(
        self, method: str, path: str, body: object = None, content_type: str = "application/json"
    ) -> dict[str, Any]:
        """Send a request.

        Raises:
            OSError: the request failed.
        """
        given = None if body is None else json.dumps(body)
        try:
            self._connection.request(method, path, given, {"Content-Type": content_type})
            answer = self._connection.getresponse()
            text = answer.read()
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            self._connection = self._connected()
            raise OSError(f"{method} {path}: {error}") from error
        if answer.status >= 400:
            raise OSError(f"{method} {path}: {answer.status} {text.decode()[:500]}")
        read: dict[str, Any] = json.loads(text)
        return read

    def changes(self, *paths: str) -> Iterator[None]:
        """Yield at once, whenever an object of these collections has changed, and every few seconds for retries."""
        has_changed = threading.Event()
        for path in paths:
            threading.Thread(target=self._watch, args=(path, has_changed), daemon=True).start()
        while True:
            yield
            time.sleep(_PAUSE_S)
            has_changed.wait(_RETRY_S)
            has_changed.clear()

    def _watch(self, path: str, has_changed: threading.Event) -> None:
        while True:
            with suppress(OSError, http.client.HTTPException), closing(self._connected()) as connection:
                connection.request("GET", f"{path}?watch=true")
                for _ in connection.getresponse():
                    has_changed.set()
            time.sleep(1)

    def _connected(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(self._host, timeout=PATIENCE_S, context=self._context)
