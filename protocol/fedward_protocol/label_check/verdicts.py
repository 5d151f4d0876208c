"""Judge each site's labels by how well they agree with the model's predictions, compared with the other sites.

The figures that a site reports for this are called its evidence. The hub's conclusion, in plain words, is a verdict.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean, median

from fedward_protocol.findings import Code
from fedward_protocol.initial_names import has_unnamed_classes, has_unnamed_regions
from fedward_protocol.label_check.evidence import FEWEST_PATIENTS, Cause, Estimate, Evidence
from fedward_protocol.label_check.schedule import checks_labels, is_private
from fedward_protocol.plan import Plan

WIDER = Code.MASKS_WIDER.value
NARROWER = Code.MASKS_NARROWER.value
UNEXPLAINED = Code.DISAGREEMENT_UNEXPLAINED.value
MODEL_POOR = Code.MODEL_POOR_AT_SITE.value
MODEL_TOO_WEAK = "ModelTooWeak"
NOT_REPORTED = Code.LABELS_NOT_REPORTED.value
NO_FAULT = "NoCommonFault"

SUSPECT = (*(each.value for each in Cause), WIDER, NARROWER, UNEXPLAINED)
"""The verdict codes for which a hospital should be asked to review its labels."""
WARNINGS = (*SUSPECT, MODEL_POOR)
"""The verdict codes that are shown to the researcher as warnings."""
NOT_COMPARED = "No other site could be compared, so labels that differ from those of others would go unnoticed."
ONLY_A_SAMPLE = "Only a sample of the cases was checked (evaluation.labelCheckCases)."

_FROM_COMPARISON = (WIDER, NARROWER, UNEXPLAINED, MODEL_POOR)
_FROM_POOR_FIT = (*_FROM_COMPARISON, Cause.SWAPPED.value, MODEL_TOO_WEAK)
"""The codes that sound labels can get from a model that does not fit the site's scans."""
_LEARNT = 0.5
"""The least agreement with a site's labels at which a model is good enough to judge them."""
_MIN_SHORTFALL = 0.25
"""How far a site's agreement must lie below another's to count. Hospitals with sound labels differ by less."""
_MIN_SHORTFALL_OF_ONE_LABEL = 0.5
_MIN_SIZE_RATIO = 4 / 3
"""A site's masks count as wider or narrower than another's if their relative size differs by at least this factor.

A different mix of diagnoses alone was measured to give 1.25.
"""
_MAX_OVERFITTING = 0.1
"""The most by which a site's Dice on all patients may exceed that on held-out ones, if its sizes are to stand for both.

This is less than the Dice that masks lose if they are too wide by `_MIN_SIZE_RATIO`, which is 0.14.
"""
_STANDARD_ERRORS = 3.0
"""The standard errors that a difference must reach. This is strict, because many sites and labels are compared."""

_EXPORT = (
    "Ask the hospital to overlay some masks on their scans (fedward data check --html), and to check their export."
)
_LOOK = "Ask the hospital to review the likeliest label errors (labels.html)."
_EITHER = "Fedward cannot tell whether the labels are wrong or the model is poor on these scans."
_FAULTS = {
    Cause.MIRRORED: "the masks match the predictions much better when they are mirrored",
    Cause.TRANSPOSED: "the masks match the predictions much better when they are transposed or rotated by 90°",
    Cause.SHIFTED: "the masks match the predictions better when they are shifted by one slice",
    Cause.SWAPPED: "they match the predictions much better when {labels} are swapped",
    Cause.SKIPPED: "the masks have empty slices between annotated ones, which the model learns as background",
}
_QUESTIONS = {
    Cause.SWAPPED: (
        "Ask the hospital which value stands for which label. The model follows the majority of all cases, so if this "
        "hospital is right, ask the others."
    ),
    Cause.SKIPPED: 'If only some slices are annotated, add "emptySlices": "undrawn" to the dataset.json.',
}


