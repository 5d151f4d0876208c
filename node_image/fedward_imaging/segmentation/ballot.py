"""A site's vote on the post-processing of `fedward_imaging.segmentation.postprocessing`."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.components import largest_component
from fedward_imaging.segmentation.scores import dice
from fedward_protocol.plan import Plan

_VOTE = 0.1
"""It is large enough to pass a filter that shares only large changes, and adds little to the norm of an update."""


class Ballot:
    """Collects how the rule changes the Dice of a site's validation cases. Only the sign of the sum leaves."""

    def __init__(self, plan: Plan, patients: int) -> None:
        self._patients = patients
        self.gains = dict.fromkeys(plan.training.largest_component or (), 0.0)

    def add(self, region: str, truth: NDArray[np.bool_], found: NDArray[np.bool_], known: NDArray[np.bool_]) -> None:
        """Compare one region of a case with and without the rule, within the voxels whose truth is known."""
        self.gains[region] += dice(truth, largest_component(found) & known) - dice(truth, found & known)

    def votes(self) -> list[float]:
        """Return the site's vote on each region; it abstains where the rule changes nothing.

        It also abstains if the vote would be a statement about a single patient.
        """
        if self._patients < 2:
            return [0.0] * len(self.gains)
        return [_VOTE * float(np.sign(gain)) for gain in self.gains.values()]
