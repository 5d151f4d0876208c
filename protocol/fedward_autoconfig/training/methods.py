"""Recognise a job that asks for FedProx or FedBN, so that the rules add nothing that these methods do not have."""

from __future__ import annotations

import re

from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_protocol.plan.model import BATCH_NORMS

RULES_WITHOUT_A_MEAN = ("Median", "TrimmedMean", "Krum")
ROBUST_RULES = (*RULES_WITHOUT_A_MEAN, "NormClippedMean")

_NAMES_BATCH_NORMS = re.compile(r"(^|[.*])bn")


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
    if refusal := draft.network.fedbn_refusal:
        raise ConfigurationError(f"model.local: {refusal}")
    local = draft.get("model.local")
    missing = [pattern for pattern in draft.network.other_batch_norms if pattern not in local]
    if missing and BATCH_NORMS in local:
        reason = "the batch normalisation of this network's shortcuts has other names"
        draft.overwrite("model.local", [*local, *missing], reason)
