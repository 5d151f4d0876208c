"""Decide which differences between two plans can reveal more about patients, by the table of the fields' effects.

A hospital's review marks these differences, and a study's approval does not cover them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

from fedward_protocol.datasets.validation_sample import USUAL_FRACTIONS
from fedward_protocol.plan import Exclude, Filter, GaussianNoise, NormClip, Percentile, Plan, SparseVector
from fedward_protocol.plan.effects import Disclosure, effect_of, fields_where
from fedward_protocol.plan.evaluation import FEWEST_CHECKED_CASES
from fedward_protocol.privacy.loss import Loss

MAY_VARY = frozenset(fields_where(lambda effect: effect.disclosure is Disclosure.NONE))
"""The fields of a plan that may differ within a study, unless the job's protection depends on them."""
MAY_BE_OFF = frozenset(fields_where(lambda effect: effect.disclosure is Disclosure.IF_ON))
"""The fields that make a site send more. A later job may have them only if the approved job has them."""

_NETWORK = {"model.network", "model.network.name", "model.network.args", "model.network.pretrained"}
_STEPS = {"rounds.count", "training.localEpochs", "training.localSteps", "training.batchSize"}
_HIDING_MULTIPLIER = 1
"""From this multiplier on, the noise on each single value is as large as a whole clipped update."""


def differing_terms(plan: Plan, approved: Plan, required_filters: Sequence[Filter] = ()) -> set[str]:
    """Return the fields in which a plan departs from an approved plan's terms, even if only to protect more."""
    return _differing(terms_of(plan, required_filters), terms_of(approved, required_filters))


def unapproved_fields(plan: Plan, approved: Plan, required_filters: Sequence[Filter] = ()) -> set[str]:
    """Return the fields in which a plan departs from an approved plan's terms, without those that only protect more."""
    # A protection that was never promised fixes no other field.
    promised = fixed_by_protection(approved, required_filters) | _unusual_samples(plan)
    if approved.aggregation.is_secure:
        promised |= _weightings(plan)
    differing = _differing(_terms(plan, promised), _terms(approved, promised))
    unapproved = set()
    for path in differing:
        if path.rpartition(".")[0] in differing:
            continue  # the row of the added or removed section decides
        if not _protects_more(path, plan, approved):
            unapproved.add(path)
    return unapproved


def reveals_more(rule: Disclosure, before: Any, now: Any) -> bool:
    """Return whether a field that has changed from `before` to `now` can reveal more; None means not set."""
    if rule in (Disclosure.NONE, Disclosure.SIGNED):
        return False
    if rule in (Disclosure.IF_ON, Disclosure.IF_SET):
        return bool(now)
    if rule is Disclosure.IF_OFF:
        return not now
    if rule is Disclosure.ANY or before is None or now is None:
        return True
    if rule is Disclosure.IF_HIGHER:
        return bool(now > before)
    return bool(now < before)


def _protects_more(path: str, plan: Plan, approved: Plan) -> bool:
    """Return whether the change of a field that a study fixes releases nothing further."""
    rule = effect_of(path).disclosure
    if rule in (Disclosure.NONE, Disclosure.SIGNED):
        # Such a field is among the terms only because of a signature, or because a protection depends on it.
        return path == "rounds.count" and 0 < plan.rounds.count < approved.rounds.count
    if path == "privacy.filters":
        return _filters_protect_more(plan, approved)
    # With noise a site sends other statistics than without, and only a small ε limits what those reveal.
    if path == "training.differentialPrivacy" and (private := plan.training.differential_privacy):
        task = plan.model.built_in_task
        may_have_classes = task is None or task.has_targets
        if may_have_classes and plan.evaluation.noise is None:
            return False  # cases without a class then count too, so exact scores could be those of other patients
        return Loss(private.target_epsilon, private.delta).is_meaningful
    if path == "evaluation.noise" and (noise := plan.evaluation.noise):
        return Loss(noise.epsilon, noise.delta).is_meaningful
    if rule is Disclosure.ANY:
        return False
    return not reveals_more(rule, approved.value_of(path), plan.value_of(path))


