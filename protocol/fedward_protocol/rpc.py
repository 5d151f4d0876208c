"""gRPC servers and channels: mutual TLS, errors, versions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Any, NoReturn, cast

import grpc
from grpc_health.v1 import health, health_pb2_grpc

from fedward_protocol.crashes import CrashPlace
from fedward_protocol.pki import CertificateFolder, Credentials, Identity, issued_at
from fedward_protocol.plan import Model
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

Options = tuple[tuple[str, int], ...]

_COMMON: Options = (
    # A chunk has little more than 1 MiB; the limit bounds the memory that one message can allocate.
    ("grpc.max_receive_message_length", 4 << 20),
    ("grpc.max_send_message_length", 4 << 20),
    # A job token (4 KiB at most, in base64) beside the usual headers.
    ("grpc.max_metadata_size", 16 << 10),
    # A ping follows 5 s without data; the connection ends if TCP gets no acknowledgement within 3 s. Behind a proxy
    # that still acknowledges, gRPC waits a minute for the answer. Heartbeats therefore have a timer of their own.
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # The application itself retries: it resumes transfers by offset.
    ("grpc.enable_retries", 0),
)

CHANNEL_OPTIONS: Options = (
    *_COMMON,
    ("grpc.initial_reconnect_backoff_ms", 200),
    # No min_reconnect_backoff_ms: despite its name, it limits the time for TCP, proxy, TLS and HTTP/2 together.
    ("grpc.max_reconnect_backoff_ms", 5_000),
    # Channels to one address would otherwise share a connection, on which heartbeats queue behind models.
    ("grpc.use_local_subchannel_pool", 1),
)
"""The options of a client's channel. Add "grpc.ssl_target_name_override" where the address is not the server's name."""

SERVER_OPTIONS: Options = (
    *_COMMON,
    # Clients send a ping every 5 s.
    ("grpc.http2.min_ping_interval_without_data_ms", 2_000),
    ("grpc.http2.max_ping_strikes", 0),
    # Each idle connection keeps its read buffer, which would grow to megabytes.
    ("grpc.experimental.tcp_max_read_buffer_size", 256 << 10),
)

FINAL_STATES = frozenset({"Completed", "Failed"})
"""Values of `JobStatus.state` after a job's end."""


_BY_THE_CLOCK = {
    "not yet valid": "the server's certificate is not valid yet by this machine's clock; check the clock",
    "certificate has expired": "the server's certificate has expired by this machine's clock",
}


def server_credentials(current: Callable[[], Credentials], *, require_client: bool) -> grpc.ServerCredentials:
    """Return a server's side of TLS (1.2 or newer); keep a reference to it while the server runs.

    Args:
        current: Returns the server's credentials. A thread of gRPC calls it for each new connection.
        require_client: Whether callers have to show a certificate of the same authority.
    """

    def configuration(credentials: Credentials) -> grpc.ServerCertificateConfiguration:
        pairs = [(credentials.key_pem, credentials.cert_pem)]
        return grpc.ssl_server_certificate_configuration(pairs, credentials.ca_pem if require_client else None)

    shown = current()

    def renewed() -> grpc.ServerCertificateConfiguration | None:
        nonlocal shown
        latest = current()
        if latest == shown:
            return None
        shown = latest
        return configuration(latest)

    # None means "as before", which the type stubs leave out.
    fetcher = cast("Callable[[], grpc.ServerCertificateConfiguration]", renewed)
    return grpc.dynamic_ssl_server_credentials(configuration(shown), fetcher, require_client)


def channel_credentials(trust: Credentials | bytes) -> grpc.ChannelCredentials:
    """Return a client's side of TLS: with its own certificate, or, given the authority's PEM alone, without one."""
    if isinstance(trust, bytes):
        return grpc.ssl_channel_credentials(root_certificates=trust)
    return grpc.ssl_channel_credentials(trust.ca_pem, trust.key_pem, trust.cert_pem)


def explained(details: str) -> str:
    """Explain gRPC's error details if a wrong clock may be the cause; return other details unchanged."""
    return next((f"{meaning} ({details})" for sign, meaning in _BY_THE_CLOCK.items() if sign in details), details)


def peer_identity(context: grpc.aio.ServicerContext[Any, Any] | grpc.ServicerContext) -> Identity:
    """Return the identity of a call's peer, from the certificate that TLS has verified.

    Raises:
        RefusedError: CERTIFICATE_MISSING, or IDENTITY_MISMATCH when the certificate holds no identity of a federation.
    """
    properties = cast("Mapping[str, Iterable[bytes]]", context.auth_context())
    if "x509_pem_cert" not in properties:
        raise RefusedError(Reason.CERTIFICATE_MISSING)
    # Set by gRPC only where the certificate holds exactly one URI and that is a SPIFFE ID.
    uris = tuple(properties.get("peer_spiffe_id", ()))
    if len(uris) != 1:
        raise RefusedError(Reason.IDENTITY_MISMATCH, "the certificate holds no SPIFFE ID, or more than one")
    return Identity.parse(uris[0].decode("utf-8", "replace"))


def peer_issued_at(context: grpc.aio.ServicerContext[Any, Any]) -> float:
    """Return when the certificate of a call's peer was issued, in Unix seconds; 0 if it has none."""
    return next((issued_at(pem).timestamp() for pem in context.auth_context().get("x509_pem_cert", ())), 0.0)


