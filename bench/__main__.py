"""Run benchmarks: `python -m bench [transport|training|operator|privacy|memory]...`, or `accuracy DIR`.

Without arguments, the first two.
"""

from __future__ import annotations

import importlib
import os
import sys


def main() -> int:
    """Print each row when it is measured; return 1 if a target was missed."""
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}", flush=True)
    topics = sys.argv[1:] or ["transport", "training"]
    arguments = []
    if topics[0] == "accuracy":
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
