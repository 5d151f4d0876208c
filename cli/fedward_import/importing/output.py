"""Write the files of a DICOM import into the dataset's folder, and keep the list of imported cases in step with them.

An import can therefore be killed at any moment, and continued later.
"""

from __future__ import annotations

import hashlib
import json
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from fedward_imaging.datasets import DESCRIPTION, stem_of
from fedward_imaging.datasets.writing import automatic_labels
from fedward_imaging.io.formats import ending_of
from fedward_import.importing.cases import Case, Parts, has_automatic_labels
from fedward_import.importing.classes import Subject, header_values
from fedward_import.importing.conversion import ENDING
from fedward_import.importing.declarations import MERGED, Declarations
from fedward_import.importing.edits import Edits, file_digest, have_same_content
from fedward_import.importing.migrations import NOT_READ_AGAIN, is_of_earlier_reader
from fedward_import.importing.people import People
from fedward_import.importing.report import ImportReport
from fedward_import.importing.rules import Rules
from fedward_import.importing.state import READER, ImportedCase, State
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.files import write_file

_UNWRITTEN_LABEL = (
    "dataset.json has a label that the rules lack; draw it in the new masks, add it to the rules, or list it as "
    '"undrawn"'
)
_MIXED_CONTENT = (
    "raw images, maps, tomosynthesis or 3D ultrasound share a channel with other images; set content: image, raw, "
    "map, tomosynthesis or volume in its rule"
)