class Server:
    """A gRPC server with TLS and a health service. The attribute `port` is the port that it has bound.

    Args:
        certificates: The server's certificate, which is read again for each new connection. Open ones are unaffected.
        listen: The address as host:port; port 0 lets the system choose.
        require_client: Whether callers have to show a certificate of the same authority.
    """

    def __init__(
        self, service: grpc.GenericRpcHandler, certificates: CertificateFolder, listen: str, *, require_client: bool
    ) -> None:
        self._server = grpc.aio.server(options=SERVER_OPTIONS)
        self._server.add_generic_rpc_handlers((service,))
        health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), self._server)
        # Kept: gRPC asks these for the certificate at each connection, and holds no reference of its own.
        self._credentials = server_credentials(
            lambda: certificates.current().credentials, require_client=require_client
        )
        self.port = self._server.add_secure_port(listen, self._credentials)

    async def start(self) -> None:
        """Begin to serve."""
        await self._server.start()

    async def stop(self, grace_s: float | None) -> None:
        """Accept no more calls, and cancel those that run for longer than `grace_s` seconds."""
        await self._server.stop(grace_s)


REASON_KEY = "fedward-reason"
"""The trailing metadata that holds the reason's code."""

_MAX_DETAIL_LENGTH = 500

_STATUS = MappingProxyType(
    {
        Reason.CERTIFICATE_MISSING: grpc.StatusCode.UNAUTHENTICATED,
        Reason.JOB_TOKEN_MISSING: grpc.StatusCode.UNAUTHENTICATED,
        Reason.JOB_TOKEN_MALFORMED: grpc.StatusCode.UNAUTHENTICATED,
        Reason.JOB_TOKEN_FORGED: grpc.StatusCode.UNAUTHENTICATED,
        Reason.JOB_TOKEN_EXPIRED: grpc.StatusCode.UNAUTHENTICATED,
        Reason.IDENTITY_MISMATCH: grpc.StatusCode.PERMISSION_DENIED,
        Reason.SITE_NOT_IN_PLAN: grpc.StatusCode.PERMISSION_DENIED,
        Reason.SITE_REVOKED: grpc.StatusCode.PERMISSION_DENIED,
        Reason.JOB_TOKEN_MISMATCH: grpc.StatusCode.PERMISSION_DENIED,
        Reason.PLAN_MISMATCH: grpc.StatusCode.PERMISSION_DENIED,
        Reason.JOB_UNKNOWN: grpc.StatusCode.NOT_FOUND,
        Reason.MODEL_UNKNOWN: grpc.StatusCode.NOT_FOUND,
        Reason.STORAGE_FULL: grpc.StatusCode.RESOURCE_EXHAUSTED,
        Reason.BUDGET_SPENT: grpc.StatusCode.RESOURCE_EXHAUSTED,
        Reason.HUB_UNREACHABLE: grpc.StatusCode.UNAVAILABLE,
    }
)


def to_message(error: RefusedError) -> pb.Refusal:
    """Convert an error to the protobuf message `Refusal`, with its reason code and its detail, cut if it is long."""
    return pb.Refusal(reason=error.reason.value, message=error.detail[:_MAX_DETAIL_LENGTH])


def from_message(message: pb.Refusal) -> RefusedError:
    """Return the error in a message; a code that is unknown to this version becomes MALFORMED."""
    return _from_code(message.reason, message.message)


def crash_place(failure: pb.Refusal, model: Model) -> CrashPlace | None:
    """Return the exception type, file and line in a site's failure message, if they fit the job's code."""
    place = CrashPlace(failure.crash.exception, failure.crash.file, failure.crash.line)
    return place if failure.reason == Reason.TRAINING_FAILED and place.is_in(model) else None


def status_of(reason: Reason) -> grpc.StatusCode:
    """Return the gRPC status code with which a call ends when it is refused for this reason."""
    return _STATUS.get(reason, grpc.StatusCode.FAILED_PRECONDITION)


async def abort(context: grpc.aio.ServicerContext[Any, Any], error: RefusedError) -> NoReturn:
    """End a gRPC call with the status and detail of `error`. Like gRPC's own abort, this always raises.

    The trailing metadata carries the error's reason code.
    """
    trailing = ((REASON_KEY, error.reason.value),)
    await context.abort(status_of(error.reason), error.detail[:_MAX_DETAIL_LENGTH], trailing)
    raise AssertionError("abort always raises")


def from_rpc_error(error: grpc.aio.AioRpcError) -> RefusedError | None:
    """Return the refusal that ended a call, or None when the call failed in another way (connection, deadline).

    A streaming client must retry on None: `grpc.aio` may replace a refusal that arrives during a write with INTERNAL.
    """
    for key, value in error.trailing_metadata() or ():
        if key == REASON_KEY:
            code = value if isinstance(value, str) else value.decode("ascii", "replace")
            return _from_code(code, error.details() or "")
    return None


def _from_code(code: str, detail: str) -> RefusedError:
    detail = detail[:_MAX_DETAIL_LENGTH]
    try:
        return RefusedError(Reason(code), detail)
    except ValueError:
        return RefusedError(Reason.MALFORMED, f"refused for {code[:40]!r}, a reason unknown here: {detail}")


SUPPORTED = pb.VersionRange(lowest=1, highest=1)
"""Supported protocol versions: the current one and, once it exists, the previous one."""


def negotiate(ours: pb.VersionRange, theirs: pb.VersionRange) -> int:
    """Return the highest protocol version that both sides support.

    Raises:
        RefusedError: VERSION_UNSUPPORTED, there is no common version.
    """
    version = min(ours.highest, theirs.highest)
    if version < max(ours.lowest, theirs.lowest, 1):
        detail = f"supported are {ours.lowest} to {ours.highest}, the peer has {theirs.lowest} to {theirs.highest}"
        raise RefusedError(Reason.VERSION_UNSUPPORTED, detail)
    return version
