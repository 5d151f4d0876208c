"""Find out whether this release reads a run's data otherwise than the release that has trained on them.

A release may correct what a file means, which no digest of the file's bytes shows. But a run's cohort has fingerprints
of the cases as they were read. `run/data-digests/SITE.release` names the last release that has read them so.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.program_calls import is_read_by_fedward
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of, key_file
from fedward_cli.folders.run_data import digests_folder
from fedward_cli.report.wording import plural
from fedward_protocol.datasets.cohort import Cohort
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError
from fedward_protocol.releases import VERSION


def record_release(run: Folder, site: str) -> None:
    """Record that a run's state rests on a site's data as this release reads them."""
    write_file(_release_path(run, site), VERSION)


def other_reading(run: Folder, site: str, root: Path) -> str:
    """Describe how this release reads a run's unchanged files in `root` otherwise; "" if it does not, or nobody knows.

    The first call for a run of another release reads all scans.
    """
    marker = _release_path(run, site)
    try:
        if marker.exists() and marker.read_text(errors="replace") == VERSION:
            return ""
        plan = run.read_plan()
        cohort = cohort_of(run, site)
        key = key_file(run).read_bytes()
    except (OSError, InputError, RefusedError):  # whoever needs these files reports their damage
        return ""
    if not (cohort.members and root.is_dir() and is_read_by_fedward(run, plan, site)):
        return ""
    try:
        count = _count_differences(root, plan, site, key, cohort)
    except RefusedError as refused:
        return f"this release refuses the data ({refused.cause})"
    if count:
        return f"this release reads {plural(count, 'case')} differently"
    with suppress(OSError):  # the run may be somebody else's
        record_release(run, site)
    return ""


def _count_differences(root: Path, plan: Plan, site: str, key: bytes, cohort: Cohort) -> int:
    from fedward_imaging.datasets import Selection
    from fedward_imaging.datasets.job_cases import count_differences
    from fedward_imaging.datasets.opening import open_dataset, recorded_reader

    make_selection = Selection.for_job if plan.model.is_built_in else Selection.for_program
    # Near-duplicates only affect a split that is drawn anew.
    selection = replace(make_selection(plan, is_external=plan.is_external(site)), searches_near_copies=False)
    dataset = open_dataset(root, replace(selection, refuses_misreadings=False))
    return count_differences(dataset.check(recorded_reader(dataset.channels)), key, cohort)


def _release_path(run: Folder, site: str) -> Path:
    return digests_folder(run) / f"{site}.release"
