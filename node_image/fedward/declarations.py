"""Match the cases that a training program has listed by itself with the cases of the hospital's dataset.

The hospital declares each case's patient and split, and whether it is excluded. A match applies these declarations to
the program's case.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_protocol.datasets.enrolment import Candidate
from fedward_protocol.datasets.name_index import Named
from fedward_protocol.datasets.opt_out_matching import Matches
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split


@dataclass(frozen=True, slots=True)
class Declared:
    """The patient and split that a hospital has given one case of its dataset, and whether the case is excluded.

    Attributes:
        has_patient: The hospital has named the case's patient. Otherwise `patient` is just the case's name.
        split: The split to which the hospital has assigned the case.
        is_excluded: The case is set aside, or an opt-out excludes its patient.
        may_have_opted_out: The dataset has opt-outs, and declares only the patients of other cases.
        refusal: The error for a program that lists the case, if a file that Fedward does not read holds it out.
        is_held_out: The hospital keeps this labelled case from training and validation, or has set it aside.
        is_in_split_folder: The case lies in a folder that is named after its split, such as test/.
        aliases: The other names of the case and its patient, which an opt-out can use.
        scans: Those of the `files` that are no masks.
        drawn_with: The lot of suspected patients and near-duplicates with whom the case stays in one split, if any.
        classes: The case's targets with their classes, as far as they may decide the split.
    """

    name: str
    patient: str
    has_patient: bool
    split: Split
    is_excluded: bool
    files: tuple[Path, ...] = ()
    refusal: RefusedError | None = None
    aliases: tuple[str, ...] = ()
    scans: tuple[Path, ...] = ()
    may_have_opted_out: bool = False
    is_held_out: bool = False
    is_in_split_folder: bool = False
    drawn_with: str | None = None
    classes: frozenset[tuple[str, str]] = frozenset()


class Declarations:
    """The cases of one dataset with the patients, splits and exclusions that the hospital has declared.

    It has no cases if Fedward cannot read the dataset's layout.

    Attributes:
        opt_outs: For each line of the hospital's opt-out lists, the patients of these cases whom it identifies.
    """

    def __init__(self, root: Path, cases: Sequence[Declared] = (), opt_outs: Matches | None = None) -> None:
        self.root = root
        self.cases = cases
        self.opt_outs = opt_outs or Matches()
        files = [(file, case) for case in cases for file in case.files]
        self._by_file = _index((path, case) for file, case in files for path in (os.path.realpath(file), file.name))
        self._by_folder = _index((os.path.realpath(file.parent), case) for file, case in files)
        self._by_name = _index((case.name, case) for case in cases)
        self._by_patient = _index((case.patient, case) for case in cases)

    def find(self, case: object) -> Declared | None:
        """Return the hospital's entry for a case that a program has listed; None if no entry matches.

        The case is matched by the paths of its files, then by their folder, and finally by its name.

        Raises:
            RefusedError: the entry's `refusal`.
        """
        paths = [path for path in paths_in(case) if path and "\0" not in path] if self.cases else []
        for index in (self._by_file, self._by_folder):
            if found := [entry for path in paths if (entry := self._look_up(index, path))]:
                return _enforced(_strictest(found))
        return _enforced(self._by_name.get(case)) if isinstance(case, str) else None

    def find_patient(self, name: str) -> Declared | None:
        """Return the hospital's entry for the patient called `name`, or else for the case of that name; or None."""
        return _enforced(self._by_patient.get(name) or self._by_name.get(name))

    def named(self) -> Iterator[Named]:
        """Yield the names by which an opt-out can refer to each case."""
        for case in self.cases:
            yield Candidate(case.name, case.patient, case.split, aliases=case.aliases, files=case.files).named(
                self.root
            )

    def restricts_cases(self) -> bool:
        """Return whether the hospital has excluded any case, or assigned one to a split."""
        if any(case.split is not Split.UNDECIDED for case in self.cases):
            return True
        return any(case.is_excluded or case.may_have_opted_out or case.refusal for case in self.cases)

    def held_out_patients(self, *, is_external: bool) -> set[str]:
        """Return the patients with a case that the job must not use as any other. An external site has no split."""
        return {case.patient for case in self.cases if case.is_held_out and (case.is_excluded or not is_external)}

    def _look_up(self, index: Mapping[str, Declared], path: str) -> Declared | None:
        return index.get(os.path.realpath(self.root / path)) or index.get(os.path.realpath(path)) or index.get(path)


def paths_in(case: object) -> Iterator[str]:
    """Yield the strings and paths in a program's case, which may be a path, a list or a MONAI dictionary."""
    if isinstance(case, Mapping):
        case = list(case.values())
    if isinstance(case, str | os.PathLike):
        yield os.fspath(case)
    elif isinstance(case, list | tuple):
        for item in case:
            yield from paths_in(item)


def _enforced(case: Declared | None) -> Declared | None:
    if case and case.refusal:
        raise case.refusal
    if case and case.may_have_opted_out:
        return replace(case, is_excluded=True)
    return case


def _index(pairs: Iterable[tuple[str, Declared]]) -> dict[str, Declared]:
    """Index cases by key, and omit the keys that several patients share, such as the folder of a class."""
    by_key: dict[str, list[Declared]] = defaultdict(list)
    for key, case in pairs:
        by_key[key].append(case)
    index = {}
    for key, cases in by_key.items():
        patients = {case.patient for case in cases}
        if len(patients) == 1:
            index[key] = _strictest(cases)
    return index


def _strictest(cases: Sequence[Declared]) -> Declared:
    """Merge the hospital's entries for cases that a program uses as one, such as a pair of scans to register.

    The result is excluded if any case is. Its split is "unused" if the cases are in different splits.
    """
    first = min(cases, key=lambda case: case.name)
    has_one_split = all(case.split == first.split for case in cases)
    is_excluded = any(case.is_excluded for case in cases)
    refusal = next(filter(None, (case.refusal for case in cases)), None)
    # In a layout that only the program knows, a mask counts as a further scan, for which nobody declares a patient.
    may_have_opted_out = all(case.may_have_opted_out for case in cases)
    split = first.split if has_one_split else Split.UNUSED
    return replace(first, refusal=refusal, split=split, is_excluded=is_excluded, may_have_opted_out=may_have_opted_out)
