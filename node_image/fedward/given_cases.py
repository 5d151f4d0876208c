"""Identify the cases that a training program has listed by itself: their files, their patients and their names."""

from __future__ import annotations

import hashlib
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from fedward.declarations import Declarations, Declared, paths_in
from fedward_protocol.datasets.enrolment import Candidate
from fedward_protocol.datasets.file_digests import FileDigests
from fedward_protocol.datasets.opt_out_matching import without_ending
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.splits import Split

_MAX_NAMED_CASES = 100_000
"""If a program lists more cases than this, the job's cohort records only the patients, and not each case."""
_END_OF_NAME = re.compile(r"_|\.(?=[A-Za-z])|$")


@dataclass(frozen=True, slots=True)
class GivenCase:
    """A case that a training program has listed by itself, and the hospital's case that it matches.

    Attributes:
        own: The case and its patient under the names that the program uses.
        named: The same case under the hospital's names, as far as they are known.
        declared: The hospital's entry for the case, or for its patient if only the patient is recognised.
    """

    own: Candidate
    named: Candidate
    declared: Declared | None


def recognise(cases: Sequence[object], patients: Sequence[str] | None, declarations: Declarations) -> list[GivenCase]:
    """Match each of a program's cases with a case of the hospital's dataset, where that is possible.

    `patients` has the program's name for each case's patient. If it is None, the hospital's patients are used, and an
    unmatched case counts as a separate patient.
    """
    root = declarations.root
    files = [files_of(case, root) for case in cases]
    found = [declarations.find(case) for case in cases]
    if patients is None:
        pairs = zip(found, files, strict=True)
        patients = [known.patient if known else os.path.relpath(own[0], root) for known, own in pairs]
    of_patient = {patient: known for patient, known in zip(patients, found, strict=True) if known}
    has_names = len(cases) <= _MAX_NAMED_CASES
    names_patients = not are_positions(patients)
    given = []
    for own_files, patient, known in zip(files, patients, found, strict=True):
        own = _candidate(own_files if has_names else [], patient, root)
        declared = known or of_patient.get(patient)
        if declared is None and names_patients:
            declared = declarations.find_patient(patient)
        named = own
        if known and has_names:
            named = replace(_candidate(own_files or known.files, patient, root), name=known.name, former_name=own.name)
        if declared and declared.has_patient:
            named = replace(named, patient=declared.patient, has_patient_id=True)
        elif names_patients and not _is_named_after_case(patient, own_files, declared):
            named = replace(named, has_patient_id=True)
        given.append(GivenCase(own, named, declared))
    return given


def _is_named_after_case(patient: str, files: Sequence[Path], declared: Declared | None) -> bool:
    """Return whether a program's name for a patient only repeats that of the case or of one of its files."""
    name = without_ending(Path(patient).name)
    return name in (without_ending(file.name) for file in files) or (declared is not None and declared.name == patient)


def with_all_names(
    candidates: Iterable[Candidate], cases: Sequence[GivenCase], declarations: Declarations
) -> Iterator[Candidate]:
    """Yield the candidates with the names that an opt-out can use, so that the cohort can be searched for them.

    A program may list only some of a patient's cases, so the patient's first candidate gets the names of all.
    """
    of_hospital: dict[str, list[Declared]] = defaultdict(list)
    for declared in declarations.cases:
        of_hospital[declared.patient].append(declared)
    names: dict[str, set[str]] = defaultdict(set)
    scans: dict[str, set[Path]] = defaultdict(set)
    for case in cases:
        patient = case.named.patient
        if not case.own.patient.isdecimal():  # the program's patient 17 need not be the hospital's
            names[patient].add(case.own.patient)
        if case.declared is None:
            scans[patient].update(case.own.files[:1])
            continue
        for declared in of_hospital.pop(case.declared.patient, ()):
            names[patient].update((declared.name, declared.patient, *declared.aliases))
            scans[patient].update(declared.scans)
    for candidate in candidates:
        aliases = (*candidate.aliases, *names.pop(candidate.patient, ()))
        yield replace(candidate, aliases=aliases, scans=tuple(scans.pop(candidate.patient, ())))


