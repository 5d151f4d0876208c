"""The finding about an aggregation rule whose steps are too short for the model to learn."""

from __future__ import annotations

import math
from collections.abc import Iterator
from statistics import median

from fedward_cli.report.wording import plural
from fedward_cli.runs import Run
from fedward_protocol.findings import Finding
from fedward_protocol.plan import FedAdam, FedYogi, NormClippedMean

_LONGEST_ADAPTIVE_STEP = 2
"""In server learning rates, about the most that FedAdam or FedYogi changes a weight in a round."""
_SHORT_SHARE = 0.5
_FEWEST_FULL_STEPS = 5
"""A job with enough rounds makes up for short steps, once they add up to this many whole updates."""


def short_step_findings(run: Run) -> Iterator[Finding]:
    """Yield a warning if the hub has applied so little of the updates that the model has hardly trained.

    Under secure aggregation the updates' lengths are unknown, so there is no such warning.
    """
    result = run.result
    norms = [record.update.norm for record in run.rounds if record.update and record.update.norm]
    if not (norms and run.plan and result.model and result.state == "Completed"):
        return
    rule = run.plan.aggregation
    if isinstance(rule, NormClippedMean):
        field, longest = "maxNorm", rule.max_norm
    elif isinstance(rule, FedAdam | FedYogi) and result.model.parameters:
        field = "serverLearningRate"
        longest = _LONGEST_ADAPTIVE_STEP * rule.server_learning_rate * math.sqrt(result.model.parameters)
    else:
        return
    share = longest / median(norms)
    if share < _SHORT_SHARE and share * result.rounds_done < _FEWEST_FULL_STEPS:
        yield Finding(
            code="StepsShortened",
            message=f"The model may be undertrained. In each of its {plural(result.rounds_done, 'round')}, "
            f"{rule.algorithm} moved it by at most about {100 * share:.2g} % of the length of a usual update.",
            remedy=f"Raise aggregation.{field}, add rounds, or use FedAvg.",
        )
