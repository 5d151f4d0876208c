"""Choose what is segmented: regions, their values in a label map, activation and loss."""

from __future__ import annotations

import itertools
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import ConfigurationError, Draft, show_names
from fedward_protocol.datasets.label_values import matching_labels, paint_regions
from fedward_protocol.datasets.labels import ALL_REGIONS_UNDRAWN, label_name
from fedward_protocol.datasets.statistics import LabelStatistics, Statistics
from fedward_protocol.letters import base_letters
from fedward_protocol.plan import MOST_METRICS, needed_metrics

_MAX_NAME_LENGTH = 32
_BRATS_LABELS = {"wt": ("whole tumour", "oedema"), "tc": ("tumour core", "core"), "et": ("enhancing",)}
"""For each BraTS region, the possible names of the label that lies in it but outside the next smaller region."""
_BRATS_PARTS = ["core", "enhancing", "oedema"]

Regions = Mapping[str, Sequence[str]]


def choose_regions(draft: Draft, pool: CombinedStatistics, *, nests_tumours: bool = False) -> int:
    """Choose the regions to segment, their label values, the activation and the loss.

    With `nests_tumours`, the labels of BraTS give its nested regions in every layout. A training program gets these
    only for BraTS's own layout, because its number of outputs and its loss depend on them.

    Return the number of the network's output channels.
    """
    regions: Regions | None = draft.get("data.regions")
    has_brats_layout = any(site.format.startswith("brats") for site in pool.sites.values())
    is_nested = nests_tumours and not has_brats_layout and all(map(is_like_brats, pool.sites.values()))
    if regions is None and (has_brats_layout or is_nested):
        values = _brats_values(pool)
        share_labels = True
    else:
        regions = regions or draft.choose(
            "data.regions", _declared(pool), "one region for each label that any site has annotated"
        )
        _check_labels(regions, pool)
        _check_drawn(regions, pool)
        values = _painted_values(regions, pool)
        share_labels = any(_share_labels(regions, site) for site in pool.sites.values())

    painted: list[dict[str, Any]] = [{"region": region, "value": value} for region, value in values.items()]
    painted = draft.choose("data.labelValues", painted, f"as in the label maps of {next(iter(pool.sites))}")
    if regions is None and is_nested:
        draft.explain("data.labelValues", "these are the BraTS labels, which form nested regions")
    if unknown := [each["region"] for each in painted if each["region"] not in values]:
        raise ConfigurationError(f"data.labelValues names {show_names(unknown)}; the regions are {show_names(values)}")

    labels_overlap = len(values) > 1 and any(site.overlapping for site in pool.sites.values())
    if share_labels or labels_overlap:
        activation = draft.choose("training.activation", "sigmoid", "a voxel can belong to several regions")
    else:
        activation = draft.choose("training.activation", "softmax", "the regions are mutually exclusive")
    if share_labels and activation == "softmax":
        raise ConfigurationError("the regions overlap, which softmax cannot predict; remove training.activation")
    draft.choose(
        "training.loss", "DiceCE", "Dice loss gives weight to small regions, and cross-entropy keeps training stable"
    )

    metrics = needed_metrics(len(values))
    if metrics > MOST_METRICS:
        draft.choose("evaluation.maxMetrics", metrics, f"Dice and HD95 of {len(values)} regions, and their summaries")
    return len(values) + 1 if activation == "softmax" else len(values)


def is_like_brats(site: Statistics) -> bool:
    """Return whether a dataset has BraTS's layout, or has drawn just its three labels, as the Decathlon's Task01."""
    labels = [label for label in site.labels if label.name != "ignore"]
    names = sorted(label_name(label.name) for label in labels)
    return site.format.startswith("brats") or (names == _BRATS_PARTS and all(label.drawn for label in labels))


def _find(names: Sequence[str], site: Statistics) -> list[LabelStatistics]:
    wanted = set(map(label_name, names))
    return [label for label in site.labels if label_name(label.name) in wanted]


def _declared(pool: CombinedStatistics) -> Regions:
    """Return the default regions: one for each label that any site has drawn, named as the largest site spells it.

    Labels whose names are synonyms form one region, unless every site has each of them.
    """
    drawn = {label.name for site in pool.sites.values() for label in site.labels if label.drawn}
    drawn.discard("ignore")
    if not drawn:
        raise ConfigurationError('no site has annotated a label; list the labels under "labels" in dataset.json')
    _check_labels({"all": sorted(drawn)}, pool)
    if with_unnamed := sorted(name for name, site in pool.sites.items() if site.has_unnamed_labels):
        raise ConfigurationError(
            f"some masks at {show_names(with_unnamed)} have too few patients for their names to be shared, and the "
            'model would lack them; declare all labels to learn under "labels" in each dataset.json, or list the '
            f"regions in data.regions. The shared labels are: {show_names(sorted(drawn))}"
        )
    labels = _find(sorted(drawn), pool.largest_site)
    everywhere = set.intersection(*({label.name for label in site.labels} for site in pool.sites.values()))
    # Synonyms such as necrosis and non-enhancing tumour stay apart only if every site tells them apart.
    merged = {label_name(name) for name in drawn - everywhere}
    groups: dict[str, list[LabelStatistics]] = {}
    for label in labels:
        spelling = label_name(label.name)
        groups.setdefault(spelling if spelling in merged else label.name, []).append(label)
    for site in pool.sites.values():
        for spelling in merged:
            # A site that has several synonyms uses only those that the region lists.
            if len(synonyms := _find([spelling], site)) > 1:
                groups[spelling] += synonyms
    members = [list(dict.fromkeys(label.name for label in group)) for group in groups.values()]
    names = name_regions([group[0] for group in groups.values()])
    return dict(zip(names, members, strict=True))


