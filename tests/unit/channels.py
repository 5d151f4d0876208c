"""A channel for the tests' own clients, on which a streaming call always ends with the server's status.

If a server ends a call during a write, `grpc.aio` replaces its status with INTERNAL. Fedward's clients keep that
behaviour in the tests: they retry, as after a broken connection.
"""

import contextlib
from functools import partial

import grpc
from grpc._cython import cygrpc


def secure_channel(target, credentials, options):
    """Open a channel that drops what is written to an ended call, as gRPC's synchronous client does."""
    channel = grpc.aio.secure_channel(target, credentials, options)
    channel.stream_unary = partial(_method, channel.stream_unary)
    channel.stream_stream = partial(_method, channel.stream_stream)
    return channel


def _method(create, *args, **kwargs):
    return partial(_call, create(*args, **kwargs))


def _call(method, *args, **kwargs):
    call = method(*args, **kwargs)
    call._write = partial(_write, call)  # no public hook runs before the status is replaced
    return call


async def _write(call, message):
    await call._metadata_sent.wait()
    if call.done():
        return
    serialize = call._request_serializer or bytes
    with contextlib.suppress(cygrpc.InternalError):
        await call._cython_call.send_serialized_message(serialize(message))
