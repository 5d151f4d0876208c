"""The cohorts of a local run: their key, their use by baselines and examples, and notes on changed data."""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.records import Problem
from fedward_protocol.datasets.cohort import KEY_FILE, KEY_NBYTES
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.files import replacing
from fedward_protocol.plan import Plan

DATA_CHANGED = "DataChanged"


def key_file(folder: Folder) -> Path:
    """Return the file of the key, which is beside the job tokens."""
    return folder.job_token("any").with_name(KEY_FILE)


def ensure_key(folder: Folder) -> None:
    """Create the key at a run's first start. Unlike its certificates, it is never replaced."""
    if not key_file(folder).exists():
        with replacing(key_file(folder), mode=0o600) as file:
            file.write(secrets.token_bytes(KEY_NBYTES))


def cohort_variables(folder: Folder) -> dict[str, str]:
    """Return the environment in which a process uses the same cases and split as the run's trainers."""
    sites = folder.read_plan().training_sites
    return {VARIABLE: os.pathsep.join(str(CohortFolder.of_trainer(folder.trainer(site)).path) for site in sites)}


def cohort_notes(folder: Folder, plan: Plan) -> Iterator[Problem]:
    """Yield how each site's data have changed since the run began."""
    for site in plan.sites:
        for note in CohortFolder.of_trainer(folder.trainer(site)).read_fixed().notes():
            yield Problem(reason=DATA_CHANGED, detail=note, site=site)
