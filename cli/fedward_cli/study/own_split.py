"""The part of a review that says how many of the hospital's patients train, validate and test."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_autoconfig.small_sites import SiteSize
from fedward_cli.privacy.account import allowance_of
from fedward_cli.study.subject import Subject
from fedward_operator.hub.withheld_scores import Outlook
from fedward_protocol.datasets.split_sizes import SplitSizes, split_sizes
from fedward_protocol.splits import HELD_OUT_SPLITS, Split


def describe_split(subject: Subject) -> str | None:
    """Return the numbers of patients in each split, and which scores stay; None if the numbers are not known."""
    size = _own_size(subject)
    if size is None or subject.plan.is_external(subject.site):
        return None
    sums_test = allowance_of(subject.plan, subject.site, subject.policy).sums_test(subject.plan)
    outlook = Outlook(subject.plan.model_copy(update={"sums_tests": sums_test}), {subject.site: size})
    sizes = outlook.sizes(subject.site)
    training = "for training" if subject.plan.rounds.count else "unused"
    sentences = [
        f"of {sizes.patients} patients, {sizes.training} {training}, {sizes.validation} for validation and "
        f"{sizes.test} for the test"
    ]
    is_fixed = _fixed_split(subject) is not None
    for split in HELD_OUT_SPLITS:
        answer = outlook.answer(subject.site, split)
        if answer.is_negative:
            sentences.append(f"With these numbers, your hospital sends no {split} scores ({answer.cause})")
    if subject.plan.data.has_classes and size.min_cases > 1 and subject.plan.evaluation.noise is None:
        scores = "Your own overall scores" if sums_test else "Overall scores"
        sentences.append(f"{scores} need {size.min_cases} patients of each class in a group")
        if subject.plan.data.fits_split and not is_fixed:
            group = "validation group" if subject.plan.data.small_test else "group"
            sentences.append(f"A {group} without them may be used for training instead")
    if size.counted is None:
        sentences.append("If your dataset defines its own split, that applies instead")
    if not is_fixed:
        sentences.append(
            "This is a forecast: a job that continues a model or study keeps the earlier split, and excluded cases "
            "and near-duplicates can change the numbers"
        )
    return ". ".join(sentences)


def warn_of_size(subject: Subject) -> Iterator[str]:
    """Yield a warning if the hospital has too few patients to take part under its own `minCases`."""
    size = _own_size(subject)
    if size is None:
        return
    outlook = Outlook(subject.plan, {subject.site: size})
    is_external = subject.plan.is_external(subject.site)
    answer = outlook.answer(subject.site, Split.TEST if is_external else Split.TRAINING)
    if answer.is_negative:
        proviso = "" if size.counted or is_external else ", unless your dataset has its own split"
        yield (
            f"Your hospital cannot take part ({answer.cause}), because your minimum group size (minCases) is "
            f"{size.min_cases}{proviso}. Tell the researcher before anybody approves the job."
        )


def _fixed_split(subject: Subject) -> SplitSizes | None:
    """Return the sizes of the job's real split, if the job has begun or its data are on this machine."""
    for cohort in subject.earlier_cohorts or ():
        if cohort.uid == subject.plan.job.uid:
            return SplitSizes(cohort.training, cohort.validation, cohort.test)
    return subject.split


def _own_size(subject: Subject) -> SiteSize | None:
    if subject.plan.model.runs_foreign_code(subject.image):
        return None  # such code can split as it likes
    if subject.policy is None or subject.inspected is None or not subject.inspected.patients:
        return None
    min_cases = subject.policy.privacy.min_cases
    patients = subject.inspected.patients
    if subject.plan.is_external(subject.site):
        return SiteSize(patients, min_cases)
    counted = _fixed_split(subject)
    if counted is None and subject.inspected.declared_split:
        counted = split_sizes(patients, subject.plan.data, min_cases, subject.inspected.declared_split)
    return SiteSize(counted.patients if counted else patients, min_cases, counted=counted)
