"""Name the devices and the precision with which a local run computes."""

from __future__ import annotations

import contextlib

from fedward_autoconfig.estimate.costs import trains_only_a_linear_head
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.jobs import machine
from fedward_cli.local.continuation import EARLIER
from fedward_cli.records import read_result
from fedward_imaging.training.number_format import SINGLE, training_format
from fedward_protocol.plan import Plan


def announcement(plan: Plan) -> str:
    """Return the line that names the devices, the precision, and each site's share of the machine."""
    threads = machine.site_threads(plan)
    share = f"{threads} thread{'' if threads == 1 else 's'}"
    if limits := machine.memory_limits(plan):
        share += f" and {min(limits.values()) / 2**30:.1f} GiB of a GPU"
    if machine.takes_turns(plan):
        share += ", on which the sites take turns"
    return f"device: {', '.join(_devices(plan))}; each site has {share}"


def of_all_attempts(folder: Folder, plan: Plan) -> tuple[str, ...]:
    """Return the devices of this attempt, after those of the earlier attempts whose rounds it builds on."""
    found: list[str] = []
    for out in (*sorted(folder.out.glob(f"{EARLIER}/rounds-*")), folder.out):
        with contextlib.suppress(OSError, InputError):
            earlier = read_result(out)
            if earlier.rounds_done:
                found += earlier.devices or ["an unrecorded device"]
    return tuple(dict.fromkeys(found + _devices(plan)))


def _devices(plan: Plan) -> list[str]:
    cards = machine.site_cards(plan)
    return list(dict.fromkeys(_describe(cards.get(site), plan) for site in plan.quorum_sites))


def _describe(gpu: machine.Gpu | None, plan: Plan) -> str:
    name = gpu.card if gpu else "CPU"
    if plan.model.script:
        return f"the program's choice ({name} available)"
    if not plan.model.is_built_in:
        return f"{name} in the bundle's precision"
    if not plan.rounds.count:  # scores have their own precision, which depends on the task
        return name
    if trains_only_a_linear_head(plan):
        return f"{name} in {SINGLE}"
    return f"{name} in {training_format(plan.training, gpu.precision if gpu else None)}"
