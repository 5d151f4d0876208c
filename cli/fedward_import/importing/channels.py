"""Choose a study's series for each channel, and read them onto one grid. Import and prediction share this."""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from fedward_imaging.datasets import colour_index, plain_channel
from fedward_imaging.datasets.regions import BRATS_CHANNELS
from fedward_imaging.io.grids import SAME_SIZE, is_same_grid
from fedward_imaging.io.regridding import choose_grid_channel
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.photographs import PHOTOGRAPHS, UNSPECIFIC_MODALITIES
from fedward_import.dicom.references import Images
from fedward_import.dicom.series import Series
from fedward_import.dicom.stacks import Stack, select_stack
from fedward_import.dicom.volumes import Volume, read_colour_channels, read_volume, resample
from fedward_import.importing.rules import Rules, SeriesRule
from fedward_protocol.datasets.channels import is_ct

Scan = dict[str, Stack]
"""The images of each channel; the first gives the grid."""

_MODALITIES = {
    **dict.fromkeys(("mr", "mri", "adc", "dwi", *BRATS_CHANNELS), "MR"),
    **dict.fromkeys(("pet", "pt", "suv"), "PET"),
    **dict.fromkeys(("xray", "x-ray", "cr", "dx"), "XRAY"),
    **dict.fromkeys(("us", "ultrasound"), "US"),
    "mg": "MG",
}
_OTHER_CONTENT = {
    "raw": "unprocessed radiographs beside processed ones; to take them, set content: raw",
    "map": "maps of a CT in other units than Hounsfield's; to take them, set content: map",
}


@dataclass(slots=True)
class SeriesChoice:
    """The result of matching a study's series to channels.

    `scans` has the chosen series. `failed` has those that fit a channel but cannot be used, and `unused` all others,
    each with the reason.

    Attributes:
        passed_over: the unused series that fit a channel for which another series was chosen.
    """

    scans: list[Scan] = field(default_factory=list)
    failed: list[tuple[Series, str]] = field(default_factory=list)
    unused: list[tuple[Series, str]] = field(default_factory=list)
    passed_over: list[Series] = field(default_factory=list)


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
    if _are_colours(names):
        captures = sorted(UNSPECIFIC_MODALITIES) if rules and rules.use_captures else ()
        return {name: SeriesRule(modality=("US", *sorted(PHOTOGRAPHS), *captures)) for name in names}
    modalities = {name: _modality_of(name) for name in names}
    if len(names) > 1 and len(set(modalities.values()) - {"*"}) < len(names):
        raise DicomError(f"the model needs {', '.join(names)}; give --rules that say which series each of them is")
    # A name such as OP admits photographs, but does not demand them: it can also mean an opposed-phase MRI.
    cameras = {name: PHOTOGRAPHS & {plain_channel(name).upper()} for name in names}
    return {name: SeriesRule(modality=(modality, *cameras[name])) for name, modality in modalities.items()}


def with_optional(channels: Mapping[str, SeriesRule], *, optional: bool) -> dict[str, SeriesRule]:
    """Return a copy of the channels' rules in which every channel's `optional` has the given value."""
    return {name: rule.model_copy(update={"optional": optional}) for name, rule in channels.items()}


def choose_scans(
    study: Sequence[Series],
    channels: Mapping[str, SeriesRule],
    drawn: Container[str] = (),
    *,
    drawn_images: Images = frozenset(),
    trust_positions: bool = False,
    use_captures: bool = False,
) -> SeriesChoice:
    """Match the series of a study to the channels, and return the resulting scans and the series left over.

    With one channel, each matching series becomes a scan of its own, unless the channel's rule has `take`. With several
    channels, the study gives at most one scan.

    Args:
        study: the series of one study.
        channels: the rule for each channel. Red, green and blue are the colours of one ultrasound image or
            photograph, and count as one channel.
        drawn: the keys of series with contours, which are preferred where several fit a channel.
        drawn_images: the images with contours, for rules that select the drawn volume.
        trust_positions: channels need not share a frame of reference.
        use_captures: take secondary captures as photographs, although they may be screenshots.
    """
    choice = SeriesChoice()
    fitting = _fitting_series(study, channels, drawn, choice, use_captures)
    have_colours = (each.info.modality == "US" or each.is_photograph for own in fitting.values() for each in own)
    if channels and _are_colours(list(channels)) and all(have_colours):
        first = next(iter(channels))
        _choose_stacks(choice, fitting, {first: channels[first]}, drawn, drawn_images, trust_positions)
        choice.scans = [_in_colour(scan[first], channels) for scan in choice.scans]
    else:
        _choose_stacks(choice, fitting, channels, drawn, drawn_images, trust_positions)
    return choice


