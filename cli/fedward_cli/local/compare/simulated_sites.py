"""The sites into which `fedward compare --sites` divides one dataset, in the comparison's folder."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from fedward_cli.data.changes import DataFiles
from fedward_cli.data.copies import Origin, check_copies, note_moved_source, origin_of_new_copy, outdated_copy
from fedward_cli.data.split import split_dataset
from fedward_cli.data.staging import remove_remnants
from fedward_cli.errors import InputError
from fedward_cli.folders.run import SIMULATED_SITES, runs_within
from fedward_cli.jobs.automatic import sourceless_spec
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.overrides import Override, parse_override
from fedward_cli.jobs.site_folders import sites_in
from fedward_cli.local.request import Request
from fedward_cli.records import parse, read_result, write_record
from fedward_cli.report.wording import plural
from fedward_imaging.cpu import reading_threads
from fedward_imaging.progress import phase
from fedward_protocol.findings import Mark
from fedward_protocol.plan import Data


class _Simulated(Origin):
    """What the simulated sites in a comparison's folder were made from. The record outlasts their deletion."""

    sites: int
    targets: tuple[str, ...]
    patient_pattern: str | None = None
    layout: str = "auto"
    digest: str = ""


def with_simulated_sites(request: Request, count: int, out: Path, say: Callable[[str], None]) -> Request:
    """Divide the request's dataset into sites in the comparison's folder, unless that was done before."""
    source = request.source
    if source is None or not source.is_dir() or request.sites:
        raise InputError(
            "--sites divides one dataset, as in `fedward compare DIR --sites 4`. With a job file or a training "
            "program, divide it with `fedward data split`, and give the result as --site DIR"
        )
    if sites_in(source):
        raise InputError(f"{source}: is a folder of sites already; leave out --sites")
    folder = out / SIMULATED_SITES
    record = out / f"{SIMULATED_SITES}.json"
    data = _reading_of(request)
    has_lesion = request.lesion or any(each.touches("data.lesion") for each in _overrides_of(request))
    check_copies([source])
    origin = origin_of_new_copy(source)
    wanted = _Simulated(
        source=origin.source,
        sites=count,
        targets=() if has_lesion else tuple(request.targets),  # with targets, no mask is copied
        patient_pattern=data.patient_pattern,
        layout=data.format,
        opt_outs=origin.opt_outs,
    )
    remove_remnants(folder)
    if not (folder.exists() and any(folder.iterdir())):
        if record.exists() and runs_within(out):  # which were trained on copies that have been deleted
            _check_same_sites(record, wanted, out)
        say(f"dividing {source} into {count} sites in {folder}")
        write_record(record, wanted.model_copy(update={"digest": DataFiles(source, out.resolve()).digest()}))
        with phase("dividing"):
            divided = split_dataset(
                source,
                folder,
                sites=count,
                targets=wanted.targets,
                patient_pattern=wanted.patient_pattern,
                layout=wanted.layout,
                threads=reading_threads(),
            )
        if divided.declared_test_cases:
            say(f"the held-out test set has the dataset's own {plural(divided.declared_test_cases, 'test case')}")
        for notice in (*divided.left_out, *divided.notices):
            if notice.code not in Mark.TABULATED.codes:  # the classes are checked before the first training
                warning = notice.finding.changed(severity="warning")
                say(warning.line(f"{source}: {warning.message}. {warning.remedy}"))
    else:
        _check_same_sites(record, wanted, out)
    return replace(request, source=folder)


def source_of_sites(out: Path) -> Path | None:
    """Return the dataset that the comparison in the folder `out` has divided; None if that is not recorded."""
    record = out / f"{SIMULATED_SITES}.json"
    try:
        return Path(parse(_Simulated, record.read_bytes(), str(record)).source)
    except (OSError, InputError):
        return None


def _check_same_sites(record: Path, wanted: _Simulated, out: Path) -> None:
    made = parse(_Simulated, record.read_bytes(), str(record)) if record.exists() else None
    source = Path(wanted.source)
    if made and made.source != wanted.source and DataFiles(source, out.resolve()).are_same_as(made.digest):
        made = made.model_copy(update={"source": wanted.source})
        note_moved_source(out / SIMULATED_SITES, source)
        write_record(record, made)
    if made is None or made.model_copy(update={"opt_outs": wanted.opt_outs, "digest": ""}) != wanted:
        raise InputError(f"{out}: has sites from another dataset, number, target or pattern; choose another --out")
    if made.opt_outs != wanted.opt_outs:
        raise outdated_copy(out / SIMULATED_SITES, made)
    if made.digest and _has_completed(out) and not DataFiles(source, out.resolve()).are_same_as(made.digest):
        raise InputError(f"{out}: has the results of {source} before that dataset changed; choose another --out")


def _has_completed(comparison: Path) -> bool:
    """Return whether a comparison has runs, and none that is left to resume."""
    try:
        return {read_result(run).state for run in runs_within(comparison)} == {"Completed"}
    except (OSError, InputError):
        return False


def _overrides_of(request: Request) -> list[Override]:
    return [parse_override(each, f"--set {each:.200}") if isinstance(each, str) else each for each in request.overrides]


def _reading_of(request: Request) -> Data:
    """Return the `data` section with the request's layout and pattern of patients, which keeps each at one site."""
    given = _overrides_of(request)
    of_reading = [each for each in given if each.touches("data.patientPattern") or each.touches("data.format")]
    return load_job(None, of_reading, {"all": Path()}, spec=sourceless_spec()).job.spec.data
