"""Build and check the network of a job."""

from __future__ import annotations

import difflib
import inspect
from collections.abc import Sequence
from typing import Any

import torch
from monai.networks import nets

from fedward_imaging.datasets.layouts import region_names, wanted_channels
from fedward_node.trainer.programs.dp_sgd import check_layers
from fedward_protocol.plan import Network, Plan
from fedward_protocol.reasons import Reason, RefusedError

# Those that take an image (batch, channels, X, Y, Z) and return a map of logits of the same size for each region.
NETWORKS = (
    "AttentionUnet",
    "BasicUNet",
    "DynUNet",
    "HighResNet",
    "SegResNet",
    "SegResNetDS",
    "SwinUNETR",
    "UNet",
    "UNETR",
    "VNet",
)


def build_network(plan: Plan) -> torch.nn.Module:
    """Build the job's network with random weights.

    Its spatial_dims, in_channels, out_channels and img_size follow from the job if `args` leaves them out.

    Raises:
        RefusedError: NETWORK_INVALID, with a suggestion for a misspelt name.
    """
    network = plan.model.network or Network()
    if network.name not in NETWORKS:
        detail = f"model.network.name is {network.name!r}{_nearest(network.name, NETWORKS)}"
        raise RefusedError(Reason.NETWORK_INVALID, detail)
    architecture = getattr(nets, network.name)
    known = inspect.signature(architecture).parameters
    if unknown := [name for name in network.args if name not in known]:
        detail = f"model.network.args of {network.name} has {unknown[0]!r}{_nearest(unknown[0], list(known))}"
        raise RefusedError(Reason.NETWORK_INVALID, detail)
    implied: dict[str, Any] = {
        "spatial_dims": 3,
        "in_channels": len(wanted_channels(plan.data)),
        "out_channels": len(region_names(plan.data)),
        "img_size": plan.training.patch,
    }
    arguments = {name: value for name, value in implied.items() if name in known} | network.args
    try:
        built: torch.nn.Module = architecture(**arguments)
    except Exception as error:
        raise RefusedError(Reason.NETWORK_INVALID, f"model.network.args of {network.name}: {error}") from error
    if plan.training.differential_privacy:
        check_layers(built)
    return built


def check_network(plan: Plan) -> None:
    """Check that the network can be trained on `training.patch`, without computing anything.

    Raises:
        RefusedError: NETWORK_INVALID, with sizes that the network can take.
    """
    problem = _try_patch(plan, plan.training.patch)
    if problem is None:
        return
    detail = f"{(plan.model.network or Network()).name} cannot be trained on a patch of {plan.training.patch} voxels"
    for multiple in (8, 16, 32, 64):
        sizes = [max(1, round(length / multiple)) * multiple for length in plan.training.patch]
        if _try_patch(plan, sizes) is None:
            detail += f"; multiples of {multiple} work, such as training.patch: {sizes}"
            raise RefusedError(Reason.NETWORK_INVALID, detail)
    raise RefusedError(Reason.NETWORK_INVALID, f"{detail}: {problem}")


def _try_patch(plan: Plan, patch: Sequence[int]) -> str | None:
    """Return what is wrong with a patch size; None if it works."""
    training = plan.training.model_copy(update={"patch": tuple(patch)})
    network = build_network(plan.model_copy(update={"training": training})).to("meta")
    wanted = (training.batch_size, len(region_names(plan.data)), *patch)
    try:
        output = network(torch.empty(training.batch_size, len(plan.data.modalities), *patch, device="meta"))
    except NotImplementedError:
        return None  # an operation without a rule for shapes; the first training step will show
    except Exception as error:  # noqa: BLE001 - networks raise anything
        return str(error)
    shape = tuple(output.shape) if isinstance(output, torch.Tensor) else f"a {type(output).__name__}"
    return None if shape == wanted else f"its output is {shape} instead of {wanted}"


def _nearest(name: str, known: Sequence[str]) -> str:
    near = difflib.get_close_matches(name, known, n=1, cutoff=0.5)
    return f"; did you mean {near[0]!r}?" if near else f"; known are {', '.join(known)}"
