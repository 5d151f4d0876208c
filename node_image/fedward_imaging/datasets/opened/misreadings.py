"""Refuse a dataset whose masks, scans or cells evidently do not mean what they are read as.

Each refusal names the declaration that settles it either way. None rests on a single patient, and all have the reason
of any other fault in dataset.json, so the hub learns nothing about a patient from it. Cases, values and columns are
named only in the explanation, which stays at the site.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Checked
from fedward_imaging.datasets.refusals import ExplainedError, setting
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason
from fedward_protocol.text import listed

_MIN_SHIFTED_SHARE = 0.1
"""Among thousands of crops, a few of bone or lung can look shifted by chance."""

_Cases = Sequence[Checked[Any]]
_Patients = Mapping[str, str]


def refuse_misreadings(table: CaseTable, cases: _Cases, patients: _Patients, selection: Selection) -> None:
    """Check the cases that have been read, whose patients `patients` has by the name of the case.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN for the first misreading.
    """
    usable = [each for each in cases if each.is_usable]
    if not usable:
        # The cases' own problems say more, such as that the masks are of another BraTS release.
        return
    _check_unnamed_values(cases, patients)
    if not table.description.labels:
        _check_background(usable, patients)
    if not table.description.has_complete_masks:
        _check_slices(usable, patients)
    _check_intercept(usable, patients, selection)


def refuse_unclear_cells(table: CaseTable, patients: _Patients, selection: Selection) -> None:
    """Check the columns to predict. `patients` has the patient of each case that may be used, by the case's name.

    Without a job, only a dataset's single column stops it. Several may be one for each class, marked with an x.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN.
    """
    notices = []
    for notice in table.notices:
        if notice.misread_targets and len({patients[name] for name in notice.cases if name in patients}) > 1:
            notices.append(notice)
    if not notices or not (selection.targets or len(table.targets) == 1):
        return
    cause = "a table of labels has -1 or blank cells whose meaning is not declared"
    remedy = 'declare it under "cellValues" in dataset.json'
    explanation = "; ".join(each.message for each in notices)
    site_remedy = f"{notices[0].remedy[0].lower()}{notices[0].remedy[1:]} {notices[0].hint}"
    raise ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, cause, explanation, remedy, site_remedy)


def _check_unnamed_values(cases: _Cases, patients: _Patients) -> None:
    """Leaving out the cases with an unnamed label would select patients by their finding."""
    holders = defaultdict(list)
    for each in cases:
        for value in each.unnamed:
            holders[value].append(each)
    recurring = sorted(value for value, own in holders.items() if _are_of_several_patients(own, patients))
    if recurring:
        cause = "several masks have a value, colour or segment for which the dataset has no name"
        remedy = 'add it to "labels" in dataset.json: as a label of its own, as a part of another, or as "ignore"'
        affected = [each for each in cases if each.unnamed.intersection(recurring)]
        raise _refusal(cause, remedy, affected, f"{listed(recurring, 5)}, in ")


def _check_background(usable: _Cases, patients: _Patients) -> None:
    # An annotation tool's own files say which value is the background.
    drawn = [each for each in usable if each.signs.has_label and not _is_named_by_tool(each)]
    # A filled mask fits a tile inside a tumour as well as an inverted healthy scan, so the others decide.
    telling = [each for each in drawn if not each.signs.is_filled]
    if not telling and len(drawn) == len(usable):
        telling = drawn
    inverted = [each for each in telling if Code.LABEL_COVERS_MOST in each.findings]
    if 2 * len(inverted) > len(telling) and _are_of_several_patients(inverted, patients):
        cause = "the masks look inverted, because most have a label on most of the scan and nearly all of its border"
        is_picture = ending_of(inverted[0].case.files[-1].name) in PICTURES
        value = 255 if is_picture else 1
        remedy = (
            f"name the label in dataset.json, as in {setting('labels', {'background': value, 'lesion': 0})} if that "
            f"area is the background, or {setting('labels', {'tissue': value})} if it is the label"
        )
        raise _refusal(cause, remedy, inverted)


def _is_named_by_tool(checked: Checked[Any]) -> bool:
    case = checked.case
    return bool(case.legend_files) or any(path.name.lower().endswith(".seg.nrrd") for path in case.files)


def _check_slices(usable: _Cases, patients: _Patients) -> None:
    drawn = [each for each in usable if each.signs.has_label]
    skipping = [each for each in drawn if each.signs.skips_slices]
    if 2 * len(skipping) > len(drawn) and _are_of_several_patients(skipping, patients):
        cause = "most masks have empty slices between annotated ones, which the model would learn as background"
        remedy = (
            f"add {setting('emptySlices', 'undrawn')} to dataset.json if only some slices were annotated, or "
            f"{setting('emptySlices', 'background')} if the masks are complete"
        )
        raise _refusal(cause, remedy, skipping)


def _check_intercept(usable: _Cases, patients: _Patients, selection: Selection) -> None:
    def is_read_as_ct(channel: str) -> bool:
        return is_ct(channel) or channel in selection.ct_channels

    shifted = [each for each in usable if any(map(is_read_as_ct, each.signs.shifted_channels))]
    if len(shifted) >= _MIN_SHIFTED_SHARE * len(usable) and _are_of_several_patients(shifted, patients):
        cause = "scans are read as CT, but their air and tissue lie about 1024 off the Hounsfield units"
        remedy = (
            "convert them again, and apply the intercept (RescaleIntercept) once. If they are no CT, give the channel "
            'another name under "channel_names" in dataset.json'
        )
        raise _refusal(cause, remedy, shifted)


def _are_of_several_patients(cases: _Cases, patients: _Patients) -> bool:
    return len({patients[each.case.name] for each in cases}) > 1


def _refusal(cause: str, remedy: str, cases: _Cases, found: str = "") -> ExplainedError:
    names = listed((each.case.name for each in cases), 3)
    return ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, cause, f"{cause} ({found}{names})", remedy)
