"""Run `fedward data import`."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from shlex import quote

import typer

from fedward_cli.data.import_text import draft_text, import_text, refusal_lines
from fedward_cli.data.options import wanted_targets
from fedward_cli.data.pacs_files import read_studies, read_token
from fedward_cli.data.rules_file import load_rules
from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import output_folder
from fedward_imaging.cpu import cores
from fedward_import.dicom.files import Source
from fedward_import.importing.annotations.export import find_export
from fedward_import.importing.classes import HospitalTable, read_hospital_table
from fedward_import.importing.migrations import is_begun_by_earlier_release
from fedward_import.importing.report import CannotImportError, ImportReport, Progress
from fedward_import.importing.run import import_dicom, preview
from fedward_import.importing.sources import export_of, list_sources
from fedward_import.importing.state import DOWNLOADS, check_places, default_state
from fedward_protocol.findings import Finding


@dataclass(frozen=True, slots=True)
class Origin:
    """The folder, archive or PACS address to import from, and the options for a PACS.

    Attributes:
        dataset: the output dataset that the command names. It is set even in a dry run, which writes nothing.
    """

    source: str
    studies: Path | None
    token_file: Path | None
    ca_file: Path | None
    retries: int
    allows_http_password: bool = False
    dataset: Path | None = None

    @property
    def path(self) -> Path | None:
        return None if "://" in self.source else export_of(Path(self.source))


def run_import(
    origin: Origin,
    out: Path | None,
    rules_file: Path | None,
    state: Path | None,
    workers: int | None,
    progress: Progress,
    labels: Path | None = None,
    targets: Sequence[str] = (),
    line_width: int | None = None,
) -> tuple[str, bool]:
    """Import DICOM or annotations into `out`.

    If `out` is None, make a dry run, which drafts the rules for DICOM. Return the text to print, and whether the import
    succeeded completely.
    """
    state = state or default_state()
    if out is None:
        return _import(origin, out, rules_file, state, workers, progress, labels, targets, line_width)
    with output_folder(out) as is_new:
        text, is_complete = _import(origin, out, rules_file, state, workers, progress, labels, targets, line_width)
    if is_new and out.exists():
        folder = quote(str(out))
        text += (
            f"\nOnly you can open {out}. To let a site's trainers read it, run: "
            f"sudo chgrp 65532 {folder} && sudo chmod g+rx {folder}"
        )
    return text, is_complete


def _import(
    origin: Origin,
    out: Path | None,
    rules_file: Path | None,
    state: Path,
    workers: int | None,
    progress: Progress,
    labels: Path | None,
    targets: Sequence[str],
    line_width: int | None,
) -> tuple[str, bool]:
    rules = load_rules(rules_file) if rules_file else None
    workers = workers or cores()
    report = ImportReport()
    try:
        if origin.source and origin.path and (export := find_export(origin.path)):
            if rules_file or labels or targets or origin.studies or origin.token_file or origin.ca_file:
                raise InputError("the source has annotations and no DICOM; give it without the options for DICOM")
            from fedward_cli.data.import_annotations import run_annotation_import  # DICOM needs none of its libraries

            return run_annotation_import(export, out, progress, line_width)
        if line_width:
            raise InputError("--line-width is for the export of an annotation tool; import DICOM without it")
        if out is not None:
            check_places(origin.path, out, state)
        table = _table(labels, targets, out)
        sources = _sources(origin, state, report, progress)
        if out is None:
            inventory, rules = preview(sources, rules, workers, report, progress, table)
            return draft_text(inventory, rules, report), True
        import_dicom(sources, out, rules, state, workers, report, progress, table)
    except CannotImportError as error:
        raise InputError("\n".join([str(error), *refusal_lines(report)])) from None
    except sqlite3.DatabaseError as error:
        raise InputError(f"{error}; free space in {state} and in TMPDIR, or restore the state") from None
    has_cases = report.changes.total() > report.changes["removed"] or report.withdrawn > 0
    return import_text(report, out), has_cases and not report.problems.places


def _table(labels: Path | None, targets: Sequence[str], out: Path | None) -> HospitalTable | None:
    if labels is None and not targets:
        return None
    if labels is None or not targets:
        raise InputError("--labels and --target need each other: give the table, and each of its columns to import")
    if not labels.is_file():
        raise InputError(f"--labels {labels}: there is no such file")
    if out is not None and labels.resolve().is_relative_to(out.resolve()):
        raise InputError(f"--labels {labels}: has identifiers, and trainers can read all of {out}; move it elsewhere")
    if labels.suffix.lower() in (".xls", ".ods"):
        raise InputError(f"--labels {labels}: a spreadsheet's own format is not read; save the sheet as CSV")
    wanted = wanted_targets(targets)
    return read_hospital_table(labels, list(wanted), {target: classes for target, classes in wanted.items() if classes})


def _sources(origin: Origin, state: Path, report: ImportReport, progress: Progress) -> Iterable[Source]:
    if origin.path is not None:
        if origin.studies or origin.token_file or origin.ca_file:
            raise InputError("--studies, --token-file and --ca-file are for a PACS; give its address with https://")
        if not origin.source or not origin.path.exists():
            raise InputError(f"{origin.source}: there is no such folder or zip archive")
        return list_sources(origin.path.absolute(), report.problems.add)
    if origin.studies is None:
        raise InputError("a PACS needs --studies FILE, with one Study Instance UID on each line")
    if origin.ca_file and not origin.ca_file.is_file():
        raise InputError(f"--ca-file {origin.ca_file}: there is no such file")
    from fedward_import.importing.dicomweb import Pacs  # slow to load

    token = partial(read_token, origin.token_file) if origin.token_file else None
    check_once = cache(partial(_check_http_password, origin, state))
    pacs = Pacs(origin.source, token, origin.ca_file, origin.retries, check_http_password=check_once)
    return pacs.download(read_studies(origin.studies), state.absolute() / DOWNLOADS, report, progress)


def _check_http_password(origin: Origin, state: Path) -> None:
    """Refuse to send a PACS password over unencrypted http, unless one of two exceptions applies.

    Only a warning is printed if `--allow-http-password` was given, or if an earlier release began the import of this
    dataset.
    """
    remedy = "use an https address"
    if not origin.source.startswith("http://"):
        remedy = "have the PACS's administrator remove its redirect to http"
    if not origin.allows_http_password:
        remedy += ", or accept that with --allow-http-password"
        if origin.dataset is None or not is_begun_by_earlier_release(state, origin.dataset):
            raise CannotImportError(f"the password from .netrc would travel unencrypted; {remedy}")
        remedy += ", which a new dataset needs"
    message = "the password from .netrc and the scans travel unencrypted"
    typer.echo(Finding(code="PasswordUnencrypted", message=message, remedy=remedy).line(), err=True)