@dataclass(frozen=True, slots=True)
class LabelJudgement:
    """The hub's conclusion about one site's labels: a code, a statement for people, and what to do about it."""

    code: str
    statement: str
    remedy: str = ""
    is_compared: bool = False
    """Whether a site in whose labels no fault was found could also be compared with other sites."""
    is_of_sample: bool = False
    """Whether the site will never check more than a sample of its cases."""

    @property
    def message(self) -> str:
        return f"{self.statement} {self.remedy}".rstrip()


NOT_JUDGED = LabelJudgement(NOT_REPORTED, "The labels were not judged, because the model is not fitted to this site.")


def judge(
    evidence: Mapping[str, Evidence],
    plan: Plan,
    earlier: Mapping[str, LabelJudgement] | None = None,
    held_out: Mapping[str, Evidence] | None = None,
) -> dict[str, LabelJudgement]:
    """Return a verdict on the labels of each site in `evidence`, by comparing the sites' agreement with the model.

    Args:
        evidence: Each site's latest check of its labels.
        plan: The job's plan.
        earlier: The verdicts so far. A site keeps its warning if the comparison cannot be repeated, because it or its
            peers missed a check.
        held_out: Each site's Dice of the final model on patients who took no part in the training. The masks of an
            external site are compared with these, because a model fits its training patients better than any others.
    """
    sound = {site: each for site, each in evidence.items() if _is_reference(each)}
    verdicts = {}
    for site, checked in evidence.items():
        own = checked
        peers = {name: each for name, each in sound.items() if name != site}
        if not plan.evaluation.label_check_cases:
            # A sample is then compared with an earlier and weaker model than all cases are.
            peers = {name: each for name, each in peers.items() if each.is_complete == own.is_complete}
        if not plan.is_external(site):
            # An external site has checked a later and better model, unless the job only evaluates.
            peers = {name: each for name, each in peers.items() if not (plan.is_external(name) and plan.rounds.count)}
        elif not own.is_of_classes:  # a classifier's agreement is that of validation patients anyway
            own = _with_scores(checked, (held_out or {}).get(site))
            peers = _held_out_peers(own, peers, held_out or {})
        before = earlier.get(site) if earlier else None
        is_out_of_step = not peers and any(name != site for name in sound)
        if is_out_of_step and own.cause is None and before and before.code in _FROM_COMPARISON:
            verdicts[site] = before
        else:
            verdicts[site] = _with_earlier_cause(_with_coverage(_verdict(own, peers, plan), checked, plan), before)
    return verdicts


def may_come_from_poor_fit(code: str) -> bool:
    """Return whether sound labels can get this verdict from a model that is not fitted to their site."""
    return code in _FROM_POOR_FIT


def after_absence(verdict: LabelJudgement, checked: Evidence, plan: Plan, *, is_fitted: bool) -> LabelJudgement:
    """Return the final verdict on a site that was absent from the final model's round, or from the end of the training.

    A fault in the masks' geometry stands in any case, because a poor model does not cause it.

    Args:
        verdict: The site's verdict so far.
        checked: The site's latest check of its labels.
        plan: The job's plan.
        is_fitted: Whether the final model has the site.
    """
    if not is_fitted and may_come_from_poor_fit(verdict.code):
        return NOT_JUDGED
    is_early = not (checked.is_complete or plan.evaluation.label_check_cases)
    if is_early and verdict.code in (UNEXPLAINED, MODEL_POOR):
        # An early model is often poor at one site, and the later check then withdraws the warning.
        why = "An early model disagreed with the labels, and the site was absent from the later check."
        return LabelJudgement(MODEL_TOO_WEAK, f"The check for label errors was inconclusive. {why}", _LOOK)
    return verdict


