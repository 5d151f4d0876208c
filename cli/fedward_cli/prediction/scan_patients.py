"""Find the patient of each scan that `fedward predict` is given, by the rules of training and of `data import`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from fedward_cli.data.rules_file import load_rules
from fedward_cli.errors import InputError
from fedward_cli.prediction.dicom_inputs import DicomCase
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.output import first_file
from fedward_imaging.datasets import Case, explain
from fedward_imaging.datasets.opening import find_scan_patients
from fedward_import.dicom.headers import SeriesInfo
from fedward_import.importing.people import People, patient_of
from fedward_import.importing.report import Findings
from fedward_import.importing.rules import Rules
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError
from fedward_protocol.text import listed

_PREMISE = "this model classifies patients"


def find_patients(cases: Sequence[Case], options: Options, data: Data) -> tuple[dict[str, str], list[Path]]:
    """Return the patient of each scan, by the scan's name, and the tables that were read for this.

    A DICOM file that cannot be read has no patient.

    Raises:
        InputError: a scan's patient is not declared, or one name may stand for several people.
    """
    files = [case for case in cases if not isinstance(case, DicomCase)]
    series = [case for case in cases if isinstance(case, DicomCase) and case.scan]
    sources = {"the DICOM headers": _from_headers(series, options.rules)}
    tables = []
    for folder in dict.fromkeys(given.resolve() for given in options.inputs if given.is_dir()):
        sources[str(folder)], own_tables = _from_folder(folder, files, data)
        tables += own_tables
    _check_distinct_names(sources)
    patients = {case: patient for own in sources.values() for case, patient in own.items()}
    unknown = [case for case in files if case.name not in patients]
    if unknown and len(cases) == 1:
        return {cases[0].name: cases[0].name}, []  # a single scan cannot be averaged with another patient's
    if unknown:
        raise InputError(
            f"{_PREMISE}, but no patient is declared for {listed(map(first_file, unknown), 3)}; give a folder that "
            'names its patients as for training: in the column "patient" of labels.csv, or in dataset.json, such as '
            '{"patientFolder": 1} for a subfolder for each patient'
        )
    return patients, tables


def _from_folder(root: Path, cases: Sequence[Case], data: Data) -> tuple[dict[str, str], list[Path]]:
    """Return the patients that a folder declares for those of the `cases` that lie in it, and its tables."""
    paths = {case.name: Path(first_file(case)) for case in cases}
    inside = {name: path.resolve() for name, path in paths.items() if path.is_relative_to(root)}
    if not inside:
        return {}, []
    try:
        by_file, tables = find_scan_patients(root, data)
    except RefusedError as refused:
        raise InputError(f"{root}: {_PREMISE}, but they cannot be read: {explain(refused)}") from refused
    return {name: by_file[path] for name, path in inside.items() if path in by_file}, tables


def _from_headers(cases: Sequence[DicomCase], rules_file: Path | None) -> dict[str, str]:
    rules = load_rules(rules_file) if rules_file else Rules()
    people = People(rules, lambda *identifiers: ascii(identifiers))
    doubts = Findings()
    names: dict[str, str] = {}
    patients = {}
    for case in cases:
        info = next(iter(case.scan.values())).series.info
        people.review(info, case.name, doubts)
        patients[case.name] = names.setdefault(people.pseudonym_of(info), _name_of(info, rules))
    people.conclude(doubts)
    if doubts.places:
        raise InputError(
            f"{_PREMISE}, but the DICOM headers leave in doubt which scans belong to one person; run "
            "`fedward data import`, follow its warnings about patients, and give the imported folder"
        )
    return patients


def _name_of(info: SeriesInfo, rules: Rules) -> str:
    kind, *identifiers = patient_of(info, rules)
    return info.patient_id if kind == "id" else " ".join(identifiers).strip()


def _check_distinct_names(sources: dict[str, dict[str, str]]) -> None:
    """Refuse a name that two sources use, because it is unknown whether they mean the same person."""
    first_source: dict[str, str] = {}
    for source, patients in sources.items():
        for patient in patients.values():
            if first_source.setdefault(patient, source) != source:
                raise InputError(
                    f"{_PREMISE}, and {patient} occurs in both {first_source[patient]} and {source}; predict them "
                    "separately, or give a folder that holds both and declares its patients"
                )
