"""Settings of a job's evaluation that do not fit its other settings."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from fedward_autoconfig.inputs.channels import has_some_channels, lacking_channels
from fedward_operator.api.job import FederatedJobSpec
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.networks.table import DEFAULT_PROBE

_EXTERNAL = ("spec", "evaluation", "externalSites")
_ALONE = ("spec", "evaluation", "trainAlone")
_SUBGROUPS = ("spec", "evaluation", "subgroups")
_SAMPLE = ("spec", "evaluation", "sampleFraction")
_LABEL_CHECK = ("spec", "evaluation", "labelCheckCases")
_ONLY_BUILT_IN = "applies to the built-in tasks only; remove it, or remove the bundle or script"
_VALIDATION = ("spec", "data", "validationFraction")
_TEST = ("spec", "data", "testFraction")
_FOLD = ("spec", "data", "fold")

Conflict = tuple[tuple[str, ...], str]
"""A field's path, and what is wrong with it."""


def site_conflicts(spec: FederatedJobSpec, sites: Sequence[str]) -> Iterator[Conflict]:
    """Yield a conflict if `evaluation.externalSites` names a site outside the job's `sites`.

    It may name all of them only in a job that does nothing but test a given model.
    """
    external = set(spec.evaluation.external_sites or ())
    if strangers := sorted(external - set(sites)):
        yield _EXTERNAL, f"names {', '.join(strangers)}; select each external site in spec.sites too"
    elif external and external == set(sites):
        yield from _conflicts_without_training(spec)


def _conflicts_without_training(spec: FederatedJobSpec) -> Iterator[Conflict]:
    scores_masks = spec.model.network is not None and spec.model.network.is_given_masks
    lacks_model = spec.built_in_task is not None and spec.model.initial is None and not scores_masks
    if spec.rounds.count != 0 or lacks_model:
        remedy = "add one, or test an existing model with model.initial and rounds.count: 0, as `fedward evaluate` does"
        yield _EXTERNAL, f"leaves no site that trains; {remedy}"
    if spec.aggregation.is_secure:
        yield ("spec", "aggregation", "secure"), "hides only updates, and no site of this job sends any; remove it"
    if spec.evaluation.train_alone:
        yield _ALONE, "needs a site that trains, but all are external; remove it"


def initial_model_conflicts(spec: FederatedJobSpec, trained_by: Collection[str]) -> Iterator[Conflict]:
    """Yield a conflict for each external site whose patients trained `model.initial`, according to `trained_by`."""
    for site in spec.evaluation.external_sites or ():
        if site in trained_by:
            remedy = "make it an ordinary site, which scores only its held-out patients"
            yield _EXTERNAL, f"model.initial was trained on patients of {site}, so that site is not external; {remedy}"


def channel_conflicts(spec: FederatedJobSpec, statistics: Mapping[str, Statistics]) -> Iterator[Conflict]:
    """Yield a conflict for each external site that could score no case, because it lacks channels that the job needs.

    Only the sites in `statistics` can be checked.
    """
    modalities = spec.data.modalities
    for site in sorted(statistics.keys() & set(spec.evaluation.external_sites or ())):
        lacking = lacking_channels(statistics[site], modalities) if len(modalities) > 1 else []
        task = spec.built_in_task
        can_do_without = task and task.has_regions and has_some_channels(statistics[site], modalities)
        if not lacking or (can_do_without and spec.training.channel_dropout):
            continue
        remedy = "set training.channelDropout to 0.15" if can_do_without else "name its channels as the other sites do"
        cause = f"{site} has no channel {', '.join(lacking)}, so it could not evaluate any case"
        yield _EXTERNAL, f"{cause}; {remedy}, or set data.modalities to those that all sites have"


def conflicts(spec: FederatedJobSpec) -> Iterator[Conflict]:
    """Yield the field and message of each evaluation setting that contradicts the rest of the job.

    This covers the fractions of `data`, and `externalSites`, `trainAlone`, `subgroups` and the samples of `evaluation`.
    """
    fraction = spec.data.test_share
    fold = spec.data.fold
    if fold and spec.data.test_fraction:
        yield _TEST, "the fold of a cross-validation (data.fold) is the test; remove one of the two"
    if fold and fold.number > fold.count:
        yield _FOLD, f"there is no {fold}; give a number from 1 to {fold.count}"
    if spec.evaluation.external_sites and spec.model.local:
        remedy = "leave out the external sites, and test each site on its own patients with data.testFraction"
        yield _EXTERNAL, f"a site that does not train has no values for model.local; {remedy}"
    if fraction and fraction + spec.data.withheld_from_test >= 1:
        remedy = "lower that, or take more folds" if fold else "lower one of the two"
        yield _FOLD if fold else _TEST, f"leaves no training patients beside data.validationFraction; {remedy}"
    is_probe = spec.built_in_task and spec.model.network and spec.model.network.row.is_probe
    if not (spec.data.validation_fraction or is_probe):
        yield (
            _VALIDATION,
            f"can be 0 only for a {DEFAULT_PROBE.name}, whose validation chooses nothing; raise or remove it",
        )
    if not spec.data.validation_fraction and spec.rounds.patience:
        yield _VALIDATION, "leaves no scores by which rounds.patience could stop the job; remove one of the two"
    if fraction and spec.model.bundle:
        yield (
            _FOLD if fold else _TEST,
            "a bundle splits its cases itself; test it with evaluation.externalSites instead",
        )
    if spec.evaluation.train_alone and not fraction:
        yield _ALONE, "compares the models on test patients; set data.testFraction"
    if spec.evaluation.train_alone and spec.training.differential_privacy:
        yield _ALONE, "would release scores of a second model that the job's ε does not cover; leave it out"
    yield from ((_SUBGROUPS, text) for text in _conflicts_of_subgroups(spec))
    yield from _conflicts_of_samples(spec)


def _conflicts_of_samples(spec: FederatedJobSpec) -> Iterator[Conflict]:
    if spec.evaluation.has_sample and spec.evaluation.noise:
        yield _SAMPLE, "the noise of evaluation.noise would hide a sample's scores; raise evaluation.every instead"
    if spec.evaluation.has_sample and spec.built_in_task is None:
        yield _SAMPLE, _ONLY_BUILT_IN
    if spec.evaluation.label_check_cases and spec.built_in_task is None:
        yield _LABEL_CHECK, _ONLY_BUILT_IN


def _conflicts_of_subgroups(spec: FederatedJobSpec) -> Iterator[str]:
    subgroups = spec.evaluation.subgroups
    if not subgroups:
        return
    if spec.built_in_task is None:
        yield _ONLY_BUILT_IN
    if not (spec.data.test_share or spec.evaluation.external_sites):
        yield "divides the test patients; set data.testFraction or evaluation.externalSites"
    for names in (tuple(subgroups), *subgroups.values()):
        if len(set(map(class_name, names))) < len(names):
            yield f"has one name twice among {', '.join(names)}; letter case and separators do not tell them apart"
