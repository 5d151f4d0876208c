"""Compare the channels, labels and classes of a hospital with those of the model that it is to evaluate.

A difference is shown with both sides' names and the lines for dataset.json. No mapping is guessed: where several names
could be meant, a line has the alternatives in angle brackets. The hospital's names appear only in the terminal.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.legend.resolve import declaration_of
from fedward_imaging.datasets.opened.dataset import Dataset
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.parsing.words import mentions
from fedward_imaging.datasets.reading.named_masks import has_named_segments
from fedward_imaging.datasets.refusals import OnlyClassesError, StrayMaskError, UndescribedError, at_site, setting
from fedward_imaging.datasets.regions import BRATS_REGIONS, check_labels
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.tables.columns import ColumnMissingError, meanings
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code
from fedward_protocol.plan import Data, Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

_WITHOUT_LABELS = "An evaluation needs labelled scans. For scans without labels, use `fedward predict`."
_MAX_NAMES = 20
_WHITE = 255
_RARE_COLOUR = 0x5A2B70


@dataclass(frozen=True, slots=True)
class Mismatch:
    """A difference between a dataset and a model.

    Attributes:
        message: What differs, with only the model's names.
        advice: The lines that show the dataset's names and the remedies.
        is_fatal: The dataset cannot be scored as it is.
    """

    code: str
    message: str
    advice: Sequence[str]
    is_fatal: bool = True


def compare_with_model(root: Path, plan: Plan) -> list[Mismatch]:
    """Return all differences between the names of a dataset and those of a model, without reading the scans."""
    wanted = dict(plan.data.wanted_classes or ())
    # Without the model's classes, the cases keep their own.
    targets = dict.fromkeys(wanted, ())
    try:
        dataset = open_dataset(root, replace(Selection.for_job(plan, is_external=True), targets=targets))
    except RefusedError as refused:
        return list(_unopened(root, refused, plan.data))
    found = list(_channels(dataset))
    if dataset.table.has_masks:
        found += _labels(dataset.table, plan.data)
    for target, classes in wanted.items():
        found += _classes(dataset, target, classes)
    return found


def _unopened(root: Path, refused: RefusedError, data: Data) -> Iterator[Mismatch]:
    """Reword the refusals whose remedy is to choose another task or target, which a trained model rules out."""
    lacks_masks = isinstance(refused, UndescribedError) and not refused.has_masks
    if lacks_masks or isinstance(refused, OnlyClassesError):
        advice = [
            "Give the folder that holds both scans and masks, as images/CASE.png and masks/CASE.png.",
            f"If the masks are here, `fedward data check {shlex.quote(str(root))}` shows how to describe them.",
            _WITHOUT_LABELS,
        ]
        yield Mismatch(refused.reason, refused.cause, advice)
    elif isinstance(refused, ColumnMissingError):
        targets = _names(list(data.wanted_classes or ()))
        advice = [f"{at_site(refused).cause}.", f"Give the column that name. The model predicts {targets}."]
        yield Mismatch(refused.reason, refused.cause, advice)
    elif refused.reason is Reason.LABEL_MISSING and not isinstance(refused, StrayMaskError):
        yield Mismatch(refused.reason, refused.cause, [_WITHOUT_LABELS])


def _channels(dataset: Dataset) -> Iterator[Mismatch]:
    try:
        dataset.check_channels()
    except RefusedError as refused:
        own = dataset.table.channels
        missing = [name for name in dataset.channels if name not in own]
        spare = [name for name in own if name not in dataset.channels]
        advice = [f"The model's channels are {_names(dataset.channels)}. The dataset's are {_names(own)}."]
        if len(spare) < len(missing):
            advice.append("The model needs all of its channels, so add the missing scans.")
        if spare:
            advice += _renaming_channels(dataset.table, _renamed(spare, missing))
        yield Mismatch(refused.reason, f"the dataset lacks the model's channel {_names(missing)}", advice)


def _renaming_channels(table: CaseTable, names: dict[str, str]) -> Iterator[str]:
    description = table.description
    files = [path.relative_to(path.parent.parent) for path in table.cases[0].image_files]
    are_in_paths = len(files) > 1 and any(mentions(Path(), path, name) for path in files for name in names)
    if not description.channels or are_in_paths:
        changes = ", ".join(f"{old} to {new}" for old, new in names.items())
        yield f"If only the names differ, change {changes} in the names of the files, and in any dataset.json."
        return
    key = "channel_names" if "channel_names" in description.document else "modality"
    yield "If only the names differ, write in dataset.json:"
    yield "  " + setting(key, {number: names.get(name, name) for number, name in description.channels.items()})


def _labels(table: CaseTable, data: Data) -> Iterator[Mismatch]:
    try:
        check_labels(table, data)
    except RefusedError as refused:
        # A model without regions segments those of BraTS, and its whole tumour consists of all their labels.
        _, *of_brats = BRATS_REGIONS["wt"]
        wanted = sorted({name for names in (data.regions or {}).values() for name in names}) or of_brats
        own = list(table.label_values)
        missing = [name for name in wanted if label_name(name) not in map(label_name, table.labels)]
        spare = [name for name in own if label_name(name) not in map(label_name, wanted)]
        advice = [f"The model's labels are {_names(wanted)}. The dataset's are {_names(own)}."]
        if not missing:
            yield Mismatch(refused.reason, refused.detail, advice)
            return
        if spare:
            advice += _renaming_labels(table, data, spare, missing)
        if len(spare) < len(missing) or len(missing) < len(wanted):
            advice.append(
                "To score without the labels that this hospital has not drawn, declare those in dataset.json:"
            )
            advice.append(f"  {setting('labels', _with_undrawn(table, missing))},")
            advice.append("  " + setting("undrawn", [*table.undrawn, *missing]))
        yield Mismatch(refused.reason, f"the dataset lacks the model's label {_names(missing)}", advice)


def _renaming_labels(table: CaseTable, data: Data, spare: Sequence[str], missing: Sequence[str]) -> Iterator[str]:
    # The names of mask files, of segments and of a tool's legend cannot be changed in dataset.json.
    has_segments = any(map(has_named_segments, table.cases))
    are_in_files = has_segments or table.named_by or any(case.masks or case.legend_files for case in table.cases)
    if not are_in_files:
        names = _renamed(spare, missing)
        entries = (setting(names.get(name, name), value) for name, value in _declared_labels(table).items())
        yield "If only the names differ, write in dataset.json:"
        yield f'  "labels": {{{", ".join(entries)}}}'
    elif data.regions:
        own = spare[0] if len(spare) == len(missing) == 1 else _choice(spare)
        regions = {}
        for region, labels in data.regions.items():
            regions[region] = [own if name in missing else name for name in labels]
        yield "If only the names differ, add to the command:"
        yield "  --set " + shlex.quote(f"data.regions={json.dumps(regions, ensure_ascii=False)}")
    else:
        yield "If only the names differ, rename the masks or their segments."


def _declared_labels(table: CaseTable) -> dict[str, object]:
    """Return the values of each label as the masks store them, which a declared background other than 0 changes."""
    description = table.description
    if not description.background:
        return declaration_of(table)
    stored: dict[str, object] = {"background": description.background}
    for name, values in description.labels.items():
        stored[name] = [0 if value == description.background else value for value in sorted(values)]
    return stored


def _with_undrawn(table: CaseTable, undrawn: Sequence[str]) -> dict[str, object]:
    """Return the dataset's "labels", with a value or a colour that its masks do not have for each `undrawn` label."""
    labels = _declared_labels(table)
    maps = [case.label for case in table.cases if case.label]
    if maps and maps[0].legend.colours and not maps[0].legend.source:
        return labels | {name: f"#{colour:06x}" for colour, name in enumerate(undrawn, _RARE_COLOUR)}
    highest = max(value for values in table.labels.values() for value in values)
    if maps and ending_of(maps[0].path.name) in PICTURES:
        # A soft edge can have any grey value.
        highest = max(highest, _WHITE)
        if len(table.labels) == 1 and not maps[0].background:
            # White stands for the only label by itself, but beside a second label it must be declared.
            labels |= {name: sorted({*values, _WHITE}) for name, values in table.labels.items()}
    return labels | {name: value for value, name in enumerate(undrawn, highest + 1)}


