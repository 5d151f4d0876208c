"""Muon (Jordan et al., 2024) for the hidden kernels of a convolutional network, with AdamW for everything else.

`torch.optim.Muon` takes only matrices, and computes in bfloat16, which is slow on most CPUs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import torch
from torch import nn
from torch.optim.adamw import adamw

from fedward_protocol.plan.training import MUON_FEWEST_CHANNELS
from fedward_protocol.reasons import Reason, RefusedError

_MOMENTUM = 0.9
"""The momentum is lower than usual, because the optimiser is reset in each short round."""
_STEP_SIZE = 0.4
"""Root mean square of a kernel's step at a learning rate of 1, so that AdamW's rates apply (Liu et al., 2025)."""
_POLYNOMIAL = (3.4445, -4.7750, 2.0315)
_ITERATIONS = 5


def hidden_kernels(network: nn.Module) -> set[torch.Tensor]:
    """Return the convolution weights that the Muon optimiser updates: those with enough input channels and no bias.

    This leaves out output heads and gates, which have a bias.

    Raises:
        RefusedError: NETWORK_INVALID if there are none.
    """
    layers = (each for each in network.modules() if isinstance(each, nn.Conv2d | nn.Conv3d))
    kernels: set[torch.Tensor] = {
        each.weight for each in layers if each.bias is None and each.weight.shape[1] >= MUON_FEWEST_CHANNELS
    }
    if not kernels:
        needed = f"convolutions with {MUON_FEWEST_CHANNELS} inputs or more and no bias"
        detail = f"Muon needs {needed}, and the network has none"
        raise RefusedError(Reason.NETWORK_INVALID, f"{detail}; set training.optimizer.name to AdamW")
    return kernels


class Muon(torch.optim.Optimizer):
    """The Muon optimiser, which orthogonalises the step of each convolution kernel.

    A kernel thus moves equally far in all directions of its gradient, including those that only few crops contribute.

    Args:
        groups: the parameter groups, as torch takes them.
        kernels: the parameters whose steps are orthogonalised. All others take AdamW's steps.
        lr: the learning rate of the groups that have none of their own.
        weight_decay: decoupled, as in AdamW.
        fused: whether to use torch's fused AdamW.
    """

    def __init__(
        self,
        groups: Sequence[dict[str, Any]],
        kernels: set[torch.Tensor],
        lr: float,
        weight_decay: float,
        *,
        fused: bool = False,
    ) -> None:
        super().__init__(groups, {"lr": lr, "weight_decay": weight_decay})
        self._kernels = kernels
        self._is_fused = fused

    @torch.no_grad()
    def step(self) -> None:  # type: ignore[override]
        """Change the parameters that have a gradient."""
        for group in self.param_groups:
            gradients = {each: each.grad for each in group["params"] if each.grad is not None}
            for kernel in self._kernels.intersection(gradients):
                self._step_kernel(kernel, gradients.pop(kernel), group["lr"], group["weight_decay"])
            self._step_others(gradients, group["lr"], group["weight_decay"])

    def _step_kernel(self, kernel: torch.Tensor, gradient: torch.Tensor, rate: float, decay: float) -> None:
        state = self.state[kernel]
        if not state:
            state["momentum"] = torch.zeros_like(kernel)
        state["momentum"].mul_(_MOMENTUM).add_(gradient)
        direction = _orthogonalised(gradient.add(state["momentum"], alpha=_MOMENTUM).flatten(1))
        kernel.mul_(1 - rate * decay)
        kernel.sub_(direction.reshape(kernel.shape), alpha=rate * _STEP_SIZE * math.sqrt(max(direction.shape)))

    def _step_others(self, gradients: dict[torch.Tensor, torch.Tensor], rate: float, decay: float) -> None:
        states = [self.state[each] for each in gradients]
        for each, state in zip(gradients, states, strict=True):
            if not state:
                state.update(step=torch.zeros(()), mean=torch.zeros_like(each), square=torch.zeros_like(each))
        adamw(
            params=list(gradients),
            grads=list(gradients.values()),
            exp_avgs=[state["mean"] for state in states],
            exp_avg_sqs=[state["square"] for state in states],
            max_exp_avg_sqs=[],
            state_steps=[state["step"] for state in states],
            fused=self._is_fused or None,
            amsgrad=False,
            beta1=0.9,
            beta2=0.999,
            lr=rate,
            weight_decay=decay,
            eps=1e-8,
            maximize=False,
        )


def _orthogonalised(matrix: torch.Tensor) -> torch.Tensor:
    """Bring the singular values of a matrix near 1, by a Newton-Schulz iteration."""
    if matrix.shape[0] > matrix.shape[1]:
        return _orthogonalised(matrix.T).T
    linear, cubic, quintic = _POLYNOMIAL
    matrix = matrix / torch.linalg.matrix_norm(matrix).clamp(min=1e-7)
    for _ in range(_ITERATIONS):
        gram = matrix @ matrix.T
        matrix = torch.addmm(matrix, torch.addmm(gram, gram, gram, beta=cubic, alpha=quintic), matrix, beta=linear)
    return matrix
