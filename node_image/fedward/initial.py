"""Start a model from the weights of `model.initial`, also from those of another task."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from fedward.models import Arrays, Model, arrays_of, load_into, plain_name, unexchanged_tensors
from fedward.named_weights import Rearranged, rearrange
from fedward.weights import read_integers, read_weights, without_wrapper
from fedward_protocol import plan as plans
from fedward_protocol.classifier import HEAD_TENSORS, SOLVER
from fedward_protocol.findings import Finding
from fedward_protocol.linear_head import with_rounded_statistics
from fedward_protocol.profiles import PROFILES, SCAN_PROFILE
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tasks import built_in_task
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES, LEAST_MAJORITY, has_covariance
from fedward_protocol.unexchanged_tensors import UnexchangedTensors, describe_lost

_COPY = "from the job that trained it, copy"
_NAMING_FIELDS = ("initialOutputs", "initialChannels", "initialTargets")
_MAX_LEFT_OUT = 0.25
"""The largest share of a model's values that may be in tensors whose shape differs from that in `model.initial`.

With more, the initial weights count as those of another network.
"""


def load_initial(model: Model, path: Path, plan: Mapping[str, Any]) -> list[str]:
    """Copy a file's weights into a model, and return the tensors that keep their own values.

    Those are the tensors of an input or output layer with another number of channels, unless the plan names these.

    Raises:
        RefusedError: the weights are those of another network, or a tensor that is left out would not be trained.
    """
    own = arrays_of(model)
    votes = own.pop(LARGEST_COMPONENT_VOTES, None)
    found = read_weights(path)
    found_votes = found.pop(LARGEST_COMPONENT_VOTES, None)
    profiles = _take_profiles(own, found, is_trained=bool(plan["rounds"]["count"]))
    found = without_wrapper(found, own)
    task = built_in_task(plan["model"].get("task"), has_own_code=not plan["model"].get("network"))
    if task and task.needs_bundle:
        found = _without_bundling(found, own)
    rearranged = _by_name(model, own, found, plan)
    found = found | rearranged.tensors
    left_out = _other_channels(own, found)
    untrained = dict(rearranged.untrained)
    for name in left_out:
        untrained[name] = f"{name} is {own[name].shape} in the model and {found[name].shape} in model.initial"
    _check_trained(untrained, plan)
    if left_out:
        warning = Finding(code="TensorsLeftOut", message=describe_left_out(left_out))
        sys.stderr.write(f"{warning.line()}\n")
    weights = found | {name: own[name] for name in left_out} | profiles
    # A job that trains votes again, perhaps on other regions. One that only evaluates must score the same model.
    if found_votes is not None and not plan["rounds"]["count"]:
        if votes is not None and votes.shape == found_votes.shape:
            votes = found_votes
        elif found_votes.max() > LEAST_MAJORITY:
            detail = f"model.initial removes small components; {_COPY} training.largestComponent and componentShare"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
    try:
        load_into(model, weights if votes is None else weights | {LARGEST_COMPONENT_VOTES: votes})
    except RefusedError as refused:
        if task is None:
            raise
        detail = f"model.initial is another {task.noun} ({refused.detail}); {_COPY} {task.defining_fields}"
        raise RefusedError(refused.reason, detail) from refused
    return left_out


def find_unexchanged(model: Model, initial: Path | None) -> UnexchangedTensors:
    """Name a model's integer and boolean tensors.

    Raises:
        RefusedError: some have other values in the file `initial`, which would never reach the sites.
    """
    own = unexchanged_tensors(model)
    pretrained = read_integers(initial) if own and initial else {}
    lost = []
    for name, values in own.items():
        # The file's names can have a wrapper's prefix, such as DataParallel's.
        spellings = [other for other in pretrained if f".{plain_name(other)}".endswith(f".{plain_name(name)}")]
        if not spellings:
            continue
        stored = pretrained[min(spellings, key=len)]
        # Indices for another size of input have another shape, and no program could load them.
        if stored.shape == values.shape and not np.array_equal(values, stored):
            lost.append(name)
    if lost:
        finding = describe_lost(lost)
        raise RefusedError(Reason.TRAINING_FAILED, finding.message, finding.remedy)
    return UnexchangedTensors(names=tuple(own))


def describe_left_out(names: Sequence[str]) -> str:
    """Return the warning about tensors that were not taken from `model.initial`."""
    return f"model.initial has other numbers of channels in {', '.join(names)}, which start from new values"


def _take_profiles(own: Arrays, found: Arrays, *, is_trained: bool) -> Arrays:
    """Remove the profile tensors from the new model (`own`) and the initial weights (`found`); return those to load.

    Profiles are statistics of the training scans and the validation cases, which `training.predictionChecks` stores in
    the model. Only a job that does not train keeps the profiles of the initial weights.
    """
    profiles = {name: own.pop(name) for name in PROFILES if name in own}
    if has_covariance(found):  # every site of this job would receive it
        del found[SCAN_PROFILE]
    for name in PROFILES:
        earlier = found.pop(name, None)
        if not is_trained and earlier is not None and name in profiles and earlier.shape == profiles[name].shape:
            profiles[name] = earlier
    return profiles


def _without_bundling(found: Arrays, own: Arrays) -> Arrays:
    """Reduce the initial weights `found` to a linear head's tensors, if the new model `own` is only such a head.

    A model's bundle also contains the frozen backbone, which is dropped here. The head's feature statistics are
    rounded, and the state of the optimiser that fits the head is taken from `own`. For any other model, `found` is
    returned unchanged.
    """
    is_linear_head = all(name.startswith(HEAD_TENSORS) for name in own)
    if not is_linear_head:
        return found
    solver = {name: values for name, values in own.items() if name.startswith(SOLVER)}
    head = {name: values for name, values in found.items() if name.startswith(HEAD_TENSORS)}
    # The earlier gradients and exact statistics would show this job's sites whose scans trained that head.
    return with_rounded_statistics(head) | solver


def _other_channels(own: Arrays, found: Arrays) -> list[str]:
    """Return the names of the tensors whose numbers of channels differ between the model and the initial weights.

    `own` is the model, and `found` the initial weights. The list is empty if they differ in more than channels, or if
    the differing tensors make up too much of the model.
    """
    if own.keys() != found.keys():
        return []
    names = [name for name in own if own[name].shape != found[name].shape]
    for name in names:
        if own[name].ndim != found[name].ndim or own[name].shape[2:] != found[name].shape[2:]:
            return []
    differing = sum(own[name].size for name in names)
    total = sum(values.size for values in own.values())
    return names if differing <= _MAX_LEFT_OUT * total else []


def _by_name(model: Model, own: Arrays, found: Arrays, plan: Mapping[str, Any]) -> Rearranged:
    """Return the tensors that change because the plan names the outputs, channels or classes of `model.initial`."""
    if not any(plan.get("training", {}).get(field) for field in _NAMING_FIELDS):
        return Rearranged()
    return rearrange(model, own, found, plans.Plan.model_validate(plan))


def _check_trained(untrained: Mapping[str, str], plan: Mapping[str, Any]) -> None:
    """Raise RefusedError if the job would never train a tensor that `model.initial` does not have in full.

    `untrained` maps those tensors to a clause that says what is missing.
    """
    settings = plans.Model.model_validate(plan["model"])
    for name, cause in untrained.items():
        if not plan["rounds"]["count"]:
            remedy = "this job does not train, so give it the channels and outputs of the job that did"
        elif not settings.may_change(name):
            remedy = "add it to model.trainable"
        else:
            continue
        raise RefusedError(Reason.TRAINING_FAILED, f"{cause}; {remedy}")
