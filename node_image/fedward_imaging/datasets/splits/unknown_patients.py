"""Leave out the scans that may belong to a patient who must not be used, because the dataset omits their patient.

Opt-outs have this effect on every job. Exclusions and test patients have it only on an unlabelled job, which also reads
scans that the hospital has not prepared for training. A patient is never guessed from such a scan's name, because many
names show none.
"""

from __future__ import annotations

from collections.abc import Sequence

from fedward_imaging.datasets.case_table import CaseTable, Unused
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.splits.patients import has_declared_patient
from fedward_imaging.datasets.splits.set_aside import has_set_aside
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.plan import Data
from fedward_protocol.splits import Split

OF_HOSPITAL = Data(dataset="checked")
"""Settings without a pattern of patients, because a researcher's pattern cannot vouch for a hospital's opt-outs."""


def without_known_patient(table: CaseTable, *, has_opt_outs: bool) -> frozenset[str]:
    """Return the names of the cases that are left out, because the dataset names only the patients of others.

    Args:
        table: The dataset.
        has_opt_outs: The hospital lists opt-outs, even if they fit no case.
    """
    if not (has_opt_outs or (table.ignores_labels and _holds_out_cases(table))):
        return frozenset()
    unknown = frozenset(case.name for case in table.cases if not _has_patient(case, table))
    if len(unknown) == len(table.cases):
        # The hospital declares no patients, so its lists name scans.
        return frozenset()
    return unknown


def _holds_out_cases(table: CaseTable) -> bool:
    has_tests = bool(table.test_cases) or any(case.split == Split.TEST for case in table.cases)
    return has_tests or has_set_aside(table) or Unused.EXCLUDED in table.unused.values()


def _has_patient(case: Case, table: CaseTable) -> bool:
    # A table that only joins patients leaves a patient with one scan under the name of that scan.
    return bool(case.table_patient) or has_declared_patient(case, table, OF_HOSPITAL)


def with_left_out_notice(notices: Sequence[SiteFinding], left_out: Sequence[str]) -> list[SiteFinding]:
    """Add the warning about the `left_out` cases. It replaces the one that counts each of them as a patient."""
    names = set(left_out)
    kept = []
    for notice in notices:
        is_replaced = notice.code == Code.PATIENT_UNKNOWN and notice.cases and names.issuperset(notice.cases)
        if not is_replaced:
            kept.append(notice)
    message = "scans without a declared patient are left out, because they may show an excluded or a test patient"
    remedy = (
        'To use them, declare their patients: give each scan a row with its patient in the table, or set "patients" or '
        '"patientPattern" in dataset.json.'
    )
    return [*kept, *finding_about(left_out, Code.PATIENT_UNKNOWN, message, remedy)]
