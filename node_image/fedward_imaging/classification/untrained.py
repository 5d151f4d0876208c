"""Check a classifier's settings, and create the model from which its job starts.

A linear head needs no torch, whose import would take most of the time of `fedward plan`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from fedward_imaging.classification import exact_fit, head
from fedward_imaging.datasets import check_patient_pattern
from fedward_imaging.prediction_checks.limits import first_rows
from fedward_protocol import classifier
from fedward_protocol.linear_head import Tensors
from fedward_protocol.plan import Plan
from fedward_protocol.plan.applicability import misplaced_fields
from fedward_protocol.profiles import VALIDATION_PROFILE
from fedward_protocol.reasons import Reason, RefusedError

if TYPE_CHECKING:
    from fedward_imaging.classification.network import Network


def untrained_model(plan: Plan) -> Tensors | Network:
    """Check the job's settings, and return the model that it exchanges, without pretrained weights."""
    check_settings(plan)
    if classifier.architecture_of(plan.model).is_frozen:
        return untrained_head(plan)
    from fedward_imaging.classification.network import Network

    return Network(plan)


def check_settings(plan: Plan) -> None:
    """Raise `RefusedError` if a setting of the job does not fit a classifier."""
    conflicts = classifier.conflicts(plan.model, plan.data, plan.training)
    for field, text in (*conflicts, *misplaced_fields(plan.model.built_in_task, plan.sections)):
        raise RefusedError(Reason.NETWORK_INVALID, f"{field}: {text}")
    check_patient_pattern(plan.data)


def untrained_head(plan: Plan) -> Tensors:
    """Return the first tensors that the job of a linear head exchanges."""
    counts = classifier.logit_counts(plan.data)
    is_private = plan.training.differential_privacy is not None
    first = head.first_head if is_private else exact_fit.first_tensors
    tensors = first(classifier.head_inputs(plan), sum(counts))
    if plan.training.prediction_checks:
        tensors[VALIDATION_PROFILE] = first_rows(regions=0)
    return tensors
