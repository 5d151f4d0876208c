"""What `fedward data import` prints."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from shlex import quote

from fedward_cli.errors import visible
from fedward_import.dicom.errors import DicomError
from fedward_import.importing.inventory import Inventory, Kind
from fedward_import.importing.report import Findings, ImportReport
from fedward_import.importing.rules import Rules

_SHOWN_PLACES = 3
_SHOWN_STRUCTURES = 12


def import_text(report: ImportReport, out: Path) -> str:
    """Return the text that `fedward data import` prints at its end: warnings, counts, and the next command to run."""
    changes = ", ".join(f"{count} {change}" for change, count in sorted(report.changes.items()))
    lines = [
        *_findings(report),
        f"{out}: {_totals(report)}",
        f"  cases     {changes or 'none in this source; --dry-run lists its series'}",
        f"  channels  {', '.join(report.channels)}",
        f"  labels    {', '.join(f'{value} {name}' for name, value in report.labels.items()) or 'none'}",
        *(f"  target    {line}" for line in _targets(report)),
        f"  state     {report.state} has mapping.csv and findings.csv",
        "Keep the state away from trainers. Faces and burnt-in text are not removed.",
    ]
    if report.classes or report.labelled:
        targets = "".join(f" --target {quote(name)}" for name in report.classes)
        lines.append(f"Next: fedward data check {quote(str(out))}{targets}")
    return "\n".join(map(visible, lines))


def draft_text(inventory: Inventory, rules: Rules, report: ImportReport) -> str:
    """Write a rules file whose comments list the export's series and structures."""
    comments = ["series  drawn  modality  description"]
    for (modality, description), kind in sorted(inventory.kinds.items()):
        volumes = f"  select one of {json.dumps(kind.volumes)}" if kind.volumes else ""
        comments.append(f'{kind.series:6} {kind.drawn:6}  {modality:9} "{description}"{volumes}{_conditions(kind)}')
    if inventory.structures:
        comments += ["", "studies  structure"]
        comments += [
            f'{count:7}  "{name}" -> {_label(name, rules)}' for name, count in inventory.structures.most_common()
        ]
    comments += ["", *_findings(report), f"The rules below give {_totals(report)}.", *_targets(report)]
    lines = [f"# {visible(comment)}".rstrip() for comment in comments]
    for key, value in rules.model_dump(mode="json", by_alias=True, exclude_defaults=True).items():
        if isinstance(value, dict) and value:
            lines += [f"{key}:", *(f"  {_flow(name)}: {_flow(entry)}" for name, entry in value.items())]
        else:
            lines.append(f"{key}: {_flow(value)}")
    if rules.labels is None:
        lines += ["# labels:", "#   liver: [Liver, liver_1, Leber]"]
    return "\n".join(lines)


def finding_lines(kind: str, findings: Findings) -> Iterator[str]:
    """Yield the lines that list each finding's message, its count, and the first few places where it occurred."""
    for message, places in sorted(findings.places.items()):
        yield visible(f"{kind} ({len(places)}): {message}")
        yield from (f"    {visible(place)}" for place in sorted(places)[:_SHOWN_PLACES])


def refusal_lines(report: ImportReport) -> Iterator[str]:
    """Yield the lines that list the skipped files and the problems of a refused import."""
    yield from map(visible, _left_out(report))
    yield from finding_lines("problem", report.problems)


def _conditions(kind: Kind) -> str:
    """Format the DICOM values of a group of series as YAML fields, for the rules file that an import suggests.

    A user can put these fields into a rule to tell apart series that have the same series description.
    """
    shown = {key: sorted(values - {""}) for key, values in kind.conditions.items() if values - {"", "image"}}
    return "".join(f"  {key}: {_flow(values)}" for key, values in shown.items())


def _flow(value: object) -> str:
    """Write YAML on one line, with quotes wherever a text could be read as something else."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key}: {_flow(entry)}" for key, entry in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_flow, value)) + "]"
    is_word = isinstance(value, str) and value.isidentifier() and value.isascii() and value[0] != "_"
    if is_word and str(value).lower() not in ("true", "false", "null"):
        return str(value)
    return visible(json.dumps(value, ensure_ascii=False))


def _label(structure: str, rules: Rules) -> str:
    try:
        return rules.label_of(structure) or "no label"
    except DicomError:
        return "several labels"


def _targets(report: ImportReport) -> Iterator[str]:
    for target, counts in report.classes.items():
        classes = ", ".join(f"{name} ({count})" for name, count in sorted(counts.items()) if name) or "no class"
        yield f"{target}: {classes}; {counts['']} unknown" if counts[""] else f"{target}: {classes}"


def _totals(report: ImportReport) -> str:
    if report.classes and not report.labelled:
        return f"{report.unlabelled} cases of {report.patients} patients"
    totals = f"{report.labelled} labelled and {report.unlabelled} unlabelled cases of {report.patients} patients"
    return f"{totals}, {report.automatic} with labels that a program made" if report.automatic else totals


def _left_out(report: ImportReport) -> Iterator[str]:
    if report.other_files:
        yield f"left out ({report.other_files}): files that are not DICOM, or a DICOMDIR"
    for message, places in sorted(report.unused.places.items()):
        yield f"left out ({len(places)}): {message}"


def _findings(report: ImportReport) -> Iterator[str]:
    yield from _left_out(report)
    if report.unmapped:
        names = ", ".join(f'"{name}"' for name, _ in report.unmapped.most_common(_SHOWN_STRUCTURES))
        yield f"left out ({len(report.unmapped)}): structures that match no label: {names}"
    yield from finding_lines("note", report.notes)
    yield from finding_lines("problem", report.problems)
