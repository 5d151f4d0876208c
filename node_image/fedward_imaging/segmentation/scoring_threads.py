"""Compare predictions with their labels in threads, while a GPU predicts the next case."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeAlias, TypeVar

from fedward_autoconfig.footprint import scoring_bytes
from fedward_imaging.memory import memory_budget

T = TypeVar("T")
Work: TypeAlias = tuple[Callable[[], T], int]
"""The work on a case that is left for the CPU, and the voxels of its scan."""


def overlapped(work: Iterable[Work[T]], threads: int) -> Iterator[T]:
    """Run the functions in `work` in background threads, and yield their results in order.

    Each item is a function that scores one case, and that case's number of voxels. The calling thread meanwhile
    produces the next item. The cases in progress stay within the memory budget. Without threads, or if a case exceeds
    the budget by itself, the calling thread runs the function before it takes the next item.
    """
    budget = memory_budget()
    running: deque[tuple[Future[T], int]] = deque()
    with ThreadPoolExecutor(max(1, threads)) as pool:
        for finish, voxels in work:
            nbytes = scoring_bytes(voxels)
            while running:
                oldest, _ = running[0]
                has_room = len(running) < threads and nbytes + sum(taken for _, taken in running) <= budget
                if has_room and not oldest.done():
                    break
                running.popleft()
                yield oldest.result()
            if threads and nbytes <= budget:
                running.append((pool.submit(finish), nbytes))
            else:
                yield finish()
            del finish  # it holds a scan, which must go before the next is read
        for future, _ in running:
            yield future.result()
