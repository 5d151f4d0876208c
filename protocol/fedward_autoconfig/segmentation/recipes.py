"""Select the recipe of a segmentation: the private probe, a pretrained network for slices, or a fitted DynUNet.

The scans, the effort and the noise rank the recipes. A job gets the first, unless the value of one of its fields cannot
work with it, or a site lacks it. The job then gets the next, and its plan names the loss.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.networks import foreign_settings, tensor_patterns
from fedward_autoconfig.segmentation.private_segmentation import affords_a_unet
from fedward_autoconfig.segmentation.slices import grid_obstacles, slice_network, suits_slices, trains_only_a_head
from fedward_autoconfig.segmentation.sparse_vector import TRAINED_TENSORS, suits_sparse_vector
from fedward_autoconfig.spec.draft import NOISY_FILTERS, Draft
from fedward_autoconfig.training.methods import keeps_batch_norms
from fedward_protocol import probe
from fedward_protocol.networks.row import BuiltInNetwork
from fedward_protocol.networks.table import (
    DEFAULT_FITTED_NETWORK,
    DEFAULT_NETWORK,
    DEFAULT_PROBE,
    FALLBACK_SLICE_NETWORK,
)
from fedward_protocol.plan import Training

_PARTS_OF_SLICE_NETWORKS = ("encoder.", "decoder.", "head.")


@dataclass(frozen=True, slots=True)
class Recipe:
    """The network whose rules complete a job.

    Attributes:
        lost: The network that would suit the job better, if it cannot have that one.
        cause: Why it cannot, as a clause that can follow "because".
    """

    network: BuiltInNetwork
    lost: BuiltInNetwork | None = None
    cause: str = ""


def select_recipe(draft: Draft, pool: CombinedStatistics) -> Recipe:
    """Return the job's recipe. A network that the job names, or continues, selects its own."""
    if draft.get("model.network.name") is not None:
        return Recipe(draft.network)
    if draft.starts_from_resnet:
        return Recipe(FALLBACK_SLICE_NETWORK)
    ranked = list(_ranked_networks(draft, pool))
    best = ranked[0]
    cause = next(_obstacles(draft, pool, best), None)
    if cause is None:
        return Recipe(best)
    for network in ranked[1:]:
        if not any(_obstacles(draft, pool, network)):
            return Recipe(network, best, cause)
    # No network takes the job's arguments. The error should name the one that the job gets without them.
    return Recipe(best)


def _ranked_networks(draft: Draft, pool: CombinedStatistics) -> Iterator[BuiltInNetwork]:
    # Weights without a plan are taken for those of a network from MONAI.
    if draft.get("model.initial") is None:
        if _suits_probe(draft, pool):
            yield DEFAULT_PROBE
        # Noise on millions of parameters would erase the pretraining, unless the server limits it.
        bears_noise = draft.is_quick and (trains_only_a_head(draft, pool) or suits_sparse_vector(draft))
        if suits_slices(draft, pool) and (bears_noise or not draft.has_noise):
            yield slice_network(draft, pool)
    yield DEFAULT_FITTED_NETWORK
    yield DEFAULT_NETWORK  # arguments without a name can be meant for the default of `model.network.name`


def _suits_probe(draft: Draft, pool: CombinedStatistics) -> bool:
    if _shares_noise(draft):  # no other network can
        return True
    if not draft.is_private or affords_a_unet(draft, pool):
        return False
    with draft.at_effort(effort="quick"):
        return suits_slices(draft, pool)


def _shares_noise(draft: Draft) -> bool:
    return draft.get("training.differentialPrivacy.sharedNoise") is not None


def _obstacles(draft: Draft, pool: CombinedStatistics, network: BuiltInNetwork) -> Iterator[str]:
    """Yield each reason why the job cannot have a network, as a clause that can follow "because"."""
    for field in foreign_settings(draft, network):
        yield f"{field} belongs to another network"
    if network.slices is None:
        return
    if not _shares_noise(draft):
        yield from grid_obstacles(draft, pool)
    yield from _obstacles_to_probe(draft) if network.is_probe else _foreign_tensors(draft)
    if trains_only_a_head(draft, pool):
        for field in sorted(tensor_patterns(draft).keys() - {"model.trainable"}):
            yield f"it trains only its head, which {field} could withhold"


def _obstacles_to_probe(draft: Draft) -> Iterator[str]:
    if draft.get("training.differentialPrivacy.targetEpsilon") is None and not _shares_noise(draft):
        yield "it samples no patients, so a noiseMultiplier instead of a targetEpsilon would mean a far larger ε"
    for name in sorted(draft.filters & NOISY_FILTERS):
        yield f"the filter {name} would drown its few steps in noise"
    for field in tensor_patterns(draft):
        yield f"it trains and sends its whole head, which {field} rules out"
    for field in probe.refused_fields(Training.model_validate(draft.get("training"))):
        yield f"it takes one step in a round on fixed features, which {field} rules out"


def _foreign_tensors(draft: Draft) -> Iterator[str]:
    """Yield a cause for each pattern that may be meant for a DynUNet, and would miss a slice network's tensors."""
    for field, patterns in tensor_patterns(draft).items():
        if field == "model.local" and keeps_batch_norms(draft) and not draft.has_noise:
            continue
        for pattern in patterns:
            if not (pattern.startswith(_PARTS_OF_SLICE_NETWORKS) or pattern in TRAINED_TENSORS):
                yield f"{field} has {pattern}, which does not name its encoder, decoder or head"
