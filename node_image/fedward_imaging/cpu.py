"""The cores that this process may use, and what they can compute. This module does not import torch."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

_MAX_READERS = 4


def cores(root: Path = Path("/")) -> int:
    """Return the number of cores to use: OMP_NUM_THREADS if it is set, or else what affinity and CPU quotas allow.

    Args:
        root: The folder that contains `proc` and `sys`.
    """
    return thread_count(os.environ, allowed_cores(root), "")


def allowed_cores(root: Path = Path("/")) -> int:
    """Return the number of cores that affinity and CPU quotas allow several processes together."""
    return min(thread_count({}, machine_cores(), quota) for quota in ("", *_quotas(root)))


def machine_cores() -> int:
    """Return the number of cores on which this process may be scheduled, whatever its CPU quota is."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def reading_threads() -> int:
    """Return the number of threads with which this machine reads a site's scans. The memory budget may allow fewer."""
    return min(cores(), _MAX_READERS)


def thread_count(environment: Mapping[str, str], cores: int, quota: str) -> int:
    """Return the number of threads under one quota; torch by itself counts the machine's cores, not the container's.

    Args:
        environment: The environment variables, of which OMP_NUM_THREADS takes precedence.
        cores: The CPUs that this process may be scheduled on.
        quota: The contents of a control group's cpu.max ("max 100000" or "250000 100000"), or nothing.
    """
    wanted = environment.get("OMP_NUM_THREADS", "").partition(",")[0].strip()  # further numbers are for nested threads
    if wanted.isdecimal() and int(wanted) > 0:
        return int(wanted)
    limit, _, period = quota.strip().partition(" ")
    if limit.isdigit() and period.isdigit():
        return max(1, min(cores, int(limit) // int(period)))
    return max(1, cores)


def _quotas(root: Path) -> Iterator[str]:
    """Yield the quota of this process's control group and of each group above it, in the format of cpu.max."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        own = Path(path.lstrip("/"))
        for group in (own, *own.parents):
            if not controllers:
                yield _read(root / "sys/fs/cgroup" / group / "cpu.max")
            elif "cpu" in controllers.split(","):  # cgroup v1
                folder = root / "sys/fs/cgroup/cpu" / group
                yield f"{_read(folder / 'cpu.cfs_quota_us')} {_read(folder / 'cpu.cfs_period_us')}"


def cpu_has_bfloat16() -> bool:
    """Return whether this CPU computes in bfloat16. Others emulate it, which is slower than single precision."""
    return "avx512_bf16" in _read(Path("/proc/cpuinfo")).split()


def _read(path: Path) -> str:
    with contextlib.suppress(OSError):
        return path.read_text().strip()
    return ""
