"""Choose the split of a new job: that of `model.initial`, or one fitted to `minCases`."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from pydantic.alias_generators import to_camel

from fedward_autoconfig import Choice
from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES, Capabilities, Capability
from fedward_autoconfig.spec.earlier import REASON, EarlierModel, as_json
from fedward_operator.api.job import FederatedJob, FederatedJobSpec
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import training_sites


def choose_split(
    job: FederatedJob,
    min_cases: Mapping[str, int],
    earlier: EarlierModel | None,
    capabilities: Capabilities = ALL_CAPABILITIES,
) -> tuple[FederatedJob, tuple[Choice, ...]]:
    """Return the job with the fields of its split that it leaves to the rules, and the reason for each.

    The rules read no statistics, so that a local run can apply them before it reads and splits the data.

    Args:
        job: The job as the user wrote it.
        min_cases: The `minCases` of each of the job's sites.
        earlier: The model of `model.initial`, if it is known.
        capabilities: What all sites of the job can do.
    """
    job, inherited = _inherit_split(job, min_cases, earlier)
    job, fitted = choose_fitted_split(job, min_cases, earlier, capabilities)
    return job, (*inherited, *fitted)


def split_conflicts(plan: Plan, earlier: EarlierModel | None) -> Iterator[str]:
    """Yield a refusal if a job would hold out patients who have trained `model.initial`, by drawing another split."""
    if earlier is None or earlier.has_cohorts:
        return
    before = earlier.plan
    shared = sorted(set(plan.training_sites) & set(before.training_sites))
    has_same_test = plan.data.withheld_from_test == before.data.withheld_from_test
    # A job that holds out nobody in a split needs no draw for it.
    validation = None if has_same_test and not plan.data.validation_fraction else plan.data.validation_fraction
    settings = {
        "data.splitSeed": (plan.split_seed, before.split_seed),
        "data.validationFraction": (validation, before.data.validation_fraction),
        "data.testFraction": (plan.data.test_fraction, before.data.test_fraction),
        "data.fitSplit": (plan.data.fits_split, before.data.fits_split),
        "data.smallTest": (bool(plan.data.small_test), bool(before.data.small_test)),
    }
    differing = {field: theirs for field, (own, theirs) in settings.items() if own not in (None, theirs)}
    if plan.data.fold != before.data.fold:
        differing["data.fold"] = as_json(before.data.fold)
    if shared and differing:
        values = ", ".join(f"{field}: {json.dumps(value)}" for field, value in differing.items())
        yield (
            f"its job had {values}, so it may have trained on patients whom this job holds out at {', '.join(shared)}; "
            f"remove {' and '.join(differing)} from this job, or rename a site that has only other patients now"
        )


def _inherit_split(
    job: FederatedJob, min_cases: Mapping[str, int], earlier: EarlierModel | None
) -> tuple[FederatedJob, tuple[Choice, ...]]:
    """Repeat the draw of the job behind `model.initial`, if no site has a record of its result."""
    spec = job.spec
    if earlier is None or earlier.has_cohorts or not _may_share_sites(spec, min_cases, earlier):
        return job, ()
    before = earlier.plan
    changes: dict[str, Any] = {}
    if spec.data.split_seed is None and spec.seed != before.split_seed:
        changes["split_seed"] = before.split_seed
    if "validation_fraction" not in spec.data.model_fields_set:
        changes["validation_fraction"] = before.data.validation_fraction
    if not spec.data.test_share:
        changes |= {"test_fraction": before.data.test_fraction, "fold": before.data.fold}
    changes = {name: value for name, value in changes.items() if value != getattr(spec.data, name)}
    data = spec.data.model_copy(update=changes)
    choices = tuple(Choice(f"data.{to_camel(name)}", as_json(value), REASON) for name, value in changes.items())
    return job.model_copy(update={"spec": spec.model_copy(update={"data": data})}), choices


def choose_fitted_split(
    job: FederatedJob,
    min_cases: Mapping[str, int],
    earlier: EarlierModel | None,
    capabilities: Capabilities = ALL_CAPABILITIES,
) -> tuple[FederatedJob, tuple[Choice, ...]]:
    """Return the job with the fields that fit its split to `minCases`, and the reason for each that it has left out.

    A job that continues no model gets `data.smallTest` only with its plan, which decides whether its tests are summed.
    """
    spec = job.spec
    if spec.data.fold or spec.data.fit_split is False:
        return job, ()
    if earlier and _may_share_sites(spec, min_cases, earlier):
        # With another draw, a site that has lost its cohort would score patients who trained the model.
        wanted = {"fit_split": earlier.plan.data.fits_split, "small_test": bool(earlier.plan.data.small_test)}
        reason = "the patients keep the split that they had for model.initial"
    else:
        wanted = {"fit_split": _may_need_fitting(spec, min_cases, capabilities)}
        reason = "a group that is too small to be scored under minCases grows or trains"
    names = [name for name, is_wanted in wanted.items() if is_wanted and getattr(spec.data, name) is None]
    if not names:
        return job, ()
    data = spec.data.model_copy(update=dict.fromkeys(names, True))
    fitted = job.model_copy(update={"spec": spec.model_copy(update={"data": data})})
    return fitted, tuple(Choice(f"data.{to_camel(name)}", True, reason) for name in names)


def has_min_cases(spec: FederatedJobSpec, min_cases: Mapping[str, int]) -> bool:
    """Return whether a site that trains withholds the scores of small groups."""
    return any(min_cases[site] > 1 for site in training_sites(min_cases, spec.evaluation))


def _may_need_fitting(spec: FederatedJobSpec, min_cases: Mapping[str, int], capabilities: Capabilities) -> bool:
    if spec.model.auto:
        return has_min_cases(spec, min_cases)
    if spec.sites.names and not training_sites(spec.sites.names, spec.evaluation):
        return False
    # Such a job waits for no statistics, which bring the sites' minCases. Fitting moves nobody where there is none.
    return not capabilities.is_ruled_out(Capability.FITTED_SPLITS)


def _may_share_sites(spec: FederatedJobSpec, with_statistics: Collection[str], earlier: EarlierModel) -> bool:
    """Return whether a training site of the earlier job may split its patients again."""
    before = set(earlier.plan.training_sites)
    # Only an automatic job waits for statistics. The selector of any other job may match the earlier sites.
    sites = with_statistics if spec.model.auto else spec.sites.names or before
    return not before.isdisjoint(training_sites(sites, spec.evaluation))
