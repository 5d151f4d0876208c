"""Decide from headers which cases a study gives, and which structures label them."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from fedward_imaging.datasets import plain_channel
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.references import REFERENCED, Images
from fedward_import.dicom.series import Series
from fedward_import.dicom.stacks import DRAWN, Stack, choices, select_stack
from fedward_import.dicom.text import is_garbled
from fedward_import.importing.catalogue import Drawing, Study
from fedward_import.importing.channels import Scan, SeriesChoice, choose_scans, share_positions
from fedward_import.importing.placement import place, sources_of
from fedward_import.importing.report import ImportReport
from fedward_import.importing.rules import Rules, matches, plain


@dataclass(frozen=True, slots=True)
class Layer:
    """A SEG or RTSTRUCT file (`drawing`) that is assigned to one volume (`stack`) of a case.

    `is_direct` says whether the file references one of the case's series.

    Attributes:
        only: the names of the file's structures that lie on this volume; None if all do.
    """

    drawing: Drawing
    stack: Stack
    is_direct: bool
    only: tuple[str, ...] | None = None

    @property
    def names(self) -> tuple[str, ...]:
        return self.drawing.names if self.only is None else self.only


Parts = dict[str, list[tuple[Layer, list[str]]]]
"""For each label, the SEG or RTSTRUCT files that contain it, each with the names of the structures that make it up."""


@dataclass(slots=True)
class Case:
    """A scan to import, with the SEG and RTSTRUCT files ("drawings") that label it.

    Attributes:
        may_lack_drawing: the case's study may have a drawing that cannot be used.
        doubts: the cause and the remedy for each structure that may have been drawn on other images.
        elsewhere: the structures that were drawn on other series of the same place, and that belong to no case.
    """

    scan: Scan
    layers: list[Layer] = field(default_factory=list)
    may_lack_drawing: bool = False
    doubts: dict[str, str] = field(default_factory=dict)
    elsewhere: set[str] = field(default_factory=set)

    @property
    def first(self) -> Stack:
        return next(iter(self.scan.values()))

    @property
    def structures(self) -> set[str]:
        return self.placed | self.doubts.keys()

    @property
    def placed(self) -> set[str]:
        return {name for layer in self.layers for name in layer.names}


def series_place(series: Series) -> str:
    """Describe a series so that it can be found in the export."""
    info = series.info
    return f'{series.headers[0].source} ({info.modality} series {info.series_number} "{info.description}")'


def report_failure(series: Series, reason: str, report: ImportReport) -> None:
    """Record in the import report that a series matches a channel but cannot be imported, and why."""
    report.problems.add(series_place(series), reason)
    report.failed_series |= {series.key, *series.series_uids}


def drawn_series(drawing: Drawing, study: Study) -> tuple[list[Series], bool]:
    """Return the series that a SEG or RTSTRUCT belongs to, and whether it references them directly.

    If it references none, the series in its frame of reference are returned.
    """
    if drawing.references is None:
        return [], False
    scans = [series for series in study.series if series.is_scan or series.may_be_screenshot]
    scores = [(drawing.references.match(series), series) for series in scans]
    best = max((score for score, _ in scores), default=0)
    return [series for score, series in scores if score == best > 0], best == REFERENCED


def plan_study(study: Study, rules: Rules, report: ImportReport) -> list[Case]:
    """Return the cases that a study yields, and report each series, SEG and RTSTRUCT that belongs to none of them."""
    drawings = []
    drawn: set[str] = set()
    for drawing in study.drawings:
        if not rules.drawings.accepts(drawing.header.info):
            report.unused.add(drawing.place, "drawings that the rules exclude")
            continue
        if drawing.is_prediction and not rules.takes_predictions:
            why = "Fedward's own predictions, which would raise its scores; usePredictions: true makes them labels"
            report.unused.add(drawing.place, why)
            continue
        drawings.append(drawing)
        series, is_referenced = drawn_series(drawing, study)
        drawn.update(each.key for each in series if is_referenced)
    images = _labelled_images(drawings, rules) if _selects_drawn(rules) else frozenset()
    choice = choose_scans(
        study.series,
        rules.channels,
        drawn,
        drawn_images=images,
        trust_positions=rules.trust_positions,
        use_captures=rules.use_captures,
    )
    for each, reason in choice.failed:
        report_failure(each, reason, report)
    for each, reason in choice.unused:
        report.unused.add(series_place(each), reason)
    cases = [Case(scan, may_lack_drawing=study.is_near_damage) for scan in choice.scans]
    for drawing in drawings:
        try:
            if not _attach(drawing, cases, study, choice, rules):
                report.unused.add(drawing.place, _leave_out(drawing, cases, study, choice, rules))
        except DicomError as error:
            report.problems.add(drawing.place, str(error))
            for case in cases:
                case.may_lack_drawing = True
    return cases


def label_parts(case: Case, rules: Rules) -> Parts:
    """Return for each label the SEG or RTSTRUCT files that draw it, with the names of its structures in each.

    The result is empty for an unlabelled case.

    Raises:
        DicomError: the labels are incomplete or ambiguous.
    """
    parts: Parts = defaultdict(list)
    for layer in case.layers:
        names = defaultdict(list)
        for name in layer.names:
            names[rules.label_of(name)].append(name)
        for label, own in names.items():
            if label is not None:
                parts[label].append((layer, own))
    for name, doubt in sorted(case.doubts.items()):
        if name not in case.placed and rules.label_of(name):
            raise DicomError(doubt)
    if not parts:
        return {}
    _check_legible(case, rules)
    _check_missing([label for label in rules.labels or () if label not in parts], case, rules)
    _check_numbered(case, rules)
    return {label: _preferred(parts[label], case, rules) for label in rules.labels or () if label in parts}


def has_automatic_labels(parts: Parts) -> bool:
    """Return whether any of a case's SEG or RTSTRUCT files was generated by software instead of drawn by a person."""
    return any(layer.drawing.is_automatic for versions in parts.values() for layer, _ in versions)


