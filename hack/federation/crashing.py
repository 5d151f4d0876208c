"""An operator that crashes at its N-th write: `python -m hack.federation.crashing before|after N <its arguments>`.

It exits without clean-up, right before or right after that write.
"""

from __future__ import annotations

import os
import sys

from fedward_operator.kube.client import Client
from fedward_operator.main import main

WRITES = ("apply", "patch", "delete", "create")
CRASHED = 99


def crash_at(moment: str, number: int) -> None:
    """Exit at the client's N-th write. Leases are not counted, as their number depends on the time."""
    send = Client._send
    count = 0

    async def counted(self, verb, method, path, **arguments):
        nonlocal count
        if verb not in WRITES or "/leases" in path:
            return await send(self, verb, method, path, **arguments)
        count += 1
        mine = count
        if mine == number and moment == "before":
            os._exit(CRASHED)
        response = await send(self, verb, method, path, **arguments)
        if mine == number and moment == "after":
            os._exit(CRASHED)
        return response

    Client._send = counted


if __name__ == "__main__":
    crash_at(sys.argv[1], int(sys.argv[2]))
    sys.exit(main(sys.argv[3:]))
