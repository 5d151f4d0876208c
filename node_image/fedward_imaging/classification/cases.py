"""Load a site's cases: as features for a linear head, or as pictures for fine-tuning."""

from __future__ import annotations

import itertools
import logging
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeAlias

import numpy as np
import torch
from numpy.typing import NDArray

import fedward
from fedward_imaging.classification.feature_store import FeatureStore
from fedward_imaging.classification.logistic import UNKNOWN, Classes
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.datasets.cases import Case, T
from fedward_imaging.datasets.dataset import Split
from fedward_imaging.datasets.discovery.layouts import wanted_channels
from fedward_imaging.datasets.examples import Example, load_examples
from fedward_imaging.datasets.voxels.scans import Scan, read_images
from fedward_imaging.training.cache import Cache
from fedward_protocol.plan import Plan

Features: TypeAlias = NDArray[np.float32]
Pictures: TypeAlias = Callable[[], torch.Tensor]
"""Returns a case's pictures, from the cache or from its files."""

_log = logging.getLogger(__name__)


def load_features(
    job: fedward.Job, plan: Plan, threads: int, compute: Callable[[torch.Tensor], Features], store: FeatureStore
) -> Split[Example[Features]]:
    """Read each case once, and keep only its features.

    Raises:
        RefusedError: a data set cannot be used.
    """
    lock = threading.Lock()  # the backbone uses all cores by itself

    def keep(_: Case, scan: Scan) -> Features:
        pictures = pictures_of_scan(scan, plan)
        with lock:
            return store.features(pictures, compute)

    split = _load(job.folders, plan, keep, threads, is_external=plan.is_external(job.site))
    store.drop_unused()
    return split


def load_pictures(job: fedward.Job, plan: Plan, threads: int) -> Split[Example[Pictures]]:
    """Read each case, and cache its pictures while there is room.

    Raises:
        RefusedError: a data set cannot be used.
    """
    cache = Cache(job.state)
    numbers = itertools.count(1)
    uncached: list[Case] = []

    def keep(case: Case, scan: Scan) -> Pictures:
        pictures = pictures_of_scan(scan, plan)
        number = next(numbers)
        if int(number * plan.training.cache_rate) > int((number - 1) * plan.training.cache_rate):
            if read := cache.keep({"pictures": pictures.numpy()}):
                return lambda: torch.from_numpy(read()["pictures"])
            uncached.append(case)
        return lambda: pictures_of_scan(read_images(case, wanted_channels(plan.data)), plan)

    split = _load(job.folders, plan, keep, threads, is_external=plan.is_external(job.site))
    if uncached:
        _log.warning("the cache has no room for %d cases, which slows training; free disk space", len(uncached))
    return split


def classes_in(examples: Sequence[Example[Any]]) -> Classes:
    """Return the classes of some cases as an array."""
    return np.array([[UNKNOWN if each is None else each for each in example.classes] for example in examples], np.int64)


def _load(
    folders: Sequence[Path], plan: Plan, keep: Callable[[Case, Scan], T], threads: int, *, is_external: bool
) -> Split[Example[T]]:
    """Divide each folder by itself. Only a baseline has several, whose names then need a prefix."""
    targets = plan.data.wanted_classes or {}
    splits = [
        load_examples(each, plan.data, targets, plan.seed, keep, threads, is_external=is_external) for each in folders
    ]
    if len(splits) == 1:
        return splits[0]
    return Split(
        training=_joined([split.training for split in splits]),
        validation=_joined([split.validation for split in splits]),
        test=_joined([split.test for split in splits]),
        skipped=sum(split.skipped for split in splits),
    )


def _joined(folders: Sequence[Sequence[Example[T]]]) -> list[Example[T]]:
    return [
        replace(each, case=replace(each.case, name=f"{number}/{each.case.name}"), patient=f"{number}/{each.patient}")
        for number, examples in enumerate(folders)
        for each in examples
    ]
