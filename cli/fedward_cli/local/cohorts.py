"""Use the cohorts of a local run. A cohort is a site's record of the patients that a job uses, and of their splits.

This module creates the key of the patients' pseudonyms, gives the examples the same split as the training,
and warns if the data have changed.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator

from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of, key_file
from fedward_cli.folders.trained_model import initial_weights_of, runs_behind
from fedward_cli.records import Problem
from fedward_protocol.datasets.cohort import KEY_NBYTES
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.files import replacing
from fedward_protocol.plan import Plan

SCORED_AFTER_TRAINING = "ScoredAfterTraining"


def ensure_key(folder: Folder) -> None:
    """Create the secret key of the patients' pseudonyms at a run's first start. The key is never replaced.

    A run that starts from another run's model takes that run's key, so that a patient has the same pseudonym in both.
    """
    if key_file(folder).exists():
        return
    earlier = [key_file(run) for run in earlier_runs(folder) if os.access(key_file(run), os.R_OK)]
    key = earlier[0].read_bytes() if earlier else b""
    with replacing(key_file(folder), mode=0o600) as file:
        file.write(key if len(key) == KEY_NBYTES else secrets.token_bytes(KEY_NBYTES))


def cohort_variables(folder: Folder) -> dict[str, str]:
    """Return the environment variable that makes a process use the same cases and splits as the run's trainers."""
    sites = folder.read_plan().quorum_sites
    return {VARIABLE: os.pathsep.join(str(CohortFolder.of_trainer(folder.trainer(site)).path) for site in sites)}


def cohort_notes(folder: Folder, plan: Plan) -> Iterator[Problem]:
    """Yield a problem for each way in which a site's data have changed since the run began."""
    for site in plan.sites:
        for note in cohort_of(folder, site).notes():
            yield Problem.of(note, site=site)


def earlier_runs(folder: Folder) -> Iterator[Folder]:
    """Yield the run whose model this one started from, then the run before that one, and so on."""
    if folder.weights.is_symlink():
        yield from (run for run in runs_behind(initial_weights_of(folder)) if run.out != folder.out)
