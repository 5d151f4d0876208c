"""The file that makes a folder a pool: a dataset that consists of cases of other datasets on the same machine.

A pool holds no scan, label or patient's name. Its sites keep their own layouts, declarations and opt-outs.
"""

from __future__ import annotations

import hashlib
import os
from pathlib import Path
from typing import Annotated, Literal

from pydantic import Field, ValidationError

from fedward_protocol.plan.base import Frozen, Name
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

POOL_FILE = "fedward-pool.json"


class PooledPatient(Frozen):
    """The cases of one patient that have one split, each as the `case_key` of its name."""

    split: Literal[Split.TRAINING, Split.VALIDATION, Split.TEST]
    cases: tuple[str, ...]


class PooledSite(Frozen):
    """The folder of a site's dataset, and those of its patients who are in the pool."""

    folder: Path
    patients: tuple[PooledPatient, ...]


class Pool(Frozen):
    """The content of a pool's file.

    The split is stored, because drawing it again would need all scans of a site, also those that the pool leaves out.
    """

    sites: Annotated[dict[Name, PooledSite], Field(min_length=1)]

    @property
    def splits(self) -> set[Split]:
        """The splits that the pool has cases of."""
        return {patient.split for site in self.sites.values() for patient in site.patients}


def case_key(case: str) -> str:
    """Return the hash under which a pool lists a case, whose name may be a patient's."""
    return hashlib.sha256(case.encode(errors="surrogatepass")).hexdigest()[:32]


def pooled_name(site: str, name: str) -> str:
    """Return the name that a site's case or patient has in a pool, such as north/case_7."""
    return f"{site}/{name}"


def unpooled_name(pooled: str) -> tuple[str, str]:
    """Return the site and the own name of a pool's case or patient."""
    site, _, name = pooled.partition("/")
    return site, name


def is_pool(root: Path) -> bool:
    """Return whether a folder is a pool."""
    return os.path.lexists(root / POOL_FILE)


def read_pool(root: Path) -> Pool:
    """Read the file of a pool. A relative folder in it starts at `root`.

    Raises:
        RefusedError: MALFORMED if the file cannot be read.
    """
    try:
        pool = Pool.model_validate_json((root / POOL_FILE).read_bytes())
    except (OSError, ValidationError):
        remedy = "delete the pool's folder, and repeat the command that wrote it"
        raise RefusedError(Reason.MALFORMED, f"{POOL_FILE} is damaged or of a newer release", remedy) from None
    sites = {name: site.model_copy(update={"folder": root / site.folder}) for name, site in pool.sites.items()}
    return Pool(sites=sites)


def pooled_folders(root: Path) -> dict[str, Path]:
    """Return the folder of each site of a pool; none if `root` is another dataset.

    Raises:
        RefusedError: as `read_pool`.
    """
    return {name: site.folder for name, site in read_pool(root).sites.items()} if is_pool(root) else {}


def refuse_pool(root: Path) -> None:
    """Refuse a hospital's dataset that is a pool, because its policy grants one folder and no other.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN.
    """
    if is_pool(root):
        cause = f"the dataset has a {POOL_FILE}, which names other folders and serves only local runs"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, "name a folder with scans in the policy")
