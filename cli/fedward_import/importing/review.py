"""Check the cases of a DICOM import by their headers, and report errors and anything that a person should look at."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_import.dicom.errors import DicomError
from fedward_import.importing.cases import Case, Parts, has_automatic_labels, label_parts, plan_study, series_place
from fedward_import.importing.catalogue import Catalogue
from fedward_import.importing.channels import share_positions
from fedward_import.importing.people import People
from fedward_import.importing.report import ImportReport, Progress
from fedward_import.importing.rules import Rules, SeriesRule, plain

UNLABELLED = "labels are not imported"
_ANY_MR = SeriesRule(modality=("MR",))


def reviewed_cases(
    catalogue: Catalogue,
    rules: Rules,
    report: ImportReport,
    progress: Progress,
    people: People | None = None,
    *,
    has_classes: bool = False,
) -> Iterator[tuple[Case, Parts]]:
    """Yield each case of a DICOM export with the structures that make up its labels, and add doubts to `report`.

    A case whose labels cannot be used is yielded without any.
    """
    total = len(catalogue)
    people = people or People(rules, lambda *identifiers: ascii(identifiers))
    sequences = set()
    for study in catalogue:
        for case in plan_study(study, rules, report):
            place = series_place(case.first.series)
            parts = _usable_parts(case, rules, report)
            people.review(case.first.series.info, place, report.notes)
            for note in _notes(case, parts, rules):
                report.notes.add(place, note)
            for name, stack in case.scan.items():
                if (parts or has_classes) and rules.channels[name] == _ANY_MR:
                    sequences.add(plain(stack.series.info.description))
            yield case, parts
        progress("studies", total)
    people.conclude(report.notes)
    if len(sequences) > 1:
        for sequence in sorted(sequences):
            report.notes.add(sequence, "MR series of different descriptions share a channel; narrow its rule")


def _usable_parts(case: Case, rules: Rules, report: ImportReport) -> Parts:
    try:
        unmapped = [name for name in sorted(case.structures) if not rules.label_of(name) and not rules.omits(name)]
        report.unmapped.update(unmapped)
        parts = label_parts(case, rules)
        if unmapped and not parts and rules.labels != {}:
            raise DicomError("no structure is a label; in the rules, list their names under labels or omit")
    except DicomError as error:
        report.problems.add(series_place(case.first.series), f"{UNLABELLED}: {error}")
        return {}
    absent = [label for label in rules.labels or () if label not in parts]
    if parts and absent and unmapped:
        place = f"{series_place(case.first.series)}: {', '.join(unmapped)}"
        remedy = "list the case's other structures under labels or omit"
        report.notes.add(place, f"{', '.join(absent)} counts as absent, but may have another name; {remedy}")
    return parts


def _notes(case: Case, parts: Parts, rules: Rules) -> Iterator[str]:
    for stack in case.scan.values():
        yield from stack.notes
        if stack.series.info.study_uid != case.first.series.info.study_uid:
            yield "the channels have different study UIDs, but the same patient, day and frame of reference"
        is_other_series = stack.series is not case.first.series
        if rules.trust_positions and is_other_series and not share_positions(stack.series, case.first.series):
            yield "channels are placed by their positions alone; look at them with `fedward data check --html`"
        if stack.series.is_photograph:
            yield "photographs can show the patient's name as burnt-in text, or a face or tattoo; look at the images"
        if stack.series.info.modality == "US":
            done = "only its declared image region is kept" if stack.layout.crop else "the whole image is kept"
            yield f"ultrasound often shows the patient's name in its pixels, and {done}; look at the images"
        elif stack.series.info.burned_in:
            yield "the header reports burnt-in text, which is not removed; look at the images"
    if has_automatic_labels(parts):
        yield "labels were made by a program"
    for layer, _ in (version for versions in parts.values() for version in versions):
        if not layer.is_direct:
            yield "a drawing is placed by its frame of reference; look at it with `fedward data check --html`"
