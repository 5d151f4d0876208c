"""Compute a site's vote on whether to remove the small connected components of each predicted region."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.components import main_components
from fedward_imaging.segmentation.scores import dice
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan import Plan

_VOTE = 0.1
"""The magnitude of a site's vote in the model's tensor.

It is large enough to pass a filter that shares only large changes, and adds little to the norm of an update.
"""


class Ballot:
    """Collects how removing small components changes the Dice of a site's validation cases.

    Only the sign of the sum leaves the site.

    Args:
        plan: the job.
        patients: the number of validation patients.
        min_cases: the fewest patients that a vote may describe, from the hospital's policy.

    Attributes:
        patient: the patient whose cases are added next; while it is None, each case is a patient.
    """

    def __init__(self, plan: Plan, patients: int, min_cases: int = 0) -> None:
        self._patients = patients
        self._min_cases = min_cases
        self._share = plan.training.component_share
        self.patient: str | None = None
        regions = plan.training.largest_component if plan.has_component_vote else None
        self.gains = dict.fromkeys(regions or (), 0.0)
        self._voters: dict[str, set[object]] = {region: set() for region in self.gains}

    def add(self, region: str, truth: NDArray[np.bool_], found: NDArray[np.bool_], known: NDArray[np.bool_]) -> None:
        """Add the Dice that removing small components gains for one region of a case, within `known` voxels."""
        self.gains[region] += dice(truth, main_components(found, self._share) & known) - dice(truth, found & known)
        if truth.any():  # of other cases the rule cannot change the Dice
            self._voters[region].add(object() if self.patient is None else self.patient)

    def merge(self, case: Ballot) -> None:
        """Add the results of one case, which another thread has collected, to the site's totals for `self.patient`.

        The results are the changes in Dice from removing the small connected components of each region.
        """
        for region, gain in case.gains.items():
            self.gains[region] += gain
            if case._voters[region]:
                self._voters[region].add(object() if self.patient is None else self.patient)

    def votes(self) -> list[float]:
        """Return the site's vote for each region: positive if removing small components raises the Dice.

        It is negative if that lowers the Dice. It is 0 if nothing changes, or if the vote would describe a single
        patient or fewer than the policy's `minCases`.
        """
        return [_VOTE * float(np.sign(gain)) if self._may_vote(region) else 0.0 for region, gain in self.gains.items()]

    def _may_vote(self, region: str) -> bool:
        return self._patients >= 2 and not is_small_group(max(len(self._voters[region]), 1), self._min_cases)
