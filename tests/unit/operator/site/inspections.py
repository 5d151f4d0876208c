"""Build the Jobs and pods of inspections, and reconcile them."""

from dataclasses import replace
from datetime import timedelta

from tests.unit.operator.site.conftest import NOW, SETTINGS, VOLUME

from fedward_operator.api.policy import Dataset
from fedward_operator.conditions import ConditionState, StatusWriter, show_time
from fedward_operator.kube.kinds import SITE_POLICY
from fedward_operator.pods import JobView, view_pod
from fedward_operator.site.inspection import ObservedDatasets, basis_of
from fedward_operator.site.policy_reconciler import PolicyReconciler

BRATS = Dataset.model_validate({"name": "brats", "volume": VOLUME})
BASIS = basis_of(BRATS, "")


def at(**ago):
    return show_time(NOW - timedelta(**ago))


def job(basis=BASIS, ended=None, failure=None, created=10):
    is_complete = ended is not None and failure is None
    return JobView(
        *("fedward", "inspection", "j1", "", ("", ""), 0, is_complete, failure, False, basis),
        created=at(seconds=created),
        ended_at=ended,
    )


def pod(report="", phase="Running", **status):
    metadata = {"name": "p", "uid": "p", "creationTimestamp": at(seconds=9)}
    return replace(view_pod({"metadata": metadata, "status": {"phase": phase, **status}}), owner="j1", report=report)


def seen(before=(), jobs=(), pods=(), datasets=(BRATS,), inspect="", not_created=None, in_use=()):
    results = {each.name: each for each in before}
    refusals = {"j1": not_created} if not_created else {}
    return ObservedDatasets(datasets, inspect, results, jobs, {"j1": pods}, refusals, frozenset(in_use), NOW)


async def reconcile(name, api, caches, **options):
    """Reconcile a policy, and leave the check of its devices out of the recorded writes."""
    await reconcile_policy(name, api, caches, **options)
    api.writes[:] = [write for write in api.writes if write[1] != "Job" or "device-check" not in str(write[2])]


async def reconcile_policy(name, api, caches, **options):
    """Reconcile twice: the first time, the status may be delayed."""
    clock = iter(range(0, 10**6, 100)).__next__
    writer = StatusWriter(api, SITE_POLICY, caches.policies, lambda: False, clock)
    connection = ConditionState("Connected", True, "Connected")
    reconciler = PolicyReconciler(api, caches, SETTINGS, lambda: connection, lambda: NOW, writer, **options)
    for _ in range(2):
        await reconciler.reconcile(name)