def missing_labels_error(labels: list[str]) -> DicomError:
    """Return the error for a case that has no structure for these labels.

    If it were imported, the model would learn them as background.
    """
    return DicomError(
        f"nothing is drawn for {', '.join(labels[:5])}; add the structure's name to the rules, or list the label "
        "under optional if such scans do not show it"
    )


def differ(label: str, versions: Sequence[tuple[Layer, list[str]]], case: Case) -> DicomError:
    """Return the error for several SEG or RTSTRUCT files that disagree on a label.

    Its remedy names the import rules that would choose among them.
    """
    layers = [layer for layer, _ in versions]
    if len(case.first.series.series_uids) > 1 and len({layer.drawing.references for layer in layers}) > 1:
        return DicomError(f"the slices have drawings of their own for {label}; in the rules, set repeated: union")
    channels = [name for name, stack in case.scan.items() if any(layer.stack is stack for layer in layers)]
    remedies = [f"prefer: {channels[0]} to take the one drawn on it"] if len(channels) > 1 else []
    if len({_age(layer.drawing) for layer in layers}) > 1:
        remedies.append("repeated: last to take the newest")
    if len({plain(layer.drawing.header.info.description) for layer in layers}) > 1:
        remedies.append("drawings: {description: ...} to take one by its name")
    remedies.append("repeated: union to join them")
    return DicomError(f"several drawings differ in {label}; in the rules, set {', or '.join(remedies)}")


def without_number(structure: str) -> str:
    """Return the name that Lesion, lesion_1 and Lesion (2) share. The vertebra L1 keeps its number."""
    stem = plain(structure).rstrip("0123456789 ().#")
    return stem if len(stem.rpartition(" ")[2]) > 2 else plain(structure)


def _check_numbered(case: Case, rules: Rules) -> None:
    """Refuse a case with a structure such as Lesion_2 that has no label although Lesion has one.

    The second lesion would become background. A structure that the rules omit on purpose is accepted.
    """
    labels = {name: rules.label_of(name) for name in sorted(case.structures) if not rules.omits(name)}
    stems = {without_number(name): label for name, label in labels.items() if label}
    for name, label in labels.items():
        if label is None and (similar := stems.get(without_number(name))):
            raise DicomError(f'"{name}" may be a part of {similar}; in the rules, list it under that label or omit')