class Output:
    """Writes the cases of a DICOM import into the dataset's `folder`, and records them in `state`."""

    def __init__(self, folder: Path, state: State, rules: Rules) -> None:
        self.folder = folder
        self.state = state
        self.rules = rules
        self.staging = folder / ".staging"
        self.rules_digest = _digest([READER, rules.model_dump(mode="json", exclude_defaults=True)])
        self.people = People(rules, lambda *identifiers: f"p{state.pseudonym(*identifiers)[:12]}", state.records())
        self._contents: dict[str, str] = state.setting("contents")
        self._accessions: dict[str, str] = state.setting("accessions")
        self._headers: dict[str, dict[str, str]] = state.setting("headers")
        self._channels = [name if rule.suv else f"{name} as stored" for name, rule in rules.channels.items()]
        self._automatic: dict[str, str] = state.setting("automatic")
        self.edits = Edits(folder, state)
        self.declarations = Declarations(folder, state, rules)
        self._unchecked = automatic_labels.listed_in(self.declarations.present.document)
        self.values = {name: self.declarations.values[label_name(name)] for name in rules.label_names}
        self._earlier_names: dict[tuple[str, str], str] = {}
        if len(rules.channels) > 1 and any(rule.optional for rule in rules.channels.values()):
            for record in (each for each in state.records() if each.channels == self._channels):
                self._earlier_names |= {(record.patient, key): record.name for key in record.inputs}

    def name_of(self, case: Case) -> str:
        """Return a case's name in the dataset, which consists of pseudonyms of its patient and of its first series.

        A case that was imported before keeps its name when the series of an optional channel is added or removed.
        """
        series = case.first.series
        patient = self.people.pseudonym_of(series.info)
        for stack in case.scan.values():
            if earlier := self._earlier_names.get((patient, stack.series.key)):
                return earlier
        scan = self.state.pseudonym("scan", series.info.study_uid, series.key)
        return f"{patient}_s{scan[:10]}"

    def loses_channel(self, case: Case, earlier: ImportedCase) -> bool:
        """Return whether a case lacks a channel that an earlier import has written."""
        absent = [number for number, name in enumerate(self.rules.channels) if name not in case.scan]
        return any(file.endswith(f"/{earlier.name}_{number:04}{ENDING}") for file in earlier.files for number in absent)

    def record_of(self, case: Case, parts: Parts) -> ImportedCase:
        """Return the entry for a case in the import's list of imported cases, with its list of files still empty.

        `parts` gives, for each label, the SEG or RTSTRUCT structures that it is made of.
        """
        rules = self.rules
        series = [stack.series for stack in case.scan.values()]
        info = series[0].info
        uids = " ".join(each.info.series_uid for each in series)
        place = str(series[0].headers[0].source)
        images = [sorted(header.sop_uid for header in each.headers) for each in series]
        selections = [[min(stack.images), len(stack.slices), stack.layout.crop] for stack in case.scan.values()]
        drawn = [(label, layer.drawing.digest, names) for label, own in parts.items() for layer, names in own]
        painting = [drawn, rules.optional, rules.overlap, rules.repeated] if parts else []
        inputs = {each.key: len(each.headers) for each in series}
        inputs |= {layer.drawing.header.sop_uid: 1 for layer in case.layers}
        return ImportedCase(
            name=self.name_of(case),
            origin=[info.patient_id, info.patient_name, info.study_date, info.study_uid, uids, place],
            inputs=inputs,
            fingerprint=READER + _digest([images, selections, painting]),
            rules=self.rules_digest,
            channels=self._channels,
            labels=sorted(rules.labels or ()) if parts else [],
            drawn=list(parts),
            files=[],
        )

    def note_content(self, name: str, case: Case) -> None:
        """Remember whether a case's series hold something other than ordinary images, such as unprocessed radiographs.

        A later import can then compare its own cases with this one.
        """
        contents = [stack.series.info.content for stack in case.scan.values()]
        self._contents.pop(name, None)
        if set(contents) != {"image"}:
            self._contents[name] = " ".join(contents)

    def note_accession(self, name: str, case: Case) -> None:
        """Remember a case's accession number, side and view, by which a table can refer to it now or later."""
        self._headers[name] = header_values(case.first.series)
        self._accessions[name] = case.first.series.info.accession

    def note_makers(self, record: ImportedCase, parts: Parts) -> None:
        """Add a case to "automaticLabels" in dataset.json if a program has made its labels.

        If a person has removed the entry, it is added again only when the case is imported with changed content.
        """
        if record.labels and has_automatic_labels(parts):
            if self._automatic.get(record.name) != record.fingerprint:
                self._unchecked.add(record.name)
            self._automatic[record.name] = record.fingerprint
        elif self._automatic.pop(record.name, None):
            self._unchecked.discard(record.name)

    def subjects(self) -> list[Subject]:
        """Return each imported case with its patient's pseudonym and ID, and all else by which a table refers to it."""
        subjects = []
        for record in self.state.records():
            patient_id, _, date, study_uid, _, source = record.origin
            accession = self._accessions.get(record.name, "")
            header = self._headers.get(record.name, {})
            subjects.append(
                Subject(record.name, record.patient, patient_id, accession, study_uid, date, source, header)
            )
        return subjects

    def is_as_staged(self, earlier: ImportedCase, record: ImportedCase) -> bool:
        """Return whether a case's newly converted files in the staging folder equal those in the dataset."""
        if earlier.files != record.files or not self.is_whole(earlier):
            return False
        staged = self.staging / record.name
        return all(have_same_content(self.folder / file, staged / file) for file in record.files)

    def fits(self, record: ImportedCase) -> bool:
        """Return whether an imported case's files have the channels and labels of the current rules."""
        return record.channels == self._channels and record.labels in ([], sorted(self.rules.labels or ()))

    def is_whole(self, record: ImportedCase) -> bool:
        return all((self.folder / file).exists() for file in record.files)

    def has_added_files(self, record: ImportedCase) -> bool:
        """Return whether a person has moved or added files of a case, for example to label it."""
        return not set(record.files).issuperset(self.edits.files_of(record.name))

    def forget_deleted(self) -> None:
        """Drop the records of cases whose files somebody has deleted."""
        for record in self.state.records():
            if not self.edits.files_of(record.name):
                self.state.keep_pseudonym(record)
                self.state.forget(record.name)

    def begin(self, targets: Sequence[str] = ()) -> None:
        """Prepare an import: clear the staging folder, and store the import rules in the state folder.

        If dataset.json must change, or earlier cases have other channels or labels than the rules, dataset.json is
        deleted. `finish` writes it again.

        Raises:
            CannotImportError: dataset.json contradicts the rules.
        """
        document = self.declarations.merged(targets)
        shutil.rmtree(self.staging, ignore_errors=True)
        self.state.store("values", self.declarations.values)
        self.state.store(MERGED, document)
        if document != self.declarations.present.document or not all(map(self.fits, self.state.records())):
            (self.folder / DESCRIPTION).unlink(missing_ok=True)
        self.state.store("rules", self.rules.model_dump(mode="json", by_alias=True, exclude_defaults=True))

    def publish(self, record: ImportedCase) -> list[str]:
        """Move a case's files from the staging folder into the dataset, unless that would overwrite a person's edits.

        Returns:
            The edited files that would be overwritten. If there are any, the case stays as it is.
        """
        staged = self.staging / record.name
        changed = self.edits.changed(record.name)
        conflicts = [file for file in changed if not self.edits.can_stay(record.name, file, staged / file)]
        if not conflicts:
            self._delete(record.name, [file for file in self.edits.files_of(record.name) if file not in changed])
            self.state.put_digests(record.name, {file: file_digest(staged / file) for file in record.files})
            self.state.put(record)
            for file in (file for file in record.files if file not in changed):
                (self.folder / file).parent.mkdir(parents=True, exist_ok=True)
                (staged / file).replace(self.folder / file)
        shutil.rmtree(staged)
        return conflicts

    def remove(self, record: ImportedCase) -> None:
        self._delete(record.name, record.files)
        self.state.forget(record.name)

    def _delete(self, case: str, files: Sequence[str]) -> None:
        for file in sorted(files):  # the scans go first, so that none is left with a part of its masks
            (self.folder / file).unlink(missing_ok=True)
        with suppress(OSError):
            (self.folder / "labelsTr" / case).rmdir()

    def finish(self, report: ImportReport, targets: Sequence[str] = ()) -> None:
        """Write dataset.json, keeping the fields that somebody has added, and count the cases."""
        shutil.rmtree(self.staging, ignore_errors=True)
        patients = set()
        for record in self.state.records():
            patients.add(record.patient)
            report.labelled += bool(record.labels)
            report.unlabelled += not record.labels
        report.patients = len(patients)
        self._note_mixtures(report)
        report.labels = self.values
        document = self.declarations.merged(targets) | {"numTraining": self._count_masks()}
        document.setdefault("file_ending", ENDING)
        document.setdefault("patientPattern", "^(p[0-9a-f]+)_")
        gone = {name for name in self._automatic if self.state.get(name) is None}
        document.pop(automatic_labels.FIELD, None)
        if unchecked := sorted(self._unchecked - gone):
            document[automatic_labels.FIELD] = unchecked
            report.automatic = len(unchecked)
        if report.changes["added"] or report.changes["updated"]:
            for name in self.declarations.unwritten_labels():
                report.notes.add(name, _UNWRITTEN_LABEL)
        self.state.store(MERGED, document)
        self.state.store("accessions", {each.case: each.accession for each in self.subjects() if each.accession})
        self.state.store("headers", {each.case: each.header for each in self.subjects() if each.header})
        if patients:
            write_file(self.folder / DESCRIPTION, json.dumps(document, indent=2) + "\n")
        self.state.store("automatic", {name: each for name, each in self._automatic.items() if name not in gone})
        self.state.write_mapping()

    def _count_masks(self) -> int:
        """Count the cases that have a label map or masks in labelsTr/, including those that a person has put there."""
        paths = self.folder.glob("labelsTr/[!.]*")
        return len({stem_of(path.name) for path in paths if ending_of(path.name) or any(path.glob("*"))})

    def _note_mixtures(self, report: ImportReport) -> None:
        contents = {}
        for record in self.state.records():
            contents[record.name] = self._contents.get(record.name, "")
            if is_of_earlier_reader(record):
                report.notes.add(record.name, NOT_READ_AGAIN)
        unusual = {name: content for name, content in contents.items() if content}
        self.state.store("contents", unusual)
        for name in unusual if len(set(contents.values())) > 1 else ():
            report.notes.add(name, _MIXED_CONTENT)


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()