def _classes(dataset: Dataset, target: str, classes: Sequence[str]) -> Iterator[Mismatch]:
    cases = [row for row in dataset.declared() if row.exclusion is None]
    own = sorted({case.classes[target] for case in cases if target in case.classes})
    spare = [name for name in own if class_name(name) not in map(class_name, classes)]
    if not (classes and spare):
        return
    advice = [f"The model's classes are {_names(classes)}. The dataset's are {_names(own)}."]
    table = dataset.table
    if table.tables.read:
        advice.append("Choose the model's class for each in dataset.json, or write null to leave its cases out:")
        advice.append("  " + setting("cellValues", _cell_values(table, target, spare, _choice(classes))))
    else:
        advice.append("Give each folder of a class the model's name for it, or move it out of the dataset.")
    # The scores of a single class say nothing about a classifier, but its other targets can still be scored.
    shared = len(own) - len(spare)
    is_fatal = shared == 0 or (shared == 1 and len(table.targets) == 1)
    code = Reason.LABEL_CONVENTION if is_fatal else Code.CLASS_NOT_IN_JOB
    yield Mismatch(code, f'the dataset has classes of "{target}" that the model lacks', advice, is_fatal)


def _cell_values(table: CaseTable, target: str, spare: Sequence[str], choice: str) -> dict[str, object]:
    """Return the dataset's "cellValues", with `choice` for each cell that gives one of the `spare` classes."""
    description = table.description
    cells: dict[str, str | None] = dict.fromkeys(spare, choice)
    for cell, meaning in meanings(target, description).items():
        cells[cell] = choice if meaning in spare else meaning or None
    declared = description.document.get("cellValues", {})
    others = {key: value for key, value in declared.items() if class_name(key) != class_name(target)}
    return others | {target: cells}


def _renamed(spare: Sequence[str], missing: Sequence[str]) -> dict[str, str]:
    """Return what to write instead of each of a dataset's `spare` names, which may also stay as it is."""
    if len(spare) == len(missing) == 1:
        return {spare[0]: missing[0]}
    return {name: f"<for {name}: {' or '.join([*missing[:_MAX_NAMES], name])}>" for name in spare}


def _choice(names: Sequence[str]) -> str:
    return f"<{listed(names, _MAX_NAMES, ' or ')}>"


def _names(names: Sequence[str]) -> str:
    return listed(names, _MAX_NAMES)