def _painted_values(regions: Regions, pool: CombinedStatistics) -> dict[str, int]:
    """Return the value with which each region is written into a predicted label map, which is that of the largest site.

    The regions are in the order of writing, outer ones before those inside them. That order is taken from a site whose
    labels overlap, if there is one.
    """

    def at(site: Statistics) -> dict[str, int]:
        return paint_regions(regions, {label.name: label.value for label in site.labels})

    values = at(pool.largest_site)
    ordering = next((site for site in pool.sites.values() if site.overlapping), pool.largest_site)
    return {region: values[region] for region in at(ordering)}


def _share_labels(regions: Regions, site: Statistics) -> bool:
    declared = {label.name for label in site.labels}
    used = [label for names in regions.values() for label in matching_labels(names, declared)]
    return len(set(used)) < len(used)


def brats_regions(sites: Sequence[Statistics]) -> Regions:
    """Return the BraTS regions wt, tc and et, each with the names that the sites use for its labels."""
    regions = {}
    inner: list[str] = []
    for region, names in reversed(_BRATS_LABELS.items()):
        inner += names
        regions[region] = sorted({label.name for site in sites for label in _find(inner, site)})
    return regions


def declares_labels(site: Statistics, regions: Regions) -> bool:
    """Return whether a site's dataset declares every label that any of `regions` consists of."""
    return all(_find([name], site) for names in regions.values() for name in names)


def _check_drawn(regions: Regions, pool: CombinedStatistics) -> None:
    """Raise ConfigurationError for a site that has annotated none of the regions completely.

    At a site whose labels overlap, one annotated label of a region is enough, because it may include the others.
    """
    for site, statistics in pool.sites.items():
        is_drawn = {label.name: label.drawn for label in statistics.labels}
        suffices = any if statistics.overlapping else all
        members = (matching_labels(names, set(is_drawn)) for names in regions.values())
        if not any(suffices(is_drawn[name] for name in labels) for labels in members):
            raise ConfigurationError(f"{site}: {ALL_REGIONS_UNDRAWN}")


def _check_labels(regions: Regions, pool: CombinedStatistics) -> None:
    wanted = {name: label_name(name) for names in regions.values() for name in names}
    for site, statistics in pool.sites.items():
        declared = [label.name for label in statistics.labels]
        known = set(map(label_name, declared))
        if missing := [name for name, spelling in wanted.items() if spelling not in known]:
            raise ConfigurationError(
                f"{site} has no label {show_names(missing)}, only {show_names(declared)}; use the same label names in "
                "each dataset.json, also declare the labels that a site has not annotated, or set data.regions to "
                "labels that all sites have"
            )


def name_regions(labels: Sequence[LabelStatistics], beside: Iterable[str] = ()) -> list[str]:
    """Return a valid region name for each label.

    The label's value is appended if the name would clash with another one or with one in `beside`, ignoring case.
    """
    stems = [_ascii_name(label) for label in labels]
    counts = Counter(stem.lower() for stem in ["background", *beside, *stems])
    taken = set(counts)
    names = []
    for stem, label in zip(stems, labels, strict=True):
        name = stem
        if counts[stem.lower()] > 1:
            suffixes = (f"_{number}" for number in itertools.count(label.value))
            candidates = (stem[: _MAX_NAME_LENGTH - len(suffix)] + suffix for suffix in suffixes)
            name = next(each for each in candidates if each.lower() not in taken)
            taken.add(name.lower())
        names.append(name)
    return names


def _ascii_name(label: LabelStatistics) -> str:
    name = re.sub(r"[^A-Za-z0-9_.-]+", "_", base_letters(label.name)).strip("_.-")
    if not name[:1].isalpha():
        name = f"label_{name or label.value}"
    return name[:_MAX_NAME_LENGTH]


def _brats_values(pool: CombinedStatistics) -> dict[str, int]:
    for name, site in pool.sites.items():
        if not all(_find(labels, site) for labels in _BRATS_LABELS.values()):
            declared = show_names(label.name for label in site.labels)
            raise ConfigurationError(
                f"the job has BraTS data, but the labels of {name} are {declared}; leave that site out, or set "
                "data.regions to labels that all sites have"
            )
    return {region: _find(labels, pool.largest_site)[0].value for region, labels in _BRATS_LABELS.items()}
