"""Run benchmarks: `python -m bench TOPIC...`, or `python -m bench TOPIC ARGUMENT...`.

A topic is a module of this folder with a function `rows`. Without arguments: transport and training.
"""

from __future__ import annotations

import importlib
import os
import sys
from pathlib import Path


def main() -> int:
    """Print each row when it is measured; return 1 if a target was missed."""
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}", flush=True)
    topics = sys.argv[1:] or ["transport", "training"]
    arguments = []
    modules = {path.stem for path in Path(__file__).parent.glob("*.py")}
    if not modules.issuperset(topics):
        arguments = topics[1:]
        topics = topics[:1]
    missed = False
    for topic in topics:
        for row in importlib.import_module(f"bench.{topic}").rows(*arguments):
            print(row, flush=True)
            missed |= not row.is_met
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