def _choose_stacks(
    choice: SeriesChoice,
    fitting: Mapping[str, list[Series]],
    channels: Mapping[str, SeriesRule],
    drawn: Container[str],
    drawn_images: Images,
    trust_positions: bool,
) -> None:
    """Add to `choice` the scans that the `fitting` series of each channel give, and the series that are left over."""
    candidates: dict[str, list[Stack]] = {name: [] for name in channels}
    for name, rule in channels.items():
        for series in fitting[name]:
            try:
                # A capture fits a channel only if the rules ask for it.
                stack = select_stack(series, rule.select, drawn=drawn_images, crop=rule.crop, use_captures=True)
                candidates[name].append(stack)
            except DicomError as error:
                choice.failed.append((series, str(error)))
    found = [(name, stack) for name, stacks in candidates.items() for stack in stacks]
    first = next(iter(channels), "")
    if not found:
        return
    if len(channels) == 1 and not channels[first].take:
        choice.scans = [{first: stack} for stack in candidates[first]]
        return
    try:
        scan = {
            name: _only_stack(name, rule, candidates[name], fitting[name], drawn)
            for name, rule in channels.items()
            if fitting[name] or not rule.optional
        }
        _check_together(scan, channels, trust_positions)
    except DicomError as error:
        choice.failed += [(stack.series, str(error)) for _, stack in found]
        return
    choice.scans.append(scan)
    used = {stack.series.key for stack in scan.values()}
    for name, stack in found:
        if stack.series.key not in used:
            has_contours = scan[name].series.key in drawn and stack.series.key not in drawn
            rival = "one with contours" if has_contours else f"the {channels[name].take} one"
            choice.unused.append((stack.series, f"series whose channel is taken by {rival}"))
            choice.passed_over.append(stack.series)


def with_grid_first(scan: Scan, declared: str, rules: Rules | None) -> Scan:
    """Reorder a scan to predict, whose channels have the model's order, so that the first one gives the grid.

    That is the channel which "resampleTo" has `declared`, as for files of other formats. Without that field it is the
    first of the rules, as in an import, unless the model's first channel has the same grid or smaller voxels.
    """
    names = {plain_channel(name): name for name in scan}
    named = names.get(declared, "")
    if rules and rules.channels and not declared:
        of_rules = next(names[name] for name in map(plain_channel, rules.channels) if name in names)
        grid = scan[of_rules].grid
        of_model = next(iter(scan.values())).grid
        if not is_same_grid(grid, of_model) and grid.voxel_volume <= (1 + SAME_SIZE) * of_model.voxel_volume:
            named = of_rules
    first = choose_grid_channel(scan, named)
    return {first: scan[first]} | scan


def share_positions(first: Series, second: Series) -> bool:
    """Return whether the headers state that equal coordinates in two series are the same place."""
    return bool(first.info.frame_of_reference) and first.info.frame_of_reference == second.info.frame_of_reference


def read_channels(scan: Mapping[str, Stack], channels: Mapping[str, SeriesRule]) -> Iterator[Volume]:
    """Read a scan's channels, and yield each as a volume that is resampled to the grid of the first channel.

    Raises:
        DicomError: a series cannot be decoded, or lies outside the first.
    """
    first = next(iter(scan.values()))
    if first.colour is not None and not first.slices[0].header.format.is_grey:
        yield from read_colour_channels(list(scan.values()))
        return
    for name, stack in scan.items():
        volume = read_volume(stack, suv=channels[name].suv)
        yield volume if stack is first else resample(volume, first.grid)


def _modality_of(channel: str) -> str:
    return "CT" if is_ct(channel) else _MODALITIES.get(plain_channel(channel), "*")


def _with_modality(channel: str, rule: SeriesRule) -> SeriesRule:
    """Add the modality that a channel's name implies to a rule without one, so that no PET is taken for a CT."""
    modality = _modality_of(channel)
    if rule.modality or modality not in ("CT", "MR", "PET"):
        return rule
    return rule.model_copy(update={"modality": (modality,)})


def _are_colours(channels: Sequence[str]) -> bool:
    return all(colour_index(plain_channel(name)) is not None for name in channels)


def _in_colour(picture: Stack, channels: Mapping[str, SeriesRule]) -> Scan:
    return {name: replace(picture, colour=colour_index(plain_channel(name))) for name in channels}


