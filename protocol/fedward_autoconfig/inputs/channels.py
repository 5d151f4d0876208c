"""Choose the input channels, and how their intensities are scaled."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import ConfigurationError, Draft, show_names
from fedward_protocol.datasets.channels import channel_name, is_ct, may_be_missing
from fedward_protocol.datasets.statistics import ChannelStatistics, Statistics
from fedward_protocol.plan import Normalization
from fedward_protocol.text import listed

GREY = ["image"]
RGB = ["red", "green", "blue"]
PICTURES = (GREY, RGB)
"""The channel names of grey and of colour 2D images without a dataset.json. Either can be converted to the other."""
_CHANNEL_DROPOUT = 0.15
"""The probability of leaving out each channel. With three or four, over half of the crops stay complete."""
_NARROWEST_WINDOW = 50.0
"""The least width of a CT window in Hounsfield units, so that uniform regions still differ from their surroundings."""


def has_channels(site: Statistics, modalities: Sequence[str]) -> bool:
    """Return whether a site's scans can be read as these channels."""
    own = [channel_name(each.name) for each in site.channels]
    wanted = [channel_name(name) for name in modalities]
    # The statistics of colour images do not show what their site calls them as grey.
    is_grey_of_colour = own == RGB and len(wanted) == 1 and not is_ct(wanted[0])
    is_colour_of_grey = wanted == RGB and len(own) == 1 and site.is_in_pixels
    is_other_kind = (own in PICTURES and wanted in PICTURES) or is_grey_of_colour or is_colour_of_grey
    return set(wanted) <= set(own) or is_other_kind


def has_some_channels(site: Statistics, modalities: Sequence[str]) -> bool:
    """Return whether a site has at least one of `modalities`, and clearly just lacks the others.

    The result is False if one of the site's other channels may be a wanted one under a different name.
    """
    own = {channel_name(each.name) for each in site.channels}
    declared = own | set(site.incomplete_channels)
    wanted = {channel_name(name) for name in modalities}
    is_clear = wanted <= declared or may_be_missing(wanted - declared, declared, wanted)
    return has_channels(site, modalities) or (is_clear and not own.isdisjoint(wanted))


def are_shared(modalities: Sequence[str], sites: Iterable[Statistics]) -> bool:
    """Return whether `modalities` is not empty, and every site's scans have all of these channels."""
    return bool(modalities) and all(has_channels(site, modalities) for site in sites)


def lacking_channels(site: Statistics, modalities: Sequence[str]) -> list[str]:
    """Return those of a job's channels that a site's scans do not have."""
    own = {channel_name(each.name) for each in site.channels}
    return [] if has_channels(site, modalities) else [name for name in modalities if channel_name(name) not in own]


def unused_channels(sites: Iterable[Statistics], modalities: Sequence[str]) -> list[str]:
    """Return the channels that some site has in addition to the job's `modalities`.

    A site that has none of `modalities`, such as one with colour images in a job on grey ones, is skipped.
    """
    wanted = {channel_name(name) for name in modalities}
    by_site = ({channel_name(each.name) for each in site.channels} for site in sites)
    return sorted({name for own in by_site if own & wanted for name in own - wanted})


def choose_modalities(draft: Draft, pool: CombinedStatistics, *, may_lack: bool = False) -> list[str]:
    """Choose `data.modalities`, and return them in one spelling. With `may_lack`, a site needs only some of them."""
    found = _channels_by_site(pool)
    declared = list(dict.fromkeys(channel for channels in found.values() for channel in channels))
    reason = "the channels found in the sites' datasets"
    others = [site for name, site in pool.sites.items() if list(found[name]) != RGB]
    grey = [name for name in declared if name not in RGB]
    if len(grey) == 1 and len(others) < len(found) and all(has_channels(site, RGB) for site in others):
        declared, reason = grey, "greyscale, because colour would only identify the site"
    is_derived = draft.get("data.modalities") is None
    modalities = draft.choose("data.modalities", declared, reason)
    wanted = [channel_name(name) for name in modalities]
    if len(set(wanted)) < len(wanted):
        raise ConfigurationError("data.modalities names the same channel twice; remove one")
    # Unless one site declares all of them, two of the names may stand for the same sequence.
    are_distinct = any(set(wanted) <= {*found[name], *site.incomplete_channels} for name, site in pool.sites.items())
    is_certain = are_distinct or bool(draft.get("training.channelDropout") and not is_derived)
    fits = has_some_channels if may_lack and is_certain else has_channels
    for site, channels in found.items():
        if not fits(pool.sites[site], wanted):
            missing = [name for name in wanted if name not in channels]
            raise ConfigurationError(
                f"{site} has no channel {show_names(missing)}, only {show_names(channels)}; use the same channel "
                "names in each dataset.json, or set data.modalities to those that all sites have"
                + (". If the site has no such scans, list the channel in its dataset.json anyway" if may_lack else "")
            )
    return wanted


def choose_channels(draft: Draft, pool: CombinedStatistics) -> int:
    """Choose `data.modalities` and `training.normalization`, and return the number of channels."""
    given = draft.get("training.channelDropout")
    may_lack = not draft.only_evaluates if given is None else given > 0
    wanted = choose_modalities(draft, pool, may_lack=may_lack)
    if may_lack:
        _choose_dropout(draft, pool, wanted)
    found = _channels_by_site(pool)
    methods = []
    reasons: dict[str, list[str]] = {}
    for name in wanted:
        # A site whose 2D images are read as the other kind has no statistics of this channel.
        holders = [site for site in found if name in found[site] or has_channels(pool.sites[site], wanted)]
        if not (holders or draft.get("training.normalization")):
            raise ConfigurationError(f"no site has the channel {name}; remove it from data.modalities")
        if not holders:
            continue
        measured = {site: found[site].get(name, pool.sites[site].channels[0]) for site in holders}
        method, reason = earlier_normalization(draft, name) or _normalization(draft, pool, measured)
        methods.append(method)
        reasons.setdefault(reason, []).append(name)
    summary = "; ".join(f"{show_names(names)}: {reason}" for reason, names in reasons.items())
    if len(draft.choose("training.normalization", methods, summary)) != len(wanted):
        raise ConfigurationError(f"training.normalization needs one entry for each channel: {show_names(wanted)}")
    choose_robust_scaling(draft)
    return len(wanted)


