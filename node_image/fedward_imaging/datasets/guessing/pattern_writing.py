"""Derive the "scanPath" and "maskPath" patterns of dataset.json from the file paths of known cases.

The paths are compared folder by folder. Text that all cases share stays literal, text that a scan shares with its mask
becomes a placeholder, and the rest becomes a star.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, takewhile
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import parse_description
from fedward_imaging.datasets.guessing.pairing import without_other_masks
from fedward_imaging.datasets.names import UNNAMED_CHANNEL, stem_of
from fedward_imaging.datasets.parsing.path_patterns import CASE, CHANNEL, CLASS, GROUPS, LABEL, PATIENT, SPLIT
from fedward_imaging.datasets.parsing.split_names import split_within
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.reading.case_list import mask_files
from fedward_imaging.datasets.reading.patterns import described_cases, without_unlabelled_splits
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.folder_splits import splits_of_folders
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.reasons import RefusedError

_Column = Sequence[tuple[int, str]]
"""The folder or file name at one depth of several paths, each with the position of its case."""
_Variable = Mapping[int, str]
"""The value of a placeholder, by the position of the case."""
_Files = dict[tuple[str, str, int], list[tuple[int, Path]]]
"""Files with the position of their case, by their field of dataset.json, their channel or label, and their depth."""

_TOKEN = re.compile(r"\d+|[A-Z]?[^\W\d_A-Z]+|[A-Z]+|.", re.DOTALL)
_NAMED_BY = {"scanPath": CHANNEL, "maskPath": LABEL}
_MAX_PATTERNS = 6


def checked_patterns(snapshot: Snapshot, cases: Sequence[Case], *, joins_labels: bool = False) -> dict[str, Any]:
    """Return the path patterns for dataset.json that describe `cases`, after checking them against the folder.

    The patterns may also match further scans that have no mask. The result is empty if no patterns fit.
    With `joins_labels`, the patterns of the labels form one list, so that all masks are read alike.
    """
    wanted = {frozenset(case.files) for case in cases}
    has_masks = any(case.label or case.masks for case in cases)
    for groups in _groupings(snapshot.description.folder, cases):
        fitting = []
        for fields, table in _tried_patterns(snapshot, cases, groups, joins_labels=joins_labels):
            found = table.cases
            if wanted == {frozenset(case.files) for case in found if case.label or case.masks or not has_masks}:
                if len(found) == len(wanted):
                    return fields
                # A scan that only lacks its mask must stay in sight, unlike 1_scan_overlay beside 1_scan.
                derived = _count_derived(found, cases)
                fitting.append((derived, fields))
        if fitting:
            return min(fitting, key=lambda each: each[0])[1]
    return {}


def exact_patterns(snapshot: Snapshot, cases: Sequence[Case]) -> dict[str, Any]:
    """Return path patterns that give these cases and no others, with or without a mask; {} if none do."""
    base = snapshot.description.folder
    wanted = {frozenset(case.files) for case in cases}
    drawn = [case for case in cases if case.label or case.masks]
    for examples in [drawn, cases] if 0 < len(drawn) < len(cases) else [cases]:
        for groups in _groupings(base, examples):
            for fields, table in _tried_patterns(snapshot, examples, groups, joins_labels=False):
                found = without_unlabelled_splits(without_other_masks(base, table)) if drawn else table
                if wanted == {frozenset(case.files) for case in found.cases}:
                    return fields
    return {}


def _tried_patterns(
    snapshot: Snapshot, cases: Sequence[Case], groups: Sequence[Sequence[int]], *, joins_labels: bool
) -> Iterator[tuple[dict[str, Any], CaseTable]]:
    """Yield fields with a pattern for each group of cases, and all that they describe in the folder."""
    base = snapshot.description.folder
    for spells_affixes in (False, True):
        fields = _fields(base, cases, groups, spells_affixes=spells_affixes, joins_labels=joins_labels)
        if _repeats_a_pattern(fields):
            continue
        try:
            found = described_cases(snapshot, parse_description(base, fields))
        except RefusedError:
            continue
        yield fields, found


def _repeats_a_pattern(fields: Mapping[str, Any]) -> bool:
    """Return whether two labels, or two channels, have the same pattern, so that one of them is invented."""
    for by_name in fields.values():
        if isinstance(by_name, dict):
            patterns = list(chain.from_iterable([own] if isinstance(own, str) else own for own in by_name.values()))
            if len(set(patterns)) < len(patterns):
                return True
    return False


def _count_derived(found: Sequence[Case], wanted: Sequence[Case]) -> int:
    """Count the `found` scans that seem derived from a `wanted` scan beside them, as 1_overlay.png from 1.png."""
    stems = {case.files[0].with_name(stem_of(case.files[0].name)) for case in wanted}

    def is_derived(path: Path) -> bool:
        stem = stem_of(path.name)
        return any(path.parent / stem[: cut.start()] in stems for cut in re.finditer(r"[\W_]", stem))

    return sum(is_derived(case.files[0]) for case in found)


def rough_pattern(base: Path, paths: Sequence[Path]) -> str:
    """Return a draft of a path pattern for dataset.json that fits similarly named files, for a person to correct."""
    depth = len(paths[0].parts)
    files = list(enumerate(path for path in paths if len(path.parts) == depth))
    before, star, after = "/".join(_text(column, {}) for column in _columns(base, files)).rpartition("*")
    return before + (f"{{{CASE}}}" if star else "") + after + ending_of(paths[0].name)


def _groupings(base: Path, cases: Sequence[Case]) -> Iterator[list[list[int]]]:
    """Yield ever finer ways to group the cases, as lists of their indices, so that each group gets one path pattern.

    Cases are grouped first by the depth of their folder, then also by the outermost folder, and then by all folders.
    """
    folders = [folders_of(base, case.files[0]) for case in cases]
    count = 0
    for levels in (0, 1, None):
        groups = defaultdict(list)
        for position, names in enumerate(folders):
            groups[len(names), names[:levels]].append(position)
        if count < len(groups) <= _MAX_PATTERNS:
            count = len(groups)
            yield list(groups.values())


def _fields(
    base: Path, cases: Sequence[Case], groups: Sequence[Sequence[int]], *, spells_affixes: bool, joins_labels: bool
) -> dict[str, Any]:
    splits = splits_of_folders(base, cases)
    patterns: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for group in groups:
        members = {position: cases[position] for position in group}
        files = _files(members)
        columns = {kind: _columns(base, paths) for kind, paths in files.items()}
        variables = _variables(members, list(columns.values()), splits, spells_affixes=spells_affixes)
        for (key, name, depth), (*folders, stems) in columns.items():
            texts = [_split_text(column, splits) or _text(column, variables) for column in folders]
            endings = {ending_of(path.name) for _, path in files[key, name, depth]}
            pattern = "/".join([*texts, _text(stems, variables)]) + (endings.pop() if len(endings) == 1 else ".*")
            own = patterns[key]["" if joins_labels and key == "maskPath" else name]
            if pattern not in own:
                own.append(pattern)
    return {key: _shortest_form(by_name, _NAMED_BY[key]) for key, by_name in patterns.items()}


def _shortest_form(by_name: Mapping[str, Sequence[str]], placeholder: str) -> Any:
    forms = {name: patterns[0] if len(patterns) == 1 else patterns for name, patterns in by_name.items()}
    general = {each.replace(name, f"{{{placeholder}}}") for name, patterns in by_name.items() for each in patterns}
    return general.pop() if len(general) == 1 and len(forms) > _MAX_PATTERNS else forms.get("", forms)


def _files(cases: Mapping[int, Case]) -> _Files:
    files: _Files = defaultdict(list)
    has_one_file_each = all(len(case.image_files) == 1 for case in cases.values())
    for position, case in cases.items():
        for path in case.image_files:
            channel, volume = next(item for item in case.images.items() if item[1].path == path)
            is_unnamed = has_one_file_each and (channel == UNNAMED_CHANNEL or volume.channel is not None)
            files["scanPath", "" if is_unnamed else channel, len(path.parts)].append((position, path))
        for label, path in mask_files(case):
            files["maskPath", label, len(path.parts)].append((position, path))
    return files


def _columns(base: Path, files: Sequence[tuple[int, Path]]) -> list[_Column]:
    rows = [[(position, stem_of(name)) for name in (*folders_of(base, path), path.name)] for position, path in files]
    return list(zip(*rows, strict=False))


def _variables(
    cases: Mapping[int, Case], kinds: Sequence[Sequence[_Column]], splits: Sequence[str | None], *, spells_affixes: bool
) -> dict[str, _Variable]:
    """Choose the placeholders of a path pattern, and return each one's value for every case.

    Folders named after a case's patient or class become {patient} and {class}. Then text that a scan shares with its
    mask becomes {case}, {group} and so on, until the cases are told apart.
    """
    variables: dict[str, _Variable] = {}
    for column in (column for column in kinds[0][:-1] if len(column) == len(cases)):
        if all(text == cases[position].patient for position, text in column):
            variables[PATIENT] = dict(column)
        elif all(class_name(text) == class_name(cases[position].classes.get(CLASS, "")) for position, text in column):
            variables[CLASS] = dict(column)

    def is_shared(variable: _Variable) -> bool:
        return all(any(_around(column, variable) for column in columns) for columns in kinds)

    def count_keys(chosen: Sequence[_Variable]) -> int:
        return len({(splits[position], *(each[position] for each in chosen)) for position in cases})

    parts = (dict(part) for columns in kinds[:2] for column in reversed(columns) for part in _varying_parts(column))
    candidates = [part for part in parts if len(part) == len(cases) and part not in variables.values()]
    candidates.sort(key=lambda each: sum(map(len, each.values())), reverse=not spells_affixes)
    candidates.sort(key=lambda each: -len(set(each.values())))
    chosen = list(filter(is_shared, variables.values()))
    names = [CASE, *GROUPS]
    for candidate in candidates:
        if names and (not chosen or count_keys([*chosen, candidate]) > count_keys(chosen)) and is_shared(candidate):
            chosen.append(candidate)
            variables[names.pop(0)] = candidate
    return dict(sorted(variables.items(), key=lambda item: -sum(map(len, item[1].values()))))


def _varying_parts(column: _Column) -> Iterator[_Column]:
    """Yield candidate values of a placeholder: the names as they are, and without their common prefix or suffix.

    Nothing is yielded if all names are equal.
    """
    texts = {text for _, text in column}
    if len(texts) == 1 < len(column):
        return
    prefix, suffix = _affixes(texts) if len(texts) > 1 else ("", "")
    for start, end in dict.fromkeys([("", ""), ("", suffix), (prefix, ""), (prefix, suffix)]):
        yield [(position, text.removeprefix(start).removesuffix(end)) for position, text in column]


def _affixes(texts: Iterable[str]) -> tuple[str, str]:
    """Return the whole words, numbers and separators with which all texts start, and those with which they end."""

    def common(rows: Iterable[Sequence[str]]) -> list[str]:
        return [tokens[0] for tokens in takewhile(lambda tokens: len(set(tokens)) == 1, zip(*rows, strict=False))]

    rows = [_TOKEN.findall(text) for text in texts]
    start = common(rows)
    end = common(row[len(start) :][::-1] for row in rows)
    return "".join(start), "".join(reversed(end))


def _around(column: _Column, variable: _Variable) -> tuple[_Column, _Column] | None:
    """Return the text before and the text after a placeholder's value in each case's file or folder name.

    The result is None unless every name in `column` contains its case's value from `variable`.
    """
    if not all(variable[position] and variable[position] in text for position, text in column):
        return None
    # The case 1 occurs twice in task1_1, and the right place leaves the same text around it as in the other names.
    ways = []
    for cut in (str.partition, str.rpartition):
        pieces = [(position, cut(text, variable[position])) for position, text in column]
        before = [(position, each[0]) for position, each in pieces]
        after = [(position, each[2]) for position, each in pieces]
        ways.append((before, after))
    return min(ways, key=lambda way: sum(len({text for _, text in part}) for part in way))


def _split_text(column: _Column, splits: Sequence[str | None]) -> str:
    is_split = all(splits[position] and split_within(text) == splits[position] for position, text in column)
    if not is_split:
        return ""
    texts = {text for _, text in column}
    if len(texts) > 1:
        return f"{{{SPLIT}}}".join(_affixes(texts))
    return "".join(f"{{{SPLIT}}}" if split_within(token) else token for token in _TOKEN.findall(texts.pop()))


def _text(column: _Column, variables: Mapping[str, _Variable]) -> str:
    for name, variable in variables.items():
        if around := _around(column, variable):
            before, after = (_text(part, variables) for part in around)
            if not before.endswith(("*", "}")) and not after.startswith(("*", "{")):
                return f"{before}{{{name}}}{after}"
    texts = {text for _, text in column}
    return re.sub(r"[{}*]+", "*", texts.pop() if len(texts) == 1 else "*".join(_affixes(texts)))