def _filters_protect_more(plan: Plan, approved: Plan) -> bool:
    """Return whether a plan keeps the approved filters in their order, and only tightens them or appends others."""
    filters = plan.privacy.filters
    promised = approved.privacy.filters
    if len(filters) < len(promised):
        return False
    if not all(_is_as_strict(now, before) for now, before in zip(filters, promised, strict=False)):
        return False
    if not approved.aggregation.is_secure:
        return True
    # A sum of sparse updates shows single sites' values, and another clipping is another weighting of the sites.
    for position, each in enumerate(filters):
        if position < len(promised) and each == promised[position]:
            continue
        if not isinstance(each, GaussianNoise) or each.multiplier < _HIDING_MULTIPLIER:
            return False
    return True


def _is_as_strict(now: Filter, before: Filter) -> bool:
    if isinstance(now, NormClip) and isinstance(before, NormClip):
        return now.max_norm <= before.max_norm
    if isinstance(now, GaussianNoise) and isinstance(before, GaussianNoise):
        return now.multiplier >= before.multiplier and now.delta <= before.delta
    if isinstance(now, Percentile) and isinstance(before, Percentile):
        return now.keep <= before.keep and now.clip == before.clip
    return now == before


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
        fixed |= _weightings(plan)
    return fixed | _unusual_samples(plan)


def _weightings(plan: Plan) -> set[str]:
    # With as many different weightings as sites, the hub could solve secure sums for each site's update.
    fixed = {"training.weightCap"}
    # Two sums that differ only in one site's steps would show what that site has learnt in them.
    fixed.add("training.stepShares")
    if plan.aggregation.exponent != 1:
        fixed.add("aggregation.weightExponent")
    return fixed


def _unusual_samples(plan: Plan) -> set[str]:
    fixed = set()
    # With samples of any size, the hub could go through the patients in order, and subtract each score from the next.
    if plan.evaluation.sample_fraction not in (None, *USUAL_FRACTIONS):
        fixed.add("evaluation.sampleFraction")
    if (plan.evaluation.label_check_cases or 0) % FEWEST_CHECKED_CASES:
        fixed.add("evaluation.labelCheckCases")
    return fixed


def terms_of(plan: Plan, required_filters: Sequence[Filter] = ()) -> dict[str, object]:
    """Return the values that a plan's study fixes, by the paths of their fields."""
    return _terms(plan, fixed_by_protection(plan, required_filters))


def _terms(plan: Plan, fixed: set[str]) -> dict[str, object]:
    terms = dict(fixed_values(plan, MAY_VARY - fixed))
    terms["data.splitSeed"] = plan.split_seed
    if plan.rounds.count == 0:
        terms["rounds.count"] = 0  # testing a model is another purpose than training one
    if plan.training.channel_dropout:
        terms["training.channelDropout"] = True  # it adds the patients who lack a channel
    for name in MAY_BE_OFF:
        if terms.pop(name, None):
            terms[name] = True
    return terms


def _differing(asked: Mapping[str, object], allowed: Mapping[str, object]) -> set[str]:
    turned_off = MAY_BE_OFF - asked.keys()
    return {path for path in (asked.keys() | allowed.keys()) - turned_off if asked.get(path) != allowed.get(path)}


def fixed_values(section: BaseModel, varying: Collection[str], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield the path and value of each field that is not `varying`.

    Defaults are left out, so that a release with more fields gives an approved study the same digest.
    """
    for name, field in type(section).model_fields.items():
        path, value = prefix + (field.alias or name), getattr(section, name)
        if isinstance(value, BaseModel):
            if field.default is None and path not in varying:
                yield path, True
            yield from fixed_values(value, varying, f"{path}.")
        elif path not in varying and value != field.get_default(call_default_factory=True):
            yield path, to_jsonable_python(value, by_alias=True)
