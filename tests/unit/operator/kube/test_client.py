"""The Kubernetes client against an HTTP server."""

import asyncio
import json
import ssl
import traceback
from datetime import UTC, datetime

import pytest
import yaml
from aiohttp import web
from hack.kube.certificates import ClusterAuthority

from fedward_operator.kube import client as module
from fedward_operator.kube.client import ApiError, Client, UnavailableError, load_configuration
from fedward_operator.kube.election import LeaderElection
from fedward_operator.kube.kinds import FEDERATED_JOB, JOB, POD, SECRET

MANIFEST = {"metadata": {"namespace": "research", "name": "glioma-1"}, "spec": {"backoffLimit": 3}}
JOBS = "/apis/batch/v1/namespaces/research/jobs"


class Server:
    """Returns prepared responses, or `{}`, and records the requests."""

    def __init__(self):
        self.requests, self.responses, self.port = [], [], 0

    async def handle(self, request):
        body = await request.read()
        self.requests.append((request, json.loads(body) if body else None))
        response = self.responses.pop(0) if self.responses else {}
        if callable(response):
            return await response(request)
        return web.json_response(response) if isinstance(response, dict) else response

    async def start(self, context=None):
        application = web.Application(client_max_size=1 << 24)
        application.router.add_route("*", "/{path:.*}", self.handle)
        self.runner = web.AppRunner(application, shutdown_timeout=0)
        await self.runner.setup()
        site = web.TCPSite(self.runner, "127.0.0.1", 0, ssl_context=context)
        await site.start()
        self.port = site._server.sockets[0].getsockname()[1]


def refusal(code, reason="", message=""):
    return web.json_response({"kind": "Status", "code": code, "reason": reason, "message": message}, status=code)


def stream(*events, cut=None):
    """Return a watch's response, sent in pieces of `cut` bytes."""

    async def respond(request):
        response = web.StreamResponse()
        await response.prepare(request)
        text = b"".join(json.dumps(each).encode() + b"\n" for each in events)
        for start in range(0, len(text), cut or len(text)):
            await response.write(text[start : start + (cut or len(text))])
            await asyncio.sleep(0)
        return response

    return respond


def event(kind, version, **metadata):
    return {"type": kind, "object": {"metadata": {"resourceVersion": str(version), **metadata}}}


def write_kubeconfig(folder, port, scheme="http", cluster=None, **user):
    document = {
        "current-context": "hub",
        "contexts": [{"name": "hub", "context": {"cluster": "hub", "user": "me"}}],
        "clusters": [{"name": "hub", "cluster": {"server": f"{scheme}://127.0.0.1:{port}", **(cluster or {})}}],
        "users": [{"name": "me", "user": user}],
    }
    (folder / "config").write_text(yaml.safe_dump(document))
    return folder / "config"


@pytest.fixture
async def server():
    found = Server()
    await found.start()
    yield found
    await found.runner.cleanup()


@pytest.fixture
async def client(server, tmp_path):
    async with Client(await load_configuration(write_kubeconfig(tmp_path, server.port)), "fedward-hub") as found:
        yield found


async def all_of(source):
    return [each async for each in source]


async def test_the_election_does_not_wait_behind_other_requests(server, client):
    is_full, is_over = asyncio.Event(), asyncio.Event()

    async def hang(_):
        if not server.responses:
            is_full.set()
        await is_over.wait()
        return web.json_response({})

    server.responses = [hang] * 24
    others = [asyncio.create_task(client.get(JOB, "research", "glioma-1")) for _ in range(200)]
    await is_full.wait()
    server.responses = [refusal(404)]
    try:
        await asyncio.wait_for(LeaderElection(client, "fedward", "operator", "me").acquire(), 9)
    finally:
        is_over.set()
        await asyncio.gather(*others)
    assert [request.method for request, _ in server.requests[24:26]] == ["GET", "POST"]


async def test_objects_are_applied_created_replaced_and_deleted(server, client):
    await client.apply(JOB, MANIFEST, subresource="status", force=False)
    await client.create(JOB, MANIFEST)
    await client.replace(JOB, MANIFEST)
    await client.delete(JOB, "research", "glioma-1", "1234")

    assert [(request.method, request.path, body) for request, body in server.requests] == [
        ("PATCH", f"{JOBS}/glioma-1/status", MANIFEST),
        ("POST", JOBS, MANIFEST),
        ("PUT", f"{JOBS}/glioma-1", MANIFEST),
        ("DELETE", f"{JOBS}/glioma-1", {"propagationPolicy": "Background", "preconditions": {"uid": "1234"}}),
    ]
    assert dict(server.requests[0][0].query) == {"fieldManager": "fedward-hub", "force": "false"}


async def test_deleting_an_object_that_is_gone_or_replaced_is_no_error(server, client):
    server.responses = [refusal(404), refusal(409), refusal(403)]

    await client.delete(JOB, "research", "glioma-1", "1234")
    await client.delete(JOB, "research", "glioma-1", "1234")
    with pytest.raises(ApiError):
        await client.delete(JOB, "research", "glioma-1", "1234")


async def test_creating_an_object_if_it_is_missing_keeps_an_existing_one(server, client):
    server.responses = [refusal(409), refusal(403)]

    await client.create_if_missing(JOB, MANIFEST)
    with pytest.raises(ApiError):
        await client.create_if_missing(JOB, MANIFEST)


