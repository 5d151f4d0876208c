"""Decide which results of a site's label check may leave."""

from __future__ import annotations

from pydantic import JsonValue

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.label_check.evidence import Estimate, Evidence, label_names
from fedward_protocol.label_check.verdicts import has_learnt
from fedward_protocol.plan import Plan

_DIGITS = 2


def released_evidence(given: Evidence | None, allowance: Allowance, plan: Plan) -> Evidence | None:
    """Return the results of a site's label check that may be sent to the hub, or None if none may.

    The check compares the site's labels with the model's predictions. The suspected cause of a disagreement and the
    rounded means are kept if they describe enough patients. Numbers of patients are removed.
    """
    if given is None or not allowance.has_label_check:
        return None

    def is_enough(patients: int, out_of: int = 0) -> bool:
        return not is_small_group(max(patients, 1), allowance.min_cases, others=out_of - patients)

    def rounded(estimate: Estimate | None, out_of: int = 0, digits: int = _DIGITS) -> Estimate | None:
        if estimate is None or not is_enough(estimate.patients, out_of):
            return None
        return Estimate(round(estimate.mean, digits), round(estimate.error, _DIGITS))

    if given.agreement is None or not is_enough(given.agreement.patients):
        return None
    labels = label_names(plan)
    sizes = {label: rounded(given.sizes.get(label)) for label in labels}
    # One decimal, because the mean of all labels minus these would describe a withheld one.
    by_label = {label: rounded(given.by_label.get(label), digits=1) for label in labels}
    has_cause = is_enough(given.cause_patients)
    if given.cause is not None and not has_cause and has_learnt(given):
        return None  # without the cause, the hub would state that no fault was found
    return Evidence(
        is_complete=given.is_complete,
        agreement=rounded(given.agreement),
        confident_agreement=rounded(given.confident_agreement, given.agreement.patients),
        sizes={label: each for label, each in sizes.items() if each is not None},
        cause=given.cause if has_cause else None,
        swapped=tuple(label for label in given.swapped if has_cause and label in labels),
        is_of_classes=plan.data.has_classes,
        by_label={label: each for label, each in by_label.items() if each is not None},
    )


def evidence_facts(evidence: Evidence) -> JsonValue:
    """Return the label check's outgoing results as JSON for the audit log. An estimate is [mean, standard error]."""

    def pair(estimate: Estimate | None) -> JsonValue:
        return [estimate.mean, estimate.error] if estimate else None

    return {
        "is_complete": evidence.is_complete,
        "agreement": pair(evidence.agreement),
        "confident_agreement": pair(evidence.confident_agreement),
        "sizes": {label: pair(each) for label, each in evidence.sizes.items()},
        "by_label": {label: pair(each) for label, each in evidence.by_label.items()},
        "cause": evidence.cause.value if evidence.cause else None,
        "swapped": list(evidence.swapped),
    }
