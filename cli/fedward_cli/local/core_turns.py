"""Decide how many sites of a local run compute at once, check that they fit into memory, and grant their turns.

Turns change no result, because each site keeps its number of threads. `fedward.core_turns` is the sites' side.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from fedward import forkserver
from fedward_autoconfig.classification.picture_size import SIDE
from fedward_autoconfig.estimate.costs import case_footprint
from fedward_autoconfig.footprint import TRAINER_BYTES
from fedward_autoconfig.segmentation.step_memory import step_memory_gib
from fedward_cli.jobs import machine
from fedward_cli.jobs.findings import SiteData
from fedward_imaging.cpu import allowed_cores
from fedward_imaging.memory import available_memory
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan

_MAX_SLOWDOWN = 1.05
"""Cores that idle during the last turns of a round may lengthen it by this factor."""
_SERVICES_NBYTES = 600 * 2**20
"""The memory of the aggregator and the fork servers."""
_FORKED_SITE_NBYTES = 130 * 2**20
"""The memory of a waiting site whose processes share their imported modules. `python -m bench many_sites` shows it."""
_MIN_WORK_NBYTES = 150 * 2**20


@dataclass(frozen=True, slots=True)
class MemoryNeed:
    """The estimated bytes of a local run: of all its processes while they wait, and of each site that computes."""

    waiting: int
    working: int

    def total(self, at_once: int) -> int:
        return self.waiting + at_once * self.working


@dataclass(frozen=True, slots=True)
class Sharing:
    """How the sites of a local run share the machine.

    Attributes:
        at_once: How many sites compute at a time; None if they take no turns on the cores.
        shortage: A warning if the run does not fit into memory.
    """

    at_once: int | None
    shortage: Finding | None


def share_machine(plan: Plan, found: SiteData | None, *, has_firm_deadline: bool) -> Sharing:
    """Decide how the sites share this machine's cores and its free memory."""
    nsites = len(plan.sites)
    need = memory_need(plan, found)
    free = available_memory()
    # A round that closes at the user's deadline would always leave out the sites with the last turns.
    may_leave_out = has_firm_deadline and plan.rounds.quorum < len(plan.quorum_sites)
    at_once = nsites
    if plan.model.is_built_in and not machine.site_cards(plan) and not may_leave_out:
        at_once = sites_at_once(nsites, allowed_cores(), need, free)
    shortage = None
    if need.total(at_once) > free:
        shortage = Finding(
            code=Code.MEMORY_SHORT,
            message=f"the run will probably run out of memory: its {nsites} site{'s' * (nsites > 1)} will need about "
            f"{need.total(at_once) / 2**30:.1f} GiB, and {free / 2**30:.1f} GiB are free",
            remedy="close other programs, run fewer sites, or lower training.batchSize",
        )
    return Sharing(at_once if at_once < nsites else None, shortage)


def sites_at_once(nsites: int, cores: int, need: MemoryNeed, free: int) -> int:
    """Return the fewest sites that keep the cores busy, or fewer if the `free` bytes do not hold so many."""
    at_once = nsites
    # With few sites, turns save little memory, and a large site could be left to work alone.
    if nsites > 2 * cores:
        at_once = cores
        while _round_length(nsites, at_once, cores) > _MAX_SLOWDOWN * nsites / cores:
            at_once += 1
    fitting = (free - need.waiting) // need.working
    return max(1, min(at_once, fitting))


def _round_length(nsites: int, at_once: int, cores: int) -> float:
    """Return how long equal sites take in groups of `at_once`, if one of them takes the time 1 on its own core."""
    last = nsites % at_once
    return (nsites - last) / cores + (max(1, last / cores) if last else 0)


def memory_need(plan: Plan, found: SiteData | None) -> MemoryNeed:
    """Estimate the main memory of a local run. What a user's own program allocates is unknown, and left out."""
    site = _FORKED_SITE_NBYTES if forkserver.is_available() else TRAINER_BYTES
    waiting = _SERVICES_NBYTES + len(plan.sites) * site
    if not plan.model.is_built_in:
        return MemoryNeed(waiting, 0)
    needs = [_MIN_WORK_NBYTES]
    if plan.rounds.count and not machine.site_cards(plan):
        needs.append(round(_step_nbytes(plan)))
    if found:
        needs += [case_footprint(plan, statistics).memory for statistics in found.statistics.values()]
    return MemoryNeed(waiting, max(needs))


def _step_nbytes(plan: Plan) -> float:
    """Return the memory of a training step in single precision; 0 if that is unknown."""
    training = plan.training
    if backbone := plan.model.network_row.whole_backbone:
        pictures = training.batch_size * training.patch[0] * training.patch[1] / SIDE**2
        return 1e6 * backbone.megabytes_per_picture * pictures
    in_single_precision = plan.model_copy(update={"training": training.model_copy(update={"amp": False})})
    return 2**30 * (step_memory_gib(in_single_precision) or 0)


@asynccontextmanager
async def granting_turns(address: Path, at_once: int, longest_s: float) -> AsyncIterator[None]:
    """Grant turns at a Unix socket in the order of the requests, to `at_once` programs at a time.

    A turn stops counting after `longest_s`, so that a site that hangs cannot hold up the others for ever.
    """
    turns = asyncio.Semaphore(at_once)
    requests: set[asyncio.Task[None]] = set()

    async def grant(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with turns:
                writer.write(b"\n")
                with suppress(TimeoutError, ConnectionError):
                    async with asyncio.timeout(longest_s):
                        await reader.read()
        finally:
            writer.close()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = asyncio.create_task(grant(reader, writer))
        requests.add(request)
        request.add_done_callback(requests.discard)

    server = await asyncio.start_unix_server(accept, address)
    try:
        yield
    finally:
        server.close()
        for request in requests:
            request.cancel()
        await asyncio.gather(*requests, return_exceptions=True)
