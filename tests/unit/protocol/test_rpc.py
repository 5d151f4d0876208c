"""Mutual TLS on real gRPC servers, proxies, and protocol versions."""

import asyncio
import contextlib
import ssl
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from hypothesis import given
from hypothesis import strategies as st

from fedward_protocol import rpc
from fedward_protocol.pki import Authority, Credentials, Identity, gateway_name
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.rpc import SUPPORTED, negotiate
from fedward_protocol.wire import federation_pb2 as pb

FEDERATION = "fed.example"
SERVER_NAME = "brain-tumour.research.fed.example"
NOW = datetime.now(UTC)
HOUR = timedelta(hours=1)
DAY = timedelta(days=1)
"""The lifetime of valid certificates. They date from the import, which can be hours before a test."""
WHO, BIG = "/test/Who", "/test/Big"
AUTHORITY = Authority.create(FEDERATION, NOW)
SERVER = AUTHORITY.issue(Identity(FEDERATION, "job", "0b1c2d3e"), [SERVER_NAME], NOW, DAY)
NORTH = Identity(FEDERATION, "site", "north")


def site(authority=AUTHORITY, now=NOW, lifetime=DAY):
    return authority.issue(NORTH, [gateway_name("north", FEDERATION)], now, lifetime)


def with_names(authority, names):
    """Issue a certificate with any names, as another tool might."""
    key = ec.generate_private_key(ec.SECP256R1())
    ca = x509.load_pem_x509_certificate(authority.ca_pem)
    certificate = (
        x509.CertificateBuilder(ca.subject, x509.Name([]), key.public_key(), 1234, NOW - HOUR, NOW + DAY)
        .add_extension(x509.SubjectAlternativeName(names), critical=True)
        .sign(authority._key, hashes.SHA256())
    )
    encoding = serialization.Encoding.PEM
    key_pem = key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return Credentials(certificate.public_bytes(encoding), key_pem, authority.ca_pem)


@asynccontextmanager
async def server(credentials=SERVER, *, require_client=True, options=rpc.SERVER_OPTIONS):
    """Answer `Who` with the client's SPIFFE URI, and `Big` with what was sent; yields the port."""

    async def who(_, context):
        try:
            return rpc.peer_identity(context).uri.encode()
        except RefusedError as error:
            await rpc.abort(context, error)

    async def big(request, _):
        return request

    running = grpc.aio.server(options=options)
    methods = {"Who": grpc.unary_unary_rpc_method_handler(who), "Big": grpc.unary_unary_rpc_method_handler(big)}
    running.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", methods),))
    own = rpc.server_credentials(lambda: credentials, require_client=require_client)
    port = running.add_secure_port("127.0.0.1:0", own)
    await running.start()
    try:
        yield port
    finally:
        await running.stop(None)


async def call(port, trust, method=WHO, request=b"", metadata=()):
    options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", SERVER_NAME))
    async with grpc.aio.secure_channel(f"127.0.0.1:{port}", rpc.channel_credentials(trust), options) as channel:
        return await channel.unary_unary(method)(request, metadata=metadata)


async def failure(port, trust, **arguments):
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call(port, trust, **arguments)
    return caught.value


@pytest.mark.parametrize(
    "identity",
    [NORTH, Identity(FEDERATION, "hub"), Identity(FEDERATION, "job", "0b1c2d3e")],
    ids=["site", "hub", "job"],
)
async def test_clients_are_identified_by_their_certificate(identity):
    async with server() as port:
        client = AUTHORITY.issue(identity, [], NOW, DAY)
        assert (await call(port, client)).decode() == identity.uri


async def test_a_client_without_a_certificate_cannot_connect():
    async with server() as port:
        assert (await failure(port, AUTHORITY.ca_pem)).code() is grpc.StatusCode.UNAVAILABLE


async def test_a_client_has_no_identity_where_certificates_are_not_required():
    async with server(require_client=False) as port:
        for trust in (AUTHORITY.ca_pem, site()):
            error = await failure(port, trust)
            assert error.code() is grpc.StatusCode.UNAUTHENTICATED
            assert rpc.from_rpc_error(error).reason is Reason.CERTIFICATE_MISSING