def _check_missing(missing: list[str], case: Case, rules: Rules) -> None:
    """Raise a DicomError unless the case may be imported without the labels in `missing`.

    That is allowed only for optional labels, and only if they were not drawn on another series and cannot be in a
    damaged file.
    """
    if other := sorted(name for name in case.elsewhere if rules.label_of(name) in missing):
        raise DicomError(
            f'"{other[0]}" was drawn on another series than the imported one; if nothing moves between them, set '
            "drawnOn: frameOfReference, otherwise choose that series in the channel's rule"
        )
    if needed := [label for label in missing if not rules.is_optional(label)]:
        raise missing_labels_error(needed)
    if missing and case.may_lack_drawing:
        raise DicomError(f"{', '.join(missing)} may be in a file that cannot be used; correct or remove that file")


def _check_legible(case: Case, rules: Rules) -> None:
    """Refuse a case with a structure that may be a label whose name was decoded with the wrong character set."""
    skeletons = (_skeleton(name) for names in (rules.labels or {}).values() for name in names)
    listed = [pattern for pattern in skeletons if "?" in pattern]
    for name in sorted(case.structures):
        skeleton = _skeleton(name)
        resembles_label = "?" in skeleton and len(skeleton.replace("?", "")) > 2 and matches(listed, skeleton)
        if (is_garbled(name) or resembles_label) and not rules.label_of(name) and not rules.omits(name):
            raise DicomError(
                f'the name "{name}" seems to be in another character set than its file declares; in the rules, list '
                "it under its label or omit, with * for what is unreadable"
            )


def _skeleton(name: str) -> str:
    """Replace each run of non-ASCII characters by ?, so that names compare alike in any character set."""
    return plain(re.sub(r"[^ ->@-~]+", "?", name))


def _preferred(versions: list[tuple[Layer, list[str]]], case: Case, rules: Rules) -> list[tuple[Layer, list[str]]]:
    """Choose among several SEG or RTSTRUCT files with the same label.

    A person's contours come before a program's, then those on the case's own series, then what the rules prefer.
    """
    if rules.repeated == "union":
        return versions
    stacks = [stack for name, stack in case.scan.items() if plain_channel(name) == plain_channel(rules.prefer or "")]
    ranks = [
        (not layer.drawing.is_automatic, layer.is_direct, any(layer.stack is stack for stack in stacks))
        for layer, _ in versions
    ]
    versions = [version for version, rank in zip(versions, ranks, strict=True) if rank == max(ranks)]
    if rules.repeated == "skip":
        return versions
    ages = [_age(layer.drawing) for layer, _ in versions]
    wanted = min(ages) if rules.repeated == "first" else max(ages)
    return [version for version, age in zip(versions, ages, strict=True) if age == wanted]


def _age(drawing: Drawing) -> tuple[str, str]:
    """Return the key that sorts SEG and RTSTRUCT files from the oldest to the newest."""
    info = drawing.header.info
    return info.created, info.series_number.zfill(12)


def _selects_drawn(rules: Rules) -> bool:
    return any(str(value).lower() == DRAWN for rule in rules.channels.values() for value in rule.select.values())


def _labelled_images(drawings: Sequence[Drawing], rules: Rules) -> Images:
    """Return the images that have contours of any label.

    If the rules list no labels yet, every structure that they do not omit counts.
    """
    patterns = [pattern for names in (rules.labels or {"any": ("*",)}).values() for pattern in names]
    images: set[tuple[str, int]] = set()
    for drawing in drawings:
        for name in drawing.names:
            if matches(patterns, name) and not rules.omits(name):
                with suppress(DicomError):  # reported when the drawing is placed
                    images |= frozenset().union(*sources_of(drawing)[name]) or _listed_images(drawing)
    return frozenset(images)


def _listed_images(drawing: Drawing) -> Images:
    return frozenset((sop_uid, 0) for sop_uid in (drawing.references.sop_uids if drawing.references else ()))


