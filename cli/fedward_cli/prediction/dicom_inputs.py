"""Find the DICOM scans among the inputs of `fedward predict`, by the rules of `fedward data import`."""

from __future__ import annotations

import math
import os
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from fedward_cli.data.rules_file import load_rules
from fedward_cli.errors import InputError
from fedward_imaging.datasets import Case, Volume, plain_channel, wanted_channels
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.datasets.opening import declared_grid_channel
from fedward_imaging.io.formats import PICTURES, TIFF, ending_of
from fedward_imaging.training.dimensions import needs_volumes
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.files import Source
from fedward_import.dicom.headers import Header, read_header
from fedward_import.dicom.photographs import PHOTOGRAPHS
from fedward_import.dicom.series import Series, group_series
from fedward_import.importing.channels import Scan, choose_scans, model_channels, with_grid_first, with_optional
from fedward_import.importing.rules import Rules, SeriesRule
from fedward_import.importing.sources import list_sources
from fedward_import.importing.studies import group_studies
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

_MUCH_COARSER = 1.5
"""The ratio between the volumes of two channels' voxels from which the coarser grid loses detail."""


@dataclass(frozen=True, slots=True)
class DicomCase(Case):
    """A case made of DICOM series, or one with a `fault`. `images` holds only a path to show to the user."""

    scan: Scan = field(default_factory=dict)
    rules: Mapping[str, SeriesRule] = field(default_factory=dict)

    @property
    def name_without_series(self) -> str:
        """The case's name without the series number that was added to the name of its folder."""
        return re.sub(r"_series\d+$", "", self.name)

    @property
    def source_files(self) -> list[Path]:
        """The DICOM files and archives of all its series."""
        return sorted({_file_of(header.source) for stack in self.scan.values() for header in stack.series.headers})


@dataclass(slots=True)
class DicomInputs:
    """The inputs of `fedward predict`, separated into DICOM scans (`cases`) and other paths (`others`).

    Each scan comes with the path after which its result is named.

    Attributes:
        files: resolved paths of all DICOM files and archives, also of those that fail or are left out.
    """

    cases: list[tuple[Path, Case]] = field(default_factory=list)
    others: list[Path] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    files: set[Path] = field(default_factory=set)


def find_dicom(inputs: Sequence[Path], plan: Plan, rules_file: Path | None, grid_channel: str = "") -> DicomInputs:
    """Separate DICOM from the other inputs, and choose the series that fit the model's channels.

    `grid_channel` is the model's. It gives the grid, unless a dataset.json beside the scans names another.

    Raises:
        InputError: the rules are invalid or needed, or no series fits.
    """
    rules = load_rules(rules_file) if rules_file else None
    found = DicomInputs()
    headers: list[Header] = []
    for path in inputs:
        own, problems = _read_headers(path)
        found.files.update(_file_of(header.source).resolve() for header in own)
        if (rules and own) or ((own or problems) and not _has_image_files(path, plan)):
            headers += own
            found.files.update(Path(where).resolve() for where, _ in problems)
            found.cases += [(Path(where), _failure(Path(where), reason)) for where, reason in problems]
            continue
        found.others.append(path)
        if own:
            found.warnings.append(f"{path}: has scans in other formats, so its DICOM is skipped; predict it separately")
    if not headers:
        if rules and not found.cases:
            raise InputError("--rules: applies to DICOM, and the inputs have none; leave it out")
        return found
    try:
        channels = model_channels(wanted_channels(plan.data), rules)
    except DicomError as error:
        raise InputError(str(error)) from error
    channels = with_optional(channels, optional=bool(plan.training.channel_dropout))

    given = rules or Rules()
    unused: Counter[str] = Counter()
    for study in group_studies(group_series(headers)):
        choice = choose_scans(study, channels, trust_positions=given.trust_positions, use_captures=given.use_captures)
        for chosen in choice.scans:
            scan = _on_its_grid(chosen, plan, rules, grid_channel, found.warnings)
            first = next(iter(scan.values()))
            case = DicomCase("", _shown(first.slices[0].header.source), None, scan=scan, rules=channels)
            found.cases.append((_named_after(first.series), case))
        found.cases += [(_named_after(each), _failure(each.headers[0].source, why)) for each, why in choice.failed]
        unused.update(reason for _, reason in choice.unused)
    left_out = [f"left out {reason}: {count}" for reason, count in unused.items()]
    if not found.cases:
        raise InputError(f"no DICOM series fits {', '.join(channels)}; give other scans or --rules", *left_out)
    found.warnings += left_out if rules else left_out + _mixed_sequences(case for _, case in found.cases)
    return found