def not_reported(plan: Plan) -> LabelJudgement:
    """Return the hub's statement about a site that has reported no check of its labels by the end of a job."""
    why = (
        f"It needs at least {FEWEST_PATIENTS} patients with a structure (for a classifier, {FEWEST_PATIENTS} "
        "validation patients in each of two classes), and the site's policy must allow sharing the result."
    )
    remedy = "Ask the hospital to review labels.html, or its trainer's log if that page is missing."
    if is_private(plan):
        why = "With differential privacy, the result stays at the hospital."
        remedy = "Ask the hospital to review labels.html."
    if not checks_labels(plan):
        why = "With this network, the labels of volumes are not checked."
        remedy = ""
    if plan.only_tests:
        why = "An evaluation does not run this check."
    return LabelJudgement(NOT_REPORTED, f"The check for label errors has no result. {why}", remedy)


def describe_cause(evidence: Evidence, plan: Plan | None = None) -> str:
    """Return a sentence about a labelling fault that a site has found in many patients, such as two swapped labels.

    The result is empty if the site has found none. With the `plan`, labels are not blamed for initial weights whose
    outputs may be in another order.
    """
    if evidence.cause is None:
        return ""
    labels = " and ".join(evidence.swapped) if len(evidence.swapped) == 2 else "two labels"
    if plan is not None and _may_be_swapped_outputs(evidence, plan):
        return f"The model predicts {labels} the other way round, perhaps because model.initial has another order."
    return f"The labels look wrong: {_FAULTS[evidence.cause].format(labels=labels)}."


def has_learnt(evidence: Evidence) -> bool:
    """Return whether the model agrees with a site's labels well enough to serve as a reference for judging them."""
    agreement = evidence.agreement
    return agreement is not None and agreement.mean >= max(_LEARNT, 2 * agreement.error)


def _with_coverage(verdict: LabelJudgement, checked: Evidence, plan: Plan) -> LabelJudgement:
    """Return a verdict that also says if the site will never check more than a sample of its cases."""
    if checked.is_complete or not plan.evaluation.label_check_cases:
        return verdict
    return replace(verdict, statement=f"{verdict.statement} {ONLY_A_SAMPLE}", is_of_sample=True)


def _with_earlier_cause(verdict: LabelJudgement, before: LabelJudgement | None) -> LabelJudgement:
    """Return the earlier verdict if it named a cause and the new one finds only a disagreement; otherwise the new one.

    A model that has learnt from faulty labels shows their fault less clearly.
    """
    is_unexplained = verdict.code in (UNEXPLAINED, MODEL_POOR, MODEL_TOO_WEAK)
    return before if is_unexplained and before is not None and before.code in tuple(Cause) else verdict


def _with_scores(checked: Evidence, scored: Evidence | None) -> Evidence:
    """Return a site's check of its masks, with the Dice that the report shows for it if there is one."""
    if scored is None or scored.agreement is None or checked.agreement is None:
        return checked
    by_label = {label: each for label, each in scored.by_label.items() if label in checked.by_label}
    return replace(checked, agreement=scored.agreement, by_label=by_label)


def _held_out_peers(
    external: Evidence, peers: Mapping[str, Evidence], held_out: Mapping[str, Evidence]
) -> dict[str, Evidence]:
    """Return the evidence with which an external site's masks can be compared, by site.

    A peer's sizes include its training patients, so they count only if the model fits those hardly better than others.
    """
    # The external site has checked a later model, so its masks must also differ from that model's predictions.
    differing = {label for label, each in external.sizes.items() if abs(each.mean) >= math.log(_MIN_SIZE_RATIO)}
    found = {}
    for name, checked in peers.items():
        scored = held_out.get(name)
        if scored is None or scored.agreement is None or checked.agreement is None or not has_learnt(scored):
            continue
        generalises = checked.agreement.mean - scored.agreement.mean <= _MAX_OVERFITTING
        sizes = {label: each for label, each in checked.sizes.items() if generalises and label in differing}
        found[name] = replace(_with_scores(checked, scored), sizes=sizes)
    return found


def _is_reference(evidence: Evidence) -> bool:
    return evidence.cause is None and has_learnt(evidence)