def _fitting_series(
    study: Sequence[Series],
    channels: Mapping[str, SeriesRule],
    drawn: Container[str],
    choice: SeriesChoice,
    use_captures: bool,
) -> dict[str, list[Series]]:
    """Return for each channel the series of a study that match its rule.

    Series that match no channel are added to `choice.unused`, with the reason.
    """
    fitting = {}
    reasons = {series.key: series.why_no_scan for series in study}
    scans = [series for series in study if not reasons[series.key] or series.may_be_screenshot]
    if use_captures:
        reasons |= {series.key: "" for series in scans}
    for name, rule in channels.items():
        accepts = _with_modality(name, rule).accepts
        fitting[name] = [series for series in scans if accepts(series.info)]
        for series in [each for each in fitting[name] if each.is_photograph]:
            if reason := _why_photograph_is_unfit(series, name, rule, use_captures):
                fitting[name].remove(series)
                reasons[series.key] = reason
        has_images = any(series.info.content not in _OTHER_CONTENT for series in fitting[name])
        for series in list(fitting[name]):
            is_other_content = series.info.content in _OTHER_CONTENT and rule.content is None
            if is_other_content and (is_ct(name) or (has_images and series.key not in drawn)):
                fitting[name].remove(series)
                reasons[series.key] = _OTHER_CONTENT[series.info.content]
    used = {series.key for own in fitting.values() for series in own}
    for series in study:
        if series.key not in used:
            choice.unused.append((series, reasons[series.key] or f"{series.info.modality} series that fit no channel"))
    return fitting


def _why_photograph_is_unfit(series: Series, channel: str, rule: SeriesRule, use_captures: bool) -> str:
    """Return why a photograph is left out although it meets the conditions of a channel's rule, or "" if it is not."""
    modality = series.info.modality
    is_named = rule.names_modality(modality)
    is_colour = _are_colours([channel])
    # A modality such as OT has nothing but captures in colour, so a rule that names it asks for them.
    asks_for_captures = use_captures or (is_colour and is_named and modality not in PHOTOGRAPHS)
    if series.may_be_screenshot and not asks_for_captures:
        return series.why_no_scan
    if not is_named:
        # Photographs of the face or a wound are often filed beside other scans.
        return f"photographs; to take them, set modality: {modality!r} in the rules"
    header = series.headers[0]
    if is_colour and header.format.is_grey and not header.damage:
        return f"greyscale {modality} images, such as angiograms; they need a channel that is not named after a colour"
    return ""


def _only_stack(
    name: str, rule: SeriesRule, stacks: list[Stack], fitting: list[Series], drawn: Container[str]
) -> Stack:
    stacks = [stack for stack in stacks if stack.series.key in drawn] or stacks
    if not stacks and fitting:
        raise DicomError(f"a study's series for the channel {name} cannot be used; solve the problem listed for it")
    if not stacks:
        raise DicomError(
            f"a study has no usable series for the channel {name}; export it as part of that study, or widen its "
            "rule. If the patient has no such scan, an import needs optional: true in the rule, and a prediction needs "
            "a model that was trained with training.channelDropout"
        )
    if len(stacks) == 1:
        return stacks[0]
    if rule.take is None:
        are_alike = len({stack.series.info.description for stack in stacks}) == 1
        narrow = "" if are_alike else "narrow its rule by description, or "
        raise DicomError(f"several series of a study fit the channel {name}; {narrow}add take: last to its rule")
    return _take(stacks, rule.take)


def _take(stacks: list[Stack], which: str) -> Stack:
    """Choose the "first" or "last" (`which`) of several volumes, by acquisition time, series number and then UID."""
    times = [min(each.frame.moment.acquired for each in stack.slices) for stack in stacks]
    numbers = [_numbers(stack.series.info.series_number) for stack in stacks]
    ranks = [(time if all(times) else "", number) for time, number in zip(times, numbers, strict=True)]
    choose = min if which == "first" else max
    level = [stack for stack, rank in zip(stacks, ranks, strict=True) if rank == choose(ranks)]
    taken = choose(level, key=lambda stack: _numbers(stack.series.key))
    if len(level) == 1:
        return taken
    return replace(taken, notes=(*taken.notes, "repeated series have the same time and number, so their UIDs decided"))


def _numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d{1,64}", text)]


def _check_together(scan: Scan, channels: Mapping[str, SeriesRule], trust_positions: bool) -> None:
    volumes = {(stack.series.key, frozenset(channels[name].select.items())) for name, stack in scan.items()}
    if len(volumes) < len(scan):
        raise DicomError("one series fits several channels; narrow their rules, such as with exclude")
    first, *others = scan
    for name in others:
        if _are_registered(scan[first], scan[name]):
            continue
        if scan[first].series.is_picture or scan[name].series.is_picture:
            raise DicomError(f"{name} and {first} are images without a position; import each as its own dataset")
        if not trust_positions:
            raise DicomError(
                f"{name} and {first} share no frame of reference; if the patient lay still between them, set "
                "trustPositions: true, otherwise they need registration before import"
            )


def _are_registered(first: Stack, second: Stack) -> bool:
    frames = {first.series.info.frame_of_reference, second.series.info.frame_of_reference}
    if "" not in frames or first.series is second.series:
        return len(frames) == 1
    # Anonymisers remove the frame of reference. Radiographs have none, and no position either.
    return first.grid.shape[2] > 1 and is_same_grid(first.grid, second.grid)
