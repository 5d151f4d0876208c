"""Remove the small components of a region where validation shows a gain.

nnU-Net keeps only the largest, and so does a stored plan without `training.componentShare`.

At each evaluation a site votes for or against the rule. The votes are a tensor of the model, which the hub averages
like a running mean. So every file of weights carries its own decision, and the scores of a model, `fedward predict`
and the bundle cannot disagree. In a private job that tensor is a constant, which depends on no patient.
This module needs neither torch nor SciPy, so that the hub can write model cards.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from fedward_protocol.plan import Plan
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES, LEAST_MAJORITY, TensorFile

_FIXED_VOTE = 1.0
"""Each region's vote in a private job. It is large, so that the noise of a gateway's filter does not overturn it."""


def fixed_votes(plan: Plan) -> list[float]:
    """Return the votes with which a private job applies `training.largestComponent`, and none for any other job."""
    regions = plan.training.largest_component or ()
    return [_FIXED_VOTE] * len(regions) if plan.training.differential_privacy else []


def chosen_regions(plan: Plan, votes: Sequence[float]) -> list[str]:
    """Return the regions for which the sites have voted to remove small connected components.

    Each site votes by whether that helps on its validation cases. `votes` has the sites' mean vote for each region in
    `training.largestComponent`.
    """
    regions = plan.training.largest_component or ()
    return [region for region, vote in zip(regions, votes, strict=True) if vote > LEAST_MAJORITY]


def regions_chosen_in(weights: Path, plan: Plan) -> list[str]:
    """Return the regions of which the model in a safetensors file removes small components."""
    count = len(plan.training.largest_component or ())
    return chosen_regions(plan, TensorFile(weights).read(LARGEST_COMPONENT_VOTES, 0, count).tolist()) if count else []