def _may_be_swapped_outputs(evidence: Evidence, plan: Plan) -> bool:
    """Return whether two labels look swapped to a model whose initial weights have outputs of an unknown order."""
    is_unknown = has_unnamed_classes(plan) if evidence.is_of_classes else has_unnamed_regions(plan)
    return is_unknown and evidence.cause is Cause.SWAPPED


def _confirms_order(peer: Evidence, swapped: Sequence[str]) -> bool:
    """Return whether the model finds both labels at a site, so that its outputs are in the job's order."""
    if peer.is_of_classes:
        return True
    return bool(swapped) and all(label in peer.by_label and _is_found(peer.by_label[label]) for label in swapped)


def _verdict(own: Evidence, peers: Mapping[str, Evidence], plan: Plan) -> LabelJudgement:
    is_order_confirmed = any(_confirms_order(peer, own.swapped) for peer in peers.values())
    if _may_be_swapped_outputs(own, plan) and not is_order_confirmed:
        field = "training.initialTargets" if own.is_of_classes else "training.initialOutputs"
        return LabelJudgement(MODEL_TOO_WEAK, describe_cause(own, plan), f"Name its outputs in {field}, and run again.")
    if own.cause is Cause.SWAPPED and not (peers or own.is_of_classes or plan.model.initial):
        # A model that fits no site may itself confuse two labels, as it does early in its training.
        doubt = "Either the model confuses them or they are swapped; Fedward cannot tell which."
        return LabelJudgement(
            MODEL_TOO_WEAK, f"Two labels match the predictions better when they are swapped. {doubt}", _LOOK
        )
    if own.cause is not None:
        return LabelJudgement(own.cause.value, describe_cause(own), _QUESTIONS.get(own.cause, _EXPORT))
    if own.agreement is None:
        return not_reported(plan)
    if has_learnt(own) and (verdict := _other_size(own, peers)):
        return verdict
    shown = _show(own.agreement.mean, own)
    pairs = [pair for peer in peers.values() if (pair := _on_shared_labels(own, peer))]
    if _is_most([_exceeds(there, here, _MIN_SHORTFALL) for here, there in pairs]):
        usual = median(there.mean for _, there in pairs)
        compared = f"{_show(median(here.mean for here, _ in pairs), own)}, against {_show(usual, own)} at other sites"
        if own.confident_agreement and own.confident_agreement.mean >= usual:
            cause = "where it is confident it agrees with the labels, so the scans are the likelier cause"
            question = "Ask the hospital how its scanners and patients differ, and to look at labels.html."
            return LabelJudgement(MODEL_POOR, f"The model is poor here ({compared}): {cause}.", question)
        return LabelJudgement(UNEXPLAINED, f"Ground truth and predictions disagree ({compared}). {_EITHER}", _LOOK)
    if verdict := _poor_label(own, peers):
        return verdict
    if not has_learnt(own):
        doubt = "Either the model is too weak, or many labels are wrong; Fedward cannot tell which."
        return LabelJudgement(MODEL_TOO_WEAK, f"The check for label errors was inconclusive ({shown}). {doubt}", _LOOK)
    limit = "Individual labels may still be wrong." if pairs else NOT_COMPARED
    return LabelJudgement(NO_FAULT, f"No systematic label error was found ({shown}). {limit}", is_compared=bool(pairs))


def _on_shared_labels(own: Evidence, peer: Evidence) -> tuple[Estimate, Estimate] | None:
    """Return both sites' agreement with the model, averaged over the labels on which they can be compared.

    These are the labels that both have, and on which the model's Dice at `peer` is above 0.5. Without any, return None.
    """
    if own.agreement is None or peer.agreement is None:
        return None
    shared = sorted(label for label, there in peer.by_label.items() if label in own.by_label and _is_found(there))
    if len(shared) == len(own.by_label) == len(peer.by_label):
        return own.agreement, peer.agreement
    return (_mean_of(own, shared), _mean_of(peer, shared)) if shared else None


