"""Send a finished job's model to a site again, by means of a new job with zero rounds.

Like any other job, it is checked against the site's policy and recorded in its audit log.
"""

from __future__ import annotations

import hashlib

from pydantic import BaseModel

from fedward_cli.cluster.kubectl import ClusterError, find_job, kubectl
from fedward_cli.cluster.plans import read_plan
from fedward_cli.errors import InputError
from fedward_operator import conditions
from fedward_operator.api.statuses import conditions_of
from fedward_operator.manifests import Manifest
from fedward_protocol.plan import Plan, ScoreNoise
from fedward_protocol.plan.evaluation import SCORE_EPSILONS

_MAX_NAME_LENGTH = 40
_COPIED = ("study", "seed", "privacy", "resources", "podTemplate", "image", "backoffLimit")


def find_completed(name: str, namespace: str | None) -> tuple[Manifest, Plan]:
    """Read a FederatedJob that has completed, and its plan.

    Raises:
        ClusterError: there is no such job, or its plan is gone.
    """
    job = find_job(name, namespace, kubectl)
    if not conditions.holds(conditions_of(job), "Completed"):
        raise ClusterError(f"{name} has not completed, so it has no final model; see `fedward watch {name}`")
    plan, _ = read_plan(job, kubectl)
    return job, plan


def delivery_job(job: Manifest, plan: Plan, site: str) -> Manifest:
    """Return a FederatedJob with zero rounds, in which `site` evaluates and stores the model of the finished `job`.

    The settings are copied from `plan`, because `model.auto` would choose different ones from the statistics of this
    site alone.

    Raises:
        InputError: the site was not part of the job, or could not use the model.
    """
    name = plan.job.name
    if site not in plan.sites:
        raise InputError(f"--site {site}: took no part in {name}, whose sites are {', '.join(plan.sites)}")
    if plan.model.local:
        raise InputError(f"{name} has model.local, and another job cannot read the site's values of it; train again")
    spec = job["spec"]
    model = {field: value for field, value in spec["model"].items() if field != "auto"}
    model["initial"] = {"job": name}
    if plan.model.network is not None:
        model["network"] = _fields(plan.model.network)
    evaluation = plan.evaluation.model_copy(update={"external_sites": None, "train_alone": None, "subgroups": None})
    if evaluation.noise:  # the job only sends the model, so its scores should cost next to nothing
        evaluation = evaluation.model_copy(update={"noise": ScoreNoise(epsilon=SCORE_EPSILONS[0], delta=1e-9)})
    training = _fields(plan.training)
    training.get("differentialPrivacy", {}).pop("sharedNoise", None)  # it needs several sites, and nothing is trained
    return {
        "apiVersion": job["apiVersion"],
        "kind": job["kind"],
        "metadata": {"name": _shortened(f"{name}-for-{site}"), "namespace": plan.job.namespace},
        "spec": {
            "model": model,
            "sites": {"names": [site]},
            "rounds": {"count": 0},
            "data": _fields(plan.data),
            "training": training,
            "evaluation": _fields(evaluation),
            **{field: spec[field] for field in _COPIED if field in spec},
        },
    }


def _fields(section: BaseModel) -> Manifest:
    return section.model_dump(mode="json", by_alias=True, exclude_none=True)


def _shortened(name: str) -> str:
    if len(name) <= _MAX_NAME_LENGTH:
        return name
    return f"{name[: _MAX_NAME_LENGTH - 7]}-{hashlib.sha256(name.encode()).hexdigest()[:6]}"
