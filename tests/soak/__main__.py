"""Run a job of many rounds under random faults. Start it with `make soak`, which lets it mount small disks."""

import argparse
import asyncio
import random
import shutil
import tempfile
import time
from collections import Counter
from pathlib import Path

from hack.link import Link
from hack.processes import Processes, write_job
from tests.soak.checks import Acknowledged, Resources, check_records
from tests.soak.faults import Faults

PROGRAM = Path(__file__).with_name("tally_program.py")
NOISE = {"name": "gaussianNoise", "maxNorm": 2, "multiplier": 1e-4}
STALL_S = 180
"""A job that opens no round for so long has stalled."""


def say(text):
    print(time.strftime("%H:%M:%S"), text, flush=True)  # noqa: T201


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=0, help="of the faults, their victims and their rounds")
    parser.add_argument("--every", type=int, default=16, help="mean number of rounds between faults")
    parser.add_argument("--minutes", type=float, default=30, help="fail after this time")
    parser.add_argument("--secure", action="store_true", help="use secure aggregation, and a third site")
    chosen = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="fedward-soak-"))
    say(f"seed {chosen.seed}; after a failure the logs stay in {folder}/out/logs")
    job = write_job(
        folder,
        3 if chosen.secure else 2,
        chosen.rounds,
        PROGRAM,
        # One gateway filters and stores its updates, the other one relays them.
        policies={0: {"privacy": {"requiredFilters": [NOISE]}}},
        aggregation={"algorithm": "FedAvg", "secure": chosen.secure},
    )
    with Processes(job) as run:
        asyncio.run(asyncio.wait_for(soak(run, chosen), chosen.minutes * 60))
    shutil.rmtree(folder)


def start(run, links):
    assert run.start(run.commands.initialise()).wait() == 0, run.folder.tail("initialise")
    del run.running["initialise"]
    run.start(run.commands.aggregator())
    for site, link in links.items():
        run.start(run.commands.gateway(site), **link.environment)
        run.start(run.commands.trainer(site, run.folder.out))


async def soak(run, chosen):
    drawn = random.Random(chosen.seed)
    links = {site: run.enter_context(Link(run.addresses.aggregator)) for site in run.plan.sites}
    faults = Faults(run, links, drawn)
    start(run, links)
    seen = Acknowledged()
    resources = Resources()
    counts = Counter()
    observing = asyncio.create_task(run.observe(seen.take))
    due = 1
    while await reach(due, run, seen, observing):
        kinds = [faults.cut, faults.fill, faults.renew]
        # Kills end half-way: a restart would hide a leak.
        if due < chosen.rounds / 2:
            kinds += [faults.kill] * 2
        else:
            resources.sample(run)
        fault = drawn.choice(kinds)
        await asyncio.sleep(drawn.uniform(0, 0.05))
        say(f"round {seen.round}: {fault.__name__} {await fault()}")
        counts[fault.__name__] += 1
        due += drawn.randint(1, 2 * chosen.every - 1)
    observing.result()
    assert await asyncio.to_thread(run.running["aggregator"].wait, STALL_S) == 0
    check_records(run, noisy_site=run.plan.sites[0])
    resources.check_flat(say)
    say(f"passed: {chosen.rounds} rounds, {dict(counts)}")


async def reach(number, run, seen, observing):
    """Wait until a round is open; return False if the job has ended."""
    last_round = seen.round
    stalled_at = time.monotonic() + STALL_S
    while seen.round < number and not observing.done():
        run.check_alive()
        if seen.round > last_round:
            last_round = seen.round
            stalled_at = time.monotonic() + STALL_S
        assert time.monotonic() < stalled_at, f"round {seen.round} has stalled"
        await asyncio.sleep(0.02)
    return not observing.done()


if __name__ == "__main__":
    main()
