"""What follows from a plan for the network's inputs and outputs. Needs no torch, so that the hub can write bundles."""

from __future__ import annotations

from typing import Any

from fedward_imaging.datasets import wanted_channels
from fedward_imaging.datasets.regions import region_names
from fedward_protocol import probe
from fedward_protocol.networks.table import network_names
from fedward_protocol.plan import Network, Plan
from fedward_protocol.reasons import Reason, RefusedError


def is_softmax(plan: Plan) -> bool:
    """Return whether the regions compete for a voxel; the network's first output is then the background."""
    return plan.training.activation == "softmax"


def output_names(plan: Plan) -> tuple[str, ...]:
    """Return the name of each output channel of the network: the regions, preceded by "background" with softmax."""
    return plan.output_names


def volume_patch(plan: Plan) -> tuple[int, ...]:
    """Return the patch with three axes; a 2D image is a volume of one slice."""
    return (*plan.training.patch, 1)[:3]


def slice_axis(plan: Plan) -> int | None:
    """Return the axis along which a 2D network segments a volume slice by slice; None for other networks."""
    return (plan.model.network or Network()).slice_axis(len(plan.training.patch))


def has_slice_network(plan: Plan) -> bool:
    """Return whether the job uses one of Fedward's 2D networks, which segment a volume slice by slice."""
    return plan.model.network_row.slices is not None


def slice_plane(plan: Plan) -> list[int]:
    """Return the two image axes that span a slice if the job uses one of Fedward's 2D networks, and otherwise []."""
    axes = range(len(plan.training.patch)) if has_slice_network(plan) else ()
    return [axis for axis in axes if axis != slice_axis(plan)]


def network_arguments(plan: Plan) -> dict[str, Any]:
    """Return the keyword arguments with which the job's network is constructed.

    The numbers of dimensions and channels, and any image size, follow from the job's data and patch. The job's
    `model.network.args` adds to these or overrides them.
    """
    network = plan.model.network or Network()
    implied: dict[str, Any] = {
        "spatial_dims": len(plan.training.patch),
        "in_channels": len(wanted_channels(plan.data)),
        "out_channels": len(output_names(plan)),
    }
    if network.row.takes_image_size:
        implied["img_size"] = list(plan.training.patch)
    return implied | network.args


def _check_grid(plan: Plan) -> None:
    training = plan.training
    axes = len(training.patch)
    if training.spacing and len(training.spacing) != axes:
        detail = f"training.spacing has {len(training.spacing)} numbers and training.patch {axes}; "
        detail += "give both two for 2D images, or three for volumes"
    elif training.resize and (axes != 2 or training.spacing):
        detail = "training.resize is for 2D images without training.spacing; remove one of them"
    elif training.picture_size and not training.resize:
        detail = "training.pictureSize needs training.resize; set that to true, or remove the size"
    else:
        return
    raise RefusedError(Reason.NETWORK_INVALID, detail)


def check_settings(plan: Plan) -> None:
    """Check that the settings of the built-in task fit each other.

    Raises:
        RefusedError: NETWORK_INVALID.
    """
    training = plan.training
    axes = len(training.patch)
    channels = len(plan.data.modalities)
    unknown = {each.region for each in plan.data.label_values or ()} - set(region_names(plan.data))
    single = training.largest_component or ()
    network = plan.model.network or Network()
    _check_grid(plan)
    for field, text in probe.conflicts(plan.model, training):
        raise RefusedError(Reason.NETWORK_INVALID, f"{field}: {text}")
    if training.normalization and len(training.normalization) != channels:
        detail = f"training.normalization needs one entry for each of the {channels} data.modalities"
    elif any(axis >= axes for axis in training.mirror or ()):
        detail = "training.mirror names axis 2, but 2D images have only 0 and 1"
    elif unknown:
        detail = f"data.labelValues names {min(unknown)}, which is not among data.regions"
    elif len(set(single)) < len(single) or not set(single) <= set(region_names(plan.data)):
        detail = f"training.largestComponent must name regions once each, out of {', '.join(region_names(plan.data))}"
    elif network.pretrained and not (network.row.slices and network.row.weights):
        pretrained = network_names(lambda row: row.slices and row.weights)
        detail = f"model.network.pretrained fits only {' and '.join(pretrained)}; for others use model.initial"
    elif network.pretrained and network.pretrained != (fitting := network.row.required_weights.name):
        detail = f"{network.pretrained} does not fit a {network.name}; set model.network.pretrained to {fitting}"
    else:
        return
    raise RefusedError(Reason.NETWORK_INVALID, detail)
