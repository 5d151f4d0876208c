"""Run benchmarks: `python -m bench TOPIC...`, or `python -m bench TOPIC ARGUMENT...`.

A topic is a module of `accuracy` or `speed` with a function `rows`. Without arguments: transport and training.
"""

from __future__ import annotations

import importlib
import os
import sys
from pathlib import Path


def find_topics() -> dict[str, str]:
    """Return the module of each topic, without importing any."""
    paths = sorted(Path(__file__).parent.glob("*/*.py"))
    return {
        path.stem: f"bench.{path.parent.name}.{path.stem}"
        for path in paths
        if "\ndef rows(" in path.read_text(encoding="utf-8")
    }


def main() -> int:
    """Print each row when it is measured; return 1 if a target was missed."""
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}", flush=True)
    topics = sys.argv[1:] or ["transport", "training"]
    arguments = []
    modules = find_topics()
    if topics[0] not in modules:
        sys.exit(f"there is no benchmark {topics[0]!r}; choose one of {', '.join(modules)}")
    if not all(topic in modules for topic in topics):
        arguments = topics[1:]
        topics = topics[:1]
    missed = False
    for topic in topics:
        for row in importlib.import_module(modules[topic]).rows(*arguments):
            print(row, flush=True)
            missed |= not row.is_met
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