def with_contents(candidates: Iterable[Candidate], store: Path) -> list[Candidate]:
    """Return the candidates with a digest of their files' bytes, because only the program can decode them.

    `store` remembers the files' digests for the program's next start. The files of an unusable case are not read.
    """
    digests = FileDigests(store)
    found = []
    for candidate in candidates:
        content = ""
        files = list(filter(os.path.isfile, candidate.files))
        # A folder among the files could change unnoticed.
        if candidate.is_usable and files and len(files) == len(candidate.files):
            with suppress(OSError):
                content = hashlib.sha256(b"".join(map(digests.of, files))).hexdigest()
        found.append(replace(candidate, content=content))
    digests.save(is_complete=False)
    return found


def are_positions(patients: Sequence[str]) -> bool:
    """Return whether the patients' names are just their positions in the list: "0", "1", "2" and so on.

    Such names identify nobody: the program's patient 10 need not be the one in the hospital's file 10.png.
    """
    return all(name == str(position) for position, name in enumerate(patients))


def groups_of(cases: Sequence[GivenCase]) -> list[str]:
    """Return a group name for each case, so that all cases of one patient can be put into the same split.

    Two cases are in one group if either the hospital or the program assigns them to the same patient.
    """
    neighbours: dict[tuple[str, str], set[tuple[str, str]]] = defaultdict(set)
    for case in cases:
        links = {("program", case.own.patient)} | ({("hospital", case.declared.patient)} if case.declared else set())
        for link in links:
            neighbours[link].add(("cohort", case.named.patient))
        neighbours["cohort", case.named.patient] |= links
    groups = _connected(neighbours, sorted({case.named.patient for case in cases}))
    return [groups[case.named.patient] for case in cases]


def joined_groups(groups: Sequence[str], lots: Sequence[str | None]) -> dict[str, str]:
    """Return for each group the first of those with which it is drawn, given each case's group and lot."""
    neighbours: dict[tuple[str, str], set[tuple[str, str]]] = defaultdict(set)
    for group, lot in zip(groups, lots, strict=True):
        if lot is not None:
            neighbours["cohort", group].add(("lot", lot))
            neighbours["lot", lot].add(("cohort", group))
    return _connected(neighbours, sorted(set(groups)))


def _connected(neighbours: Mapping[tuple[str, str], set[tuple[str, str]]], names: Sequence[str]) -> dict[str, str]:
    """Return for each of the cohort's `names` the first one that it is connected with."""
    first: dict[tuple[str, str], str] = {}
    for name in names:
        pending = [("cohort", name)]
        while pending:
            if (node := pending.pop()) not in first:
                first[node] = name
                pending += neighbours.get(node, ())
    return {name: first["cohort", name] for name in names}


def files_of(case: object, data: Path) -> list[Path]:
    """Return the paths in a training program's `case` that lie below the dataset's folder, `data`."""
    return [path for path in map(Path, paths_in(case)) if path.is_relative_to(data)]


def _candidate(files: Sequence[Path], patient: str, data: Path) -> Candidate:
    if not files:
        return Candidate(patient, patient, Split.UNUSED)
    relative = Path(os.path.relpath(files[0], data))
    name = relative.as_posix()
    # A stored cohort may have only size and time. `with_contents` adds what decides in all others.
    versions = [(status.st_size, status.st_mtime_ns) for status in (path.stat() for path in files if path.exists())]
    label = f"{name} {versions[1:]}" if versions[1:] else ""
    aliases = tuple(_names_in(relative))
    image = f"{name} {versions[:1]}"
    return Candidate(name, patient, Split.UNUSED, image=image, label=label, aliases=aliases, files=tuple(files))


def _names_in(path: Path) -> Iterator[str]:
    """Yield the parts of a path by which a hospital's opt-out may name the case or its patient.

    For P17/P17_visit2_0000.nii.gz these include P17 and P17_visit2. A short number is left out, because it more often
    stands for a slice or a class than for a patient.
    """
    for part in path.parts:
        names = (part[: end.start()] for end in _END_OF_NAME.finditer(part))
        yield from (name for name in names if name and not SHORT_NUMBER.fullmatch(name))
