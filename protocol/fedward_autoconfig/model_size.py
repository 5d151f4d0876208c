"""An upper bound of a model's size from its plan alone, for the operator, which cannot build a network."""

from __future__ import annotations

from fedward_autoconfig.segmentation.networks import stated_topology
from fedward_autoconfig.spec.draft import ConfigurationError
from fedward_protocol import classifier
from fedward_protocol.plan import Plan


def most_weights(plan: Plan) -> int | None:
    """Return an upper bound on the number of weights in the plan's model; None if the plan does not determine one."""
    network = plan.model.network
    if network is None or not plan.model.is_built_in:
        return None
    row = network.row
    if row.has_frozen_blocks and row.most_weights:
        # For each feature, a linear head's solver keeps about 70 values per logit, and slice attention a few hundred.
        logits = sum(classifier.logit_counts(plan.data))
        return row.most_weights + classifier.head_inputs(plan) * (100 * logits + 1000)
    if not row.fits_stages:
        return row.most_weights
    try:
        topology = stated_topology(network.args, len(plan.training.patch))
    except ConfigurationError:
        return None
    # MONAI lists each layer under two names. The rest is for normalisation, residual connections and output layers.
    return 5 * topology.parameters(len(plan.data.modalities)) // 2 + 1_000_000
