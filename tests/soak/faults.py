"""What the soak test does to a running job."""

import asyncio
import contextlib
import os
import signal
import subprocess

from hack.processes import children

FULL_S = 1.5


class Faults:
    """Each public method is a kind of fault, and returns its victim."""

    def __init__(self, run, links, drawn):
        self._run = run
        self._links = links
        self._drawn = drawn
        self._decks = {}
        folder = run.folder
        kinds = (folder.gateway, folder.audit, folder.trainer)
        self._volumes = [folder.aggregator, *(kind(site) for site in run.plan.sites for kind in kinds)]
        for volume in self._volumes:
            volume.mkdir(parents=True, exist_ok=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", volume], check=True)
            run.callback(subprocess.run, ["umount", "--lazy", volume], check=True)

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

    def _draw(self, kind, victims):
        """Draw without replacement, so that every victim has its turn."""
        if not self._decks.get(kind):
            self._decks[kind] = self._drawn.sample(list(victims), len(victims))
        return self._decks[kind].pop()
