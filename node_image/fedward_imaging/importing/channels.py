"""Choose a study's series for each channel, and read them onto one grid. Import and prediction share this."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from fedward_imaging.datasets.brats import BRATS_CHANNELS
from fedward_imaging.datasets.names import is_ct, plain_channel
from fedward_imaging.dicom.errors import DicomError
from fedward_imaging.dicom.series import Series
from fedward_imaging.dicom.stacks import Stack, select_stack
from fedward_imaging.dicom.volumes import Volume, read_volume, resample
from fedward_imaging.importing.rules import Rules, SeriesRule
from fedward_imaging.io.grids import distance

Scan = dict[str, Stack]
"""The images of each channel; the first gives the grid."""

_MODALITIES = {
    **dict.fromkeys(("mr", "mri", "adc", "dwi", *BRATS_CHANNELS), "MR"),
    **dict.fromkeys(("pet", "pt", "suv"), "PET"),
    **dict.fromkeys(("xray", "x-ray", "cr", "dx"), "XRAY"),
    "mg": "MG",
}
_NO_SCAN = "scouts, reports, and images in colour or without a position"
_SAME_PLACE_MM = 0.01


@dataclass(slots=True)
class Choice:
    """A study's scans, the series that fit a channel but cannot be used, and the others, each with its reason."""

    scans: list[Scan] = field(default_factory=list)
    failed: list[tuple[Series, str]] = field(default_factory=list)
    unused: list[tuple[Series, str]] = field(default_factory=list)


def model_channels(names: Sequence[str], rules: Rules | None) -> dict[str, SeriesRule]:
    """Return the rule for each channel of a model. Without rules, its name gives the modality.

    Raises:
        DicomError: the rules lack a channel, or the modality does not tell the channels apart.
    """
    if rules and rules.channels:
        given = {plain_channel(name): rule for name, rule in rules.channels.items()}
        if missing := [name for name in names if plain_channel(name) not in given]:
            raise DicomError(f"the model needs {', '.join(missing)}; add that under channels in the rules")
        return {name: given[plain_channel(name)] for name in names}
    modalities = {name: _modality_of(name) for name in names}
    if len(names) > 1 and len(set(modalities.values()) - {"*"}) < len(names):
        raise DicomError(f"the model needs {', '.join(names)}; give --rules that say which series each of them is")
    return {name: SeriesRule(modality=(modality,)) for name, modality in modalities.items()}


def choose_scans(study: Sequence[Series], channels: Mapping[str, SeriesRule], drawn: Container[str] = ()) -> Choice:
    """Find a study's scans: with one channel, each series that fits; with several, at most one.

    Args:
        study: its series.
        channels: the rule for each.
        drawn: the keys of series with contours, which are preferred where several fit a channel.
    """
    choice = Choice()
    candidates: dict[str, list[Stack]] = {name: [] for name in channels}
    filters = {name: _with_modality(name, rule) for name, rule in channels.items()}
    for series in study:
        names = [name for name, rule in filters.items() if rule.accepts(series.info)]
        if not series.is_scan:
            choice.unused.append((series, _NO_SCAN))
            continue
        if not names:
            choice.unused.append((series, f"{series.info.modality} series that fit no channel"))
        for name in names:
            try:
                candidates[name].append(select_stack(series, channels[name].select))
            except DicomError as error:
                choice.failed.append((series, str(error)))
    found = [(name, stack) for name, stacks in candidates.items() for stack in stacks]
    if len(channels) == 1 or not found:
        choice.scans = [{name: stack} for name, stack in found]
        return choice
    try:
        scan = {name: _only_stack(name, stacks, drawn) for name, stacks in candidates.items()}
        _check_together(scan, channels)
    except DicomError as error:
        choice.failed += [(stack.series, str(error)) for _, stack in found]
        return choice
    choice.scans.append(scan)
    reason = "series whose channel is taken by one with contours"
    choice.unused += [(stack.series, reason) for name, stack in found if stack is not scan[name]]
    return choice


def read_channels(scan: Mapping[str, Stack], channels: Mapping[str, SeriesRule]) -> Iterator[Volume]:
    """Yield each channel on the grid of the first.

    Raises:
        DicomError: a series cannot be decoded, or lies outside the first.
    """
    first = next(iter(scan.values()))
    for name, stack in scan.items():
        volume = read_volume(stack, suv=channels[name].suv)
        yield volume if stack is first else resample(volume, first.grid)


def _modality_of(channel: str) -> str:
    return "CT" if is_ct(channel) else _MODALITIES.get(plain_channel(channel), "*")


def _with_modality(channel: str, rule: SeriesRule) -> SeriesRule:
    """Keep a PET out of the channel CT if the rule gives only a description, which both may have."""
    modality = _modality_of(channel)
    if rule.modality or modality not in ("CT", "MR", "PET"):
        return rule
    return rule.model_copy(update={"modality": (modality,)})


def _only_stack(name: str, stacks: list[Stack], drawn: Container[str]) -> Stack:
    stacks = [stack for stack in stacks if stack.series.key in drawn] or stacks
    if not stacks:
        raise DicomError(f"a study has no usable series for the channel {name}; export it, or widen its rule")
    if len(stacks) > 1:
        raise DicomError(f"several series of a study fit the channel {name}; narrow its rule, such as by description")
    return stacks[0]


def _check_together(scan: Scan, channels: Mapping[str, SeriesRule]) -> None:
    volumes = {(stack.series.key, frozenset(channels[name].select.items())) for name, stack in scan.items()}
    if len(volumes) < len(scan):
        raise DicomError("one series fits several channels; narrow their rules, such as with exclude")
    first, *others = scan
    for name in others:
        if not _are_registered(scan[first], scan[name]):
            raise DicomError(f"{name} and {first} share no frame of reference; they need registration before import")


def _are_registered(first: Stack, second: Stack) -> bool:
    frames = {first.series.info.frame_of_reference, second.series.info.frame_of_reference}
    if "" not in frames or first.series is second.series:
        return len(frames) == 1
    # Anonymisers remove the frame of reference. Radiographs have none, and no position either.
    shape = first.grid.shape
    is_same_place = distance(first.grid.affine, second.grid.affine, shape) < _SAME_PLACE_MM
    return shape == second.grid.shape and shape[2] > 1 and is_same_place
