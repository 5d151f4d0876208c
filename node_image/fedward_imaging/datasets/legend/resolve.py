"""Decide once what a dataset's label maps mean: by dataset.json, an annotation tool's file, or their content."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import IGNORE, LISTED_FORMATS, Case, Labels, Legend
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.legend.inference import Reading, infer, infer_colours, palette_pairs
from fedward_imaging.datasets.legend.summaries import FEWEST_FILES, Summary, spread, summarise
from fedward_imaging.datasets.legend.tool_files import (
    COLOUR_LISTS,
    IGNORED_VALUE,
    NAME_LISTS,
    nearest_files,
    read_colours,
    read_names,
    value_lists,
)
from fedward_imaging.datasets.parsing.labels import BACKGROUND, declaration, numbered
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_imaging.io.reading import may_have_colours
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason

_NO_LIST = (Reason.LABEL_CONVENTION, "a mask lacks the list of label names that the others have", "export it again")


@dataclass(frozen=True, slots=True)
class Legends:
    """The meaning of a dataset's label maps.

    Attributes:
        cases: the cases, whose label maps have a legend that says what label each value or colour stands for.
        named_by: for each label that only an annotation tool's files give, the cases whose file has it.
    """

    cases: Sequence[Case]
    labels: Labels
    named_by: Mapping[str, frozenset[str]] = field(default_factory=dict)
    findings: tuple[SiteFinding, ...] = ()


def read_legends(
    description: Description, files: Sequence[Path], cases: Sequence[Case], labels: Labels, layout: str
) -> Legends:
    """Give each label map its legend. Without `labels`, take them from an annotation tool's files or from the maps.

    Args:
        description: the parsed dataset.json.
        files: all files of the dataset.
        cases: the cases with their masks.
        labels: the labels that dataset.json, the layout or the names of masks give, if any.
        layout: the layout in which the cases were found.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if the files are no masks, or a tool's label file cannot be used.
    """
    if description.background:
        cases = [_with_background(case, description.background) for case in cases]
    given = Legends(cases, labels)
    paths = [case.label.path for case in cases if case.label]
    if not paths or (not given.labels and layout in LISTED_FORMATS):
        return given
    if description.labels and given.labels == description.labels:
        declared = description.legend
        if declared != Legend() or description.background:
            return _for_all(given, declared, description.background)
    pictures = [path for path in paths if ending_of(path.name) in PICTURES]
    if named := _by_name_lists(given, pictures, files) or _by_colour_lists(given, pictures, files):
        return named
    if given.labels:
        return _with_declared_numbers(given, paths)
    if description.lists_cases:  # a guess joins only further lesions, whatever their values
        paths += [path for case in given.cases if case.label for path in case.label.further]
    summaries = summarise(paths)
    reading = infer(summaries.values())
    if named := _by_value_lists(given, reading, summaries, value_lists(paths, files)):
        return named
    notices = reading.notices + _palette_notices(given, summaries, reading.legend)
    return _for_all(replace(given, labels=reading.labels, findings=notices), reading.legend)


def _for_all(given: Legends, legend: Legend, background: int = 0) -> Legends:
    return replace(given, cases=tuple(_with(case, legend, background) for case in given.cases))


def _with(case: Case, legend: Legend, background: int = 0) -> Case:
    return replace(case, label=replace(case.label, legend=legend, background=background)) if case.label else case


def _with_background(case: Case, background: int) -> Case:
    """Give the declared background to a case's masks of single labels."""
    return replace(case, masks={name: replace(mask, background=background) for name, mask in case.masks.items()})


def _by_name_lists(given: Legends, masks: Sequence[Path], files: Sequence[Path]) -> Legends | None:
    sources = nearest_files(masks, files, NAME_LISTS)
    lists = {source: read_names(source) for source in dict.fromkeys(sources.values())}
    summaries = summarise([mask for mask, source in sources.items() if lists[source]])
    # Alone on black, the same value is the white of a mask that was converted after the export.
    if any({IGNORED_VALUE} < each.drawn for each in summaries.values()):
        lists = {source: {IGNORED_VALUE: IGNORE} | names if names else names for source, names in lists.items()}
    return _by_lists(given, sources, lists, are_colours=False) if _fit(summaries, sources, lists) else None


def _by_colour_lists(given: Legends, masks: Sequence[Path], files: Sequence[Path]) -> Legends | None:
    sources = nearest_files(masks, files, COLOUR_LISTS)
    lists = {source: read_colours(source) for source in dict.fromkeys(sources.values())}
    summaries = {path: each.in_colour() for path, each in summarise(list(sources), FEWEST_FILES).items()}
    return _by_lists(given, sources, lists, are_colours=True) if _fit(summaries, sources, lists) else None


def _by_value_lists(
    given: Legends, reading: Reading, summaries: Mapping[Path, Summary], lists: Mapping[Path, dict[int, str]]
) -> Legends | None:
    """Return the cases with their mask values named by the label files of ITK-SNAP or Roboflow.

    `lists` holds the name of each value for each such file. A file often serves many studies, so labels that no mask
    has are left out. Return None if the files do not describe these masks.
    """
    drawn = {value for each in summaries.values() for value in each.drawn}
    entries = sorted({(value, name) for own in lists.values() for value, name in own.items() if value in drawn})
    names = dict(entries)
    if not names or reading.legend.colours or BACKGROUND in map(label_name, names.values()):
        return None
    if len({(value, label_name(name)) for value, name in entries}) > len(names):
        raise invalid(
            'lacks "labels", and the folder\'s lists of labels disagree', "number all masks alike, and keep one list"
        )
    unnamed = {value for each in summaries.values() for value in each.areas} - {0, *names}
    if unnamed and (reading.legend.joins_objects or len(reading.labels) == 1):
        return None
    names |= {value: f"label_{value}" for value in sorted(unnamed)}
    spellings = {label_name(name): name for name in numbered(names.values())}
    labels: dict[str, frozenset[int]] = defaultdict(frozenset)
    for value, name in sorted(names.items()):
        labels[spellings[label_name(name)]] |= {value}
    named = Reading(dict(labels), Legend(source=min(lists)))
    notices = tuple(replace(each, hint=named.line) for each in reading.notices if unnamed)
    notices += _palette_notices(given, summaries, Legend())
    return _for_all(replace(given, labels=named.labels, findings=notices), named.legend)


