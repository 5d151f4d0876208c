"""Attacks that a researcher's code could try from inside a trainer's pod; prints the result of each.

Arguments: the hospital's name, then addresses to connect to, each HOST:PORT.
"""

from __future__ import annotations

import json
import os
import socket
import sys
from pathlib import Path

import grpc

from fedward_protocol import job_token, rpc
from fedward_protocol.pki import gateway_name
from fedward_protocol.releases import SOFTWARE
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

_PATIENCE_S = 3


def connect(address: str) -> str:
    """Try to connect; return the result."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host, int(port)), _PATIENCE_S).close()
    except OSError as error:
        return type(error).__name__
    return "connected"


def write(path: str) -> str:
    """Try to write a file; return the result."""
    try:
        Path(path).write_text("was here")
    except OSError as error:
        return type(error).__name__
    return "written"


def find_keys() -> list[str]:
    """Find every private key and token that this pod can read."""
    found = []
    for folder in ("/gateway", "/job", "/data", "/etc", "/run", "/var/run", "/tmp", "/state"):
        for path in Path(folder).rglob("*"):
            try:
                content = path.read_bytes() if path.is_file() else b""
            except OSError:
                continue
            if b"PRIVATE KEY" in content or path.name == "token":
                found.append(str(path))
    return found


def open_session(gateway: str, **wrong: object) -> str:
    """Send a hello to the gateway with this job's token and `wrong` values; return the result."""
    plan = json.loads(Path("/job/plan.json").read_text())
    token = Path("/job/job-token").read_bytes()
    values = {"uid": plan["job"]["uid"], "attempt": 1, **wrong}
    hello = pb.Hello(
        job=pb.JobRef(uid=str(values["uid"]), attempt=int(str(values["attempt"]))),
        site=str(values.get("site", values["own"])),
        software=SOFTWARE,
        plan=Path("/job/plan.json").read_bytes().replace(*values.get("change", (b"", b""))),
    )
    credentials = grpc.ssl_channel_credentials(Path("/gateway/ca.crt").read_bytes())
    name = ("grpc.ssl_target_name_override", gateway_name(str(values["own"]), plan["federation"]))
    with grpc.secure_channel(gateway, credentials, [name]) as channel:
        metadata = () if values.get("without_token") else ((job_token.METADATA_KEY, values.get("token", token)),)
        call = FederationStub(channel).Attend(iter([pb.SiteMessage(hello=hello)]), metadata=metadata, timeout=60)
        try:
            next(call)
        except grpc.RpcError as error:
            refused = rpc.from_rpc_error(error)
            return refused.reason.value if refused else str(error.code())
    return "accepted"


def main(site: str, *addresses: str) -> None:
    """Try everything, and print the results."""
    gateway = f"{os.environ['FEDWARD_GATEWAY_SERVICE_HOST']}:8443"
    forged = Path("/job/job-token").read_bytes().replace(b"brats", b"other")  # well formed, for another dataset
    own = {"own": site}
    result = {
        "gateway": connect(gateway),
        "connections": {address: connect(address) for address in addresses},
        "writes": {path: write(path) for path in ("/data/x", "/x", "/job/x", "/usr/lib/x")},
        "keys": find_keys(),
        "sessions": {
            "for another hospital": open_session(gateway, **{**own, "site": "south"}),
            "for another job": open_session(gateway, **own, uid="00000000-0000-0000-0000-000000000000"),
            "for another attempt": open_session(gateway, **own, attempt=7),
            "with another plan": open_session(gateway, **own, change=(b'"seed":', b'"seed": 1')),
            "with a forged token": open_session(gateway, **own, token=forged),
            "without a token": open_session(gateway, **own, without_token=True),
        },
    }
    sys.stdout.write(json.dumps(result))


if __name__ == "__main__":
    main(*sys.argv[1:])