def _is_found(label: Estimate) -> bool:
    """Return whether the model's Dice for a label is above 0.5, which is good enough to judge that label's masks by.

    Exactly 0.5 does not count, because sites report the Dice with one decimal and it may have been rounded up.
    """
    return label.mean > _LEARNT


def _mean_of(evidence: Evidence, labels: Sequence[str]) -> Estimate:
    """Return a site's Dice between its masks and the model's predictions, averaged over `labels`.

    The labels' standard errors are averaged too, and do not shrink, because they come from the same patients.
    """
    estimates = [evidence.by_label[label] for label in labels]
    return Estimate(fmean(each.mean for each in estimates), fmean(each.error for each in estimates))


def _poor_label(own: Evidence, peers: Mapping[str, Evidence]) -> LabelJudgement | None:
    """Return a warning if a site's Dice for one label is far lower than at most other sites, and otherwise None.

    `own` holds the site's figures, and `peers` those of the others. A mean over many labels would hide such a label.
    """
    for label, here in sorted(own.by_label.items(), key=lambda item: item[1].mean):
        others = [each.by_label[label] for each in peers.values() if label in each.by_label]
        if _is_most([_is_found(other) and _exceeds(other, here, _MIN_SHORTFALL_OF_ONE_LABEL) for other in others]):
            compared = f"Dice {here.mean:.1f}, against {median(each.mean for each in others):.1f} at other sites"
            question = "Ask the hospital whether it annotates this structure, and to look at labels.html."
            return LabelJudgement(
                UNEXPLAINED, f"Ground truth and predictions disagree on {label} ({compared}). {_EITHER}", question
            )
    return None


def _other_size(own: Evidence, peers: Mapping[str, Evidence]) -> LabelJudgement | None:
    """Return a verdict if a site's masks of some label are clearly larger or smaller than at most other sites.

    Each site's mask size is taken relative to the size that the model predicts there.
    """
    found = []
    for label in own.sizes:
        others = {site: each.sizes[label] for site, each in peers.items() if label in each.sizes}
        if _stands_out(own.sizes[label], list(others.values())):
            difference = own.sizes[label].mean - median(each.mean for each in others.values())
            found.append((abs(difference), difference, label, list(others)))
    if not found:
        return None
    _, difference, name, sites = max(found)
    code, how = (WIDER, "wider") if difference > 0 else (NARROWER, "narrower")
    where = sites[0] if len(sites) == 1 else "the other sites"
    return LabelJudgement(
        code,
        f"The masks look {how} than at {where}: relative to the predicted masks, those of {name} are "
        f"{math.exp(difference):.1f} times as large. Fedward cannot tell who is right, and different scans can "
        "have the same effect.",
        "Ask the hospitals how they define the structure's boundary.",
    )


def _stands_out(own: Estimate, others: Sequence[Estimate]) -> bool:
    """Return whether a site draws a label clearly larger or smaller than most other sites do.

    Each estimate is the logarithm of a site's drawn size divided by the size that the model predicts. If the sites form
    two equal groups, only those in the group that differs more from the model stand out.
    """
    least = math.log(_MIN_SIZE_RATIO)
    is_wider = _is_most([_exceeds(own, other, least) for other in others])
    is_narrower = _is_most([_exceeds(other, own, least) for other in others])
    is_further = abs(own.mean) >= abs(median(each.mean for each in others)) if others else False
    is_alone = len(others) > 1 and all(abs(own.mean - each.mean) >= least for each in others)
    return (is_wider or is_narrower) and (is_alone or is_further)


def _exceeds(higher: Estimate, lower: Estimate, least: float) -> bool:
    return higher.mean - lower.mean >= max(least, _STANDARD_ERRORS * math.hypot(higher.error, lower.error))


def _is_most(answers: Sequence[bool]) -> bool:
    return 2 * sum(answers) > len(answers)


def _show(agreement: float, evidence: Evidence) -> str:
    return f"AUC {(agreement + 1) / 2:.2f}" if evidence.is_of_classes else f"Dice {agreement:.2f}"
