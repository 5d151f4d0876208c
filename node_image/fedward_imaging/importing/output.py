"""Keep the data set's folder in step with its records, so that an import can be killed at any moment."""

from __future__ import annotations

import gzip
import hashlib
import json
import shutil
import zlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.description import DESCRIPTION, read_description
from fedward_imaging.importing.cases import Case, Parts
from fedward_imaging.importing.classes import Subject
from fedward_imaging.importing.conversion import ENDING
from fedward_imaging.importing.people import People
from fedward_imaging.importing.people import patient_of as patient_of
from fedward_imaging.importing.report import Report
from fedward_imaging.importing.rules import Rules
from fedward_imaging.importing.state import Record, State
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.files import write_file

READER = "0.3:"
"""Starts each fingerprint. Change it when the same files give other voxels, so that earlier cases are read again."""
_NOT_READ_AGAIN = (
    "a case is still as Fedward 0.2 read it, unlike newer ones; import its source again to correct contours that "
    "lost their edge or cross, labels on another phase or with a garbled name, SUV, maps and raw images among "
    "others, inverted radiographs, and volumes that fell into slices"
)
_MIXED_CONTENT = (
    "raw images, maps, tomosynthesis or 3D ultrasound share a channel with other images; set content: image, raw, "
    "map, tomosynthesis or volume in its rule"
)


def is_of_earlier_reader(record: Record) -> bool:
    """Return whether a case was written by a version that may have read its files differently."""
    return not record.fingerprint.startswith(READER)


