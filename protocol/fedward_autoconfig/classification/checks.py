"""Check the settings of a classification job, and copy those that it needs from the job behind `model.initial`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fedward_autoconfig.initial_weights import name_targets
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.spec.earlier import REASON, EarlierModel, UnfitModelError, inherit_field, outputs
from fedward_autoconfig.spec.settings import Settings
from fedward_protocol import classifier
from fedward_protocol.classifier import FIRST_STEP
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import FedAdam, FedAvgM, FedYogi, Plan


def classification_conflicts(job: Settings) -> Iterator[tuple[str, str]]:
    """Yield the path of each invalid or contradictory field of a classification job, with cause and remedy."""
    yield from classifier.conflicts(job.model, job.data, job.training)
    if job.training.penalties and isinstance(job.aggregation, FedAvgM | FedAdam | FedYogi):
        yield "aggregation.algorithm", "a linear head has its own solver, which a second one would disturb; use FedAvg"
    if job.training.penalties and 0 < job.rounds < FIRST_STEP:
        yield "rounds.count", f"a linear head takes its first step in round {FIRST_STEP}; raise it"
    private = job.training.differential_privacy
    centering_rounds = len(private.centering_steps) if private else 0
    if 0 < job.rounds <= centering_rounds:
        yield "training.differentialPrivacy.centeringRounds", "leaves no round for training; raise rounds.count"
    first_step = FIRST_STEP if job.training.penalties else centering_rounds + 1
    if job.rounds and job.patience and job.patience * job.evaluation.every < first_step:
        yield "rounds.patience", f"it would run out before a linear head's first step in round {first_step}; raise it"
    if job.evaluation.metric not in ("", *classifier.METRICS):
        yield "evaluation.metric", f"a classifier reports {', '.join(classifier.METRICS)}; choose one of them"


def inherit_classifier(draft: Draft, earlier: EarlierModel, _: Sequence[Statistics]) -> bool:
    """Copy the linear head's settings and the decision rule from `model.initial` to a job that only evaluates.

    Every task has such a function, which returns whether the job segments the same regions as the earlier model. A
    classifier has no regions, so this one always returns False.
    """
    _inherit_head(draft, earlier.plan)
    _check_head(draft, earlier.plan)
    name_targets(draft, earlier.plan)
    if draft.only_evaluates:
        _inherit_thresholds(draft, earlier)
        inherit_field(draft, "data.decisionWeights", earlier.plan.data.decision_weights or None)
    return False


def _inherit_head(draft: Draft, earlier: Plan) -> None:
    """Copy the earlier plan's penalties and differential privacy to a job that only evaluates.

    The job then builds the same linear head. That matters because a private head scales its features differently.
    """
    if not draft.only_evaluates or draft.is_private or draft.get("training.penalties"):
        return
    inherit_field(draft, "training.penalties", earlier.training.penalties)
    if private := earlier.training.differential_privacy:
        # Nothing is trained, and these settings need several sites or a newer release.
        of_training = {"shared_noise": None, "centering_rounds": None}
        inherit_field(draft, "training.differentialPrivacy", private.model_copy(update=of_training))


def _check_head(draft: Draft, earlier: Plan) -> None:
    """Refuse a job that turns differential privacy on or off for the linear head in `model.initial`.

    A head with differential privacy scales its features differently from one without.
    """
    was_private = earlier.training.differential_privacy is not None
    if not classifier.architecture_of(earlier.model).is_frozen or draft.is_private == was_private:
        return
    then, now, remedy = ("with", "without", "set") if was_private else ("without", "with", "remove")
    raise UnfitModelError(
        f"is a linear head that was fitted {then} differential privacy, and a job {now} it scales the features "
        f"differently; remove model.initial to fit a new head, or {remedy} training.differentialPrivacy"
    )


def _inherit_thresholds(draft: Draft, earlier: EarlierModel) -> None:
    """Copy the earlier model's threshold to each target that has none."""
    for position, target in enumerate(draft.get("data.targets")):
        threshold = earlier.threshold_of(position)
        has_share = class_name(target["name"]) in map(class_name, draft.get("data.positiveShares") or ())
        if target.get("threshold") is None and not has_share and threshold is not None:
            target["threshold"] = threshold
            draft.record(f"data.targets[{position}].threshold", threshold, REASON)


def other_thresholds(plan: Plan, earlier: EarlierModel) -> Iterator[Finding]:
    """Yield a warning for each target of an evaluation-only job whose threshold may differ from the earlier model's."""
    if plan.rounds.count or outputs(plan.data.targets or ()) != outputs(earlier.plan.data.targets or ()):
        return
    remedy = "give it in data.targets"
    for position, target in enumerate(plan.data.targets or ()):
        theirs = earlier.threshold_of(position)
        subject = f"the threshold of {target.name}"
        own = classifier.threshold_from_share(plan.data, target) or target.threshold
        if own is not None and theirs not in (None, own):
            yield doubt(f"{subject} is {own:.3g}, but model.initial has {theirs:.3g}")
        elif own is None and theirs is not None:
            yield doubt(f"{subject} is chosen again, although model.initial has {theirs:.3g}", remedy)
        elif own is None and len(target.classes or ()) == 2:
            yield doubt(f"{subject} is chosen again, because none is recorded for model.initial", remedy)
