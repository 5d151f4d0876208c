"""Build the status of a SitePolicy from the results of its inspections."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import cast

from pydantic import ValidationError

from fedward_operator import conditions, naming, reasons
from fedward_operator.api.policy import Dataset, SitePolicySpec, explain_missing_choice
from fedward_operator.api.policy_status import DeviceCheck, InspectedDataset, SitePolicyStatus
from fedward_operator.api.typed_dicts import SitePolicyStatusDict
from fedward_operator.conditions import ConditionState
from fedward_operator.site.inspection import IN_PROGRESS
from fedward_operator.site.views import PolicyView, SiteJobView
from fedward_protocol.datasets.inspection import Inspection, show_counts


def ready_condition(policy: SitePolicySpec, warnings: str) -> ConditionState:
    """Return the condition Ready of a valid policy, which is false while a dataset cannot take part in new jobs."""
    names = [dataset.name for dataset in policy.datasets if policy.for_dataset(dataset.name).privacy.lacks_choice]
    if names:
        return ConditionState("Ready", False, reasons.PROTECTION_NOT_CHOSEN, explain_missing_choice(names))
    return ConditionState("Ready", True, reasons.POLICY_VALID, warnings)


def _warnings(results: Sequence[InspectedDataset], datasets: Sequence[Dataset]) -> Iterator[str]:
    requested = {dataset.name for dataset in datasets if dataset.share == "statistics"}
    for each in results:
        if each.warnings:
            yield f"{each.name}: {show_counts(each.warnings)}"
        if each.name not in requested or each.cases is None:
            continue
        if (last := each.last_statistics) and last.held:
            held = f"{each.name}: changed statistics stay here until more patients have come or left"
            remedy = f"if the change reveals no patient, annotate the policy with {naming.RENEW_STATISTICS}"
            yield f"{held}; {remedy}={last.renew_with}" if last.renew_with else held
        elif not (each.shared and each.shared.statistics):
            yield (
                f"{each.name}: no statistics to share; they need at least minCases usable patients, a format other "
                "than files, a trainer image of the operator's version, and label names that compress to 7 kB"
            )


def datasets_condition(results: Sequence[InspectedDataset], datasets: Sequence[Dataset] = ()) -> ConditionState:
    warnings = list(_warnings(results, datasets))
    failed = [each for each in results if each.reason is not None and each.reason not in IN_PROGRESS]
    texts = [f"{each.name}: {each.message or each.reason}" for each in failed]
    for each in results:
        if each.problems and each not in failed:
            counts = {"cases": each.cases or 0, "labelled": each.labelled or 0, "complete": each.complete or 0}
            texts.append(f"{each.name}: {Inspection(problems=each.problems, **counts).summary()}")
    if texts:
        reason = failed[0].reason if failed else None
        return ConditionState("DatasetsValid", False, reason or reasons.PROBLEMS_FOUND, "; ".join(texts + warnings))
    if delayed := [f"{each.name}: {each.message}" for each in results if each.cases is None and each.message]:
        return ConditionState("DatasetsValid", None, reasons.WAITING, "; ".join(delayed))
    if waiting := [each.name for each in results if each.cases is None]:
        return ConditionState("DatasetsValid", None, reasons.INSPECTING, ", ".join(waiting))
    return ConditionState(
        "DatasetsValid", True, reasons.WARNINGS_FOUND if warnings else reasons.NOTHING_WRONG, "; ".join(warnings)
    )


def opt_outs_condition(results: Sequence[InspectedDataset]) -> ConditionState:
    """Return the policy's status condition OptOutsMatched, from the latest inspection of each dataset.

    It is true if every line of the datasets' opt-out lists has matched exactly one patient.
    """
    texts = []
    for each in results:
        check = each.opt_outs
        if check is None or check.patients is None:
            texts.append(f"{each.name}: not checked")
        else:
            counts = f"{check.lines} lines, {check.patients} patients left out" if check.lines else "no opt-outs"
            texts.append(f"{each.name} at {each.inspected_at}: {check.message or counts}")
    message = "; ".join(texts)
    checks = [each.opt_outs for each in results if each.opt_outs and each.opt_outs.patients is not None]
    if any(check.unclear for check in checks):
        return ConditionState("OptOutsMatched", False, reasons.OPT_OUT_UNCLEAR, message)
    if any(check.unknown for check in checks):
        return ConditionState("OptOutsMatched", False, reasons.OPT_OUT_UNKNOWN, message)
    if len(checks) < len(results):
        return ConditionState("OptOutsMatched", None, reasons.OPT_OUTS_NOT_CHECKED, message)
    return ConditionState("OptOutsMatched", True, reasons.EVERY_LINE_FITS, message)


def last_results(policy: PolicyView) -> dict[str, InspectedDataset]:
    results = {}
    for each in policy.status.get("datasets") or ():
        try:
            result = InspectedDataset.model_validate(each)
        except ValidationError:
            continue
        results[result.name] = result
    return results


def last_check(policy: PolicyView) -> DeviceCheck | None:
    try:
        return DeviceCheck.model_validate(policy.status.get("devices"))
    except ValidationError:  # also before the first check
        return None


def build_status(
    policy: PolicyView,
    findings: Sequence[ConditionState],
    jobs: Sequence[SiteJobView],
    results: Sequence[InspectedDataset],
    now: datetime,
    devices: DeviceCheck | None = None,
) -> SitePolicyStatusDict:
    states = [job.status.get("state", reasons.PENDING) for job in jobs]
    inactive = ("Refused", reasons.COMPLETED, reasons.FAILED, reasons.SUSPENDED, reasons.WAITING, reasons.PENDING)
    document = {
        "observedGeneration": policy.generation,
        "running": sum(state not in inactive for state in states),
        "waiting": states.count(reasons.WAITING),
        "datasets": results,
        "devices": devices,
        "inheritsRules": True,
        "conditions": conditions.join(policy.status.get("conditions") or (), findings, policy.generation, now),
    }
    return cast(SitePolicyStatusDict, SitePolicyStatus.model_validate(document).as_stored())
