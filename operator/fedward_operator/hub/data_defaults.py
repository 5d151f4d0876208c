"""Give a job without `model.auto` the channels and labels of its sites' data, unless it names them."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fedward_autoconfig import Choice, ConfigurationError
from fedward_autoconfig.programs import configure_program
from fedward_autoconfig.segmentation.regions import is_like_brats
from fedward_operator.api.job import FederatedJob, FederatedJobSpec
from fedward_operator.hub.planning import FieldError, UnresolvableError, given_fields
from fedward_protocol.datasets.statistics import Statistics


def leaves_data_open(spec: FederatedJobSpec) -> bool:
    """Return whether a job names no channels or no labels, and gets them from nowhere else than its data."""
    data = spec.data
    if spec.model.auto or spec.model.bundle or data.format == "files" or data.format.startswith("brats"):
        return False
    if spec.built_in_task and spec.model.initial:  # they must be those of the weights
        return False
    return "modalities" not in data.model_fields_set or (data.learns_from_masks and not data.regions)


def with_data_of_sites(
    job: FederatedJob, statistics: Mapping[str, Statistics], silent: Collection[str] = ()
) -> tuple[FederatedJob, tuple[Choice, ...]]:
    """Fill in what a job `leaves_data_open`, from the statistics of its training sites, and return the reasons.

    Data like those of BraTS need no field, because a plan without them has BraTS's channels and nested regions.
    Without statistics the job stays as it is too, and a site refuses to give other data those names.

    Raises:
        UnresolvableError: the datasets of a built-in task do not fit each other, or the fields that are set. Or the
            job must name what the `silent` sites, whose statistics are missing, may have.
    """
    if not leaves_data_open(job.spec) or all(map(is_like_brats, statistics.values())):
        return job, ()
    try:
        chosen = configure_program(statistics, given_fields(job.spec), dict.fromkeys(silent))
    except ConfigurationError as error:
        if job.spec.model.script:  # it may need neither, and `cases()` checks them
            return job, ()
        raise UnresolvableError(FieldError(("spec", "data"), str(error))) from error
    return job.model_copy(update={"spec": FederatedJobSpec.model_validate(chosen.spec)}), chosen.choices
