"""Find differences between the datasets of sites that harm a common model."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from itertools import combinations

from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.data_warnings import DataWarning
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.datasets.statistics import ChannelStatistics, LabelStatistics, Statistics, TargetStatistics
from fedward_protocol.text import listed, per_axis

RESAMPLE = (
    "No action is needed with automatic configuration (model.auto), which resamples all scans. Otherwise set "
    "training.spacing."
)
"""The remedy for spacings that differ."""
SPACING_RATIO = 1.5
"""Spacings that differ by more than this factor along an axis show anatomy at different scales."""
_CONTRAST = 150.0
"""Hounsfield units by which a contrast agent may shift the mean of an organ."""
_ODDS_RATIO = 3.0
"""The odds ratio above which a class's shares at two sites differ strongly, as between 25 % and 50 %."""
_STANDARD_ERRORS = 3.0
"""The standard errors by which the log odds ratio must exceed 0, so that chance gives no warning."""

_Sites = Mapping[str, Statistics]
_Labels = list[dict[str, LabelStatistics]]
"""For each label, its statistics by the name of each site that declares it."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A way in which the datasets of several sites differ that can harm a common model; see `DataWarning`."""

    code: NoticeCode
    sites: tuple[str, ...]
    message: str
    remedy: str
    needs_action: bool = field(default=True, compare=False, kw_only=True)

    def as_warning(self) -> DataWarning:
        """Return the record that is stored and shown."""
        return DataWarning(**asdict(self))


def compare_sites(statistics: Mapping[str, Statistics], targets: Collection[str] = ()) -> list[Difference]:
    """Compare dimensions, spacing, channels, intensities and labels. The order of the sites has no effect.

    With `targets`, or if the sites have classes and no labels to segment, classes are compared instead of labels.
    """
    sites = dict(sorted(statistics.items()))
    if len(sites) < 2:
        return []
    if not targets and not any(each.labels for each in sites.values()):
        targets = {class_name(target.name): target.name for each in sites.values() for target in each.targets}.values()
    if targets:
        dimensions = [each for each in _grids(sites) if each.code == NoticeCode.DIMENSIONS_DIFFER]
        cases = {site: each.cases for site, each in sites.items()}
        classes = compare_classes({site: each.targets for site, each in sites.items()}, targets, cases)
        return [*dimensions, *_channels(sites), *classes]
    by_name: dict[str, dict[str, LabelStatistics]] = defaultdict(dict)
    for site, each in sites.items():
        for label in each.labels:
            by_name[label_name(label.name)][site] = label
    is_brats = all(each.format.startswith("brats") for each in sites.values())
    if is_brats:  # The releases differ in their values and in the cavity, which is no part of the tumour.
        by_name.pop("cavity", None)
    labels = list(by_name.values())
    return [
        *_grids(sites),
        *_channels(sites),
        *_label_names(sites, labels),
        *_label_values([] if is_brats else labels),
        *_label_use(sites, labels),
        *_overlap(sites),
    ]


def compare_classes(
    sites: Mapping[str, Sequence[TargetStatistics]], targets: Collection[str], cases: Mapping[str, int] | None = None
) -> list[Difference]:
    """Return warnings about each of `targets` whose classes differ between the sites in their names or frequencies.

    `cases` has each site's number of all cases, which shows whether its named classes cover them.
    """
    return [difference for target in targets for difference in _classes(sites, target, cases or {})]


def _by_site(values: Mapping[str, str]) -> str:
    """Format a value of each site: "2D at east, north; 3D at south"."""
    groups = defaultdict(list)
    for site, value in values.items():
        groups[value].append(site)
    return listed((f"{value} at {listed(sites)}" for value, sites in groups.items()), separator="; ")


def solved_by(*, resamples: bool, resizes: bool, shares_channels: bool = False) -> tuple[NoticeCode, ...]:
    """Return the codes of the warnings about differing data that a job's own preprocessing makes irrelevant.

    The arguments say whether the job resamples scans to one spacing, resizes them to one size, and uses only the
    channels that all sites have.
    """
    solved = [NoticeCode.SPACING_MIXED, NoticeCode.SPACING_DIFFERS] if resamples or resizes else []
    if resizes:
        solved.append(NoticeCode.UNITS_DIFFER)
    if shares_channels:
        solved.append(NoticeCode.CHANNELS_DIFFER)
    return tuple(solved)


def _grids(sites: _Sites) -> Iterator[Difference]:
    dimensions = {site: f"{len(each.spacing)}D" for site, each in sites.items()}
    if len(set(dimensions.values())) > 1:
        remedy = "Train separate jobs, or export the volumes as slices."
        yield Difference(NoticeCode.DIMENSIONS_DIFFER, tuple(sites), f"images are {_by_site(dimensions)}", remedy)
        return
    axes = zip(*(each.spacing for each in sites.values()), strict=True)
    if not any(max(axis) > SPACING_RATIO * min(axis) for axis in axes):
        return
    if in_pixels := [site for site, each in sites.items() if each.is_in_pixels]:
        message = (
            f"the images at {listed(in_pixels)} have no pixel spacing, so they cannot be resampled to match the other "
            "sites"
        )
        remedy = "Set training.resize to true to resize each whole image, or export the images with their spacing."
        yield Difference(NoticeCode.UNITS_DIFFER, tuple(sites), message, remedy)
    else:
        spacings = {site: f"{per_axis(each.spacing)} mm" for site, each in sites.items()}
        message = f"the spacing is {_by_site(spacings)}"
        yield Difference(NoticeCode.SPACING_DIFFERS, tuple(sites), message, RESAMPLE)


