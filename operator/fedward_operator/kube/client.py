"""A thin Kubernetes client: objects are dictionaries, the `kubernetes` package connects and authenticates."""

from __future__ import annotations

import asyncio
import copy
import json
import shlex
import ssl
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlencode, urlsplit
from urllib.request import getproxies, proxy_bypass

import aiohttp
from kubernetes.aio.client.api_client import ApiClient
from kubernetes.aio.client.configuration import Configuration
from kubernetes.aio.config import ConfigException, load_incluster_config, load_kube_config

from fedward_operator.kube.kinds import SERVICE_ACCOUNT, Kind
from fedward_operator.manifests import Manifest

_PAGE = 100
_MAX_CONCURRENT_REQUESTS = 24
_REQUEST_TIMEOUT = aiohttp.ClientTimeout(total=30)
_WATCH_S = 290
# Most kinds get a bookmark every minute. `connect` also limits how long a proxy may take.
_WATCH_TIMEOUT = aiohttp.ClientTimeout(total=None, connect=30, sock_connect=30, sock_read=90)

_METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
_METADATA_LIST = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


class ApiError(Exception):
    """The API server refused a request."""

    def __init__(self, code: int, reason: str, message: str) -> None:
        self.code, self.reason, self.message = code, reason, message
        super().__init__(f"{code} {reason}: {message}")

    @property
    def is_gone(self) -> bool:
        return self.code == 404

    @property
    def is_conflict(self) -> bool:
        """Whether the object exists already or has changed since."""
        return self.code == 409

    @property
    def is_final(self) -> bool:
        """Whether a retry cannot help."""
        return 400 <= self.code < 500 and self.code not in (401, 404, 408, 409, 410, 429)


class UnavailableError(Exception):
    """The API server cannot be reached or did not answer in time."""


CountCall = Callable[[str, int], None]
"""Counts API calls by verb and HTTP status; 0 stands for no answer."""


async def load_configuration(kubeconfig: Path | None = None) -> Configuration:
    """Read a kubeconfig's current context, or the service account of this pod, whose token is reloaded when it rotates.

    Raises:
        ValueError: it cannot be used.
    """
    configuration = Configuration()
    if kubeconfig is None:
        try:
            load_incluster_config(configuration)
        except (ConfigException, OSError) as error:
            raise ValueError(f"not inside a cluster ({error}); name a kubeconfig with --kubeconfig") from error
        return configuration
    try:
        await load_kube_config(str(kubeconfig), client_configuration=configuration, persist_config=False)
    except Exception:  # noqa: BLE001 whatever is wrong in the file: the package's errors quote it, tokens included
        show = f"kubectl --kubeconfig {shlex.quote(str(kubeconfig))} config view --minify"
        raise ValueError(f"the kubeconfig {kubeconfig} has no usable context; see {show}") from None
    return configuration