def _on_its_grid(scan: Scan, plan: Plan, rules: Rules | None, of_model: str, warnings: list[str]) -> Scan:
    """Put the channel first that gives the grid, and add a warning once if training may have used another one."""
    if len(scan) == 1:
        return scan
    source = next(iter(scan.values())).slices[0].header.source
    declared = declared_grid_channel(_file_of(source).parent.resolve()) or of_model
    scan = with_grid_first(scan, declared, rules)
    first = next(iter(scan))
    if plain_channel(first) == declared:
        return scan
    sizes = {name: stack.grid.voxel_volume for name, stack in scan.items()}
    like_model = None if declared else _channel_like_model(sizes, plan)
    other = like_model or min(sizes, key=sizes.__getitem__)
    if _are_similar(sizes[first], sizes[other]):
        return scan
    # A job may enlarge the voxels to save memory, so only small ones show on which grid it was trained.
    if like_model and sizes[like_model] < sizes[first]:
        first, other = like_model, first
        scan = with_grid_first(scan, plain_channel(first), rules)
    warning = (
        f"{other} is resampled to the voxels of {first}; if the model was trained on the grid of {other}, "
        f'put a dataset.json with {{"resampleTo": "{other}"}} beside the scans'
    )
    if warning not in warnings:
        warnings.append(warning)
    return scan


def _channel_like_model(sizes: Mapping[str, float], plan: Plan) -> str | None:
    """Return the channel whose voxels have about the volume of the model's, unless the first one's have it too."""
    if plan.training.spacing is None or len(plan.training.spacing) < 3:
        return None
    of_model = math.prod(plan.training.spacing)
    similar = next((name for name, size in sizes.items() if _are_similar(size, of_model)), None)
    return None if similar == next(iter(sizes)) else similar


def _are_similar(first_size: float, second_size: float) -> bool:
    return max(first_size, second_size) <= _MUCH_COARSER * min(first_size, second_size)


def _mixed_sequences(cases: Iterable[Case]) -> list[str]:
    series = [stack.series.info for case in cases if isinstance(case, DicomCase) for stack in case.scan.values()]
    count = len({info.description for info in series if info.modality == "MR"})
    warning = f"the MR series have {count} different descriptions; choose the model's sequence with --rules"
    warnings = [warning] if count > 1 else []
    modalities = sorted({info.modality for info in series})
    if len(modalities) > 1 and not PHOTOGRAPHS.isdisjoint(modalities):
        warnings.append(f"the images have the modalities {', '.join(modalities)}; choose the model's with --rules")
    if any(info.content in ("raw", "map") for info in series):
        warnings.append(
            "the inputs include unprocessed radiographs or CT-derived maps; check that the model was trained on them"
        )
    return warnings


def _read_headers(path: Path) -> tuple[list[Header], list[tuple[str, str]]]:
    headers = []
    problems = []
    for source in list_sources(path, lambda where, reason: problems.append((where, reason))):
        try:
            if header := read_header(source):
                headers.append(header)
        except DicomError as error:
            problems.append((str(source), str(error)))
    return headers, problems


def _has_image_files(path: Path, plan: Plan) -> bool:
    """Return whether an input has scans that are not DICOM. For a 3D model, 2D images such as previews do not count."""
    try:
        cases = find_scans([path], wanted_channels(plan.data))
    except RefusedError:
        return False
    endings = {ending_of(file.name) for case in cases for file in case.files} - {""}
    if needs_volumes(plan):
        endings -= set(PICTURES) - set(TIFF)
    return bool(endings)


def _named_after(series: Series) -> Path:
    """Return the path after which a series' result is named: its only file, or its folder plus the series number."""
    path = Path(os.path.commonpath([Path(str(header.source)).absolute() for header in series.headers])).resolve()
    name = re.sub(r"(?i)\.(dcm|ima|zip)$", "", path.name)
    if len(series.headers) > 1 and series.info.series_number.isdecimal():
        name += f"_series{series.info.series_number}"
    return path.parent / (name or "scan")


def _file_of(source: Source) -> Path:
    return source if isinstance(source, Path) else source.archive


def _shown(source: Source) -> dict[str, Volume]:
    return {"": Volume(Path(str(source)))}


def _failure(source: Source, reason: str) -> DicomCase:
    return DicomCase("", _shown(source), None, fault=(Reason.CASE_UNREADABLE, reason))
