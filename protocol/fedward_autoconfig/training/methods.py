"""Recognise a job that asks for FedProx or FedBN, so that the rules add nothing that these methods do not have."""

from __future__ import annotations

import re

from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_protocol.plan.model import DINOV2, MOBILENET, RESNET_UNET

BATCH_NORMS = "*.bn*"
"""The pattern in `model.local` that asks for FedBN (Li et al., 2021)."""

_NAMES_BATCH_NORMS = re.compile(r"(^|[.*])bn")
_RESNET_SHORTCUTS = "*.downsample.1.*"


def keeps_batch_norms(draft: Draft) -> bool:
    """Return whether `model.local` names layers such as `bn1`, the batch normalisation of a pretrained encoder."""
    return any(map(_NAMES_BATCH_NORMS.search, draft.get("model.local") or ()))


def wants_plain_mean(draft: Draft) -> bool:
    """Return whether the job asks for FedProx or FedBN, in both of which the server only averages."""
    return bool(draft.get("training.proximal")) or keeps_batch_norms(draft)


def complete_batch_norms(draft: Draft) -> None:
    """Extend the `model.local` of FedBN to all batch normalisation of the job's network, which must be chosen.

    Raises:
        ConfigurationError: The network has no layers of that name.
    """
    if not keeps_batch_norms(draft):
        return
    name, local = draft.get("model.network.name"), draft.get("model.local")
    if name == DINOV2:
        raise ConfigurationError(
            f"model.local: {DINOV2} has no batch normalisation, so FedBN does not apply; remove it, or set "
            f"model.network.name to {MOBILENET}"
        )
    if name == "DynUNet":
        raise ConfigurationError(
            "model.local: this job gets a DynUNet, which has no layers named bn; for FedBN, set model.local to "
            '["*.norm*"], and model.network to {name: DynUNet, args: {norm_name: batch}} '
            "for all methods that you compare"
        )
    if name == RESNET_UNET and BATCH_NORMS in local and _RESNET_SHORTCUTS not in local:
        reason = "the batch normalisation of this network's shortcuts has other names"
        draft.overwrite("model.local", [*local, _RESNET_SHORTCUTS], reason)
