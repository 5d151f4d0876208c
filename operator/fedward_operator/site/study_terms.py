"""Decide which jobs belong to one study: those with the same purpose, patients, split, sites and protection.

A study's terms are all fields of a job that this module does not list. So a job that differs in a newly added field
waits for a person. List a field only if no value of it reveals more than the signer's sheet says, which
`fedward_cli.study.coverage` writes.

Folds and `model.initial` are not listed on purpose. Another fold scores patients who only trained in the approved job.
A hospital cannot check where initial weights come from, and they bring the split of their own job with them.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterator, Sequence

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

from fedward_operator import naming
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.site.views import SiteJobView
from fedward_protocol.datasets.validation_sample import USUAL_FRACTIONS
from fedward_protocol.plan import Exclude, Filter, GaussianNoise, Plan, SparseVector
from fedward_protocol.plan.evaluation import FEWEST_CHECKED_CASES


def _paths(section: str, names: str) -> set[str]:
    return {f"{section}.{name}" for name in names.split()}


_NETWORK = {"model.network", *_paths("model.network", "name args pretrained")}
_STEPS = {"rounds.count", *_paths("training", "localEpochs localSteps batchSize")}

MAY_VARY = frozenset(
    {
        *_NETWORK,
        *_STEPS,
        "activeDeadlineS",
        "seed",
        "data.labelValues",
        "model.trainable",
        "training.differentialPrivacy.maxGradNorm",
        *_paths("job", "name uid"),
        *_paths("rounds", "patience deadlineS graceS"),
        *_paths("training", "activation amp augmentation cacheRate channelDropout cpuAmp fitWindows robustScaling"),
        *_paths("training", "foregroundFraction loss mirror normalization patch pictureSize proximal resize"),
        *_paths("training", "mirrorPrediction spacing updateRms warmupSteps weightCap"),
        *_paths("training.optimizer", "name lr weightDecay schedule"),
        *_paths("training.augmentation", "probability rotation scaling translation gamma noise blur intensity"),
        *_paths("aggregation", "algorithm serverMomentum serverLearningRate serverSchedule weightExponent"),
        *_paths("aggregation", "beta1 beta2 tau trim byzantine keep maxNorm"),
        *_paths("evaluation", "every metric direction surfaceTolerance sampleFraction labelCheckCases"),
        *_paths("transport", "encoding compression"),
    }
)
"""The fields of a plan that may differ within a study, unless the job's protection depends on them.

The name of a section allows leaving that section out. It does not stand for the section's fields.
"""

MAY_VARY_IN_REQUEST = frozenset(
    {
        *("attempt", "suspend", "plan", "planDigest", "backoffLimit"),
        *_paths("job", "name uid"),
        *_paths("aggregator", "address serverName"),
        *_paths("resources", "cpu memory gpu gpu.count gpu.upTo"),
    }
)
"""The same for the fields of a SiteJob's spec."""

MAY_BE_OFF = frozenset(
    {"evaluation.trainAlone", *_paths("training", "penalties predictionChecks coarseProfile largestComponent")}
)
"""The fields that make a site send more. A later job may have them only if the approved job has them."""


def study_digest(job: SiteJobView) -> str:
    """Return the digest of the terms that a person approves for a job's whole study.

    Raises:
        ValueError: This release cannot read the job.
    """
    return hashlib.sha256(json.dumps(_terms(job), sort_keys=True).encode()).hexdigest()


def fields_outside(job: SiteJobView, approved: SiteJobView, required_filters: Sequence[Filter] = ()) -> list[str]:
    """Return the fields that put a job outside the study of an approved job; none if it belongs to that study.

    Raises:
        ValueError: This release cannot read one of the jobs.
    """
    asked, allowed = _terms(job, required_filters), _terms(approved, required_filters)
    turned_off = {name for name in MAY_BE_OFF if name not in asked}
    differing = {name for name in (asked.keys() | allowed.keys()) - turned_off if asked.get(name) != allowed.get(name)}
    # A protection that differs also fixes other fields in one of the jobs, but those are not the cause.
    causes = differing - MAY_VARY or differing
    return sorted(name for name in causes if name.rpartition(".")[0] not in causes)


def fixed_by_protection(plan: Plan, required_filters: Sequence[Filter] = ()) -> set[str]:
    """Return the fields of `MAY_VARY` that must stay in this plan's study, because its protection depends on them."""
    filters = (*plan.privacy.filters, *required_filters)
    private = plan.training.differential_privacy
    fixed: set[str] = set()
    if private:
        fixed.add("model.network.name")  # it selects the mechanism that adds the noise
    if private and private.noise_multiplier:
        fixed |= _STEPS
    if any(isinstance(each, GaussianNoise | SparseVector) for each in filters):
        fixed.add("rounds.count")
    if plan.model.local or any(isinstance(each, Exclude) for each in filters):
        fixed |= _NETWORK  # in another network, the patterns may miss the layers that are to stay here
    if plan.aggregation.is_secure:
        # With as many different weightings as sites, the hub could solve the sums for each site's update.
        fixed.add("training.weightCap")
        if getattr(plan.aggregation, "weight_exponent", None) not in (None, 1):
            fixed.add("aggregation.weightExponent")
    # With samples of any size, the hub could go through the patients in order, and subtract each score from the next.
    if plan.evaluation.sample_fraction not in (None, *USUAL_FRACTIONS):
        fixed.add("evaluation.sampleFraction")
    if (plan.evaluation.label_check_cases or 0) % FEWEST_CHECKED_CASES:
        fixed.add("evaluation.labelCheckCases")
    return fixed


def _terms(job: SiteJobView, required_filters: Sequence[Filter] = ()) -> dict[str, object]:
    """Return the values that a job's study fixes, by the paths of their fields."""
    spec = SiteJobSpec.model_validate(job.spec)
    plan = Plan.parse(spec.plan.encode())
    varying = MAY_VARY - fixed_by_protection(plan, required_filters)
    # Admission rejects a request that contradicts its plan in a field that both have.
    terms = dict(_values(spec, MAY_VARY_IN_REQUEST)) | dict(_values(plan, varying))
    terms["data.splitSeed"] = plan.split_seed
    if plan.rounds.count == 0:
        terms["rounds.count"] = 0  # testing a model is another purpose than training one
    if plan.training.channel_dropout:
        terms["training.channelDropout"] = True  # it adds the patients who lack a channel
    if initial_job := job.labels.get(naming.LABEL_INITIAL_JOB):
        terms["model.initial.job"] = initial_job
    for name in MAY_BE_OFF:
        if terms.pop(name, None):
            terms[name] = True
    return terms


def _values(section: BaseModel, varying: Collection[str], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield the path and value of each field that is not `varying`.

    Defaults are left out, so that a release with more fields gives an approved study the same digest.
    """
    for name, field in type(section).model_fields.items():
        path, value = prefix + (field.alias or name), getattr(section, name)
        if isinstance(value, BaseModel):
            if field.default is None and path not in varying:
                yield path, True
            yield from _values(value, varying, f"{path}.")
        elif path not in varying and value != field.get_default(call_default_factory=True):
            yield path, to_jsonable_python(value, by_alias=True)
