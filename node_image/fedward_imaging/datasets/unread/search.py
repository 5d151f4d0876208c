"""Find the unread files that contradict how a data set's cases would be used. Each of them stops the site."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import TEST, TRAINING, VALIDATION, Case, Folder
from fedward_imaging.datasets.description import DESCRIPTION, SPLIT, own_keys, read_description
from fedward_imaging.datasets.files import walk
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.splits.split_files import SPLIT_FILES, split_file_paths
from fedward_imaging.datasets.splits.split_names import folder_split
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table import is_table
from fedward_imaging.datasets.unread.file_names import Kind, Suspect, split_in_name, split_of_word, suspect_of
from fedward_imaging.datasets.unread.mentions import Mention, mentions_in, text_of
from fedward_imaging.datasets.words import folders_of, relative_path
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_protocol.datasets.opt_out_files import FILE as OPT_OUTS
from fedward_protocol.datasets.opt_out_files import TEXTS, may_be_opt_out_list
from fedward_protocol.reasons import Reason

_CONVERTED = (".npy", ".npz", ".b2nd", ".h5", ".hdf5", ".mat", ".dcm", ".pt", ".pth")
"""The endings of the arrays and weights beside which other programs keep their own descriptions."""
_MOST_FIGURES = 3
"""So few pictures in a folder illustrate its documents, and are no data set."""
_TOP = "at the top of the site's folder"
_REMEDIES = {
    Kind.SPLIT: f'list its cases under "training", "validation" and "test" in a {SPLIT} {_TOP}',
    Kind.EXCLUSIONS: f'list its cases under "setAside" in {DESCRIPTION}, or patients who have withdrawn in {OPT_OUTS}',
    Kind.DESCRIPTION: f"put its fields into the one {DESCRIPTION} {_TOP}",
}


@dataclass(frozen=True, slots=True)
class Unread:
    """A declaration that is not followed.

    Attributes:
        path: The file's path in the data set, which must stay at the site.
        cases: The names of the cases that would be used although the file may exclude them or reserve them for tests.
    """

    path: str
    kind: Kind
    cases: frozenset[str] = frozenset()

    def error(self, reason: Reason = Reason.MALFORMED) -> ExplainedError:
        """Return the refusal. Only its text for the site names the file."""
        advice = f"{_REMEDIES[self.kind]}. Then, or if the file does not apply, move it out of the data set"
        if Path(self.path).name in SPLIT_FILES:
            advice = f"it belongs {_TOP}, or beside {DESCRIPTION}. Move it there, or out of the data set"
        return ExplainedError(
            reason,
            f"a file that looks like {self.kind} is not read",
            f"{self.path} is not read, although it looks like {self.kind}",
            f"run `fedward data check` at the site for its name, and {_REMEDIES[self.kind]}",
            advice,
        )


def find_unread(root: Path, folder: Folder, cases: Sequence[Case], excluded: Collection[str]) -> Iterator[Unread]:
    """Yield the files, at any depth, that are named like declarations, are not read, and may change what is used.

    Args:
        root: The data set's folder.
        folder: What was found in it.
        cases: The cases with their final patients and their declared splits.
        excluded: The names of the cases that no job reads.
    """
    search = _Search(root, folder, cases, excluded)
    for suspect in search.suspects:
        if unread := search.judge(suspect):
            yield unread


def misnamed_description(root: Path) -> Unread | None:
    """Return a file such as export/dataset.json.txt, if the data set has no dataset.json."""
    files, _ = walk(root)
    if any(path.name == DESCRIPTION for path in files):
        return None
    suspects = filter(None, (suspect_of(root, path) for path in files))
    found = next((each for each in suspects if each.kind is Kind.DESCRIPTION and each.is_certain), None)
    return Unread(relative_path(root, found.path), found.kind) if found else None


class _Search:
    """Compares the unread files of one data set with its cases, which are given by their positions."""

    def __init__(self, root: Path, folder: Folder, cases: Sequence[Case], excluded: Collection[str]) -> None:
        self._root = root
        self._folder = folder
        self._cases = cases
        self._index = RowIndex(root, cases)
        self._files, _ = walk(root)
        self._used = {at for at, case in enumerate(cases) if case.name not in excluded and case.side != ""}
        self._untested = {at for at in self._used if cases[at].side != TEST}
        self._trained = {at for at in self._untested if cases[at].side != VALIDATION}

    @cached_property
    def suspects(self) -> list[Suspect]:
        """The files that are named like declarations, and that nothing reads as such."""
        folder = self._folder
        # An empty dataset.json is not recorded in the folder, but the split files beside it are read.
        empty = (
            path for path in self._files if path.name == DESCRIPTION and not _further_keys(text_of(path) or "", {})
        )
        description = folder.description or min(empty, key=lambda path: len(path.parts), default=None)
        read = {description, *split_file_paths(self._root, description.parent if description else self._root)}
        tables = {*folder.case_tables, *(table.path for table in folder.tables)}
        has_split = "split" in folder.sources

        def is_unread(suspect: Suspect) -> bool:
            path = suspect.path
            if path in read or may_be_opt_out_list(path.relative_to(self._root)):
                return False
            if path in tables:
                return suspect.is_certain and (suspect.kind is Kind.EXCLUSIONS or not has_split)
            return suspect.is_certain or path.stem not in self._image_stems

        return list(filter(is_unread, filter(None, (suspect_of(self._root, path) for path in self._files))))

    def judge(self, suspect: Suspect) -> Unread | None:
        """Return why a file stops the site, or None if passing over it changes nothing."""
        path = relative_path(self._root, suspect.path)
        text = text_of(suspect.path)
        if text is None:
            return Unread(path, suspect.kind) if suspect.is_certain else None
        mentions = mentions_in(text)
        listed = self._listed(mentions, suspect)
        if suspect.kind is Kind.EXCLUSIONS:
            reserved = self._used & set().union(*listed.values())
            is_broken = bool(reserved) or self._is_obscure(suspect, mentions)
            return Unread(path, Kind.EXCLUSIONS, self._names(reserved)) if is_broken else None
        reserved = self._untested & listed[TEST]
        if suspect.kind is Kind.DESCRIPTION:
            keys = _further_keys(text, self._document)
            if "setAside" not in keys and self._is_of_other_scans(suspect.path):
                return None
            if not own_keys().isdisjoint(keys):
                return Unread(path, Kind.DESCRIPTION, self._names(self._used))
            if suspect.is_certain:
                return Unread(path, Kind.DESCRIPTION, self._names(reserved)) if keys else None
        if reserved or self._trained & self._held_out(listed, suspect) or self._is_obscure(suspect, mentions):
            return Unread(path, Kind.SPLIT, self._names(reserved))
        return None

    def _is_obscure(self, suspect: Suspect, mentions: Collection[Mention]) -> bool:
        """Return whether an evident declaration names no scan, perhaps because it has other numbers of patients."""
        path = suspect.path
        is_held_out_list = split_of_word(path.stem) in (VALIDATION, TEST) and _is_plain_list(path)
        if not (suspect.is_certain or is_held_out_list) or not mentions or self._is_of_other_scans(path):
            return False
        if any(self._find(text) or stem_of(Path(text).name) in self._image_stems for text, _ in mentions):
            return False
        # Beside a known split, a test.txt is about scans that have not been published.
        return suspect.is_certain or not (self._in_training_lists or any(case.side for case in self._cases))

    def _held_out(self, listed: Mapping[str | None, set[int]], suspect: Suspect) -> set[int]:
        """Return the cases that a split keeps from training, apart from its test cases."""
        if suspect.kind is Kind.SPLIT and suspect.is_certain and any(listed.values()):
            allowed = listed[TRAINING]
            return listed[VALIDATION] | (self._trained - allowed if allowed else listed[None])
        if _is_training_list(suspect) and len(listed[TRAINING]) > 1:
            return listed[VALIDATION] | (self._trained - self._in_training_lists)
        return listed[VALIDATION]

    def _listed(self, mentions: Collection[Mention], suspect: Suspect) -> dict[str | None, set[int]]:
        """Return the cases that a file names, by the split that it gives them."""
        listed: dict[str | None, set[int]] = defaultdict(set)
        for text, own in mentions:
            split = own or suspect.split
            found = self._find(text)
            if suspect.kind is not Kind.EXCLUSIONS and split in (VALIDATION, TEST):
                # A split with its own numbering repeats the names of training cases, and means other files.
                in_split = {at for at in found if self._cases[at].side == split}
                is_unlabelled = (split, stem_of(Path(text).name)) in self._unlabelled_scans
                found = in_split if in_split or is_unlabelled else found
            listed[split] |= found
        if suspect.split == TEST and is_table(suspect.path) and not suspect.is_certain:
            listed[TEST] -= self._in_training_folder_and_table
        is_about_all = suspect.split in (VALIDATION, TEST) and len(listed[suspect.split]) == len(self._cases)
        if is_about_all and suspect.kind is not Kind.EXCLUSIONS and not suspect.is_certain:
            listed.clear()  # like a single folder test/, it divides nothing
        return listed

    def _find(self, text: str) -> set[int]:
        has_number = any(map(str.isdecimal, text))
        name = re.split(r"[/\\]", text)[-1]
        # The list may have been written for other folders or another format, or name patients who are not declared.
        spellings = (text, name, re.sub(r"(\.[A-Za-z]\w{1,3})+$", "", name)) if has_number else (text,)
        results = (self._index.find(each, is_patient=True, is_loose=has_number) for each in spellings)
        found = set(next(filter(None, results), ()))
        if len(found) == len(self._cases) > 1:
            return set()  # the name of the study
        # A word that fits several patients is a class, or a folder such as images.
        return found if has_number or len({self._cases[at].patient for at in found}) == 1 else set()

    def _is_of_other_scans(self, path: Path) -> bool:
        """Return whether a file lies with scans of which none is read, such as a converted copy."""
        below = [each for each in self._files if path.parent in each.parents]
        scans = [each for each in below if ending_of(each.name) or each.suffix.lower() in _CONVERTED]
        are_figures = len(scans) <= _MOST_FIGURES and all(ending_of(each.name) in PICTURES for each in scans)
        return not are_figures and self._case_files.isdisjoint(below)

    def _names(self, positions: Collection[int]) -> frozenset[str]:
        return frozenset(self._cases[at].name for at in positions)

    @cached_property
    def _in_training_lists(self) -> set[int]:
        lists = filter(_is_training_list, self.suspects)
        return {at for each in lists for at in self._listed(mentions_in(text_of(each.path) or ""), each)[TRAINING]}

    @cached_property
    def _in_training_folder_and_table(self) -> set[int]:
        """The cases that a test table cannot mean, even if the test scans with the same numbers are absent."""
        tables = (path for path in self._files if is_table(path) and split_in_name(path.stem) == TRAINING)
        named = {at for path in tables for text, _ in mentions_in(text_of(path) or "") for at in self._find(text)}
        files = ((at, path) for at in named for path in self._cases[at].image_files)
        return {at for at, path in files if folder_split(folders_of(self._root, path)) == TRAINING}

    @cached_property
    def _document(self) -> Mapping[str, Any]:
        return read_description(self._folder.description).document if self._folder.description else {}

    @cached_property
    def _case_files(self) -> set[Path]:
        return {path for case in self._cases for path in case.files}

    @cached_property
    def _image_stems(self) -> set[str]:
        return {stem_of(path.name) for path in self._files if ending_of(path.name)}

    @cached_property
    def _unlabelled_scans(self) -> set[tuple[str | None, str]]:
        used = {path for at in self._used for path in self._cases[at].files}
        others = (path for path in self._files if ending_of(path.name) and path not in used)
        return {(folder_split(folders_of(self._root, path)), stem_of(path.name)) for path in others}


def _is_training_list(suspect: Suspect) -> bool:
    return suspect.split == TRAINING and _is_plain_list(suspect.path)


def _is_plain_list(path: Path) -> bool:
    """Return whether a file is like train.txt. A table or a JSON file may just annotate some cases."""
    return path.suffix.lower() in TEXTS and not is_table(path)


def _further_keys(text: str, followed: Mapping[str, Any]) -> set[str]:
    """Return the keys to which `text` gives other values than the dataset.json that is `followed`.

    If the text is no JSON object, every word before a colon or an equals sign counts as such a key.
    """
    with suppress(ValueError, RecursionError):
        if isinstance(document := json.loads(text), dict):
            return {key for key, value in document.items() if value != followed.get(key)}
    return set(re.findall(r"""\b(\w+)["']?\s*[:=]""", text))
