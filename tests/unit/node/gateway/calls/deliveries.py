"""Deliver a final model to a gateway, and read what it stores."""

import hashlib

from tests.unit.node.factories import MIB

from fedward_protocol.kept_models import list_models
from fedward_protocol.wire import federation_pb2 as pb

WEIGHTS = bytes(range(256)) * (3 * MIB // 256)


def reference(content):
    return pb.ModelRef(round=2, digest=hashlib.sha256(content).digest(), nbytes=len(content))


def announce(site, content=WEIGHTS, served=None):
    site.hub.models[reference(content).digest] = served or content
    site.hub.instruction = pb.HubMessage(finish=pb.Finish(model=reference(content)))


async def read_finish(call):
    while not (message := await call.read()).HasField("finish"):
        assert message.HasField("heartbeat")
    call.cancel()
    return message.finish


async def complete(site, uid="uid-00000001", content=WEIGHTS, served=None, **token):
    """End a job with a trainer that, like those of earlier releases, leaves as soon as it reads the end."""
    site.plan = site.plan.model_copy(update={"job": site.plan.job.model_copy(update={"uid": uid})})
    announce(site, content, served)
    return await read_finish(await site.connect(**token))


def receipts(site):
    return list_models(site.folder / "gateway/models").models


def files(site):
    return {path.name: path.read_bytes() for path in site.folder.glob(f"gateway/models/{site.plan.digest().hex()}/*")}


def hand_over(site, name, content, announced=None, **token):
    parts = [
        pb.OwnFilePart(name=name, file=reference(announced or content)),
        pb.OwnFilePart(chunk=pb.Chunk(data=content)),
    ]
    return site.stub().KeepFile(iter(parts), metadata=site.metadata(**token))
