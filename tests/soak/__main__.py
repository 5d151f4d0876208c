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
from tests.soak.checks import Resources, check_records
from tests.soak.faults import Faults
from tests.soak.watch import STALL_S, Watch

PROGRAM = Path(__file__).with_name("tally_program.py")
NOISE = {"name": "gaussianNoise", "maxNorm": 2, "multiplier": 1e-4}


def say(text):
    print(time.strftime("%H:%M:%S"), text, flush=True)  # noqa: T201


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=0, help="of the faults, their victims and their rounds")
    parser.add_argument("--every", type=int, default=16, help="mean number of rounds between faults")
    parser.add_argument("--minutes", type=float, default=30, help="fail after this time")
    parser.add_argument("--grace", default="15s", help="rounds.grace, which a gateway's restart must fit into")
    parser.add_argument("--plain", action="store_true", help="two sites without secure aggregation, not 3 of 4 with it")
    chosen = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="fedward-soak-"))
    say(f"seed {chosen.seed}; after a failure, {folder} keeps the logs and copies of the volumes")
    job = write_job(
        folder,
        2 if chosen.plain else 4,
        chosen.rounds,
        PROGRAM,
        # One gateway adds noise to its updates, and the others send theirs unchanged.
        policies={0: {"privacy": {"requiredFilters": [NOISE]}}},
        aggregation={"algorithm": "FedAvg", "secure": not chosen.plain},
        quorum=2 if chosen.plain else 3,
        grace=chosen.grace,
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
    watch = Watch(run)
    faults = Faults(run, watch, links, drawn)
    start(run, links)
    resources = Resources()
    counts = Counter()
    due = 1
    while await watch.reach(due):
        kinds = [faults.cut, faults.fill, faults.renew]
        # Restarts end half-way, because they would hide a leak.
        if due < chosen.rounds / 2:
            kinds += [faults.kill, faults.restore] * 2 + [faults.lose_volume]
        else:
            resources.sample(run)
        fault = drawn.choice(kinds)
        await asyncio.sleep(drawn.uniform(0, 0.3))
        say(f"round {watch.round}: {fault.__name__} {await fault()}")
        counts[fault.__name__] += 1
        due = watch.round + drawn.randint(1, 2 * chosen.every - 1)
    assert await asyncio.to_thread(run.running["aggregator"].wait, STALL_S) == 0
    check_records(run, faults, watch.dropped, say)
    resources.check_flat(say)
    say(f"passed: {chosen.rounds} rounds, {dict(counts)}")


if __name__ == "__main__":
    main()
