"""Repeat the trainings of a comparison for each fold of a cross-validation."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from fedward_cli.errors import InputError
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.loading import changed_job
from fedward_cli.jobs.overrides import Override
from fedward_cli.local.compare.trainings import Design, Training
from fedward_cli.local.compare.variants import Variant
from fedward_cli.local.request import Request
from fedward_protocol.plan.data import MOST_FOLDS


def with_first_fold(request: Request, count: int) -> Request:
    """Return the request for the first of `count` folds, which replaces the test of a job file.

    Raises:
        InputError: The number is out of range, or the request asks for another test too.
    """
    if not 2 <= count <= MOST_FOLDS:
        raise InputError(f"--folds is the number of folds, and must be from 2 to {MOST_FOLDS}")
    if request.test_fraction is not None:
        raise InputError("--folds tests every patient in turn; leave out --test-fraction")
    overrides = [*request.overrides, Override("data.testFraction", None, "--folds"), _fold(1, count)]
    return replace(request, overrides=overrides, omits_optional_test=True)


def jobs_of_folds(job: JobFile, count: int) -> dict[int, JobFile]:
    """Return the job of each fold by its number."""
    return {number: changed_job(job, [_fold(number, count)], {}) for number in range(1, count + 1)}


def _fold(number: int, count: int) -> Override:
    return Override("data.fold", {"number": number, "count": count}, "--folds")


class FoldedDesign:
    """The designs of all folds by their numbers, which are used like a single `Design`.

    Each fold is planned from its own training patients.
    """

    def __init__(self, designs: Mapping[int, Design]) -> None:
        self._designs = designs

    def trainings(self, variants: Sequence[Variant], seeds: int) -> list[Training]:
        """Return all trainings. The folds of a variant follow each other, because only together they give a score."""
        by_fold = [design.trainings(variants, seeds) for design in self._designs.values()]
        return [training for folds in zip(*by_fold, strict=True) for training in folds]

    def check(self, variant: Variant) -> None:
        self._designs[1].check(variant)

    def rounds_of(self, variant: Variant) -> int | None:
        return self._designs[1].rounds_of(variant)

    def job_to_run(self, training: Training, say: Callable[[str], None]) -> JobFile:
        return self._designs[training.fold or 1].job_to_run(training, say)
