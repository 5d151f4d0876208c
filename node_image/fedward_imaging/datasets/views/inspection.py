"""Count a dataset's cases and problems for the site's operator. The result may reach the hub, and names no file."""

from __future__ import annotations

import logging
import warnings
from pathlib import Path

from fedward_imaging.datasets.declarations.damage import read_declared_files
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.inspection import Inspection, Obstacle, Problem
from fedward_protocol.reasons import RefusedError


def inspect(root: Path, layout: str = "auto") -> Inspection:
    """Check every case as training does, with all channels. For the layout `files`, only count the files."""
    # nibabel and numpy name files in what they log.
    logging.disable(logging.CRITICAL)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return count_files(root) if layout == "files" else _count_cases(root, layout)
    except RefusedError as refused:
        is_obstacle = refused.reason.value in tuple(Obstacle)
        return Inspection(obstacle=Obstacle(refused.reason.value) if is_obstacle else Obstacle.DATASET_FORMAT_UNKNOWN)
    except Exception:  # noqa: BLE001 - its text may name a file
        return Inspection(obstacle=Obstacle.DATASET_UNREADABLE)
    finally:
        logging.disable(logging.NOTSET)


def count_files(root: Path) -> Inspection:
    """Count each file of a folder as a usable case. Refuse a damaged declaration, as the trainer of a program does."""
    snapshot = Snapshot.take(root)
    read_declared_files(snapshot)
    return _without_reading(len(snapshot.files), snapshot.unopened)


def _count_cases(root: Path, layout: str) -> Inspection:
    dataset = open_dataset(root, Selection.for_check(layout=layout))
    if all(each.exclusion for each in dataset.declared()):
        return _without_reading(0, dataset.table.snapshot.unopened)
    return dataset.check(case_reader(dataset.channels)).counts()


def _without_reading(cases: int, unopened: int) -> Inspection:
    return Inspection(cases=cases, complete=cases, problems={Problem.FOLDER_UNREADABLE: unopened} if unopened else {})
