"""Match a job's outputs, channels and classes with those of `model.initial` by their names."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence

from fedward_protocol.datasets.labels import label_name
from fedward_protocol.plan import Plan

BACKGROUND = "background"


def match_names(own: Sequence[str], earlier: Sequence[str], spelling: Callable[[str], str]) -> list[int | None]:
    """Return the position in `earlier` of each name in `own`, or None for a name that is new.

    Equal names match first, because a job can keep two labels apart that `spelling` makes the same.
    """
    unmatched = {spelling(name): position for position, name in enumerate(earlier) if name not in own}
    positions: list[int | None] = []
    for name in own:
        if name in earlier:
            positions.append(earlier.index(name))
        else:
            positions.append(unmatched.pop(spelling(name), None))
    return positions


def number_by_outputs(regions: Sequence[str], outputs: Sequence[str]) -> dict[str, int]:
    """Number and order the regions by their place among the `outputs` of `model.initial`. New ones follow."""
    foreground = [name for name in outputs if label_name(name) != BACKGROUND]
    following = itertools.count(len(foreground))
    numbers = {}
    for region, position in zip(regions, match_names(regions, foreground, label_name), strict=True):
        numbers[region] = 1 + (next(following) if position is None else position)
    return dict(sorted(numbers.items(), key=lambda pair: pair[1]))


def has_unnamed_regions(plan: Plan) -> bool:
    """Return whether a segmentation starts from weights whose outputs may be in another order than its regions."""
    has_order = len(plan.data.region_names) > 1
    return has_order and plan.model.initial is not None and plan.training.initial_outputs is None


def has_unnamed_classes(plan: Plan) -> bool:
    """Return whether a classifier starts from weights whose outputs may be in another order than its classes."""
    # Only the built-in classifier writes tensors that fit it, so a known ancestor has named its classes.
    return plan.model.initial is not None and not plan.ancestors and plan.training.initial_targets is None
