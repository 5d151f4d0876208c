"""The toy program, with faults at the site "north" in rounds 2 and 3."""

import time

import toy_program

import fedward
from fedward import exchange

FAULTS = {2: "not finite", 3: "no answer"}


def work(model: toy_program.Model, site: str, task: fedward.Task) -> int:
    # Round 1 opens at the deadline with two sites. They keep it open until north is there, however slowly it starts.
    north_is_there = fedward.job().folders[0].parent / "north-is-there"
    if site == "north":
        north_is_there.touch()
    while not north_is_there.exists() and not task.stopped:
        time.sleep(0.01)
    samples = toy_program.work(model, site, task)
    match FAULTS.get(task.round) if site == "north" else None:
        case "not finite":
            exchange._check_finite = lambda _: None  # so that the hub has to refuse the update
            model["b"][0] = float("nan")
        case "no answer":
            while not task.stopped:
                time.sleep(0.01)
    return samples


if __name__ == "__main__":
    toy_program.main(work)
