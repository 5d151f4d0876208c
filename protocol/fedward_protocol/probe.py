"""The settings that do not fit a DINOv2Probe, a segmentation network that trains a linear head on frozen features."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_protocol.plan import Model, Training

FIELDS_OF_STEPS = (
    "training.localEpochs",
    "training.localSteps",
    "training.batchSize",
    "training.cpuAmp",
    "training.proximal",
    "training.warmupSteps",
    "training.augmentation",
    "training.foregroundFraction",
    "training.optimizer.name",
    "training.optimizer.weightDecay",
)
"""The fields that configure steps on random crops. A DINOv2Probe instead takes one step a round on fixed features."""


def unused_fields(model: Model) -> set[str]:
    """Return the paths of the training fields that a DINOv2Probe ignores; none for any other network."""
    return {*FIELDS_OF_STEPS, "training.mirror", "training.amp"} if model.is_probe else set()


def conflicts(model: Model, training: Training) -> Iterator[tuple[str, str]]:
    """Yield the path of each field whose value does not work with a DINOv2Probe, with cause and remedy."""
    if not (model.network and model.is_probe):
        return
    row = model.network.row
    if not row.fits(model.network.pretrained):
        yield "model.network.pretrained", f"set it to {row.required_weights.name}, the weights of this network"
    if len(training.patch) == 3 and training.patch[model.network.slice_axis(3) or 0] != 1:
        yield "training.patch", f"a {row.name} takes one slice at a time; set it to 1 along the slice axis"
    refused = ["model.trainable"] if model.trainable else []
    cause = f"a {row.name} trains its whole head with one step in a round, on features that never change"
    for field in refused + refused_fields(training):
        yield field, f"{cause}; remove it, or name another network"


def refused_fields(training: Training) -> list[str]:
    """Return the paths of the training fields whose values a DINOv2Probe can neither follow nor ignore."""
    values = {
        "training.channelDropout": training.channel_dropout,
        "training.augmentation": training.augmentation,
        "training.updateRms": training.update_rms,
        "training.localSteps": (training.local_steps or 1) > 1,
        "training.stepShares": training.step_shares,
    }
    return [field for field, value in values.items() if value]