class Client:
    """A client of one API server, and an asynchronous context manager."""

    def __init__(self, configuration: Configuration, manager: str, count: CountCall = lambda *_: None) -> None:
        """Create a client; `manager` is its field manager for server-side apply."""
        self.configuration, self.manager, self._count = configuration, manager, count
        # With `trust_env`, aiohttp reads the environment and ~/.netrc for each request, which doubles the CPU time.
        server = urlsplit(configuration.host)
        has_proxy = server.scheme in getproxies() and not proxy_bypass(server.hostname or "")
        configuration.client_session_kwargs = {"trust_env": has_proxy}
        configuration.connection_pool_maxsize = (
            0  # no limit: each watch holds a connection, and requests have their own
        )
        self._rest = ApiClient(configuration).rest_client
        # Trust an intermediate authority without its root, as kubectl and gRPC do.
        self.ssl_context: ssl.SSLContext = self._rest.ssl_context
        self.ssl_context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        self._limit = asyncio.Semaphore(_MAX_CONCURRENT_REQUESTS)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._rest.close()

    def with_own_queue(self) -> Self:
        """Return a client whose requests do not wait behind those of this one. It is closed together with this one."""
        other = copy.copy(self)
        other._limit = asyncio.Semaphore(_MAX_CONCURRENT_REQUESTS)
        return other

    async def authorization(self) -> dict[str, str]:
        token = await self.configuration.get_api_key_with_prefix("BearerToken")
        return {"Authorization": token} if token else {}

    async def require(self, kind: Kind) -> None:
        """Check that clients can discover a custom kind. Every account has the right to ask.

        Raises:
            ApiError: The API server does not offer the kind, for example because its definition is new.
        """
        groups = await self._send("get", "GET", "/apis")
        versions = {each["groupVersion"] for group in groups["groups"] for each in group["versions"]}
        if kind.api_version in versions:
            offered = await self._send("get", "GET", f"/apis/{kind.api_version}")
            if any(each["name"] == kind.plural for each in offered["resources"]):
                return
        raise ApiError(404, "NotFound", f"the definition {kind.plural}.{kind.group} is missing or not yet established")

    async def get(self, kind: Kind, namespace: str | None, name: str) -> Manifest:
        return await self._send("get", "GET", kind.path(namespace, name))

    async def find(self, kind: Kind, namespace: str | None, name: str) -> Manifest | None:
        """Read an object; None if it does not exist."""
        try:
            return await self.get(kind, namespace, name)
        except ApiError as error:
            if error.is_gone:
                return None
            raise

    async def apply(
        self, kind: Kind, manifest: Mapping[str, Any], *, subresource: str = "", force: bool = True
    ) -> Manifest:
        """Server-side apply; without `force`, a field that somebody else manages is a conflict."""
        metadata = manifest["metadata"]
        return await self._send(
            "apply",
            "PATCH",
            kind.path(metadata.get("namespace"), metadata["name"], subresource),
            query={"fieldManager": self.manager, "force": str(force).lower()},
            body=manifest,
            content_type="application/apply-patch+yaml",
            accept=_METADATA if kind.metadata_only else "application/json",
        )

    async def apply_status(
        self, kind: Kind, metadata: Mapping[str, Any], status: Mapping[str, Any], subresource: str = "status"
    ) -> Manifest | None:
        """Write the status of the object with this name and uid; None if it was deleted or replaced meanwhile."""
        try:
            return await self.apply(kind, kind.manifest(metadata, status=status), subresource=subresource)
        except ApiError as error:
            if error.is_gone or error.is_conflict:
                return None
            raise

    async def create(self, kind: Kind, manifest: Mapping[str, Any]) -> Manifest:
        path = kind.path(manifest["metadata"].get("namespace"))
        return await self._send("create", "POST", path, query={"fieldManager": self.manager}, body=manifest)

    async def create_if_missing(self, kind: Kind, manifest: Mapping[str, Any]) -> None:
        try:
            await self.create(kind, manifest)
        except ApiError as error:
            if not error.is_conflict:
                raise

    async def replace(self, kind: Kind, manifest: Mapping[str, Any]) -> Manifest:
        path = kind.path(manifest["metadata"].get("namespace"), manifest["metadata"]["name"])
        return await self._send("update", "PUT", path, query={"fieldManager": self.manager}, body=manifest)

    async def patch(self, kind: Kind, namespace: str | None, name: str, changes: Mapping[str, Any]) -> Manifest:
        """Apply a JSON merge patch."""
        path = kind.path(namespace, name)
        return await self._send("patch", "PATCH", path, body=changes, content_type="application/merge-patch+json")

    async def token(self, namespace: str, account: str, seconds: int) -> str:
        path, body = SERVICE_ACCOUNT.path(namespace, account, "token"), {"spec": {"expirationSeconds": seconds}}
        answer = await self._send("create", "POST", path, body=body)
        return str(answer["status"]["token"])

    async def delete(
        self, kind: Kind, namespace: str | None, name: str, uid: str | None = None, *, grace_s: int | None = None
    ) -> None:
        """Delete an object and its dependents; with `uid`, only that object. Missing objects are no error."""
        options: Manifest = {"propagationPolicy": "Background"}
        if grace_s is not None:
            options["gracePeriodSeconds"] = grace_s
        if uid is not None:
            options["preconditions"] = {"uid": uid}
        try:
            await self._send("delete", "DELETE", kind.path(namespace, name), body=options)
        except ApiError as error:
            if not (error.is_gone or (error.is_conflict and uid is not None)):
                raise

    async def pages(
        self, kind: Kind, namespace: str | None, selector: Mapping[str, str]
    ) -> AsyncIterator[tuple[list[Manifest], str]]:
        """List objects; yield each page with the resource version of the list."""
        query = {"limit": str(_PAGE), **selector}
        accept = _METADATA_LIST if kind.metadata_only else "application/json"
        while True:
            page = await self._send("list", "GET", kind.path(namespace), query=query, accept=accept)
            yield page["items"] or [], page["metadata"]["resourceVersion"]
            if not page["metadata"].get("continue"):
                return
            query["continue"] = page["metadata"]["continue"]

    async def watch(
        self, kind: Kind, namespace: str | None, selector: Mapping[str, str], version: str
    ) -> AsyncIterator[tuple[str, Manifest]]:
        """Yield events since `version`: ADDED, MODIFIED, DELETED or BOOKMARK, and the object. Ends every few minutes.

        Raises:
            ApiError: with code 410 if `version` is too old.
            UnavailableError: the connection was lost.
        """
        query = {"watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": str(_WATCH_S)}
        accept = _METADATA if kind.metadata_only else "application/json"
        with self._translated_errors("watch", kind.plural):
            response = await self._request(
                "watch",
                "GET",
                kind.path(namespace),
                query={**selector, **query, "resourceVersion": version},
                accept=accept,
                limits=_WATCH_TIMEOUT,
            )
            async with response:
                async for line in _until_silent(response.content):
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        status = event["object"]
                        raise ApiError(status.get("code", 0), status.get("reason", ""), status.get("message", ""))
                    yield event["type"], event["object"]

    async def _send(self, verb: str, method: str, path: str, **options: Any) -> Manifest:
        async with self._limit:
            with self._translated_errors(verb, path):
                response = await self._request(verb, method, path, **options)
                found: Manifest = json.loads(await response.read())
                return found

    async def _request(
        self,
        verb: str,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: object = None,
        content_type: str = "application/json",
        accept: str = "application/json",
        limits: aiohttp.ClientTimeout = _REQUEST_TIMEOUT,
    ) -> aiohttp.ClientResponse:
        # Compressing costs more CPU than it saves next to the API server.
        headers = {"Accept": accept, "Accept-Encoding": "identity", "User-Agent": self.manager}
        headers |= {"Content-Type": content_type, **await self.authorization()}
        url = f"{self.configuration.host}{path}{'?' + urlencode(query) if query else ''}"
        answer = await self._rest.request(method, url, headers=headers, body=body, _request_timeout=limits)
        response: aiohttp.ClientResponse = answer.response
        self._count(verb, response.status)
        if response.status >= 400:
            raise _response_error(response, await response.read())
        return response

    @contextmanager
    def _translated_errors(self, verb: str, subject: str) -> Iterator[None]:
        try:
            yield
        except (aiohttp.ClientError, ConfigException, OSError, ValueError) as error:
            self._count(verb, 0)
            message = f"{verb} {subject} at {self.configuration.host}: {type(error).__name__}: {error}"
            raise UnavailableError(message) from error


async def _until_silent(lines: aiohttp.StreamReader) -> AsyncIterator[bytes]:
    """Yield the lines of a watch, and end without an error when reading times out.

    The watch may be quiet or the connection dead; the next request shows which.
    """
    with suppress(aiohttp.SocketTimeoutError):
        async for line in lines:
            yield line


def _response_error(response: aiohttp.ClientResponse, body: bytes) -> ApiError:
    try:
        status = json.loads(body)
        reason, message = status.get("reason") or "", status.get("message") or ""
    except (ValueError, AttributeError):  # a proxy's answer
        reason, message = "", body[:200].decode(errors="replace")
    return ApiError(response.status, reason or response.reason or "", message)