@pytest.mark.parametrize(
    "client",
    [
        site(now=NOW - 3 * HOUR, lifetime=HOUR),
        site(now=NOW + 24 * HOUR),
        Credentials(*(lambda c: (c.cert_pem, c.key_pem))(site(Authority.create(FEDERATION, NOW))), AUTHORITY.ca_pem),
    ],
    ids=["expired", "not yet valid", "of a foreign authority with the same name"],
)
async def test_a_client_with_an_invalid_certificate_cannot_connect(client):
    async with server() as port:
        assert (await failure(port, client)).code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize(
    "names",
    [
        [x509.DNSName("north.fed.example")],
        [x509.UniformResourceIdentifier("https://fed.example/site/north")],
        [x509.UniformResourceIdentifier("spiffe://fed.example/admin/north")],
        [x509.UniformResourceIdentifier(NORTH.uri), x509.UniformResourceIdentifier("spiffe://fed.example/hub")],
        [x509.DNSName(NORTH.uri.replace(":", "-").replace("/", "-"))],
    ],
    ids=["a DNS name alone", "no SPIFFE ID", "a SPIFFE ID of no known role", "two SPIFFE IDs", "something like one"],
)
async def test_a_valid_certificate_without_an_identity_is_refused(names):
    async with server() as port:
        error = await failure(port, with_names(AUTHORITY, names))
        assert error.code() is grpc.StatusCode.PERMISSION_DENIED
        assert rpc.from_rpc_error(error).reason is Reason.IDENTITY_MISMATCH


@pytest.mark.parametrize(
    "credentials",
    [
        Authority.create(FEDERATION, NOW).issue(Identity(FEDERATION, "hub"), [SERVER_NAME], NOW, DAY),
        AUTHORITY.issue(Identity(FEDERATION, "hub"), ["other.research.fed.example"], NOW, DAY),
        AUTHORITY.issue(Identity(FEDERATION, "hub"), [SERVER_NAME], NOW - 3 * HOUR, HOUR),
    ],
    ids=["of a foreign authority", "by another name", "expired"],
)
async def test_a_client_refuses_a_server_with_an_invalid_certificate(credentials):
    async with server(credentials, require_client=False) as port:
        assert (await failure(port, site())).code() is grpc.StatusCode.UNAVAILABLE


async def test_the_message_size_is_limited():
    async with server() as port:
        assert len(await call(port, site(), method=BIG, request=b"x" * (3 << 20))) == 3 << 20
        assert (await failure(port, site(), method=BIG, request=b"x" * (5 << 20))).code() is (
            grpc.StatusCode.RESOURCE_EXHAUSTED
        )


async def test_a_job_token_of_full_length_fits_the_headers():
    async with server() as port:
        metadata = (("fedward-job-token-bin", bytes(range(256)) * 16),)
        assert await call(port, site(), metadata=metadata) == NORTH.uri.encode()


@pytest.mark.parametrize(
    ("issued", "why"),
    [
        (NOW + 24 * HOUR, "the server's certificate is not valid yet by this machine's clock; check the clock ("),
        (NOW - 2 * HOUR, "the server's certificate has expired by this machine's clock ("),
    ],
    ids=["a clock behind", "a clock ahead"],
)
async def test_certificate_dates_and_the_clock_are_explained(issued, why):
    dated = AUTHORITY.issue(Identity(FEDERATION, "job", "0b1c2d3e"), [SERVER_NAME], issued, HOUR)
    async with server(dated) as port:
        details = (await failure(port, site())).details()
    assert rpc.explained(details) == f"{why}{details})"


@pytest.mark.parametrize(("version", "accepted"), [("TLSv1_1", False), ("TLSv1_2", True), ("TLSv1_3", True)])
async def test_tls_is_1_2_or_newer(tmp_path, version, accepted):
    site().write(tmp_path)
    context = ssl.create_default_context(cafile=tmp_path / "ca.crt")
    context.load_cert_chain(tmp_path / "tls.crt", tmp_path / "tls.key")
    context.set_alpn_protocols(["h2"])
    context.set_ciphers("ALL:@SECLEVEL=0")
    with contextlib.suppress(DeprecationWarning):
        context.minimum_version = context.maximum_version = ssl.TLSVersion[version]
    async with server() as port:
        attempt = asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname=SERVER_NAME)
        if not accepted:
            with pytest.raises((ssl.SSLError, ConnectionError)):
                await attempt
            return
        _, writer = await attempt
        assert writer.get_extra_info("ssl_object").version().replace(".", "_") == version
        writer.close()


ranges = st.tuples(st.integers(1, 9), st.integers(1, 9)).map(
    lambda pair: pb.VersionRange(lowest=min(pair), highest=max(pair))
)


@given(ranges, ranges)
def test_the_highest_common_protocol_version_is_negotiated(ours, theirs):
    shared = set(range(ours.lowest, ours.highest + 1)) & set(range(theirs.lowest, theirs.highest + 1))
    if shared:
        assert negotiate(ours, theirs) == negotiate(theirs, ours) == max(shared)
    else:
        with pytest.raises(RefusedError) as caught:
            negotiate(ours, theirs)
        assert caught.value.reason is Reason.VERSION_UNSUPPORTED


def test_a_peer_without_versions_is_refused():
    with pytest.raises(RefusedError, match="the peer has 0 to 0"):
        negotiate(SUPPORTED, pb.VersionRange())
