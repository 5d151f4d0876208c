"""Freeze the layers that a job does not train, and check that a network's layers allow differential privacy."""

from __future__ import annotations

from collections.abc import Iterator

import torch

from fedward_protocol.networks.table import DEFAULT_NETWORK
from fedward_protocol.normalisation import is_variance
from fedward_protocol.plan import Model
from fedward_protocol.reasons import Reason, RefusedError


def freeze(network: torch.nn.Module, model: Model) -> None:
    """Stop the gradients of the parameters that `model.trainable` leaves out.

    Raises:
        RefusedError: NETWORK_INVALID if no trainable parameter is left.
    """
    frozen = set(network.parameters())
    for name, parameter in network.named_parameters(remove_duplicate=False):
        if model.may_change(name):
            frozen.discard(parameter)
    for parameter in frozen:
        parameter.requires_grad_(False)
    if not trained_parameters(network):
        examples = ", ".join(name for name, _ in list(network.named_parameters())[-3:])
        detail = f"model.trainable matches no parameter; the network ends with {examples}"
        raise RefusedError(Reason.NETWORK_INVALID, detail)


def trained_parameters(network: torch.nn.Module) -> list[torch.nn.Parameter]:
    """Return the parameters that are not frozen."""
    return [each for each in network.parameters() if each.requires_grad]


def start_training(network: torch.nn.Module, model: Model) -> None:
    """Put the network in training mode, except for the normalisation layers that `model.trainable` freezes.

    Those keep their running statistics.
    """
    network.train()
    learning = {layer for _, layer in _learning_statistics(network, model)}
    for layer in network.modules():
        if _has_statistics(layer) and layer not in learning:
            layer.eval()


def fix_statistics(network: torch.nn.Module) -> None:
    """Normalise with the running statistics also in training, and keep them as they are."""
    for layer in network.modules():
        if _has_statistics(layer):
            layer.eval()


def repair_variances(network: torch.nn.Module) -> None:
    """Raise running variances to zero where a stored model has negative ones."""
    for name, values in network.named_buffers():
        if is_variance(name):
            values.clamp_(min=0)


def check_layers(network: torch.nn.Module, model: Model | None = None) -> None:
    """Check that no layer mixes patients, or keeps statistics of them that would leave without noise.

    Raises:
        RefusedError: NETWORK_INVALID, with the layer's name.
    """
    for name, layer in _learning_statistics(network, model or Model()):
        detail = f"training.differentialPrivacy does not work with {type(layer).__name__} ({name}), which stores "
        detail += "means over patients; set instance or group normalisation in model.network.args, "
        detail += f"use {DEFAULT_NETWORK.name}, or leave the layer out of model.trainable"
        raise RefusedError(Reason.NETWORK_INVALID, detail)


def _has_statistics(layer: torch.nn.Module) -> bool:
    return bool(getattr(layer, "track_running_stats", False))


def _learning_statistics(network: torch.nn.Module, model: Model) -> Iterator[tuple[str, torch.nn.Module]]:
    """Yield the layers whose running mean and variance change in training."""
    for name, layer in network.named_modules(remove_duplicate=False):
        if _has_statistics(layer) and all(model.may_change(f"{name}.running_{each}") for each in ("mean", "var")):
            yield name, layer
