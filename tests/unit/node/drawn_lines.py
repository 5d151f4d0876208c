"""Score a built-in segmentation on masks that are lines, so that the right figures can be worked out by hand."""

from dataclasses import replace
from statistics import fmean

import numpy as np

import fedward
from fedward_imaging.segmentation.clinical_scores import scores_of_case, scores_of_region
from fedward_imaging.segmentation.excess import Excess
from fedward_imaging.segmentation.mask_pair import MaskPair
from fedward_imaging.segmentation.scores import score_regions

# Each case is the lengths of a drawn and of a predicted line, which start at the same pixel.
ILL = [(10, predicted) for predicted in (4, 6, 7, 8, 12, 14)]
DICE = fmean(2 * min(case) / sum(case) for case in ILL)
MARKED = (0, 3)
CLEAR = (0, 0)


def scored(patients=None, is_test=True, **regions):
    rows = []
    for case in zip(*regions.values(), strict=True):
        masks = dict(zip(regions, np.arange(20)[:, None, None] < np.array(case)[..., None, None, None], strict=True))
        row = score_regions(list(regions), [(name, *pair) for name, pair in masks.items()], (1, 1, 1), tolerance_mm=1)
        excess = Excess()
        for pair in masks.values():
            excess.add(*pair)
        if is_test:
            row |= scores_of_case({name: scores_of_region(MaskPair(*pair)) for name, pair in masks.items()})
        rows.append(row | excess.shares())
    values = {name: [row.get(name, np.nan) for row in rows] for name in sorted(set().union(*rows))}
    single = fedward.per_case(values, cases=range(len(rows)), patients=patients or range(len(rows))).single
    drawn = {name: [length > 0 for length, _ in cases] for name, cases in regions.items()}
    return fedward.Scores(replace(single, drawn=drawn))
