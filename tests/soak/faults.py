"""What the soak test does to a running job."""

import asyncio
import contextlib
import os
import shutil
import signal
import sqlite3
import subprocess
from dataclasses import dataclass

from hack.processes import children

FULL_S = 1.5
SNAPSHOT_TRIES = 20
LAST_ROUNDS = 5
"""The hub is not restored in the job's last rounds, because trainers that have finished would not come back."""
PLAIN_STAGES = ("ModelMade", "UpdateArrived")
MASKED_STAGES = (*PLAIN_STAGES, "SumBegun", "RoundClosed")
"""The events that begin the stages of a round: training, uploads, the exchange of keys, and the opening of the sum."""


@dataclass(frozen=True)
class Loss:
    """A gateway has lost its volume in a round, after the hub had been restored `restores` times."""

    site: str
    round: int
    restores: int


class Faults:
    """Each public method is a kind of fault, and returns its victim.

    Attributes:
        old_hubs: A copy of the aggregator's volume from just before each restore.
        old_gateways: By site, a copy of each volume that its gateway has lost.
    """

    def __init__(self, run, watch, links, drawn):
        self._run = run
        self._watch = watch
        self._links = links
        self._drawn = drawn
        self._decks = {}
        self._copies = run.folder.out.parent / "copies"
        self._repeats_until = 0
        self.old_hubs = []
        self.old_gateways = {site: [] for site in run.plan.sites}
        self.losses = []
        folder = run.folder
        kinds = (folder.gateway, folder.audit, folder.trainer)
        self._volumes = [folder.aggregator, *(kind(site) for site in run.plan.sites for kind in kinds)]
        for volume in self._volumes:
            volume.mkdir(parents=True, exist_ok=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", volume], check=True)
            run.callback(subprocess.run, ["umount", "--lazy", volume], check=True)
            # For the search after a failure.
            run.callback(shutil.copytree, volume, self._copies / volume.relative_to(folder.out))

    async def kill(self):
        victim = self._draw("kill", [*self._run.running, "program"])
        if victim != "program":
            self._run.restart(victim)
            return victim
        trainer = self._run.running[f"trainer-{self._drawn.choice(self._run.plan.sites)}"].pid
        for child in children(trainer):
            os.kill(child, signal.SIGKILL)
        return victim

    async def cut(self):
        site = self._draw("cut", self._links)
        self._links[site].cut()
        return site

    async def fill(self):
        volume = self._draw("fill", self._volumes)
        with (volume / "filler").open("wb", buffering=0) as filler:
            (volume / "filler").unlink()
            ends_at = asyncio.get_running_loop().time() + FULL_S
            while asyncio.get_running_loop().time() < ends_at:  # also takes what the victim frees meanwhile
                with contextlib.suppress(OSError):
                    while True:
                        filler.write(bytes(1 << 20))
                await asyncio.sleep(0.01)
        return volume.relative_to(self._run.folder.out)

    async def renew(self):
        holder = self._draw("renew", ["aggregator", *self._run.plan.sites])
        self._run.certify(holder)
        return holder

    async def lose_volume(self):
        # The first site would lose the key of its noise. A repeated round would then give another model, and the
        # gateways' quota of a first attempt has no room for the updates of further models.
        site = self._draw("lose", self._run.plan.sites[1:])
        copies = self.old_gateways[site]
        copies.append(self._copies / f"{site}-{len(copies)}")
        with self._run.down(f"gateway-{site}"):
            _move_contents(self._run.folder.gateway(site), copies[-1])
        loss = Loss(site, self._watch.round, len(self.old_hubs))
        self.losses.append(loss)
        await self._watch.reach(loss.round + 2)
        return site

    async def restore(self):
        """Take a snapshot of the hub, let another fault and some rounds pass, and go back to the snapshot."""
        plan = self._run.plan
        volume = self._run.folder.aggregator
        snapshot = self._copies / "snapshot"
        stage = await self._take_snapshot(snapshot)
        first = self._watch.round
        faults = [self.kill, self.lose_volume, self.cut]
        if plan.rounds.quorum < len(plan.sites):
            faults += [self._miss_rounds] * 2
        fault = self._draw("meanwhile", faults)
        victim = await fault()
        await self._watch.reach(self._watch.round + self._drawn.randint(1, 3))
        last = self._watch.round
        if last > plan.rounds.count - LAST_ROUNDS:
            return "left out"

        self._repeats_until = max(self._repeats_until, last + 1)  # the watch may be a round behind
        self._watch.end()
        self.old_hubs.append(self._copies / f"hub-{len(self.old_hubs)}")
        with self._run.down("aggregator"):
            _move_contents(volume, self.old_hubs[-1])
            _move_contents(snapshot, volume)
        self._watch.begin()
        await self._watch.reach(1)
        return f"from round {last} to {stage} of round {first}, after {fault.__name__.strip('_')} {victim}"

    async def _miss_rounds(self):
        """Keep a site away for some rounds. After a restore, it is ready for sums that were opened without it."""
        site = self._draw("miss", self._run.plan.sites)
        # A repeated round would wait for all members of its first sum.
        await self._watch.reach(self._repeats_until + 1)
        with self._run.down(f"gateway-{site}"):
            await self._watch.reach(min(self._watch.round + 2, self._run.plan.rounds.count - LAST_ROUNDS))
        return site

    async def _take_snapshot(self, snapshot):
        """Copy the aggregator's volume at one instant, if possible in a drawn stage of a round. Return its stage."""
        stages = MASKED_STAGES if self._run.plan.aggregation.is_secure else PLAIN_STAGES
        wanted = self._draw("stage", stages)
        for _ in range(SNAPSHOT_TRIES):
            await asyncio.sleep(self._drawn.uniform(0, 0.1))
            shutil.rmtree(snapshot, ignore_errors=True)
            with _frozen(self._run.running["aggregator"]):
                shutil.copytree(self._run.folder.aggregator, snapshot)
            stage = _last_event(snapshot / "journal.db", stages)
            if stage == wanted:
                break
        return stage

    def _draw(self, kind, victims):
        """Draw without replacement, so that every victim has its turn."""
        if not self._decks.get(kind):
            self._decks[kind] = self._drawn.sample(list(victims), len(victims))
        return self._decks[kind].pop()


@contextlib.contextmanager
def _frozen(process):
    process.send_signal(signal.SIGSTOP)
    if process.returncode is None:
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    yield
    process.send_signal(signal.SIGCONT)


def _last_event(journal, kinds):
    # Read-only, so that the restored aggregator finds the write-ahead log as it was.
    with contextlib.closing(sqlite3.connect(f"file:{journal}?mode=ro", uri=True)) as connection:
        rows = connection.execute("SELECT json_extract(event, '$.kind') FROM events ORDER BY number DESC")
        return next(kind for (kind,) in rows if kind in kinds)


def _move_contents(source, target):
    """Empty a folder into another one. Either may be a mount point."""
    target.mkdir(parents=True, exist_ok=True)
    for path in source.iterdir():
        shutil.move(path, target)
