"""Record the dataset from which sites were copied. Changed opt-outs there stop their use, and other changes warn."""

from __future__ import annotations

import hashlib
import os
import time
from collections.abc import Iterable
from pathlib import Path

from fedward_cli.data.changes import DataFiles
from fedward_cli.errors import InputError
from fedward_cli.records import Problem, Record, parse, write_record
from fedward_imaging.datasets import explain
from fedward_protocol.datasets.opt_outs import read_opt_outs
from fedward_protocol.datasets.pools import pooled_folders
from fedward_protocol.reasons import RefusedError

_ORIGIN_FILE = ".copied-from.json"
"""Lies in each copied site. One beside the sites stands for all of them."""


class Origin(Record):
    """The dataset from which sites were copied.

    Attributes:
        opt_outs: a digest of its opt-outs at that time, and of the refusals of consent in its workbooks. The copies
            follow neither.
    """

    source: str
    opt_outs: str


class Snapshot(Origin):
    """The origin of a site, with the state of the source's files when they were copied.

    Attributes:
        copied_at: the Unix time at which reading began.
        digest: that of all files of the source. It is empty if none was recorded.
        relative_source: the path from the site to the source, which stays valid if both are moved together.
        is_random: the patients were dealt to the sites at random, and not by a column such as their hospital.
    """

    copied_at: float | None = None
    digest: str = ""
    relative_source: str = ""
    is_random: bool = False


def take_snapshot(source: Path, out: Path) -> Snapshot:
    """Describe a dataset that is about to be copied into sub-folders of `out`.

    Raises:
        InputError: its opt-outs cannot be read.
    """
    began = time.time()
    origin = origin_of_new_copy(source)
    return Snapshot(
        source=origin.source,
        opt_outs=origin.opt_outs,
        copied_at=began,
        digest=DataFiles(source).digest(),
        relative_source=str(Path(os.pardir, os.path.relpath(origin.source, out.resolve()))),
    )


def origin_of_new_copy(source: Path) -> Origin:
    """Return a dataset's path, and the digest of its present opt-outs.

    Raises:
        InputError: its opt-outs cannot be read.
    """
    try:
        lines = sorted({line.text for line in read_opt_outs(source).lines})
    except RefusedError as refused:
        raise InputError(f"{source}: {explain(refused)}") from None
    digest = hashlib.sha256(ascii(lines).encode()).hexdigest() if lines else ""
    return Origin(source=str(source.resolve()), opt_outs=digest)


def mark_as_copy(sites: Path, origin: Origin) -> None:
    """Record in a site, or in a folder of sites, where it comes from."""
    write_record(sites / _ORIGIN_FILE, origin)


def note_moved_source(sites: Path, source: Path) -> None:
    """Record the new place of the dataset from which the sites in a folder were copied."""
    for mark in sites.glob(f"*/{_ORIGIN_FILE}"):
        origin = parse(Snapshot, mark.read_bytes(), str(mark))
        places = {"source": str(source), "relative_source": os.path.relpath(source, mark.parent.resolve())}
        write_record(mark, origin.model_copy(update=places))


def unmark_deleted_copy(sites: Path) -> None:
    """Remove the hidden mark from a folder whose sites have been deleted, so that the folder is empty."""
    if sites.is_dir() and [path.name for path in sites.iterdir()] == [_ORIGIN_FILE]:
        (sites / _ORIGIN_FILE).unlink()


def check_copies(folders: Iterable[Path]) -> None:
    """Check that none of these datasets is a marked copy of one whose opt-outs have changed since.

    Pools and copies of copies are followed. A copy passes if its source cannot be found.

    Raises:
        InputError: the opt-outs have changed or cannot be read, or the mark is damaged.
    """
    for origin, sites in _origins(folders).items():
        if origin_of_new_copy(Path(origin.source)).opt_outs != origin.opt_outs:
            raise outdated_copy(sites, origin)


def sources_of(folders: Iterable[Path]) -> set[Path]:
    """Return the datasets from which these folders were copied.

    Raises:
        InputError: the mark of a copy is damaged.
    """
    return {Path(origin.source) for origin in _origins(folders)}


def is_random_part(folder: Path) -> bool:
    """Return whether `data split` has drawn a folder's patients at random.

    Raises:
        InputError: the mark of the copy is damaged.
    """
    return any(origin.is_random for origin in _origins_of(folder))


def changed_sources(folders: Iterable[Path], out: Path) -> list[Problem]:
    """Return a warning for each dataset that has changed since some of these folders were copied from it.

    The warnings go into reports, so they name no path. The files of the run in `out` are no change.
    """
    problems = []
    for origin in _origins(folders):
        if origin.copied_at is None:
            continue
        if change := DataFiles(Path(origin.source), out.resolve()).changes(origin.copied_at, origin.digest):
            effect = "hold" if origin.digest else "may hold"
            detail = f"{change} in the dataset since it was divided into sites, so these {effect} earlier data"
            remedy = "Divide it again into a new folder, and give a new --out."
            problems.append(Problem(reason="SourceChanged", detail=detail, remedy=remedy))
    return problems


def _origins(folders: Iterable[Path]) -> dict[Snapshot, Path]:
    """Return the origins of these datasets and of their sources, each with the folder that holds its copies."""
    waiting = {site.resolve() for folder in folders for site in _sites_of(folder)}
    seen: set[Path] = set()
    found = {}
    while waiting := waiting - seen:
        site = min(waiting)
        seen.add(site)
        for origin in _origins_of(site):
            found[origin] = site.parent
            waiting.add(Path(origin.source))
    return found


def _origins_of(site: Path) -> list[Snapshot]:
    """Return a site's origin for each place where its source is found; none if it is no copy.

    There are two places if a folder with the source and its sites has been duplicated. Either may get an opt-out.
    """
    mark = next(filter(os.path.isfile, (site / _ORIGIN_FILE, site.parent / _ORIGIN_FILE)), None)
    if mark is None:
        return []
    origin = parse(Snapshot, mark.read_bytes(), str(mark))
    places = (site / path for path in (origin.source, origin.relative_source) if path)
    sources = {place.resolve() for place in places if os.access(place, os.R_OK) and place.is_dir()}
    return [origin.model_copy(update={"source": str(source)}) for source in sorted(sources)]


def outdated_copy(sites: Path, origin: Origin) -> InputError:
    """Return the error for sites that were copied when their source had other opt-outs."""
    return InputError(
        f"the opt-outs of {origin.source}, or workbooks that may record consent, have changed since it was copied "
        f"into {sites}. Delete these copies, and divide that dataset again. Give later runs and comparisons "
        "another --out. If a run has used a patient who has opted out since, erase them with "
        "`fedward audit patient NAME --from OUT --erase`"
    )


def _sites_of(folder: Path) -> list[Path]:
    try:
        return list(pooled_folders(folder).values()) or [folder]
    except RefusedError as refused:
        raise InputError(f"{folder}: {explain(refused)}") from None