class Output:
    """A data set under the present rules."""

    def __init__(self, folder: Path, state: State, rules: Rules) -> None:
        self.folder = folder
        self.state = state
        self.rules = rules
        self.staging = folder / ".staging"
        self.rules_digest = _digest([READER, rules.model_dump(mode="json", exclude_defaults=True)])
        self.people = People(rules, lambda *identifiers: f"p{state.pseudonym(*identifiers)[:12]}", state.records())
        self._contents: dict[str, str] = state.setting("contents")
        self._accessions: dict[str, str] = state.setting("accessions")
        self._channels = [name if rule.suv else f"{name} as stored" for name, rule in rules.channels.items()]
        # A label keeps its value for good, even while the rules leave it out.
        self._all_values = state.setting("values")
        for name in rules.label_names:
            self._all_values.setdefault(label_name(name), len(self._all_values) + 1)
        self.values: dict[str, int] = {name: self._all_values[label_name(name)] for name in rules.label_names}
        self._earlier_names: dict[tuple[str, str], str] = {}
        if len(rules.channels) > 1 and any(rule.optional for rule in rules.channels.values()):
            for record in (each for each in state.records() if each.channels == self._channels):
                self._earlier_names |= {(record.name.partition("_")[0], key): record.name for key in record.inputs}

    def name_of(self, case: Case) -> str:
        """Name a case after its first series. It keeps that name when an optional series comes or goes."""
        series = case.first.series
        patient = self.people.pseudonym_of(series.info)
        for stack in case.scan.values():
            if earlier := self._earlier_names.get((patient, stack.series.key)):
                return earlier
        scan = self.state.pseudonym("scan", series.info.study_uid, series.key)
        return f"{patient}_s{scan[:10]}"

    def loses_channel(self, case: Case, earlier: Record) -> bool:
        """Return whether a case lacks a channel that an earlier import has written."""
        absent = [number for number, name in enumerate(self.rules.channels) if name not in case.scan]
        return any(file.endswith(f"/{earlier.name}_{number:04}{ENDING}") for file in earlier.files for number in absent)

    def record_of(self, case: Case, parts: Parts) -> Record:
        """Return a case's record, without files."""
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
        return Record(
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
        """Record whether a case has other content than plain images, to compare it with those of other imports."""
        contents = [stack.series.info.content for stack in case.scan.values()]
        self._contents.pop(name, None)
        if set(contents) != {"image"}:
            self._contents[name] = " ".join(contents)

    def note_accession(self, name: str, case: Case) -> None:
        """Record a case's accession number, by which a table of this import or a later one can mean it."""
        self._accessions[name] = case.first.series.info.accession

    def subjects(self) -> list[Subject]:
        """Return the cases of the data set with their identifiers."""
        subjects = []
        for record in self.state.records():
            patient_id, _, _, study_uid, *_ = record.origin
            accession = self._accessions.get(record.name, "")
            subjects.append(Subject(record.name, record.name.partition("_")[0], patient_id, accession, study_uid))
        return subjects

    def is_as_staged(self, earlier: Record, record: Record) -> bool:
        """Return whether a case's new files equal those in the data set."""
        if earlier.files != record.files or not self.is_whole(earlier):
            return False
        staged = self.staging / record.name
        return all(_content_digest(self.folder / file) == _content_digest(staged / file) for file in record.files)

    def fits(self, record: Record) -> bool:
        """Return whether a case's files have the present channels and labels."""
        return record.channels == self._channels and record.labels in ([], sorted(self.rules.labels or ()))

    def is_whole(self, record: Record) -> bool:
        return all((self.folder / file).exists() for file in record.files)

    def forget_deleted(self) -> None:
        """Drop the records of cases whose files somebody has deleted."""
        for record in self.state.records():
            if not any((self.folder / file).exists() for file in record.files):
                self.state.forget(record.name)

    def begin(self) -> None:
        """Store the rules. While cases of different rules are mixed, the data set has no dataset.json."""
        shutil.rmtree(self.staging, ignore_errors=True)
        path = self.folder / DESCRIPTION
        if path.exists():
            document = read_description(path).document
            self.state.store("description", document)
            is_same = all(document.get(key) == value for key, value in self._declarations().items())
            if not is_same or not all(map(self.fits, self.state.records())):
                path.unlink()
        self.state.store("values", self._all_values)
        self.state.store("rules", self.rules.model_dump(mode="json", by_alias=True, exclude_defaults=True))

    def publish(self, record: Record) -> None:
        """Move a case's files from the staging folder into the data set."""
        if earlier := self.state.get(record.name):
            self.remove(earlier)
        self.state.put(record)
        for file in record.files:
            (self.folder / file).parent.mkdir(parents=True, exist_ok=True)
            (self.staging / record.name / file).replace(self.folder / file)
        shutil.rmtree(self.staging / record.name)

    def remove(self, record: Record) -> None:
        for file in reversed(record.files):
            (self.folder / file).unlink(missing_ok=True)
        with suppress(OSError):
            (self.folder / "labelsTr" / record.name).rmdir()
        self.state.forget(record.name)

    def finish(self, report: Report, targets: Sequence[str] = ()) -> None:
        """Write dataset.json, keeping the fields that somebody has added, and count the cases."""
        shutil.rmtree(self.staging, ignore_errors=True)
        patients = set()
        for record in self.state.records():
            patients.add(record.name.partition("_")[0])
            report.labelled += bool(record.labels)
            report.unlabelled += not record.labels
        report.patients = len(patients)
        self._note_mixtures(report)
        report.labels = self.values
        document = self.state.setting("description") | self._declarations()
        document |= {"numTraining": report.labelled, "file_ending": ENDING, "patientPattern": "^(p[0-9a-f]+)_"}
        if targets:
            document["targets"] = list(targets)
        self.state.store("accessions", {each.case: each.accession for each in self.subjects() if each.accession})
        if patients:
            write_file(self.folder / DESCRIPTION, json.dumps(document, indent=2) + "\n")
        self.state.write_mapping()

    def _note_mixtures(self, report: Report) -> None:
        contents = {}
        for record in self.state.records():
            contents[record.name] = self._contents.get(record.name, "")
            if is_of_earlier_reader(record):
                report.notes.add(record.name, _NOT_READ_AGAIN)
        unusual = {name: content for name, content in contents.items() if content}
        self.state.store("contents", unusual)
        for name in unusual if len(set(contents.values())) > 1 else ():
            report.notes.add(name, _MIXED_CONTENT)

    def _declarations(self) -> dict[str, Any]:
        return {
            "channel_names": {str(number): name for number, name in enumerate(self.rules.channels)},
            "labels": {"background": 0, **self.values},
            "undrawn": list(self.rules.undrawn),
        }


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()


def _content_digest(path: Path) -> bytes:
    """Return the digest of a file's unpacked bytes, or nothing if it is damaged."""
    try:
        with gzip.open(path) as file:
            return hashlib.file_digest(file, "sha256").digest()
    except (OSError, EOFError, zlib.error):
        return b""
