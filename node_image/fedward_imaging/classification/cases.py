"""Load a site's cases: as features for a linear head, or as 2D images for fine-tuning."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, TypeAlias, TypeVar

import numpy as np
import torch
from numpy.typing import NDArray

import fedward
from fedward_autoconfig.footprint import classification_footprint, halves_features
from fedward_imaging.classification.feature_store import FeatureStore, SharedFeatures
from fedward_imaging.classification.logistic import UNKNOWN, Classes
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.datasets import CaseTable, Checked, Selection, wanted_channels
from fedward_imaging.datasets.checking import Scan, check_each
from fedward_imaging.datasets.job_cases import JobCases
from fedward_imaging.datasets.opening import CheckedDataset, Dataset, open_dataset
from fedward_imaging.datasets.views import Example, examples_of_job
from fedward_imaging.training.case_files import Arrays
from fedward_imaging.training.prepared_cases import CaseReader, PreparedCases, preparing_bytes
from fedward_imaging.training.threads import one_torch_thread, thread_with_all_cores
from fedward_protocol.classifier import head_inputs
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

T = TypeVar("T")

Features: TypeAlias = NDArray[np.float32]
Pictures: TypeAlias = Callable[[], torch.Tensor]
"""Returns a case's 2D images, from the cache or from its files."""


def load_features(
    job: fedward.Job,
    plan: Plan,
    threads: int,
    compute: Callable[[torch.Tensor], Features],
    store: FeatureStore | SharedFeatures,
) -> JobCases[Example[Features]]:
    """Read each case that the store lacks, and keep only its features, which a large site holds in half precision.

    Raises:
        RefusedError: a dataset cannot be used.
    """
    channels = wanted_channels(plan.data)
    is_private = plan.has_patient_privacy

    def keep(scan: Scan) -> Features:
        return backbone.submit(compute, pictures_of_scan(scan, plan)).result()

    def check(table: CaseTable) -> list[Checked[Features]]:
        needs = preparing_bytes(table, plan, classification_footprint)
        is_halved = halves_features(len(table.cases), head_inputs(plan), is_private=is_private)

        def check_one(position: int) -> Checked[Features]:
            return store.check(table, table.cases[position], channels, keep, is_halved)

        return check_each(table, check_one, needs, threads)

    with thread_with_all_cores() as backbone, one_torch_thread():
        split = _load(job, plan, lambda dataset: dataset.check(check))
    store.drop_unused()
    return split


def load_pictures(job: fedward.Job, plan: Plan, threads: int) -> JobCases[Example[Pictures]]:
    """Read each case, and cache its 2D images while there is room.

    Raises:
        RefusedError: a dataset cannot be used.
    """

    def prepare(_: CaseTable, scan: Scan) -> Arrays:
        return {"pictures": pictures_of_scan(scan, plan).numpy()}

    def wrap(reader: CaseReader, _: Arrays) -> Pictures:
        return lambda: torch.from_numpy(reader.read()["pictures"])

    prepared = PreparedCases(plan, job.state, classification_footprint, prepare, wrap, len(job.folders))
    split = _load(job, plan, partial(prepared.load, threads=threads))
    prepared.warn_of_uncached()
    return split


def classes_in(examples: Sequence[Example[Any]]) -> Classes:
    """Return the examples' class indices as an array (cases, targets), with `UNKNOWN` for a missing class."""
    return np.array([[UNKNOWN if each is None else each for each in example.classes] for example in examples], np.int64)


def _load(job: fedward.Job, plan: Plan, check: Callable[[Dataset], CheckedDataset[T]]) -> JobCases[Example[T]]:
    """Load and split the cases of each dataset folder separately, and join the results.

    Only a baseline, which trains on the pooled data of all sites, has several folders. Its case names get a prefix.
    """
    selection = Selection.for_job(plan, is_external=plan.is_external(job.site), min_cases=job.min_cases)
    splits = []
    for root in job.folders:
        dataset = open_dataset(root, selection)
        # No noise would cover a refusal that the patients' classes decide.
        if job.site in (plan.data.check_labels_at or ()) and not plan.has_patient_privacy:
            _check_unlisted_classes(dataset, plan, job.min_cases)
        splits.append(examples_of_job(check(dataset)))
    if len(splits) == 1:
        return splits[0]
    return JobCases(
        training=_joined([split.training for split in splits]),
        validation=_joined([split.validation for split in splits]),
        test=_joined([split.test for split in splits]),
        skipped=sum(split.skipped for split in splits),
        unclassified={name: _joined([split.unclassified[name] for split in splits]) for name in splits[0].unclassified},
    )


def _check_unlisted_classes(dataset: Dataset, plan: Plan, min_cases: int) -> None:
    """Refuse to leave out many patients unnoticed, whose class the job may list under another name.

    The hub receives the refusal's code, so it must not depend on a class that has fewer than `min_cases` patients.

    Raises:
        RefusedError: LABEL_CONVENTION if at least that many patients have a class that the job does not list.
    """
    cases = [case for case in dataset.declared() if case.exclusion is None]
    for target in plan.data.wanted_classes or ():
        unlisted = {case.patient for case in cases if case.has_other_class and target not in case.classes}
        if len(unlisted) >= max(min_cases, 1):
            cause = f'{len(unlisted)} patients have a class of "{target}" that the job does not list'
            remedy = (
                'if the job has another name for it, rename it, or map it with "cellValues" in dataset.json; '
                "otherwise ask for a job that lists that class too, or that sets data.checkLabelsAt to []"
            )
            raise RefusedError(Reason.LABEL_CONVENTION, cause, remedy)


def _joined(folders: Sequence[Sequence[Example[T]]]) -> list[Example[T]]:
    return [
        replace(each, case=replace(each.case, name=f"{number}/{each.case.name}"), patient=f"{number}/{each.patient}")
        for number, examples in enumerate(folders)
        for each in examples
    ]
