"""The automatic plan for the Decathlon's liver CTs at three sites, for benchmarks of speed."""

from __future__ import annotations

from typing import Any

from bench.speed.large_scans import LABELS, SCAN, WINDOW
from fedward_autoconfig import configure
from fedward_autoconfig.footprint import ScanSize
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import resolve
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import Plan

CASES = 44
"""The cases of each site."""
_SPACING = (0.77, 0.77, 1.0)
LIVER_CT = ScanSize((512, 512, 482), _SPACING)
_EXTENT_MM = (394, 394, 482)


def liver_plan(**training: Any) -> Plan:
    """Return the plan of `full` for 8 GiB, with the labels and the spacing of the made-up CTs of `large_scans`."""
    sites = dict.fromkeys(("north", "south", "west"), liver_statistics(CASES))
    return with_training(automatic_plan(sites, {"training": training}), spacing=SCAN.spacing)


def liver_statistics(cases: int) -> Statistics:
    return Statistics(
        format="nnunet",
        cases=cases,
        patients=cases,
        spacing=_SPACING,
        fine_spacing=_SPACING,
        coarse_spacing=_SPACING,
        extent=_EXTENT_MM,
        nonzero_fraction=1,
        channels=[{"name": "ct", "hounsfield": True, **WINDOW}],
        labels=[{"name": name, "value": value} for name, value in LABELS.items() if value],
        overlapping=False,
    )


def automatic_plan(sites: dict[str, Statistics], given: dict[str, Any]) -> Plan:
    given = {"model": {"auto": {}}, "data": {"dataset": "liver"}, "sites": {"names": list(sites)}, **given}
    spec = configure(sites, given, effort="full", memory_gib=8).spec
    metadata = {"name": "bench", "namespace": "bench", "uid": "0123456789"}
    job = FederatedJob(api_version="fedward.io/v1alpha1", kind="FederatedJob", metadata=metadata, spec=spec)
    return resolve(job, {name: {} for name in sites}, None, "fedward.bench")


def with_training(plan: Plan, **fields: Any) -> Plan:
    return plan.model_copy(update={"training": plan.training.model_copy(update=fields)})
