"""Run `fedward data import` on the export of an annotation tool."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from shlex import quote

from fedward_cli.data.import_text import finding_lines
from fedward_cli.errors import InputError, visible
from fedward_import.importing.annotations.export import Export
from fedward_import.importing.annotations.run import import_annotations
from fedward_import.importing.report import CannotImportError, ImportReport, Progress


def run_annotation_import(
    export: Export, out: Path | None, progress: Progress, line_width: int | None = None
) -> tuple[str, bool]:
    """Import an annotation tool's export, or make a dry run if `out` is None.

    Return the text to print, and whether there were no problems.
    """
    report = ImportReport()
    try:
        import_annotations(export, out, report, progress, line_width)
    except CannotImportError as error:
        raise InputError("\n".join([str(error), *_findings(report)])) from None
    tools = " and ".join(sorted(set(export.annotations.values())))
    lines = [
        *_findings(report),
        f"{out or 'An import would give'}: {report.labelled} images with masks, from {tools}",
        f"  labels    {', '.join(f'{value} {name}' for name, value in report.labels.items())}",
        "The images keep their names, metadata and burnt-in text.",
    ]
    if report.unlabelled:
        lines.append(
            f"{report.unlabelled} images without annotations have no mask, so training skips them. "
            'If they show no finding, add "missingMasks": "empty" to dataset.json.'
        )
    if out is not None:
        lines.append(f"Next: fedward data check {quote(str(out))} --html check.html")
    return "\n".join(map(visible, lines)), not report.problems.places


def _findings(report: ImportReport) -> Iterator[str]:
    yield from finding_lines("left out", report.unused)
    yield from finding_lines("note", report.notes)
    yield from finding_lines("problem", report.problems)