def _channels(sites: _Sites) -> Iterator[Difference]:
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
        yield Difference(NoticeCode.CHANNELS_DIFFER, lacking, f"the channels are {_by_site(names)}", remedy)
    for name, found in channels.items():
        yield from _intensities(name, found, sites)


def _intensities(name: str, sites: Mapping[str, ChannelStatistics], statistics: _Sites) -> Iterator[Difference]:
    # Other channels are scaled scan by scan, so their range does not matter: in MRI it varies by powers of ten.
    calibrated = {site: channel for site, channel in sites.items() if channel.hounsfield}
    if not calibrated:
        return
    if others := tuple(site for site in sites if site not in calibrated):
        message = f"channel {name} is in Hounsfield units at {listed(calibrated)}, but not at {listed(others)}"
        remedy = "Convert these scans again, with RescaleSlope and RescaleIntercept and without a window."
        if not is_ct(name):
            remedy = "If all of these scans are CT, name the channel CT in every dataset.json."
        yield Difference(NoticeCode.INTENSITIES_DIFFER, others, message, remedy)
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
        yield Difference(NoticeCode.INTENSITIES_DIFFER, tuple(compared), message, remedy)


def _name(label: Mapping[str, LabelStatistics]) -> str:
    return next(iter(label.values())).name


def _label_names(sites: _Sites, labels: _Labels) -> Iterator[Difference]:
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
        yield Difference(NoticeCode.LABELS_DIFFER, tuple(lacking), message, remedy)


def _label_values(labels: _Labels) -> Iterator[Difference]:
    differing = [label for label in labels if len({each.value for each in label.values()}) > 1]
    if not differing:
        return
    values = {site: str(each.value) for site, each in differing[0].items()}
    message = f"label {_name(differing[0])} has the value {_by_site(values)}"
    if differing[1:]:
        message += f". The values of {listed(map(_name, differing[1:]))} differ too"
    remedy = (
        "Labels are matched by name, so check that each dataset.json fits its label maps; "
        "data.labelValues sets the values in predictions. "
        "A MONAI bundle, or a program that opens the masks itself, needs the same values at all sites."
    )
    sites = sorted({site for label in differing for site in label})
    yield Difference(NoticeCode.LABEL_VALUES_DIFFER, tuple(sites), message, remedy)


def _label_use(sites: _Sites, labels: _Labels) -> Iterator[Difference]:
    # A dataset without any finding is usable only if it declares that its patients are healthy.
    healthy = {site for site, each in sites.items() if all(label.cases == 0 for label in each.labels)}
    unused: dict[str, list[str]] = defaultdict(list)
    for label in labels:
        drawn = {site: each for site, each in label.items() if each.drawn}
        without = [site for site, each in drawn.items() if each.cases == 0]
        if len(without) < len(drawn):
            for site in set(without) - healthy:
                unused[site].append(_name(label))
    for site, names in sorted(unused.items()):
        message = f"labels that other sites have annotated do not occur in any case at {site}: {listed(names)}"
        remedy = (
            'If these structures are visible but not annotated there, list them under "undrawn" in that site\'s '
            "dataset.json. Otherwise the model learns to miss them."
        )
        yield Difference(NoticeCode.LABEL_USE_DIFFERS, (site,), message, remedy)


def _overlap(sites: _Sites) -> Iterator[Difference]:
    kinds = {site: "can overlap" if each.overlapping else "are mutually exclusive" for site, each in sites.items()}
    if len(set(kinds.values())) > 1:
        remedy = "Check that the sites agree on whether an organ includes the labels inside it, such as its tumour."
        yield Difference(NoticeCode.OVERLAP_DIFFERS, tuple(sites), f"labels {_by_site(kinds)}", remedy)


def _classes(
    sites: Mapping[str, Sequence[TargetStatistics]], target: str, all_cases: Mapping[str, int]
) -> Iterator[Difference]:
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
        yield Difference(NoticeCode.CLASSES_DIFFER, lacking, message, remedy, needs_action=needs_action)
    totals = {site: sum(filter(None, each.values())) for site, each in counts.items() if None not in each.values()}
    # Of two classes, each has the other's share.
    for key in sorted(names)[1:] if len(names) == 2 else sorted(names):
        shares = {site: (counts[site][key] or 0, total) for site, total in totals.items() if counts[site].get(key)}
        if any(_differ_strongly(first, second) for first in shares.values() for second in shares.values()):
            percentages = {site: f"{100 * cases / total:.0f} %" for site, (cases, total) in shares.items()}
            message = f'the share of {names[key]} in "{target}" is {_by_site(percentages)}'
            # The other cases have no class, or one whose name is withheld.
            if partial := [site for site in shares if totals[site] < all_cases.get(site, 0)]:
                message += f"; at {listed(partial)} that is among the cases of the named classes only"
            remedy = (
                "Check that the sites define the classes the same way. A model can learn to recognise the site "
                "instead of the class, so judge it by its per-site scores."
            )
            yield Difference(NoticeCode.CLASS_SHARES_DIFFER, tuple(shares), message, remedy, needs_action=False)


def _differ_strongly(first: tuple[int, int], second: tuple[int, int]) -> bool:
    """Return whether the first proportion is much larger than the second, and by more than chance explains.

    Each is given as a count and a total. The test uses their odds ratio, with Haldane's correction and Woolf's standard
    error.
    """
    cells = [count + 0.5 for cases, total in (first, second) for count in (cases, total - cases)]
    log_ratio = math.log(cells[0] / cells[1]) - math.log(cells[2] / cells[3])
    error = math.sqrt(sum(1 / cell for cell in cells))
    return log_ratio > max(math.log(_ODDS_RATIO), _STANDARD_ERRORS * error)
