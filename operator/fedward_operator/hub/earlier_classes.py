"""Give a job the targets of the classifier that it starts from, before its sites' data are read."""

from __future__ import annotations

from fedward_autoconfig.inheritance import inherit_targets
from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_operator.api.job import FederatedJob, FederatedJobSpec
from fedward_operator.hub.planning import FieldError, UnresolvableError, given_fields
from fedward_protocol.plan import Plan


def with_classes_of(job: FederatedJob, earlier: Plan) -> FederatedJob:
    """Return the job with the targets and classes of the plan `earlier`, and no other inherited setting.

    Args:
        job: the job before `model.auto` is replaced.
        earlier: the plan of `model.initial`.

    Raises:
        UnresolvableError: classes are in another order, or a job that only evaluates has other targets or classes.
    """
    draft = Draft(given_fields(job.spec), "quick")
    try:
        inherit_targets(draft, earlier)
    except ConfigurationError as error:
        raise UnresolvableError(FieldError(("spec", "data", "targets"), str(error))) from error
    return job.model_copy(update={"spec": FederatedJobSpec.model_validate(draft.spec)}) if draft.choices else job
