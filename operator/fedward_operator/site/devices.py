"""Decide when a hospital measures its CPU and GPU, and turn the result into classes. This module does no I/O.

The check runs `fedward_imaging.speed_check` in a pod without scans. It gives way to every trainer, and runs only when
the schedule allows trainers. An operator cannot see the nodes, so a daily repetition finds new hardware.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from pydantic import ValidationError

from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.policy_status import DeviceCheck
from fedward_operator.api.site import FEWEST_CORES, MOST_CORES, Devices, MeasuredCpu, MeasuredGpu
from fedward_operator.conditions import read_time, show_time
from fedward_operator.pods import JobView, PodView, diagnose
from fedward_operator.schedules import closes_in, next_opening
from fedward_operator.site.placement import gpu_resource, node_selector_of, tolerations_of
from fedward_protocol.quantities import parse_quantity

COMPONENT = "device-check"

_REPEAT, _RETRY = timedelta(days=1), timedelta(hours=1)
_CLASSES_PER_DECADE = 10
"""Each class is 26% above the one before, so no time is more than 12% from its class."""
_HYSTERESIS = 0.85
"""A device keeps its class within this many classes of it, so a time at a boundary changes no plan."""


@dataclass(frozen=True, slots=True)
class ObservedCheck:
    """What is known about the check of a site's devices.

    Attributes:
        inspect: the policy's annotation `fedward.io/inspect`, which also requests a new check.
        pods, not_created: the pods of the checks' Jobs, and why one could not be created.
    """

    policy: SitePolicySpec
    inspect: str
    before: DeviceCheck | None
    jobs: Sequence[JobView]
    pods: Sequence[PodView]
    has_trainer: bool
    now: datetime
    not_created: str | None = None

    @property
    def basis(self) -> str:
        """A digest of the settings after whose change a new check is due."""
        return _digest(_hardware(self.policy), self.policy.limits.model_dump(), self.inspect)


@dataclass(frozen=True, slots=True)
class CheckDecision:
    """The current result, whether to start a check, the Jobs to delete, and when to decide again."""

    result: DeviceCheck | None
    start: bool = False
    delete: tuple[JobView, ...] = ()
    again_s: float | None = None


def decide_check(seen: ObservedCheck) -> CheckDecision:
    """Decide whether to start, read or end the check."""
    before = seen.before
    stop = CheckDecision(before, delete=tuple(job for job in seen.jobs if not job.deleting))
    if before is not None and before.basis == seen.basis:
        # A lasting fault must not take a GPU, or start a machine, every hour.
        is_in_doubt = before.failures == 1 or before.was_slower
        due = (read_time(before.checked_at) or seen.now) + (_RETRY if is_in_doubt else _REPEAT)
        if seen.now < due:
            return replace(stop, again_s=(due - seen.now).total_seconds())

    job = next((job for job in stop.delete if job.basis == seen.basis), None)
    # The Job stays until the status has its result.
    if job is not None and (result := _read_result(job, seen)):
        return CheckDecision(result)
    if seen.has_trainer:
        return stop
    schedule = seen.policy.schedule
    if schedule and (opens := next_opening(schedule, seen.now)):
        return replace(stop, again_s=(opens - seen.now).total_seconds())
    if job is not None:
        return CheckDecision(before, again_s=closes_in(schedule, seen.now) if schedule else None)
    return replace(stop, start=not seen.jobs)


def failed_check(seen: ObservedCheck, message: str) -> DeviceCheck:
    """Return the result of a check that has measured nothing. The last classes of the same hardware stay."""
    return _checked(seen, _last_measured(seen.policy, seen.before), message[:2048])


def offered_devices(policy: SitePolicySpec, check: DeviceCheck | None) -> Devices | None:
    """Return what the hub receives. A new CPU limit holds at once, because it does not change the speed of a core."""
    measured = _last_measured(policy, check)
    if measured is None or measured.cpu is None or not (limit := float(parse_quantity(policy.limits.cpu or "0"))):
        return measured
    cores = min(max(limit, FEWEST_CORES), MOST_CORES)
    return measured.model_copy(update={"cpu": measured.cpu.model_copy(update={"cores": cores})})


def speed_class(seconds: float, earlier: float | None = None) -> float:
    """Round a time to its class, such as 0.16, 0.2 or 0.25, or keep an `earlier` class that it has not clearly left."""
    position = _CLASSES_PER_DECADE * math.log10(seconds)
    if earlier is not None and abs(position - _CLASSES_PER_DECADE * math.log10(earlier)) <= _HYSTERESIS:
        return earlier
    return float(f"{10 ** (round(position) / _CLASSES_PER_DECADE):.2g}")


def _read_result(job: JobView, seen: ObservedCheck) -> DeviceCheck | None:
    """Return the result of a check; None while it may still come."""
    pods = [pod for pod in seen.pods if pod.controller == job.uid]
    if report := next((pod.report for pod in pods if pod.report), None):
        try:
            found = Devices.model_validate_json(report, extra="ignore")
        except ValidationError:
            return failed_check(seen, "the check ended without a valid report")
        return _classified(found, seen)
    if not job.ended or (job.complete and not all(pod.ended for pod in pods)):
        return None
    if problem := diagnose(pods, seen.not_created):
        return failed_check(seen, problem.message)
    return failed_check(seen, (job.failed and job.failed[1]) or "the check ended without a report")


def _classified(found: Devices, seen: ObservedCheck) -> DeviceCheck:
    last = _last_measured(seen.policy, seen.before) or Devices()
    cpu = gpu = None
    if found.cpu:
        step_s = speed_class(found.cpu.step_seconds, last.cpu.step_seconds if last.cpu else None)
        mobilenet_s = found.cpu.mobile_net_seconds
        mobilenet_s = mobilenet_s and speed_class(mobilenet_s, last.cpu.mobile_net_seconds if last.cpu else None)
        cpu = MeasuredCpu(cores=found.cpu.cores, step_seconds=step_s, mobile_net_seconds=mobilenet_s)
    if found.gpu and seen.policy.gpus:
        is_same = last.gpu is not None and last.gpu.memory_gibibytes == found.gpu.memory_gibibytes
        earlier_s = last.gpu.step_seconds if last.gpu and is_same else None
        # A GPU whose memory others hold takes no step, and is as fast as before once they have gone.
        gpu_s = speed_class(found.gpu.step_seconds, earlier_s) if found.gpu.step_seconds else earlier_s
        gpu = MeasuredGpu(memory_gibibytes=found.gpu.memory_gibibytes, step_seconds=gpu_s)
    lacks_gpu = seen.policy.gpus is not None and not (gpu and gpu.step_seconds)
    message = "the GPU took no training step; see fedward doctor --gpu" if lacks_gpu else None
    measured = Devices(cpu=cpu, gpu=gpu)
    is_routine = seen.before is not None and seen.before.basis == seen.basis and not seen.before.was_slower
    if is_routine and _is_slower(measured, last):
        # The machine may only be busy, so a second check has to confirm it.
        return _checked(seen, last, message).model_copy(update={"was_slower": True})
    return _checked(seen, measured, message)


def _is_slower(now: Devices, before: Devices) -> bool:
    pairs = []
    if now.cpu and before.cpu:
        pairs.append((now.cpu.step_seconds, before.cpu.step_seconds))
        pairs.append((now.cpu.mobile_net_seconds or 0, before.cpu.mobile_net_seconds or math.inf))
    if now.gpu and before.gpu and now.gpu.memory_gibibytes == before.gpu.memory_gibibytes:
        pairs.append((now.gpu.step_seconds or 0, before.gpu.step_seconds or math.inf))
    return any(seconds > earlier for seconds, earlier in pairs)


def _checked(seen: ObservedCheck, measured: Devices | None, message: str | None) -> DeviceCheck:
    earlier_failures = seen.before.failures if seen.before and seen.before.basis == seen.basis else None
    return DeviceCheck(
        basis=seen.basis,
        hardware=_hardware(seen.policy),
        checked_at=show_time(seen.now),
        measured=measured,
        message=message,
        failures=(earlier_failures or 0) + 1 if message else None,
    )


def _last_measured(policy: SitePolicySpec, check: DeviceCheck | None) -> Devices | None:
    return check.measured if check is not None and check.hardware == _hardware(policy) else None


def _hardware(policy: SitePolicySpec) -> str:
    """Return a digest of the settings that choose a trainer's node and its kind of GPU."""
    gpus = policy.gpus and [gpu_resource(policy.gpus), policy.gpus.runtime_class_name]
    return _digest(gpus, node_selector_of(policy, {}), [each.model_dump() for each in tolerations_of(policy)])


def _digest(*content: object) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:32]