def _sources(drawing: Drawing, study: Study, rules: Rules) -> tuple[list[Series], bool]:
    """Return the series that a SEG or RTSTRUCT may belong to, and whether it references them directly.

    Raises:
        DicomError: the drawing is damaged, or none of its scans can be used.
    """
    series, is_referenced = drawn_series(drawing, study)
    if drawing.references is None:
        raise DicomError(drawing.damage)
    for each in study.series if not is_referenced else ():
        if drawing.references.match(each) == REFERENCED:
            raise DicomError(f"a drawing lies on images that are left out: {each.why_no_scan}")
    volumes = [each for each in study.series if each.is_scan and not each.is_picture]
    if not series and volumes and rules.trust_positions:
        return volumes, False
    if not series:
        trust = "; if they have new UIDs, set trustPositions: true" if volumes else ""
        raise DicomError(f"the images of a drawing are not in the source; export them with it{trust}")
    return series, is_referenced


def _are_registered(case: Case, series: Series, rules: Rules) -> bool:
    is_trusted = rules.trust_positions and not series.is_picture and not case.first.series.is_picture
    return is_trusted or share_positions(case.first.series, series)


def _attach(drawing: Drawing, cases: list[Case], study: Study, choice: SeriesChoice, rules: Rules) -> bool:
    """Add a SEG or RTSTRUCT to the cases that it belongs to, and return whether there is any such case."""
    series, is_referenced = _sources(drawing, study, rules)
    keys = {each.key for each in series}
    by_position = rules.drawn_on == "frameOfReference"
    owners = [case for case in cases if any(stack.series.key in keys for stack in case.scan.values())]
    also_fitting = [*choice.passed_over, *(each for each, _ in choice.failed)]
    rivals = len(owners) + sum(each.key in keys for each in also_fitting)
    if owners and rivals > 1 and not is_referenced and not by_position:
        raise DicomError(
            "a drawing references no series of the source, and several share its frame of reference; narrow the "
            "channel's rule to one of them, or set drawnOn: frameOfReference to label all"
        )
    placements = []
    for case in owners:
        stacks = [stack for stack in case.scan.values() if stack.series.key in keys]
        own = {stack.series.key for stack in stacks}
        others = [each for each in series if is_referenced and each.key not in own]
        placement = place(drawing, stacks, others, has_rivals=len(owners) > 1, by_position=by_position)
        for stack, names in zip(stacks, placement.names, strict=True):
            case.layers.append(Layer(drawing, stack, is_referenced, tuple(names)))
        case.doubts |= placement.doubts
        placements.append(placement)
    taken = {name for placement in placements for names in placement.names for name in names}
    for case, placement in zip(owners, placements, strict=True):
        case.elsewhere |= placement.elsewhere - taken
    neighbours = [case for case in cases if by_position and all(case is not owner for owner in owners)]
    neighbours = [case for case in neighbours if _are_registered(case, series[0], rules)]
    for case in neighbours:
        case.layers.append(Layer(drawing, _drawn_stack(drawing, series[0], rules), is_direct=False))
    return bool(owners or neighbours)


def _drawn_stack(drawing: Drawing, series: Series, rules: Rules) -> Stack:
    """Return the volume that a SEG or RTSTRUCT was drawn on, within a series that is not imported as a channel."""
    selectors = dict.fromkeys(choices(series), DRAWN)
    return select_stack(series, selectors, drawn=_labelled_images([drawing], rules) if selectors else frozenset())


def _leave_out(drawing: Drawing, cases: list[Case], study: Study, choice: SeriesChoice, rules: Rules) -> str:
    """Return the reason why a SEG or RTSTRUCT file belongs to no case, for the import report.

    The file's structure names are also added to `Case.elsewhere` of each case whose scan shares its coordinates with
    the series that the file was drawn on.
    """
    series, _ = _sources(drawing, study, rules)
    neighbours = [case for case in cases if _are_registered(case, series[0], rules)]
    for case in neighbours:
        case.elsewhere.update(drawing.names)
    if any(each.key == failed.key for each in series for failed, _ in choice.failed):
        return "drawings on series that cannot be used"
    if neighbours:
        return "drawings on series that are not imported; drawnOn: frameOfReference places them on those that are"
    return "drawings on series that are not imported"
