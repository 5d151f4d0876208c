"""Write a dataset's table of cases as a CSV file, with the dataset.json by which that file declares the dataset."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked, Exclusion
from fedward_imaging.datasets.checking.near_duplicates.search import groups_of
from fedward_imaging.datasets.legend.resolve import declaration_of
from fedward_imaging.datasets.names import COLOURS, UNNAMED_CHANNEL, stem_of
from fedward_imaging.datasets.opened.dataset import CheckedDataset
from fedward_imaging.datasets.parsing.table import Row, Table
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.reading.case_list import mask_files
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.regions import RELEASES
from fedward_imaging.datasets.splits.patients import has_declared_patient
from fedward_imaging.datasets.splits.suspects import columns_of_draw
from fedward_imaging.datasets.tables import case_columns, columns
from fedward_imaging.datasets.tables.case_columns import CASE_COLUMNS, LABEL_MAP, NAME_SEPARATOR, is_case_column, remark
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import ROUNDED, without_decimals
from fedward_protocol.reasons import Reason
from fedward_protocol.splits import Split
from fedward_protocol.spreadsheets import csv_text

CASE_FILE = "cases.csv"

_UNKNOWN = "NA"
"""The cell of a case without a row. A blank may be declared to mean "not found"."""
_FINDING_FILES = ("scanPath", "maskPath", "maskColumn", "scanNames", "maskNames", "dataset", "file_ending")
_LISTING_CASES = (
    "training",
    "validation",
    "val",
    "valid",
    "test",
    "testing",
    "numTraining",
    "numValidation",
    "numTest",
)
_PLACING_CASES = ("patients", "patientPattern", "patientFolder", "validationFold", "splitColumn")
_IF_FILLED = (
    case_columns.CHANNEL,
    case_columns.MASK_LABEL,
    case_columns.SUSPECTED_PATIENT,
    case_columns.OTHER_NAMES,
    case_columns.DRAWN,
    case_columns.ANY_CLASS,
)


@dataclass(frozen=True, slots=True)
class CaseFile:
    """A table of cases as a declaration.

    Attributes:
        content: the CSV file. It starts with a byte order mark, from which Excel takes the encoding.
        description: the dataset.json that goes with it, if the file lies beside it as `CASE_FILE`.
    """

    content: bytes
    description: dict[str, Any]


def case_file_of(checked: CheckedDataset[Any], *, shows_draw: bool = True) -> CaseFile:
    """Return all cases of a dataset, also those that are left out, because the drawn split depends on them too.

    `shows_draw` is False for a dataset that is refused, and so has no drawn split.

    Raises:
        RefusedError: as `write_cases`.
    """
    dataset = checked.dataset
    table = dataset.table
    cases = []
    remarks = []
    suspected = _suspected_patients(checked)
    for found, row, placed in zip(table.cases, dataset.declared(), checked.cases, strict=True):
        is_known = found.table_patient or has_declared_patient(found, table, dataset.selection.data)
        case = replace(found, patient=row.patient if is_known else None)
        if row.exclusion is Exclusion.OPTED_OUT:
            # The file would keep the diagnosis after the hospital has erased it from its own table.
            case = replace(case, classes={}, lines=())
        cases.append(case)
        is_drawn = shows_draw and placed.split.is_used and placed.split is not found.split
        remarks.append(
            {
                case_columns.SUSPECTED_PATIENT: suspected.get(placed.patient, ""),
                case_columns.DRAWN: remark(f"drawn for {placed.split}") if is_drawn else "",
                case_columns.LEFT_OUT: str(_why_left_out(found, row, placed.checked)),
            }
        )
    found_scans = {(case.name, case.image_files): case for case in table.test_cases}
    tests = [replace(found_scans[row.name, row.image_files], split=Split.TEST) for row in dataset.declared_test_scans()]
    remarks += [{case_columns.LEFT_OUT: remark(Exclusion.TEST_SCAN)}] * len(tests)
    return write_cases(table, [*cases, *tests], table.description.folder, remarks)


def _suspected_patients(checked: CheckedDataset[Any]) -> dict[str, str]:
    """Return one name for all patients who seem to be one person, by their names, their tables or their scans."""
    patients = [each.patient for each in checked.cases]
    links = list(checked.drawn_with.items())
    for suspects in checked.dataset.suspects:
        links += [(patients[min(group)], patients[position]) for group in suspects.groups for position in group]
    names: dict[str, str] = {}
    for group in groups_of(links):
        names |= dict.fromkeys(group, min(group))
    return names


def _why_left_out(found: Case, row: Case, checked: Checked[Any]) -> str:
    if found.exclusion is Exclusion.SET_ASIDE:
        return Exclusion.SET_ASIDE
    if row.exclusion:
        return remark(row.exclusion)
    if found.images and found.fault and found.fault[0] is not Reason.LABEL_MISSING:
        # Only the layout has shown this fault, so the file must keep the case out.
        return found.fault[1]
    if checked.problem:
        return remark(checked.problem.cause)
    if checked.copy_of:
        return remark(f"it is a copy of {checked.copy_of}")
    if row.split is Split.UNUSED and found.split not in (Split.UNUSED, Split.TEST):
        return remark("another case of its patient is held out")
    return ""


def write_cases(
    table: CaseTable,
    cases: Sequence[Case],
    base: Path,
    remarks: Sequence[Mapping[str, str]] = (),
    *,
    with_targets: bool = True,
) -> CaseFile:
    """Declare some of a dataset's cases.

    Args:
        table: the dataset.
        cases: the cases, each with its declared patient and split, if any.
        base: the folder from which the paths start.
        remarks: for each case, its cells in the columns that say how it is used, such as `LEFT_OUT`.
        with_targets: whether to copy the columns of classes from the dataset's tables.

    Raises:
        RefusedError: a name would be read as another.
    """
    classes = _ClassCells(table, with_targets=with_targets)
    records = []
    for case, own in zip(cases, remarks or [{}] * len(cases), strict=True):
        common = classes.of(case) | classes.cells_of_draw(case) | _identity(case, base) | dict(own)
        records += [common | files for files in _files(case, base)]
    used = {name for record in records for name, cell in record.items() if cell not in ("", LABEL_MAP)}
    *first, last = [name for name in CASE_COLUMNS if name in used or name not in _IF_FILLED]
    header = [*first, *classes.headings, *classes.of_draw, last]
    text = csv_text([header, *([record.get(name, "") for name in header] for record in records)])
    return CaseFile(
        text.encode("utf-8-sig", "surrogateescape"), _description(table, has_targets=bool(classes.headings))
    )


def _identity(case: Case, base: Path) -> dict[str, str]:
    for name in filter(None, (case.name, case.patient)):
        if not columns.class_in(name) or ROUNDED.fullmatch(name) or without_decimals(name) != name:
            cause = "the name of a case or patient looks like a number with decimals, or a missing value"
            raise ExplainedError(Reason.MALFORMED, cause, f"{cause} ({name})", "rename it")
    obvious = {case.name, case.patient}
    for path in case.image_files:
        obvious |= {relative_path(base, path), path.name, stem_of(path.name)}
    others = dict.fromkeys(name for name in (*case.aliases, case.table_patient) if name and name not in obvious)
    return {
        case_columns.CASE: case.name,
        case_columns.PATIENT: case.patient or "",
        case_columns.OTHER_NAMES: NAME_SEPARATOR.join(others),
        case_columns.SPLIT: "" if case.split is Split.UNDECIDED else case.split.value,
    }


def _files(case: Case, base: Path) -> list[dict[str, str]]:
    """Return a row for each channel or mask of a case. One file with all channels is named after none."""
    scans: dict[str, str] = {}
    for channel, volume in case.images.items():
        scans.setdefault(relative_path(base, volume.path), channel if volume.channel is None else "")
    # A case without a scan keeps its row, so that the user can correct it.
    images = list(scans.items()) or [(case.name, "")]
    masks = [(relative_path(base, path), label or LABEL_MAP) for label, path in mask_files(case)]
    rows = []
    for number in range(max(len(images), len(masks))):
        image, channel = images[min(number, len(images) - 1)]
        mask, label = masks[number] if number < len(masks) else ("", "")
        cells = {case_columns.IMAGE: image, case_columns.CHANNEL: channel}
        rows.append(cells | {case_columns.MASK: mask, case_columns.MASK_LABEL: label})
    return rows


class _ClassCells:
    """Gives the cells of a case's classes as its own table has them, so that they keep their declared meaning.

    Attributes:
        headings: the columns of the classes.
        of_draw: the further columns of that table which decide who is drawn together.
    """

    def __init__(self, table: CaseTable, *, with_targets: bool) -> None:
        self._description = table.description
        self._targets = table.targets
        self._tables = {each.path: (each, {row.line: row for row in each.rows}) for each in table.tables.read}
        uses = (names for use, names in table.tables.columns.items() if use in columns.CLASS_USES)
        self.headings = [name for names in uses for name in names] if table.targets and with_targets else []
        if clash := [name for name in self.headings if is_case_column(name)]:
            cause = "a target is named like a column of the table of cases"
            raise ExplainedError(Reason.MALFORMED, cause, f'{cause} ("{clash[0]}")', "rename its column")
        unused = table.tables.columns.get("unused", ()) if self.headings else ()
        self.of_draw = [name for name in dict.fromkeys(columns_of_draw(table)) if name in unused]
        if clash := [name for name in self.of_draw if is_case_column(name)]:
            cause = "a column that seems to contain patient IDs is named like a column of the table of cases"
            remedy = 'give it as "patientColumn" in dataset.json, or rename it'
            raise ExplainedError(Reason.MALFORMED, cause, f'{cause} ("{clash[0]}")', remedy)
        self._found = {case.name: case for case in table.cases}

    def cells_of_draw(self, case: Case) -> dict[str, str]:
        """Return the cells also of a patient who has opted out, so that nobody else moves to another split."""
        found = self._found.get(case.name, case)
        if not (self.of_draw and found.table and found.lines):
            return {}
        table, rows = self._tables[found.table]
        positions = {name: columns.position_of(table, name) for name in self.of_draw}
        return {name: rows[found.lines[0]].cells[at] for name, at in positions.items() if at is not None}

    def of(self, case: Case) -> dict[str, str]:
        if case.classes and not case.table:
            return {case_columns.ANY_CLASS: next(iter(case.classes.values()))}
        if not (case.table and case.lines and self.headings):
            return dict.fromkeys(self.headings, _UNKNOWN)
        table, rows = self._tables[case.table]
        own = [rows[line] for line in case.lines]
        return {name: self._cell(case, table, own, name) for name in self.headings}

    def _cell(self, case: Case, table: Table, rows: Sequence[Row], heading: str) -> str:
        position = columns.position_of(table, heading)
        if position is None:
            return _UNKNOWN
        cells = [row.cells[position] for row in rows]
        known = [cell for cell in cells if columns.class_in(columns.meaning_of(cell, heading, self._description))]
        target = next((name for name in self._targets if class_name(name) == class_name(heading)), None)
        if known and target and target not in case.classes and not case.has_other_class:
            # The target is about another side or visit.
            return _UNKNOWN
        return (known or cells)[0]


def _description(table: CaseTable, *, has_targets: bool) -> dict[str, Any]:
    """Return the dataset's own fields, without those that the file replaces, and with what its layout has implied."""
    description = table.description
    replaced = {*_FINDING_FILES, *_LISTING_CASES, *_PLACING_CASES}
    # Other tables may still need the names of their columns.
    replaced |= {f"{role}Column" for role, name in description.columns.items() if is_case_column(name)}
    document = {key: value for key, value in description.document.items() if key not in replaced}
    document |= {"caseTable": CASE_FILE, "splitFrom": CASE_FILE}
    if has_targets:
        document["labelTable"] = CASE_FILE
    elif table.targets and not table.tables.main and description.scan_paths:
        # Like the pattern's {class}, this takes precedence over any table.
        document["classFolders"] = sorted({name for case in table.cases for name in case.classes.values()})
    if table.has_distinct_patients:
        document["oneCasePerPatient"] = True
    names_labels = any(description.mask_names) or any(pattern.given for pattern in description.mask_paths)
    if (table.format in RELEASES or names_labels) and table.has_masks and table.labels != description.labels:
        document["labels"] = declaration_of(table)
    channels = _stored_channels(table)
    if channels not in (tuple(description.channels.values()), (UNNAMED_CHANNEL,)):
        document.pop("modality", None)
        document["channel_names"] = {str(number): name for number, name in enumerate(channels)}
    return document


def _stored_channels(table: CaseTable) -> tuple[str, ...]:
    """Return the channels from before the colours of 2D images became channels."""
    images: Mapping[str, Any] = next((case.images for case in table.cases if case.images), {})
    others = tuple(name for name in images if name not in COLOURS)
    return others if others and table.channels == COLOURS else table.channels
