"""Renewal of the gateway's certificate, and its readiness probe."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from tests.unit.node.factories import DAY, FEDERATION, refusal_of

from fedward_node.gateway.readiness import find_problem
from fedward_protocol import rpc
from fedward_protocol.pki import Authority, Certificate, CertificateFolder, Identity, gateway_name
from fedward_protocol.reasons import Reason
from fedward_protocol.tensors import read_chunks, update_part
from fedward_protocol.wire import federation_pb2 as pb


def der(credentials):
    return x509.load_pem_x509_certificate(credentials.cert_pem).public_bytes(Encoding.DER)


async def shown(site):
    """Connect, and return the gateway's certificate."""
    context = ssl.create_default_context(cadata=site.authority.ca_pem.decode())
    context.set_alpn_protocols(["h2"])
    name = gateway_name("mercy", FEDERATION)
    _, writer = await asyncio.open_connection("127.0.0.1", site.port, ssl=context, server_hostname=name)
    certificate = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.close()
    return certificate


async def receive(call, kind):
    while (message := await call.read()).WhichOneof("body") != kind:
        pass
    return getattr(message, kind)


def issue(authority, site="mercy"):
    return authority.issue(Identity(FEDERATION, "site", site), [], datetime.now(UTC), DAY)


async def test_new_connections_use_the_renewed_certificate_and_open_ones_continue(site, hub):
    old = await site.connect()
    renewed = site.certify()
    assert await shown(site) == der(renewed)
    new = await site.connect()
    assert hub.certificates[1:] == [renewed.cert_pem]
    assert hub.certificates[0] != renewed.cert_pem
    hub.send(pb.HubMessage(wait=pb.Wait(why="for both")))
    assert (await receive(old, "wait")).why == (await receive(new, "wait")).why == "for both"


async def test_a_session_outlasts_a_further_authority_and_ends_when_its_own_is_dropped(site, hub, tmp_path):
    session = await site.connect()
    dropped, other = (Authority.create(FEDERATION, datetime.now(UTC)) for _ in range(2))
    (tmp_path / "tls/ca.crt").write_bytes(site.authority.ca_pem + dropped.ca_pem)
    later = await site.connect()
    (tmp_path / "tls/ca.crt").write_bytes(site.authority.ca_pem + other.ca_pem)
    assert await refusal_of(receive(later, "wait")) is Reason.HUB_UNREACHABLE
    hub.send(pb.HubMessage(wait=pb.Wait(why="still trusted")))
    assert (await receive(session, "wait")).why == "still trusted"

    issue(other).write(tmp_path / "tls")

    with pytest.raises(grpc.aio.AioRpcError, match="a certificate authority is no longer trusted"):
        await receive(session, "wait")


async def test_an_expired_certificate_is_reported_until_it_is_renewed(site):
    stub = site.stub()  # connected before the certificate expires
    call = stub.Attend(metadata=site.metadata())
    await call.write(site.hello())
    await call.read()
    site.certify(timedelta(minutes=-1))
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await stub.Attend(metadata=site.metadata()).read()
    refused = rpc.from_rpc_error(caught.value)
    assert refused.reason is Reason.HUB_UNREACHABLE
    assert "no connection: the certificate expired at" in refused.detail
    site.certify()
    (await site.connect()).cancel()


@pytest.mark.parametrize(
    "spoil",
    [
        lambda site, folder: (folder / "tls.crt").unlink(),
        lambda site, folder: (folder / "tls.crt").write_bytes(b"no certificate"),
        lambda site, folder: (folder / "tls.key").write_bytes(b""),
        lambda site, folder: issue(site.authority, "other").write(folder),
        lambda site, folder: issue(Authority.create(FEDERATION, datetime.now(UTC)), "other").write(folder),
    ],
    ids=["no file", "no certificate", "no key", "another site's", "another authority's"],
)
async def test_invalid_files_do_not_replace_the_certificate(site, tmp_path, spoil):
    before = await shown(site)
    spoil(site, tmp_path / "tls")
    assert await shown(site) == before


def test_a_key_is_only_used_with_its_own_certificate(tmp_path):
    authority = Authority.create(FEDERATION, datetime.now(UTC))
    before, renewed = issue(authority), issue(authority)
    before.write(tmp_path)
    folder = CertificateFolder(tmp_path)
    (tmp_path / "tls.crt").write_bytes(renewed.cert_pem)
    assert folder.current().credentials == before
    (tmp_path / "tls.key").write_bytes(renewed.key_pem)
    assert folder.current().credentials == renewed


async def test_an_upload_continues_after_its_certificates_expired(aggregator, member, make_update):
    upload = make_update(uid=member.plan.job.uid)
    stream = await member.connect()
    uploading = member.stub().SubmitUpdate(metadata=member.metadata())
    await uploading.write(pb.UpdatePart(header=upload.header))
    assert (await uploading.read()).resume_from == 0
    await receive(stream, "train")
    with upload.path.open("rb") as file:
        for chunk in read_chunks(file, 0, "none"):
            await uploading.write(pb.UpdatePart.FromString(update_part(chunk)))
            member.certify()
            aggregator.certify()
    assert (await uploading.read()).receipt.digest == upload.header.digest
    assert (await receive(stream, "train")).round == 2


def test_a_gateway_is_ready_with_a_valid_certificate_and_writable_folders(tmp_path):
    now = datetime(2030, 5, 1, 12, tzinfo=UTC)
    authority = Authority.create(FEDERATION, now)
    certificate = Certificate.parse(authority.issue(Identity(FEDERATION, "site", "mercy"), [], now, DAY))
    folders = {"state": tmp_path, "audit log": tmp_path / "audit"}
    assert find_problem(certificate, folders, now) == (
        "the folder of the audit log cannot be written: No such file or directory"
    )
    (tmp_path / "audit").mkdir()
    assert find_problem(certificate, folders, now) is None
    assert "expired at 2030-05-02T12:00:00+00:00" in find_problem(certificate, folders, now + DAY)
    assert "not valid before" in find_problem(certificate, folders, now - timedelta(hours=1))