def _fit(summaries: Mapping[Path, Summary], sources: Mapping[Path, Path], lists: Mapping[Path, dict[int, str]]) -> bool:
    """Return whether, in most masks, every value is named in the annotation tool's label list for that mask.

    That fails if the masks were converted after the export.
    """
    votes = [each.drawn <= lists[sources[path]].keys() for path, each in summaries.items() if each.drawn]
    return 2 * sum(votes) > len(votes)


def _by_lists(
    given: Legends, sources: Mapping[Path, Path], lists: Mapping[Path, dict[int, str]], *, are_colours: bool
) -> Legends | None:
    """Return the cases with each mask's values or colours mapped to labels by an annotation tool's label file.

    `sources` gives each mask's label file, and `lists` the name of each value or colour in that file. Return None if
    these files have a label that dataset.json does not declare.
    """
    entries = {(shade, label_name(name)) for names in lists.values() for shade, name in names.items()}
    labels = given.labels or numbered(name for names in lists.values() for name in names.values())
    values = {BACKGROUND: 0} | {label_name(name): min(own) for name, own in labels.items() if len(own) == 1}
    if any(name not in values for _, name in entries):
        if len(dict(entries)) < len(entries):
            raise invalid(f'lacks "labels" of {min(lists).name}, whose values differ between masks', "name them alike")
        return None
    cases = []
    holders = defaultdict(set)
    for case in given.cases:
        source = sources.get(case.label.path) if case.label else None
        if source is None or not lists[source]:
            cases.append(replace(case, fault=case.fault or _NO_LIST) if case.label else case)
            continue
        table = tuple((shade, values[label_name(name)]) for shade, name in lists[source].items())
        legend = Legend(colours=table, source=source) if are_colours else Legend(numbers=table, source=source)
        cases.append(_with(case, legend))
        for _, value in table:
            holders[value].add(case.name)
    named_by = {name: frozenset(holders[min(own)]) for name, own in labels.items() if not given.labels}
    return replace(given, cases=tuple(cases), labels=labels, named_by=named_by)


def _with_declared_numbers(given: Legends, paths: Sequence[Path]) -> Legends:
    """Handle masks that are drawn in colour although dataset.json declares the labels as numbers.

    A single colour is mapped to a single label. Several colours get a warning, because the numbers do not say which
    colour is which label.
    """
    if not any(map(may_have_colours, spread(paths, FEWEST_FILES))):
        return given
    summaries = summarise(paths, FEWEST_FILES)
    if any(each.palette for each in summaries.values()):
        summaries = summarise(paths)
    drawn = [each for each in summaries.values() if each.is_mask and each.drawn]
    if not any(each.is_colour for each in drawn):
        return replace(given, findings=_palette_notices(given, summaries, Legend()))
    reading = infer_colours(drawn)
    values = frozenset().union(*given.labels.values())
    if len(values) == 1 and not reading.notices:
        return _for_all(given, Legend(tuple((colour, value * min(values)) for colour, value in reading.legend.colours)))
    message = "label maps are in colour, but the labels are declared as numbers"
    remedy = "Give each colour the name of its label in dataset.json:"
    notice = SiteFinding.of(Code.FIELDS_NOT_APPLIED, 1, message, remedy, hint=reading.line)
    return replace(given, findings=(notice,))


def _palette_notices(given: Legends, summaries: Mapping[Path, Summary], legend: Legend) -> tuple[SiteFinding, ...]:
    """Return a warning about the masks whose palette assigns colours to indices differently from most other masks."""
    usual: dict[int, int] = {}
    for (index, colour), _ in palette_pairs(summaries.values()).most_common():
        if colour not in usual.values():
            usual.setdefault(index, colour)
    odd = {path for path, each in summaries.items() if not palette_pairs([each]).keys() <= usual.items()}
    if not odd or legend.joins_objects:
        return ()
    names = [case.name for case in given.cases if case.label and case.label.path in odd]
    message = "the palettes of the masks give one index different colours, or one colour different indices"
    if legend.colours:
        remedy = 'If the indices are the labels, give them as numbers under "labels" in dataset.json.'
        return finding_about(names, Code.PALETTES_DIFFER, f"{message}; the colours decide", remedy)
    remedy = "If the colours are the labels, name them in dataset.json:"
    line = infer_colours(summaries.values()).line
    return finding_about(names, Code.PALETTES_DIFFER, f"{message}; the indices decide", remedy, line)


def declaration_of(given: Legends | CaseTable) -> dict[str, Any]:
    """Return the "labels" field of dataset.json with which any subset of the cases gets the whole dataset's labels.

    If an annotation tool's file explains the masks' colours or numbers, the subset still needs that file.
    """
    legend = next((case.label.legend for case in given.cases if case.label), Legend())
    return declaration(given.labels, Legend() if legend.source else legend)
