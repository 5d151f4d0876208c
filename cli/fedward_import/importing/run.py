"""Convert a DICOM export into a dataset, or preview what the conversion would do."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from itertools import count
from pathlib import Path

from fedward_imaging.datasets.writing import TABLE
from fedward_import.dicom.files import Source
from fedward_import.importing.cases import Case, Parts, has_automatic_labels, report_failure, series_place
from fedward_import.importing.catalogue import Catalogue
from fedward_import.importing.classes import (
    Cells,
    HospitalTable,
    Subject,
    count_classes,
    has_class,
    header_values,
    merge_cells,
    read_written,
    revised_origins,
    withdrawn_cells,
    write_table,
)
from fedward_import.importing.conversion import Outcome, Task, convert
from fedward_import.importing.inventory import Inventory, take_inventory, with_channel, with_labels
from fedward_import.importing.migrations import READ_AGAIN, REMOVED, is_of_earlier_reader
from fedward_import.importing.output import Output
from fedward_import.importing.people import People
from fedward_import.importing.report import CannotImportError, ImportReport, Progress
from fedward_import.importing.review import UNLABELLED, reviewed_cases
from fedward_import.importing.rules import Rules
from fedward_import.importing.state import FINDINGS, READER, ImportedCase, State, open_state
from fedward_import.importing.withdrawals import leave_out_withdrawn
from fedward_import.importing.workers import CRASHED, Workers
from fedward_protocol.datasets.classes import class_name

_CHANGED_BY_HAND = "a file was changed or added after its import"


def import_dicom(
    sources: Iterable[Source],
    out: Path,
    rules: Rules | None,
    state_root: Path,
    worker_count: int,
    report: ImportReport,
    progress: Progress,
    table: HospitalTable | None = None,
) -> None:
    """Add what is new or changed in an export to a dataset. Without rules, those of its last import apply.

    A table gives classes to the cases that it names, also to those of earlier imports. The others keep theirs.
    Patients who have opted out are left out, and what a person has changed in the dataset stays.

    Raises:
        CannotImportError: the import as a whole cannot go ahead. No case has been changed.
    """
    with closing(Workers(worker_count)) as workers, closing(Catalogue()) as catalogue:
        catalogue.read(sources, workers, report, progress)
        if not catalogue:
            raise _no_scans(catalogue, report)
        with open_state(state_root, out) as state:
            output = Output(out, state, _complete(rules, catalogue, state, report))
            output.forget_deleted()
            leave_out_withdrawn(catalogue, output, report)
            outdated = _outdated(output, catalogue, report)
            _check_edits(output, report)
            earlier_targets = state.setting("table").get("targets", [])
            added = table.targets if table else ()
            targets = list({class_name(name): name for name in (*earlier_targets, *added)}.values())
            cells = read_written(out, targets) if targets else {}
            output.begin(targets)
            cases = reviewed_cases(catalogue, output.rules, report, progress, output.people, has_classes=bool(targets))
            tasks = _tasks(cases, output, outdated, _unwanted_predictions(catalogue, output.rules), report)
            for task, outcome in workers.map(convert, tasks):
                _store(task, outcome or Outcome(failure=CRASHED), output, report)
            _remove_left_out(outdated, output, report)
            if targets:
                _store_classes(table, targets, cells, output, report)
            output.finish(report, targets)
            report.channels = tuple(output.rules.channels)
            report.state = state.folder
            state.write_table(FINDINGS, ["kind", "message", "place"], report.rows())


def preview(
    sources: Iterable[Source],
    rules: Rules | None,
    worker_count: int,
    report: ImportReport,
    progress: Progress,
    table: HospitalTable | None = None,
) -> tuple[Inventory, Rules]:
    """Fill `report` with what importing DICOM files into a new dataset would do, judging by their headers alone.

    Return a summary of the files' series and structures, and the import rules with any missing channels and labels
    filled in.
    """
    with closing(Workers(worker_count)) as workers, closing(Catalogue()) as catalogue:
        catalogue.read(sources, workers, report, progress)
        rules = rules or Rules()
        # Channels that the user has given decide for themselves whether they take captures.
        use_captures = rules.use_captures or bool(rules.channels)
        inventory = take_inventory(catalogue, with_volumes=True, use_captures=use_captures)
        if not inventory.kinds:
            raise _no_scans(catalogue, report)
        if not rules.channels:
            modality = inventory.leading_modalities()[0]
            rules = with_channel(rules, modality, in_colour=inventory.has_colour_photographs(modality))
        if rules.labels is None:
            numbers = count(1)
            rules = with_labels(rules, catalogue, lambda _: f"rename_me_{next(numbers)}")
        subjects = []
        people = People(rules, lambda *identifiers: ascii(identifiers))
        for case, parts in reviewed_cases(catalogue, rules, report, progress, people, has_classes=bool(table)):
            info = case.first.series.info
            name = series_place(case.first.series)
            identifiers = (people.pseudonym_of(info), info.patient_id, info.accession, info.study_uid)
            source = str(case.first.series.headers[0].source)
            subjects.append(Subject(name, *identifiers, info.study_date, source, header_values(case.first.series)))
            report.labelled += bool(parts)
            report.unlabelled += not parts
            report.automatic += has_automatic_labels(parts)
        report.patients = len({subject.patient for subject in subjects})
        if table:
            report.classes = count_classes(subjects, table.join(subjects, report), table.targets)
    return inventory, rules


def _store_classes(
    table: HospitalTable | None, targets: list[str], cells: dict[str, Cells], output: Output, report: ImportReport
) -> None:
    """Rewrite the dataset's table of classes, merging its present `cells` with those of the hospital's `table`."""
    subjects = output.subjects()
    state = output.state
    given: dict[str, Cells] = state.setting("cells") if cells else {}
    if cells and not given and state.is_newer_than(output.folder / TABLE):  # a state may lack them
        given = dict(cells)
    # For each case, the pseudonyms of its last table's name and of the cases in that table.
    # A state may have none.
    origins: dict[str, str] = state.setting("origins")
    if table:
        joined = table.match(subjects, report)
        name = state.pseudonym("table", table.path.name)
        origin = name + state.pseudonym("cases", *sorted(joined.cells))
        earlier = {case: origins.get(case, name) for case, own in given.items() if has_class(own, table.targets)}
        revised = {each for each in revised_origins(joined, subjects, earlier) if each.startswith(name)}
        changes = dict(joined.cells)
        for case, rows in joined.unselected.items():
            is_same_table = earlier.get(case) in revised
            if is_same_table:
                origins[case] = origin
            changes[case] = withdrawn_cells(given.get(case, {}), rows, is_same_table=is_same_table)
        for case, own in changes.items():
            cells[case], given[case] = merge_cells(case, cells.get(case, {}), given.get(case, {}), own, report)
        for case in joined.unselected:
            if has_class(cells[case], table.targets):
                report.notes.add(case, f"a scan that no row describes keeps its earlier class; check it in {TABLE}")
        origins |= dict.fromkeys(joined.cells, origin)
    state.store("origins", {each.case: origins[each.case] for each in subjects if each.case in origins})
    state.store("table", {"targets": targets})
    write_table(output.folder, subjects, cells, targets)
    state.store("cells", {each.case: given.get(each.case, {}) for each in subjects})
    report.classes = count_classes(subjects, cells, targets)


def _no_scans(catalogue: Catalogue, report: ImportReport) -> CannotImportError:
    """Return the error for a DICOM export without scans, and add the series and contours that it has to `report`."""
    for study in catalogue:
        for series in study.series:
            report.unused.add(series_place(series), series.why_no_scan)
        for drawing in study.drawings:
            report.unused.add(drawing.place, "drawings without a scan; export them together with their images")
    is_explained = report.unused.places or report.problems.places
    remedy = ", for the reasons below" if is_explained else "; check the source"
    return CannotImportError(f"no DICOM scan found among {report.files} files{remedy}")


def _complete(given: Rules | None, catalogue: Catalogue, state: State, report: ImportReport) -> Rules:
    """Return the import rules with channels and labels filled in where `given` has none.

    They are taken from the dataset's last import, or else derived from the series and structures of the export.
    """
    has_cases = any(state.records())
    earlier = Rules.model_validate(state.setting("rules") if has_cases else {})
    rules = given or earlier
    if has_cases and rules.patient != earlier.patient:
        raise CannotImportError(f"the dataset has patient: {earlier.patient}; keep that, or import into a new folder")
    labels = earlier.labels if rules.labels is None else rules.labels
    rules = rules.model_copy(update={"channels": rules.channels or earlier.channels, "labels": labels})
    if not rules.channels:
        inventory = take_inventory(catalogue, use_captures=rules.use_captures)
        modalities = inventory.leading_modalities()
        if not modalities:
            raise _no_scans(catalogue, report)
        if len(modalities) > 1:
            kinds = " and ".join(modalities)
            raise CannotImportError(f"the source has {kinds} alike; choose with --rules, which --dry-run drafts")
        rules = with_channel(rules, modalities[0], in_colour=inventory.has_colour_photographs(modalities[0]))

    def neutral_name(structure: str) -> str:
        # Sites' labels are matched by name, so a running number would join different organs.
        name = f"structure_{state.pseudonym('structure', structure)[:8]}"
        report.notes.add(f"{name} is {structure}", "a structure's name may identify somebody; name it in --rules")
        return name

    return with_labels(rules, catalogue, neutral_name) if rules.labels is None else rules


def _outdated(output: Output, catalogue: Catalogue, report: ImportReport) -> set[str]:
    """Return the names of the imported cases that must be converted again from this export because the rules changed.

    Raises:
        CannotImportError: the export lacks cases that have the old channels or labels. If they stayed, a new label
            would count as background in them.
    """
    if all(record.rules == output.rules_digest for record in output.state.records()):
        return set()
    intact: dict[str, int] = {}
    drawn = set()
    for study in catalogue:
        keys = {series.key for series in study.series}
        for series in study.series:
            if len(series.series_uids) > 1:  # a stored case may be a single one of these slices
                intact |= Counter(header.info.series_uid for header in series.headers)
                keys |= series.series_uids
        intact |= {series.key: sum(not header.damage for header in series.headers) for series in study.series}
        intact |= {drawing.header.sop_uid: 1 for drawing in study.drawings if not drawing.damage}
        drawn |= keys if study.drawings else set()
    outdated = set()
    stranded = 0
    for record in output.state.records():
        first_series = next(iter(record.inputs))
        is_complete = all(intact.get(key, 0) >= files for key, files in record.inputs.items())
        if first_series not in (drawn if record.labels else intact):
            stranded += not output.fits(record)
        elif is_complete or not output.fits(record):
            outdated.add(record.name)
        elif record.rules != output.rules_digest:
            report.notes.add(record.name, "the source lacks files of a case, so the new rules cannot remove it")
    if stranded:
        raise CannotImportError(
            f"the rules change the channels or labels, but {stranded} cases of {output.folder} are not in this "
            "source; give a source with all their images and drawings, or import into a new folder"
        )
    return outdated


def _check_edits(output: Output, report: ImportReport) -> None:
    """Stop if new rules require converting a case that a person has edited.

    If the case stayed as it is, a new label would count as background in it.
    """
    records = (record for record in output.state.records() if not output.fits(record))
    changed = [file for record in records for file in output.edits.changed(record.name)]
    if changed:
        for file in changed:
            report.problems.add(file, _CHANGED_BY_HAND)
        output.state.write_table(FINDINGS, ["kind", "message", "place"], report.rows())
        raise CannotImportError(
            "the rules change the channels or labels, which would overwrite changed files, so nothing was imported; "
            "move these files out of the dataset, import again, and carry the changes over to the new files. "
            f"{output.state.folder / FINDINGS} lists them all"
        )


def _report_conflicts(files: list[str], report: ImportReport) -> None:
    message = (
        f"{_CHANGED_BY_HAND}, and its case stays as it is although the source or the rules differ; to follow them, "
        "move the file out of the dataset, or else leave the study out of the source"
    )
    report.changes["kept"] += report.problems.places[message].isdisjoint(files)
    for file in files:
        report.problems.add(file, message)


def _unwanted_predictions(catalogue: Catalogue, rules: Rules) -> set[str]:
    """Return the UIDs of the SEG and RTSTRUCT files that `fedward predict` has written and the rules do not accept.

    An earlier import may have made labels of them.
    """
    return {each.header.sop_uid for each in catalogue.drawings() if each.is_prediction and not rules.takes_predictions}


def _remove_left_out(outdated: set[str], output: Output, report: ImportReport) -> None:
    """Remove the `outdated` cases that the changed rules no longer yield.

    A case stays if a person has edited it, or if it still fits the rules and its series merely failed to read.
    """
    for record in output.state.records():
        if record.name not in outdated or record.rules == output.rules_digest:
            continue
        if output.fits(record) and not report.failed_series.isdisjoint(record.inputs):
            report.notes.add(record.name, "a case stays as it was, because its series cannot be read again")
            continue
        if changed := output.edits.changed(record.name):
            _report_conflicts(changed, report)
            continue
        output.remove(record)
        report.changes["removed"] += 1
        if is_of_earlier_reader(record):
            report.notes.add(record.name, REMOVED)


def _tasks(
    cases: Iterable[tuple[Case, Parts]], output: Output, outdated: set[str], predictions: set[str], report: ImportReport
) -> Iterator[Task]:
    """Yield a conversion task for each case that is new to the dataset, or has changed since its last import."""
    seen = set()
    for case, parts in cases:
        record = output.record_of(case, parts)
        place = series_place(case.first.series)
        if record.name in seen:
            report.problems.add(place, "a series occurs under two patient IDs, and only one is read; remove the other")
            continue
        seen.add(record.name)
        output.note_content(record.name, case)
        output.note_accession(record.name, case)
        earlier = output.state.get(record.name)
        if earlier and output.fits(earlier) and (output.is_whole(earlier) or output.has_added_files(earlier)):
            is_same = earlier.fingerprint == record.fingerprint
            # Under other rules, a drawing may be left out on purpose.
            is_replaced = earlier.rules != record.rules and record.name in outdated
            wanted = {key: files for key, files in earlier.inputs.items() if key not in predictions}
            has_less = _is_part(record, replace(earlier, inputs=wanted)) or output.loses_channel(case, earlier)
            is_part = not is_same and not is_replaced and has_less
            if is_part:
                report.notes.add(place, f"the source has only a part of {record.name}; to replace it, delete its files")
            if is_same:
                output.note_makers(record, parts)
            if is_same or is_part:
                if earlier.rules != record.rules:
                    output.state.put(replace(earlier, rules=record.rules))
                report.changes["unchanged"] += 1
                continue
        yield Task(record.name, case, parts, output.rules, output.values, output.staging / record.name)


def _is_part(record: ImportedCase, earlier: ImportedCase) -> bool:
    """Return whether a case in the new export, `record`, has only some of the files of its `earlier` import.

    That is so if it lacks some of the slices, SEGs or RTSTRUCTs.
    """
    if any(files < earlier.inputs.get(key, 0) for key, files in record.inputs.items()):
        return True
    if not earlier.labels or earlier.inputs.keys() <= record.inputs.keys():
        return False
    has_nothing_new = record.inputs.keys() <= earlier.inputs.keys()
    return has_nothing_new or not set(earlier.drawn) <= set(record.drawn)


def _store(task: Task, outcome: Outcome, output: Output, report: ImportReport) -> None:
    place = series_place(task.case.first.series)
    if outcome.failure:
        report_failure(task.case.first.series, outcome.failure, report)
        return
    record = replace(output.record_of(task.case, task.parts), files=outcome.files)
    if outcome.label_failure:
        report.problems.add(place, f"{UNLABELLED}: {outcome.label_failure}")
        record = replace(record, labels=[], fingerprint=READER)
    for note in outcome.notes:
        report.notes.add(place, note)
    earlier = output.state.get(record.name)
    is_read_again = earlier is not None and is_of_earlier_reader(earlier)
    if earlier and is_read_again and output.is_as_staged(earlier, record):
        output.state.put(record)
        output.note_makers(record, task.parts)
        shutil.rmtree(task.folder)
        report.changes["unchanged"] += 1
        return
    if conflicts := output.publish(record):
        _report_conflicts(conflicts, report)
        return
    output.note_makers(record, task.parts)
    report.changes["updated" if earlier else "added"] += 1
    if earlier and earlier.labels and earlier.rules == record.rules and earlier.inputs.keys() - record.inputs.keys():
        replaced = "the labels replace those of an earlier drawing; to keep both, export them together"
        report.notes.add(place, replaced if record.labels else "the labels of an earlier drawing are removed")
    if is_read_again:
        report.notes.add(f"{record.name}: {place}", READ_AGAIN)
