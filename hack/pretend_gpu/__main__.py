"""Run a command with pretend GPUs present."""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from hack.pretend_gpu import WITH_BFLOAT16, WITHOUT_BFLOAT16, environment, missing_prerequisite


def card(text: str) -> str:
    if not re.fullmatch(r"[0-9]{2,3}:[0-9]+", text):
        raise argparse.ArgumentTypeError(f"write the compute capability and the MiB, as in {WITH_BFLOAT16}")
    return text


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m hack.pretend_gpu", description=__doc__)
    about = f"repeat it for several cards; the default is {WITH_BFLOAT16}, and {WITHOUT_BFLOAT16} is like a T4"
    parser.add_argument("--card", type=card, action="append", metavar="CAPABILITY:MIB", help=about)
    parser.add_argument("command")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if missing := missing_prerequisite():
        parser.error(f"a pretend GPU {missing}")
    with tempfile.TemporaryDirectory(prefix="fedward-") as folder:
        variables = environment(Path(folder), options.card or [WITH_BFLOAT16])
        return subprocess.call([options.command, *options.arguments], env=variables)


if __name__ == "__main__":
    sys.exit(main())
