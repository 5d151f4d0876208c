"""The settings with which a job or `data check` opens a dataset, such as its channels, targets and split.

What the hospital declares about the dataset is not here, but in the dataset's own files.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.names import ct_channels, wanted_channels
from fedward_imaging.datasets.splits.patients import group_cases
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.plan import Data, Plan
from fedward_protocol.tasks import BuiltInTask, task_of_job


@dataclass(frozen=True, slots=True)
class Selection:
    """The settings with which a job or `data check` opens a dataset.

    Attributes:
        data: The `data` section of a plan. It gives the format, the pattern of patients and the sizes of the splits.
        seed: The seed of the split, unless `data` has its own.
        task: The task whose labels are read. Without one, the targets decide, or else the content of the folder.
        targets: The columns to predict, each with its classes as far as they are listed.
        channels: The channels to read, or None for all that the dataset has.
        may_lack_channels: A case with masks is usable although it lacks a channel.
        is_external: Every usable case is a test case.
        counts_other_classes: A case whose class the job does not list is in the cohort and in the numbers of cases.
            The job chooses the classes and the split, so a number without such cases would show a diagnosis.
        counts_empty_targets: The same holds for a row whose target is empty. A private job needs this, because a
            column such as a tumour's grade is filled for one diagnosis only.
        searches_near_copies: False for a caller that only compares the cases with a cohort.
        joins_near_copies: Scans and classes may decide who is drawn together. In a private job only names may: one
            patient's scan would decide whether others train or are scored, and the noise covers only that patient's
            own contribution.
        min_cases: The `minCases` of the hospital's policy, to which `data.fitSplit` fits the drawn groups.
        is_program: A researcher's program trains, whose groups are fitted by their sizes alone.
        ct_channels: The channels that the job clips to a window of Hounsfield units, whatever their names.
        refuses_misreadings: False if a refusal would prevent nothing, because the job has begun, or because a program
            reads the files by itself.
        assumed: Fields to read as if dataset.json had them, only to show the cases of a dataset that is refused.
    """

    data: Data = field(default_factory=lambda: Data(dataset="checked"))
    seed: int = 0
    task: BuiltInTask | None = None
    targets: Wanted | None = None
    channels: tuple[str, ...] | None = None
    may_lack_channels: bool = False
    is_external: bool = False
    counts_other_classes: bool = False
    counts_empty_targets: bool = False
    joins_near_copies: bool = True
    searches_near_copies: bool = True
    min_cases: int = 0
    is_program: bool = False
    ct_channels: tuple[str, ...] = ()
    refuses_misreadings: bool = True
    assumed: Mapping[str, Any] = field(default_factory=dict)

    @property
    def fits_split_to_classes(self) -> bool:
        """Whether a drawn group trains if its classes are too small for `min_cases`."""
        if not self.joins_near_copies:
            # In a private job, one patient's class must not decide whether others train.
            return False
        return self.data.fits_split and bool(self.targets) and self.min_cases > 1 and not self.is_program

    @classmethod
    def for_job(cls, plan: Plan, *, is_external: bool = False, min_cases: int = 0) -> Selection:
        """Return the settings with which a site opens its dataset for the job with this plan.

        Raises:
            RefusedError: MODALITY_MISSING if the plan names a channel twice.
        """
        return cls(
            data=plan.data,
            seed=plan.split_seed,
            task=plan.model.built_in_task,
            targets=plan.data.wanted_classes,
            channels=wanted_channels(plan.data),
            may_lack_channels=bool(plan.training.channel_dropout),
            is_external=is_external,
            counts_other_classes=True,
            counts_empty_targets=plan.has_patient_privacy,
            joins_near_copies=not plan.has_patient_privacy,
            min_cases=min_cases,
            is_program=not plan.model.is_built_in,
            ct_channels=ct_channels(plan),
        )

    @classmethod
    def for_program(cls, plan: Plan, *, is_external: bool = False, min_cases: int = 0) -> Selection:
        """Return the settings of `for_job` for a researcher's program that calls `federation.cases()`."""
        return replace(
            cls.for_job(plan, is_external=is_external, min_cases=min_cases),
            data=plan.data.with_known_format(),
            task=task_of_job(None, has_targets=bool(plan.data.targets)),
        )

    @classmethod
    def for_check(cls, data: Data | None = None, *, layout: str = "auto", targets: Wanted | None = None) -> Selection:
        """Return the settings with which to check a dataset without a job: all channels, and every usable case.

        `layout` replaces `data.format` if that is "auto".
        """
        data = data or cls().data
        if data.format == "auto":
            data = data.model_copy(update={"format": layout})
        return cls(data, targets=targets, may_lack_channels=True)


def check_patient_pattern(data: Data) -> None:
    """Refuse a `data.patientPattern` that is no regular expression, before any site opens its dataset."""
    group_cases([Case("", {}, None)], data.patient_pattern)
