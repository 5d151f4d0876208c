"""Decide from headers which cases a study gives, and which structures label them."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

from fedward_imaging.dicom.errors import DicomError
from fedward_imaging.dicom.references import REFERENCED
from fedward_imaging.dicom.series import Series
from fedward_imaging.dicom.stacks import Stack, select_stack
from fedward_imaging.importing.catalogue import Drawing, Study
from fedward_imaging.importing.channels import Choice, Scan, choose_scans
from fedward_imaging.importing.report import Report
from fedward_imaging.importing.rules import Rules, plain


@dataclass(frozen=True, slots=True)
class Layer:
    """A drawing on a case, the images that it was drawn on, and whether it references one of the case's series."""

    drawing: Drawing
    stack: Stack
    is_direct: bool


Parts = dict[str, list[tuple[Layer, list[str]]]]
"""For each label, the drawings that have it, each with the names of its structures."""


@dataclass(slots=True)
class Case:
    """A scan and its drawings. With `may_lack_drawing`, its study may have one that cannot be used."""

    scan: Scan
    layers: list[Layer] = field(default_factory=list)
    may_lack_drawing: bool = False

    @property
    def first(self) -> Stack:
        return next(iter(self.scan.values()))

    @property
    def structures(self) -> set[str]:
        return {name for layer in self.layers for name in layer.drawing.names}


def series_place(series: Series) -> str:
    """Describe a series so that it can be found in the export."""
    info = series.info
    return f'{series.headers[0].source} ({info.modality} series {info.series_number} "{info.description}")'


def drawn_series(drawing: Drawing, study: Study) -> tuple[list[Series], bool]:
    """Return the series that a drawing references and True, else those in its frame of reference and False."""
    if drawing.references is None:
        return [], False
    scores = [(drawing.references.match(series), series) for series in study.series if series.is_scan]
    best = max((score for score, _ in scores), default=0)
    return [series for score, series in scores if score == best > 0], best == REFERENCED


def plan_study(study: Study, rules: Rules, report: Report) -> list[Case]:
    """Return a study's cases, and report each series and drawing that is in none."""
    drawings = []
    drawn: set[str] = set()
    for drawing in study.drawings:
        if not rules.drawings.accepts(drawing.header.info):
            report.unused.add(drawing.place, "drawings that the rules exclude")
            continue
        drawings.append(drawing)
        series, is_referenced = drawn_series(drawing, study)
        drawn.update(each.key for each in series if is_referenced)
    choice = choose_scans(study.series, rules.channels, drawn)
    for each, reason in choice.failed:
        report.problems.add(series_place(each), reason)
    for each, reason in choice.unused:
        report.unused.add(series_place(each), reason)
    cases = [Case(scan, may_lack_drawing=study.is_near_damage) for scan in choice.scans]
    for drawing in drawings:
        try:
            if not _attach(drawing, cases, study, choice, rules):
                report.unused.add(drawing.place, "drawings on series that are not imported; see the rule drawnOn")
        except DicomError as error:
            report.problems.add(drawing.place, str(error))
            for case in cases:
                case.may_lack_drawing = True
    return cases


def label_parts(case: Case, rules: Rules) -> Parts:
    """Return the structures that make up each label; nothing for an unlabelled case.

    Raises:
        DicomError: the labels are incomplete or ambiguous.
    """
    parts: Parts = defaultdict(list)
    for layer in case.layers:
        names = defaultdict(list)
        for name in layer.drawing.names:
            names[rules.label_of(name)].append(name)
        for label, own in names.items():
            if label is not None:
                parts[label].append((layer, own))
    if not parts:
        return {}
    missing = [label for label in rules.labels or () if label not in parts]
    if needed := [label for label in missing if not rules.is_optional(label)]:
        raise lacks(needed)
    if missing and case.may_lack_drawing:
        raise DicomError(f"{', '.join(missing)} may be in a file that cannot be used; correct or remove that file")
    _check_numbered(case, rules)
    return {label: _preferred(parts[label], rules) for label in rules.labels or () if label in parts}


def lacks(labels: list[str]) -> DicomError:
    """Return the error for labels that would be learnt as background."""
    return DicomError(
        f"nothing is drawn for {', '.join(labels[:5])}; add the structure's name to the rules, or list the label "
        "under optional if such scans do not show it"
    )


def without_number(structure: str) -> str:
    """Return the name that Lesion, lesion_1 and Lesion (2) share. The vertebra L1 keeps its number."""
    stem = plain(structure).rstrip("0123456789 ().#")
    return stem if len(stem.rpartition(" ")[2]) > 2 else plain(structure)


def _check_numbered(case: Case, rules: Rules) -> None:
    """Refuse a case whose second lesion would be background, unless the rules omit it on purpose."""
    labels = {name: rules.label_of(name) for name in sorted(case.structures) if not rules.omits(name)}
    stems = {without_number(name): label for name, label in labels.items() if label}
    for name, label in labels.items():
        if label is None and (similar := stems.get(without_number(name))):
            raise DicomError(f'"{name}" may be a part of {similar}; in the rules, list it under that label or omit')


def _preferred(versions: list[tuple[Layer, list[str]]], rules: Rules) -> list[tuple[Layer, list[str]]]:
    """Prefer a person's drawing to a program's, then one on the case's own series."""
    if rules.repeated == "union":
        return versions
    ranks = [(not layer.drawing.is_automatic, layer.is_direct) for layer, _ in versions]
    return [version for version, rank in zip(versions, ranks, strict=True) if rank == max(ranks)]


def _attach(drawing: Drawing, cases: list[Case], study: Study, choice: Choice, rules: Rules) -> bool:
    """Add a drawing to the cases that it belongs to, and return whether there is one."""
    series, is_referenced = drawn_series(drawing, study)
    if not series:
        raise DicomError(drawing.damage or "the images of a drawing are not in the source; export them with it")
    keys = {each.key for each in series}
    placed = []
    for case in cases:
        frame = case.first.series.info.frame_of_reference
        own = [stack for stack in case.scan.values() if stack.series.key in keys]
        if own:
            placed.append((case, Layer(drawing, own[0], is_referenced)))
        elif rules.drawn_on == "frameOfReference" and frame and frame == series[0].info.frame_of_reference:
            placed.append((case, Layer(drawing, select_stack(series[0]), is_direct=False)))
    rivals = len(placed) + sum(each.key in keys for each, _ in choice.failed)
    if placed and rivals > 1 and not is_referenced and rules.drawn_on == "series":
        raise DicomError(
            "a drawing references no series of the source, and several share its frame of reference; narrow the "
            "channel's rule to one of them, or set drawnOn: frameOfReference to label all"
        )
    for case, layer in placed:
        case.layers.append(layer)
    return bool(placed)