async def test_lists_are_read_page_by_page_and_secrets_without_their_data(server, client):
    token = "a+b/c== &%25"
    server.responses = [
        {"metadata": {"resourceVersion": "5", "continue": token}, "items": [{"page": 1}]},
        {"metadata": {"resourceVersion": "5"}, "items": None},
    ]

    assert await all_of(client.pages(SECRET, None, {"labelSelector": "a=b"})) == [([{"page": 1}], "5"), ([], "5")]

    first, second = (request for request, _ in server.requests)
    assert (first.path, first.query["labelSelector"], second.query["continue"]) == ("/api/v1/secrets", "a=b", token)
    assert "PartialObjectMetadataList" in first.headers["Accept"]


@pytest.mark.parametrize("cut", [None, 7])
async def test_a_watch_yields_events_of_any_length(server, client, cut):
    events = [event("ADDED", 6), event("MODIFIED", 7, name="grün" * (1 if cut else 200_000)), event("BOOKMARK", 9)]
    server.responses = [stream(*events, cut=cut)]

    found = await all_of(client.watch(POD, "research", {}, "5"))

    assert found == [(each["type"], each["object"]) for each in events]
    ((request, _),) = server.requests
    assert (request.query["resourceVersion"], request.query["allowWatchBookmarks"]) == ("5", "true")


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (stream({"type": "ERROR", "object": {"code": 410, "message": "too old"}}), ApiError),
        (stream({"type": "ERROR", "object": {"code": 500}}), ApiError),
        (refusal(403, "Forbidden"), ApiError),
        (web.Response(text="<html>\n"), UnavailableError),
    ],
    ids=["expired", "error event", "refused", "not JSON"],
)
async def test_a_failed_watch_raises_the_reason(server, client, response, error):
    server.responses = [response]

    with pytest.raises(error):
        await all_of(client.watch(POD, None, {}, "5"))


@pytest.mark.parametrize(
    ("response", "text"),
    [
        (refusal(403, "Forbidden", "exceeded quota"), "403 Forbidden: exceeded quota"),
        (web.Response(status=502, text="<html>upstream"), "502 Bad Gateway: <html>upstream"),
    ],
)
async def test_a_refusal_contains_reason_and_message(server, client, response, text):
    server.responses = [response]

    with pytest.raises(ApiError) as error:
        await client.get(POD, "x", "y")

    assert str(error.value) == text


async def test_only_refusals_that_a_retry_cannot_change_are_final():
    assert [code for code in (400, 401, 403, 404, 409, 410, 422, 429, 500) if ApiError(code, "", "").is_final] == [
        *(400, 403, 422)
    ]


async def test_a_hanging_server_is_unavailable(server, client, monkeypatch):
    monkeypatch.setattr(module, "_WATCH_TIMEOUT", module.aiohttp.ClientTimeout(sock_read=0.05))

    is_over = asyncio.Event()

    async def hang(request):
        await is_over.wait()
        return web.Response()

    server.responses = [hang]
    with pytest.raises(UnavailableError):
        await all_of(client.watch(POD, None, {}, "5"))
    is_over.set()


@pytest.mark.parametrize("response", [refusal(401, "Unauthorized", "no"), web.Response(text="<html>")])
async def test_errors_do_not_contain_the_token(server, tmp_path, response):
    server.responses = [response]
    path = write_kubeconfig(tmp_path, server.port, token="-".join(("very", "secret")))
    async with Client(await load_configuration(path), "fedward-hub") as client:
        with pytest.raises((ApiError, UnavailableError)) as error:
            await client.get(FEDERATED_JOB, "x", "y")

    assert "very-secret" not in "".join(traceback.format_exception(error.value))


async def test_client_certificates_and_the_server_name_are_checked(tmp_path):
    authority = ClusterAuthority(tmp_path / "authority", datetime.now(UTC))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca)
    context.load_cert_chain(*authority.server())
    context.verify_mode = ssl.CERT_REQUIRED
    server = Server()
    await server.start(context)
    certificate, key = authority.client("fedward")
    user = {"client-certificate": str(certificate), "client-key": str(key)}
    for name, error in (("localhost", None), ("elsewhere.example", "elsewhere")):
        cluster = {"certificate-authority": str(authority.ca), "tls-server-name": name}
        path = write_kubeconfig(tmp_path, server.port, "https", cluster, **user)
        async with Client(await load_configuration(path), "fedward-hub") as client:
            if error is None:
                assert await client.get(POD, "x", "y") == {}
            else:
                with pytest.raises(UnavailableError, match=error):
                    await client.get(POD, "x", "y")
    await server.runner.cleanup()


@pytest.mark.parametrize("text", [None, "", "{", "[]", "current-context: gone", "users: [{name: me, token: secret}]"])
async def test_an_unusable_kubeconfig_is_named_but_not_quoted(tmp_path, text):
    if text is not None:
        (tmp_path / "config").write_text(text)

    with pytest.raises(ValueError, match="has no usable context; see kubectl") as error:
        await load_configuration(tmp_path / "config")

    assert "secret" not in "".join(traceback.format_exception(error.value))


async def test_outside_a_cluster_a_kubeconfig_is_asked_for(monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)

    with pytest.raises(ValueError, match=r"not inside a cluster .* --kubeconfig"):
        await load_configuration()
