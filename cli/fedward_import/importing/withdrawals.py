"""Keep the patients who have opted out of a dataset out of its later imports."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass

from fedward_import.dicom.headers import SeriesInfo
from fedward_import.importing.catalogue import Catalogue, Study
from fedward_import.importing.output import Output
from fedward_import.importing.report import CannotImportError, ImportReport
from fedward_import.importing.state import downloads_in
from fedward_protocol.datasets.name_index import Named
from fedward_protocol.datasets.opt_out_files import FILE
from fedward_protocol.datasets.opt_out_matching import Matches, match_lines
from fedward_protocol.datasets.opt_outs import Line, UnreadableOptOutsError, read_opt_outs

_STILL_THERE = "the dataset still has a case of a patient who has opted out; delete its files"


@dataclass(frozen=True, slots=True)
class _Person:
    """A patient of a DICOM import, with the names and paths by which an opt-out list can name one of their cases."""

    pseudonym: str
    patient_id: str
    named: Named


def leave_out_withdrawn(catalogue: Catalogue, output: Output, report: ImportReport) -> None:
    """Remove the studies of opted-out patients from `catalogue`, the studies to import, and from the PACS downloads.

    The patients are added to `report` by their pseudonyms.

    Raises:
        CannotImportError: the opt-outs cannot be read, or changed rules would require such a patient's cases to be
            imported again.
    """
    try:
        lines = read_opt_outs(output.folder).lines
    except UnreadableOptOutsError as refused:
        raise CannotImportError(f"{output.folder}: {refused.detail}") from None
    if not lines:
        return
    imported = _imported(output)
    everybody = [*imported, *_newcomers(catalogue, output, imported)]
    matches = _match_with_ids(lines, everybody)
    for objection in matches.objections():
        if objection.held:
            report.notes.add(objection.places, f"{objection.message}. {objection.remedy}")
    withdrawn = _pseudonyms(matches, everybody)
    known_to_jobs = _pseudonyms(match_lines(lines, [each.named for each in imported]), imported)
    for patient in withdrawn.intersection(each.pseudonym for each in imported) - known_to_jobs:
        report.problems.add(patient, f"{FILE} has a patient's ID, which jobs cannot match; write this pseudonym there")
    for record in output.state.records():
        if record.patient in withdrawn:
            if not output.fits(record):
                raise CannotImportError(f"the rules change the channels or labels, but {_STILL_THERE}: {record.name}")
            report.notes.add(record.name, _STILL_THERE)
    _remove_studies(catalogue, withdrawn, output, report)


def _imported(output: Output) -> list[_Person]:
    declared = output.declarations.present.patients
    people = []
    for record in output.state.records():
        named = Named([record.name], [declared.get(record.name, record.patient), record.patient], record.files)
        people.append(_Person(record.patient, record.origin[0], named))
    return people


def _newcomers(catalogue: Catalogue, output: Output, imported: Sequence[_Person]) -> list[_Person]:
    """Return the patients who have studies in `catalogue` but are not among those already `imported`.

    A patient whose data was erased earlier also gets their former pseudonyms, which an opt-out list may still use.
    """
    known = {each.pseudonym for each in imported}
    declared = {case.partition("_")[0]: name for case, name in output.declarations.present.patients.items()}
    found = {output.people.pseudonym_of(info): info.patient_id for study in catalogue for info in _headers(study)}
    people = []
    for own, patient_id in found.items():
        if own not in known:
            earlier = output.state.earlier_pseudonyms(patient_id) if output.rules.patient == "id" else []
            people.append(_Person(own, patient_id, Named([own], [declared.get(own, own), own, *earlier], [])))
    return people


def _match_with_ids(lines: Sequence[Line], people: Sequence[_Person]) -> Matches:
    cases = []
    for each in people:
        patients = list(filter(None, [*each.named.patients, each.patient_id]))
        cases.append(Named(each.named.names, patients, each.named.files))
    return match_lines(lines, cases)


def _pseudonyms(matches: Matches, people: Sequence[_Person]) -> set[str]:
    excluded = matches.excluded
    return {each.pseudonym for each in people if each.named.patients[0] in excluded}


def _remove_studies(catalogue: Catalogue, withdrawn: set[str], output: Output, report: ImportReport) -> None:
    downloads = downloads_in(output.state.folder.parent)
    for study in catalogue:
        headers = _headers(study)
        if patients := withdrawn.intersection(map(output.people.pseudonym_of, headers)):
            catalogue.leave_out(study)
            report.withdrawn += 1
            report.unused.add(min(patients), f"patients who have opted out in {FILE}")
            for uid in downloads.keys() & {info.study_uid for info in headers}:
                shutil.rmtree(downloads.pop(uid))


def _headers(study: Study) -> list[SeriesInfo]:
    return [series.info for series in study.series] + [drawing.header.info for drawing in study.drawings]
