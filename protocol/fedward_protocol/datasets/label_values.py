"""Give regions the values that their labels have in a dataset, so that predictions look like its label maps."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping, Sequence, Set, Sized

from fedward_protocol.datasets.labels import label_name


def matching_labels(names: Sequence[str], declared: Collection[str]) -> set[str]:
    """Return the labels of a dataset that these names stand for: the same name, or else its synonyms."""
    others = {label_name(name) for name in names if name not in declared}
    return {label for label in declared if label in names or label_name(label) in others}


def paint_regions(regions: Mapping[str, Sequence[str]], labels: Mapping[str, int]) -> dict[str, int]:
    """Return a label value for each region, in the order for writing a label map: outer regions before inner ones.

    A region gets the lowest value among its labels that no later region covers, or else an unused value.

    Args:
        regions: the names of each region's labels, of which the dataset has at least one.
        labels: the dataset's values by name, in its own painting order.
    """
    declared = list(labels.values())
    positions = {}
    for region, names in regions.items():
        wanted = matching_labels(names, labels)
        positions[region] = [index for index, name in enumerate(labels) if name in wanted]

    in_declared_order = sorted(regions, key=lambda region: (positions[region][0], region))
    order = outermost_first({region: positions[region] for region in in_declared_order})
    visible = visible_values({region: {declared[index] for index in positions[region]} for region in order})
    spare = (value for value in itertools.count(1) if value not in declared)
    values = {region: visible[region] if region in visible else next(spare) for region in reversed(order)}
    return dict(reversed(values.items()))


def outermost_first(members: Mapping[str, Sized]) -> list[str]:
    """Sort regions by their number of labels, the most first, so that a region precedes those that it may contain.

    Regions with equally many labels keep their order.
    """
    return sorted(members, key=lambda region: -len(members[region]))


def visible_values(values: Mapping[str, Set[int]]) -> dict[str, int]:
    """Return for each region the lowest of its label values that no later region in `values` also has.

    A region without such a value is left out.
    """
    covered: set[int] = set()
    visible = {}
    for region in reversed(list(values)):
        if own := values[region] - covered:
            visible[region] = min(own)
        covered |= values[region]
    return visible