def earlier_normalization(draft: Draft, channel: str) -> tuple[dict[str, Any], str] | None:
    """Return the normalisation with which `model.initial` reads a channel, and the reason; None for a new channel."""
    if channel not in draft.earlier_scaling:
        return None
    return draft.earlier_scaling[channel], "scaled as model.initial was trained"


def choose_robust_scaling(draft: Draft) -> None:
    """Turn on `training.robustScaling` if scans are scaled by themselves. An evaluation keeps its model's setting."""
    is_standardised = any(each["method"] != "window" for each in draft.get("training.normalization") or ())
    if is_standardised and not draft.only_evaluates:
        draft.choose(
            "training.robustScaling", True, "padding or a few extreme voxels would otherwise flatten a scan's contrast"
        )


def _choose_dropout(draft: Draft, pool: CombinedStatistics, wanted: Sequence[str]) -> None:
    """Train with channels left out at random if a site lacks one, and record which site lacks what."""
    gaps = []
    for name, own in _channels_by_site(pool).items():
        site = pool.sites[name]
        if not has_channels(site, wanted):
            gaps.append(f"{name} has no {show_names(each for each in wanted if each not in own)}")
        if partly := [each for each in wanted if each in own and each in site.incomplete_channels]:
            gaps.append(f"some patients of {name} have no {show_names(partly)}")
    if not gaps or len(wanted) == 1:
        return
    found = listed(gaps, 8, separator="; ")
    if draft.get("training.channelDropout"):
        draft.explain("data.modalities", found)
    else:
        draft.choose(
            "training.channelDropout",
            _CHANNEL_DROPOUT,
            f"{found}, so the model is trained to cope with any one channel missing",
        )


def _channels_by_site(pool: CombinedStatistics) -> dict[str, dict[str, ChannelStatistics]]:
    return {name: {channel_name(each.name): each for each in site.channels} for name, site in pool.sites.items()}


def _normalization(
    draft: Draft, pool: CombinedStatistics, channel: Mapping[str, ChannelStatistics]
) -> tuple[dict[str, Any], str]:
    uncalibrated = [site for site, each in channel.items() if not each.hounsfield]
    if not uncalibrated and draft.is_private:
        fixed = Normalization(method="window").model_dump()
        return fixed, "Hounsfield units, clipped to a fixed window because ε does not cover intensity statistics"
    if not uncalibrated:
        return _window_with_reason(pool, channel)
    reason = "the intensities are not calibrated"
    if len(uncalibrated) < len(channel):
        reason = f"not in Hounsfield units at {show_names(uncalibrated)}"
    if pool.is_masked:
        return {"method": "nonzero"}, f"{reason}, so each scan is normalised separately, ignoring its empty background"
    return {"method": "zscore"}, f"{reason}, so each scan is normalised separately"


def _window_with_reason(
    pool: CombinedStatistics, channel: Mapping[str, ChannelStatistics]
) -> tuple[dict[str, Any], str]:
    """Return the CT window of the sites that describe their foreground, because whole scans span air and bone."""
    of_foreground = {site: each for site, each in channel.items() if pool.sites[site].describes_foreground(each)}
    if not of_foreground:
        reason = (
            "Hounsfield units at every site, but no site has minCases patients with the same label, so the window "
            "covers whole scans; set a narrower one if the structures have little contrast"
        )
        return _window(pool, channel), reason
    reason = "Hounsfield units at every site, clipped to the foreground's intensity range"
    if unknown := [site for site in channel if site not in of_foreground]:
        reason += f", which is unknown at {show_names(unknown)}, where too few patients have a label"
    return _window(pool, of_foreground), reason


def _window(pool: CombinedStatistics, channel: Mapping[str, ChannelStatistics]) -> dict[str, Any]:
    """Return one CT window that covers the intensities of all sites in `channel`.

    It runs from the lowest lower bound to the highest upper bound, because averaged bounds would clip the scans of a
    site that uses a contrast agent.
    """
    cases = sum(pool.sites[site].cases for site in channel)
    shares = [(pool.sites[site].cases / cases, each) for site, each in channel.items()]
    for site, each in channel.items():
        if max(abs(each.lower), abs(each.upper), abs(each.mean), each.std) > 1e9:
            raise ConfigurationError(f"{site} reports impossible Hounsfield units; run `fedward data check` there")
    mean = sum(share * each.mean for share, each in shares)
    variance = sum(share * (each.std**2 + (each.mean - mean) ** 2) for share, each in shares)
    lower = min(mean - _NARROWEST_WINDOW / 2, *(each.lower for each in channel.values()))
    upper = max(mean + _NARROWEST_WINDOW / 2, *(each.upper for each in channel.values()))
    std = max(math.sqrt(variance), _NARROWEST_WINDOW / 5)
    values = {"lower": lower, "upper": upper, "mean": mean, "std": std}
    return {"method": "window", **{name: round(value, 1) for name, value in values.items()}}
