"""Print the list of kept models, or one of their files. `fedward models` runs this in the gateway's pod."""

from __future__ import annotations

import argparse
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from fedward_protocol.kept_models import FILES, list_models


def main(arguments: Sequence[str] | None = None) -> int:
    """Write the list of models or one file to standard output, and return the exit code."""
    parser = argparse.ArgumentParser(prog="fedward_node.gateway.models", description=__doc__)
    parser.add_argument("store", type=Path, help="the folder of the models")
    parser.add_argument("--plan", type=bytes.fromhex, help="digest of a job's plan; if left out, list all jobs")
    parser.add_argument("--file", choices=FILES, default=FILES[0])
    parser.add_argument("--offset", type=int, default=0)
    chosen = parser.parse_args(arguments)
    if chosen.plan is None:
        sys.stdout.write(list_models(chosen.store).model_dump_json(by_alias=True))
        return 0
    try:
        with (chosen.store / chosen.plan.hex() / chosen.file).open("rb") as file:
            file.seek(chosen.offset)
            shutil.copyfileobj(file, sys.stdout.buffer)
    except OSError as error:
        sys.stderr.write(f"the gateway cannot read {chosen.file}: {error.strerror}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
