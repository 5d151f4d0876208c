"""DP-SGD: differential privacy for each patient (Abadi et al., 2016, https://arxiv.org/abs/1607.00133)."""

from __future__ import annotations

import logging
import math
import secrets
from collections.abc import Iterable, Iterator, Sequence

import numpy as np
import torch

from fedward_imaging.training.layers import check_layers as check_layers
from fedward_node.noise import Random
from fedward_protocol.plan import Plan

_LEAST_NOISE = 0.05
"""Where the search for a noise multiplier ends; the accountant's memory grows with 1 / noise²."""

_log = logging.getLogger(__name__)


class DpSgd:
    """Draws the patients of each step and makes their gradient private.

    The random numbers are secret, because the hub knows the plan's seed. They are new after a crash: the steps that are
    repeated then never left. A finished update is sent again, not made again; if it is lost, the gateway charges both.

    Args:
        plan: the job; `batch_size` is the mean number of patients in a step.
        patients: number of training patients.

    Attributes:
        noise_multiplier: standard deviation of the noise over `max_grad_norm`.
    """

    def __init__(self, plan: Plan, patients: int) -> None:
        training = plan.training
        assert training.differential_privacy is not None
        self._settings, self._patients = training.differential_privacy, patients
        self._rate = min(1.0, training.batch_size / patients)
        self._random = Random(secrets.token_bytes(32))
        steps = training.local_steps or training.local_epochs * math.ceil(patients / training.batch_size)
        self.noise_multiplier = self._settings.noise_multiplier or self._calibrate(steps * max(1, plan.rounds.count))

    def batches(self) -> Iterator[list[tuple[int, int]]]:
        """Yield Poisson samples without end: patients, each with a seed for its crop."""
        while True:
            drawn = np.flatnonzero(self._random.uniform(self._patients) <= self._rate)
            yield [(patient, secrets.randbits(32)) for patient in drawn.tolist()]

    def set_gradient(self, parameters: Sequence[torch.nn.Parameter], losses: Iterable[torch.Tensor]) -> None:
        """Set `grad` to the noisy mean of clipped gradients.

        A gradient that is not finite counts as zero. An error would tell the hub of that one patient, without noise.

        Args:
            parameters: of the network.
            losses: one for each patient, computed one after the other, so that only one graph is in memory.
        """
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
        deviation = self.noise_multiplier * self._settings.max_grad_norm
        for total, each in zip(sums, parameters, strict=True):
            noise = torch.from_numpy(self._random.normal(total.numel())).view_as(total).to(total)
            each.grad = (total + deviation * noise) / (self._rate * self._patients)

    def privacy_loss(self, steps: int) -> dict[str, float]:
        """Return the ε and δ of so many steps, as arguments of `task.submit`."""
        return {"epsilon": self._epsilon(self.noise_multiplier, steps), "delta": self._settings.delta}

    def _calibrate(self, steps: int) -> float:
        """Return the least noise multiplier, to 0.1 %, with which so many steps stay within `target_epsilon`.

        dp-accounting's own search would use one discretisation for all multipliers.
        """
        target = self._settings.target_epsilon
        assert target is not None
        too_little = _LEAST_NOISE
        enough = 1.0
        while self._epsilon(enough, steps) > target:
            too_little = enough
            enough *= 2
        while enough > 1.001 * too_little:
            middle = (too_little + enough) / 2
            if self._epsilon(middle, steps) > target:
                too_little = middle
            else:
                enough = middle
        return enough

    def _epsilon(self, noise_multiplier: float, steps: int) -> float:
        from dp_accounting import GaussianDpEvent, PoissonSampledDpEvent, SelfComposedDpEvent
        from dp_accounting.pld import PLDAccountant

        step = PoissonSampledDpEvent(self._rate, GaussianDpEvent(noise_multiplier))
        accountant = PLDAccountant(value_discretization_interval=_interval(self._rate, noise_multiplier))
        accountant.compose(SelfComposedDpEvent(step, steps))
        return float(accountant.get_epsilon(self._settings.delta))


def _interval(rate: float, noise_multiplier: float) -> float:
    """Return the width to which privacy losses are rounded; ε is an upper bound with any.

    Rounding adds to the loss of every step, so it must be small beside that loss's standard deviation. A width that
    is always small would take gigabytes where the losses are large.
    """
    deviation = rate * math.sqrt(math.expm1(noise_multiplier**-2))
    return min(1e-3, deviation / 5)
