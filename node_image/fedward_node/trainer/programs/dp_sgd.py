"""DP-SGD: differential privacy for each patient (Abadi et al., 2016, https://arxiv.org/abs/1607.00133).

Opacus computes a whole batch's gradients at once. This computes them one after the other, in the memory of plain
training.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import torch

from fedward_node.noise import Random
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.sampled import Sampling

_log = logging.getLogger(__name__)


class DpSgd:
    """Draws the patients of each step and makes their gradient private.

    The random numbers do not come from the plan's seed, because the hub knows that. After a crash, steps are repeated
    with new random numbers. That costs no privacy, because the results of the first try never left the site. A
    finished update is sent again instead of being computed again. If its file is lost, the gateway counts the privacy
    loss of both the old and the new update.

    Args:
        plan: the job; `batch_size` is the mean number of patients in a step.
        patients: number of training patients.

    Attributes:
        noise_multiplier: standard deviation of the noise over `max_grad_norm`.
    """

    def __init__(self, plan: Plan, patients: int) -> None:
        assert plan.training.differential_privacy is not None
        self._settings, self._patients = plan.training.differential_privacy, patients
        sampling = Sampling.of(plan, patients)
        self._rate = sampling.rate
        self._random = Random(secrets.token_bytes(32))
        self.noise_multiplier = sampling.noise_multiplier(self._settings)

    def batches(self) -> Iterator[list[tuple[int, int]]]:
        """Yield batches without end, each a Poisson sample of the patients, as (patient's index, seed for the crop)."""
        while True:
            drawn = np.flatnonzero(self._random.uniform(self._patients) <= self._rate)
            yield [(patient, secrets.randbits(32)) for patient in drawn.tolist()]

    def set_gradient(self, parameters: Sequence[torch.nn.Parameter], losses: Iterable[torch.Tensor]) -> None:
        """Set `grad` to the noisy mean of clipped gradients.

        A gradient that is not finite counts as zero. An error would tell the hub of that one patient, without noise.

        Args:
            parameters: the network's parameters.
            losses: each patient's loss, computed one after the other, so that only one graph is in memory.
        """
        # The noise does not depend on the patients, so a thread draws it while their gradients are computed.
        with ThreadPoolExecutor(1) as thread:
            noises = [thread.submit(self._random.normal, each.numel()) for each in parameters]
            sums = self._clipped_sums(parameters, losses)
        deviation = self.noise_multiplier * self._settings.max_grad_norm
        for total, drawn, each in zip(sums, noises, parameters, strict=True):
            noise = torch.from_numpy(drawn.result()).view_as(total).to(total)
            each.grad = (total + deviation * noise) / (self._rate * self._patients)

    def _clipped_sums(
        self, parameters: Sequence[torch.nn.Parameter], losses: Iterable[torch.Tensor]
    ) -> list[torch.Tensor]:
        sums = [torch.zeros_like(each) for each in parameters]
        for loss in losses:
            loss.backward()  # type: ignore[no-untyped-call]
            is_finite = bool(torch.nn.utils.clip_grad_norm_(parameters, self._settings.max_grad_norm).isfinite())
            if not is_finite:
                _log.warning("a patient's gradient is not finite and counts as zero; lower training.optimizer.lr")
            for total, each in zip(sums, parameters, strict=True):
                if is_finite and each.grad is not None:
                    total += each.grad
                each.grad = None
        return sums

    def privacy_loss(self, steps: int) -> dict[str, float]:
        """Return the ε and δ of so many steps, as arguments of `task.submit`."""
        delta = self._settings.delta
        return {"epsilon": Sampling(self._rate, steps).epsilon(self.noise_multiplier, delta), "delta": delta}
