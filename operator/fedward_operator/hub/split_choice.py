"""Decide whether an automatic or continued job fits its split to the sites' `minCases`."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fedward_autoconfig import Choice
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator.api.job import FederatedJob, FederatedJobSpec
from fedward_protocol.plan.evaluation import training_sites

_FIELD = "data.fitSplit"


def choose_fitted_split(
    job: FederatedJob, min_cases: Mapping[str, int], earlier: EarlierModel | None
) -> tuple[FederatedJob, tuple[Choice, ...]]:
    """Return the job with `data.fitSplit` and the reason for it, or else the unchanged job and no choice.

    The rule reads no statistics, so that a local run can apply it before it reads and splits the data.

    Args:
        job: The job as the user wrote it.
        min_cases: The `minCases` of each of the job's sites.
        earlier: The model of `model.initial`, if it is known.
    """
    spec = job.spec
    if spec.model.auto is None and spec.built_in_task is None:
        return job, ()
    if spec.data.fit_split is not None:
        return job, ()
    if spec.data.fold:
        return job, ()
    if earlier and _may_share_sites(spec, min_cases, earlier):
        # With another draw, a site that has lost its cohort would score patients who trained the model.
        is_fitted = earlier.plan.data.fits_split
        reason = "the patients keep the split that they had for model.initial"
    else:
        has_min_cases = any(min_cases[site] > 1 for site in training_sites(min_cases, spec.evaluation))
        is_fitted = spec.model.auto is not None and has_min_cases
        reason = "a group that is too small to be scored under minCases grows or trains"
    if not is_fitted:
        return job, ()
    data = spec.data.model_copy(update={"fit_split": True})
    fitted = job.model_copy(update={"spec": spec.model_copy(update={"data": data})})
    return fitted, (Choice(_FIELD, True, reason),)


def _may_share_sites(spec: FederatedJobSpec, with_statistics: Collection[str], earlier: EarlierModel) -> bool:
    """Return whether a training site of the earlier job may split its patients again."""
    before = set(earlier.plan.training_sites)
    # Only an automatic job waits for statistics. The selector of any other job may match the earlier sites.
    sites = with_statistics if spec.model.auto else spec.sites.names or before
    return not before.isdisjoint(training_sites(sites, spec.evaluation))
