"""Find the records of checked cases that may hold a patient's thumbnail, and delete them.

A record has no names, so it is deleted whole. The next check of its dataset reads every case again.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from fedward_cli.cluster.kubectl import kubectl, listed, within
from fedward_cli.data.copies import sources_of
from fedward_cli.errors import InputError
from fedward_imaging.datasets import delete_abandoned, record_folder
from fedward_operator import naming

_OF_INSPECTIONS = f"{naming.LABEL_COMPONENT}=inspection"


def local_records(data: Collection[Path]) -> list[Path]:
    """Return the folders of this user's records of some datasets, and of those from which they were copied."""
    delete_abandoned()
    roots = set(data)
    with suppress(InputError):  # a damaged mark of a copy must not stop an erasure
        roots |= sources_of(data)
    return sorted({folder for folder in map(record_folder, roots) if folder and os.access(folder, os.F_OK)})


def datasets_with_record(namespace: str | None) -> set[str]:
    """Return the names of a hospital's datasets whose inspection keeps its record on a claim."""
    claims = listed(kubectl, "persistentvolumeclaims", "-l", _OF_INSPECTIONS, *within(namespace))
    return {each["metadata"]["labels"][naming.LABEL_DATASET] for each in claims}


def delete_record(dataset: str, namespace: str | None) -> None:
    """Delete a dataset's claim, and any inspection that has mounted it, and wait until they are gone."""
    selector = f"{_OF_INSPECTIONS},{naming.LABEL_DATASET}={dataset}"
    kubectl(["delete", "persistentvolumeclaims,jobs.batch", "-l", selector, "--timeout=180s", *within(namespace)])
