"""Find differences between the datasets of sites that harm a common model."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import combinations

from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import ChannelStatistics, LabelStatistics, Statistics, TargetStatistics
from fedward_protocol.findings import Code, Finding
from fedward_protocol.text import listed

_CONTRAST = 150.0
"""Hounsfield units by which a contrast agent may shift the mean of an organ."""

_Sites = Mapping[str, Statistics]
_Labels = list[dict[str, LabelStatistics]]
"""For each label, its statistics by the name of each site that declares it."""


def compare_sites(statistics: Mapping[str, Statistics], targets: Collection[str] = ()) -> list[Finding]:
    """Compare dimensions, channels, intensities and labels. The order of the sites has no effect.

    With `targets`, or if the sites have classes and no labels to segment, classes are compared instead of labels.
    """
    sites = dict(sorted(statistics.items()))
    if len(sites) < 2:
        return []
    if not targets and not any(each.labels for each in sites.values()):
        targets = {class_name(target.name): target.name for each in sites.values() for target in each.targets}.values()
    if targets:
        classes = compare_classes({site: each.targets for site, each in sites.items()}, targets)
        return [*_dimensions(sites), *_channels(sites), *classes]
    by_name: dict[str, dict[str, LabelStatistics]] = defaultdict(dict)
    for site, each in sites.items():
        for label in each.labels:
            by_name[label_name(label.name)][site] = label
    is_brats = all(each.format.startswith("brats") for each in sites.values())
    if is_brats:  # The releases differ in the cavity, which is no part of the tumour.
        by_name.pop("cavity", None)
    labels = list(by_name.values())
    return [
        *_dimensions(sites),
        *_channels(sites),
        *_label_names(sites, labels),
        *_overlap(sites),
    ]


def compare_classes(sites: Mapping[str, Sequence[TargetStatistics]], targets: Collection[str]) -> list[Finding]:
    """Return warnings about each of `targets` whose classes differ between the sites."""
    return [difference for target in targets for difference in _classes(sites, target)]


def _by_site(values: Mapping[str, str]) -> str:
    """Format a value of each site: "2D at east, north; 3D at south"."""
    groups = defaultdict(list)
    for site, value in values.items():
        groups[value].append(site)
    return listed((f"{value} at {listed(sites)}" for value, sites in groups.items()), separator="; ")


def _dimensions(sites: _Sites) -> Iterator[Finding]:
    dimensions = {site: f"{len(each.spacing)}D" for site, each in sites.items()}
    if len(set(dimensions.values())) > 1:
        remedy = "Train separate jobs, or export the volumes as slices."
        yield Finding(
            code=Code.DIMENSIONS_DIFFER, sites=tuple(sites), message=f"images are {_by_site(dimensions)}", remedy=remedy
        )


def _channels(sites: _Sites) -> Iterator[Finding]:
    channels: dict[str, dict[str, ChannelStatistics]] = defaultdict(dict)
    for site, each in sites.items():
        for channel in each.channels:
            channels[channel.name][site] = channel
    lacking = tuple(site for site in sites if any(site not in found for found in channels.values()))
    if lacking:
        names = {site: " + ".join(sorted(channel.name for channel in each.channels)) for site, each in sites.items()}
        remedy = (
            "Use the same name for the same channel in every dataset.json. If a site lacks a channel, an "
            "automatically configured segmentation job trains on the available ones. For other jobs, set "
            "data.modalities to the channels that all sites have."
        )
        yield Finding(
            code=Code.CHANNELS_DIFFER, sites=lacking, message=f"the channels are {_by_site(names)}", remedy=remedy
        )
    for name, found in channels.items():
        yield from _intensities(name, found, sites)


def _intensities(name: str, sites: Mapping[str, ChannelStatistics], statistics: _Sites) -> Iterator[Finding]:
    # Other channels are scaled scan by scan, so their range does not matter: in MRI it varies by powers of ten.
    calibrated = {site: channel for site, channel in sites.items() if channel.hounsfield}
    if not calibrated:
        return
    if others := tuple(site for site in sites if site not in calibrated):
        message = f"channel {name} is in Hounsfield units at {listed(calibrated)}, but not at {listed(others)}"
        remedy = "Convert these scans again, with RescaleSlope and RescaleIntercept and without a window."
        if not is_ct(name):
            remedy = "If all of these scans are CT, name the channel CT in every dataset.json."
        yield Finding(code=Code.INTENSITIES_DIFFER, sites=others, message=message, remedy=remedy)
    # Whole scans are comparable only with each other, as in a study without masks.
    compared = {site: each for site, each in calibrated.items() if statistics[site].describes_foreground(each)}
    if not any(each.labels for each in statistics.values()):
        compared = calibrated
    if not compared:
        return
    darkest = min(compared.values(), key=lambda channel: channel.mean)
    brightest = max(compared.values(), key=lambda channel: channel.mean)
    if brightest.mean - darkest.mean > max(_CONTRAST, darkest.std + brightest.std):
        means = {site: f"{channel.mean:.0f} HU" for site, channel in compared.items()}
        message = f"the mean foreground intensity of channel {name} is {_by_site(means)}"
        remedy = "Check that the sites label the same tissue in the same contrast phase: fedward data check --html."
        yield Finding(code=Code.INTENSITIES_DIFFER, sites=tuple(compared), message=message, remedy=remedy)


def _name(label: Mapping[str, LabelStatistics]) -> str:
    return next(iter(label.values())).name


def _label_names(sites: _Sites, labels: _Labels) -> Iterator[Finding]:
    missing: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for site in sites:
        if names := tuple(_name(label) for label in labels if site not in label):
            missing[names].append(site)
    for names, lacking in missing.items():
        message = f"labels of other sites are not declared at {listed(lacking)}: {listed(names)}"
        remedy = (
            'Use the same names under "labels" in each site\'s dataset.json. A site that has not annotated a label '
            'must also list it under "undrawn". To learn only the common labels, name them in the job\'s '
            "data.regions."
        )
        yield Finding(code=Code.LABELS_DIFFER, sites=tuple(lacking), message=message, remedy=remedy)


def _overlap(sites: _Sites) -> Iterator[Finding]:
    kinds = {site: "can overlap" if each.overlapping else "are mutually exclusive" for site, each in sites.items()}
    if len(set(kinds.values())) > 1:
        remedy = "Check that the sites agree on whether an organ includes the labels inside it, such as its tumour."
        yield Finding(code=Code.OVERLAP_DIFFERS, sites=tuple(sites), message=f"labels {_by_site(kinds)}", remedy=remedy)


def _classes(sites: Mapping[str, Sequence[TargetStatistics]], target: str) -> Iterator[Finding]:
    found = {
        site: next((each.classes for each in targets if class_name(each.name) == class_name(target)), ())
        for site, targets in sites.items()
    }
    names = {class_name(each.name): each.name for classes in found.values() for each in classes}
    counts = {site: {class_name(each.name): each.cases for each in classes} for site, classes in found.items()}
    if lacking := tuple(site for site in sites if counts[site].keys() != names.keys()):
        held = {}
        for site, keys in counts.items():
            # A site that has the column but names no class has too few patients in each.
            has_target = any(class_name(each.name) == class_name(target) for each in sites[site])
            held[site] = listed((names[key] for key in keys), separator=" + ") or ("withheld" if has_target else "none")
        message = f'the classes of "{target}" are {_by_site(held)}'
        remedy = "A site may lack a class, or have too few patients in it to share its name."
        # Two names that one site uses side by side do not mean the same.
        apart = [
            f"{names[one]} and {names[other]}"
            for one, other in combinations(sorted(names), 2)
            if not any(one in own and other in own for own in counts.values())
        ]
        if apart:
            remedy += f" If {listed(apart, 3, ', or ')} mean the same, use one of the names at every site."
        needs_action = bool(apart) or not all(counts.values())
        yield Finding(
            code=Code.CLASSES_DIFFER,
            sites=lacking,
            message=message,
            remedy=remedy,
            severity="warning" if needs_action else "note",
        )
