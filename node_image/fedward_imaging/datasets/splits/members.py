"""Convert a dataset's cases into `Candidate` records, which are matched against opt-outs and a job's fixed cases."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked
from fedward_imaging.datasets.splits.patients import case_patients
from fedward_protocol.datasets.consent_columns import TABLES, dissent_in
from fedward_protocol.datasets.enrolment import Candidate
from fedward_protocol.datasets.opt_out_matching import Doubt, Matches
from fedward_protocol.datasets.opt_outs import unconsented
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.plan import Data
from fedward_protocol.splits import Split


def candidate_of(case: Case, patient: str) -> Candidate:
    """Return the record by which a case is matched against opt-outs and a job's cohort, before its files are read.

    It has all names of the case and its patient.
    """
    aliases = (case.patient or "", *case.aliases)
    return Candidate(
        case.name,
        patient,
        Split.UNUSED,
        aliases=aliases,
        files=case.files,
        table_patient=case.table_patient,
        scans=case.image_files,
        declared_patient=case.declared_patient or case.patient,
    )


def checked_candidate(
    checked: Checked[Any], patient: str, split: Split, *, is_listed_for_test: bool = False
) -> Candidate:
    """Return the record by which a checked case is matched against a job's cohort.

    It also has the digests of the case's images and labels, and the split that a new job would give it.
    """
    return replace(
        candidate_of(checked.case, patient),
        split=split,
        is_usable=checked.is_usable,
        image=checked.image_digest or "",
        label=(checked.label_digest or "") + checked.mask_digest,
        is_listed_for_test=is_listed_for_test,
        is_held_out=is_listed_for_test or checked.case.split in (Split.VALIDATION, Split.UNUSED),
        content=_content_of(checked),
        spacing=checked.spacing,
    )


def _content_of(checked: Checked[Any]) -> str:
    if not checked.meaning_digest:
        return ""
    # With masks, `label_digest` covers the stored numbers, which may change without any effect.
    classes = None if checked.values else checked.label_digest
    facts = (checked.image_digest, checked.spacing, checked.meaning_digest, classes, checked.lesion_box)
    return hashlib.sha256(ascii(facts).encode()).hexdigest()


def opt_out_notices(table: CaseTable, data: Data, matches: Matches) -> list[SiteFinding]:
    """Return warnings about opt-out lines that do not name exactly one patient.

    Each warning lists the cases that are left out until the lines are corrected.
    """
    notices = []
    for each in matches.objections():
        pairs = zip(table.cases, case_patients(table, data), strict=True)
        held = tuple(case.name for case, patient in pairs if patient in each.held)
        code = Code.OPT_OUT_UNKNOWN if each.doubt is Doubt.NOBODY else Code.OPT_OUT_UNCLEAR
        notices.append(SiteFinding.of(code, len(each.lines), each.message, each.remedy, held))
    return notices


def check_consent_in_tables(found: CaseTable) -> None:
    """Refuse a table in use that denies consent. Reading the opt-outs misses one with a name such as truth.txt."""
    for table in found.tables.read:
        if table.path.suffix.lower() not in TABLES:
            rows = [(row.line, row.cells) for row in (table.header, *table.rows)]
            if dissent := dissent_in(rows):
                raise unconsented(table.path, dissent)
