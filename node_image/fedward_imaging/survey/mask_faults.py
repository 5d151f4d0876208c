"""Warn of masks that do not fit their scans, as far as that shows without a model."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import compress
from statistics import mode

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets import CaseTable
from fedward_imaging.survey.drawings import Drawing
from fedward_imaging.survey.edges import better_fit
from fedward_imaging.survey.statistics import MeasuredCase
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.text import listed

_MAX_SHARE_IN_BLANKS = 0.1
_MIN_TO_COMPARE = 8
_DEVIATIONS = 6
"""An outlier is this many standard deviations from the median, as estimated from the median absolute deviation."""
_RELIABLE_CONTRAST = 0.4
"""A case is flagged for lacking contrast only if the label's median contrast is at least this far from neutral.

Contrast is the chance that a labelled voxel is brighter than one around it, so 0.5 is neutral. A faint label, such as a
lesion in ultrasound, may rightly have none.
"""
_FAINT_CONTRAST = 0.15
_MIN_HOUNSFIELD = 150
"""The smallest unusual difference in a label's Hounsfield units. A contrast agent changes most organs by less."""
_LOOK = "View these cases with fedward data check --html."
_DECLARE_SKIPPED = 'If only some slices were annotated, add this line to dataset.json: "emptySlices": "undrawn"'
_DRAW_ALL_LABELS = (
    "These slices contain another label, so they count as annotated. Annotate all labels on the same slices."
)

_Drawn = Sequence[tuple[MeasuredCase, Drawing]]


def mask_faults(
    table: CaseTable, labels: Sequence[str], channels: Sequence[str], cases: Sequence[MeasuredCase]
) -> Iterator[SiteFinding]:
    """Yield warnings about masks that look faulty, such as unfilled outlines or labels on blank parts of a scan.

    Only `labels` are checked. `cases` must be sorted by name.
    """
    drawn = {
        label: [(case, case.measurement.drawings[label]) for case in cases if label in case.measurement.drawings]
        for label in labels
    }

    def where(has_fault: Callable[[Drawing], bool]) -> dict[str, list[str]]:
        return {label: [case.name for case, drawing in own if has_fault(drawing)] for label, own in drawn.items()}

    yield from _about(
        where(lambda drawing: drawing.blank_share > _MAX_SHARE_IN_BLANKS),
        Code.LABEL_ON_BLANK,
        "over a tenth of a label lies in slices, rows or columns where the scan is blank",
        f"{_LOOK} The scan may be incomplete, or the mask shifted or flipped.",
    )
    if not table.description.has_complete_masks:
        yield from _about(
            where(lambda drawing: drawing.skips_slices),
            Code.SLICES_SKIPPED,
            "a label has empty slices between annotated ones, which the model would learn as negatives",
            _DRAW_ALL_LABELS if table.skips_slices else _DECLARE_SKIPPED,
        )
    yield from _about(
        where(lambda drawing: drawing.is_outline),
        Code.OUTLINES_UNFILLED,
        "a label is a thin closed contour, so the model would learn the line instead of the area inside it",
        "Export filled masks, unless the structure really is a thin wall.",
    )
    yield from _about(
        {label: _unusual(own, channels) for label, own in drawn.items()},
        Code.LABEL_INTENSITY_UNUSUAL,
        "a labelled region is much brighter or darker than in the other cases",
        f"{_LOOK} The mask may be mirrored, shifted or from another scan, or the finding may be unusual.",
    )
    edges = [case.measurement.edges for case in cases if case.measurement.edges]
    if edges and (change := better_fit(edges, [case.patient for case in cases])):
        message = f"the masks are misaligned with their scans, and would match the image edges better if {change}"
        remedy = f"{_LOOK} If they are misaligned, fix the mask export."
        yield from finding_about([case.name for case in cases], Code.MASKS_MISPLACED, message, remedy)


def _about(cases: Mapping[str, list[str]], code: Code, message: str, remedy: str) -> tuple[SiteFinding, ...]:
    labels = [label for label, names in cases.items() if names]
    return finding_about(sorted(set().union(*cases.values())), code, f"{message}: {listed(labels)}", remedy)


def _unusual(drawn: _Drawn, channels: Sequence[str]) -> list[str]:
    """Return the names of the cases in which the tissue under one label looks different from that in the others.

    It either no longer stands out from its surroundings or, in a CT, has very different Hounsfield units.
    """
    drawn = [
        (case, drawing) for case, drawing in drawn if drawing.medians and drawing.blank_share <= _MAX_SHARE_IN_BLANKS
    ]
    if drawn:  # a label has no contrast in a missing channel, so only cases with the same channels are compared
        usual = mode(case.lacks for case, _ in drawn)
        drawn = [(case, drawing) for case, drawing in drawn if case.lacks == usual]
    if len(drawn) < _MIN_TO_COMPARE:
        return []
    is_unusual = _has_lost_contrast(np.array([drawing.contrasts for _, drawing in drawn]) - 0.5)
    for index in (index for index, name in enumerate(channels) if is_ct(name)):
        is_calibrated = np.array([case.measurement.channels[index].scale.fits_ct for case, _ in drawn])
        medians = np.array([drawing.medians[index] for _, drawing in drawn])
        if is_calibrated.sum() >= _MIN_TO_COMPARE:
            is_unusual[is_calibrated] |= _is_far(medians[is_calibrated], _MIN_HOUNSFIELD)
    return [case.name for case, _ in compress(drawn, is_unusual)]


def _has_lost_contrast(contrasts: NDArray[np.float64]) -> NDArray[np.bool_]:
    """Return for each case whether a label that usually stands out from its surroundings fails to in every channel.

    `contrasts` (cases, channels) is positive where the label is brighter than its surroundings, and negative where it
    is darker.
    """
    usual = np.median(contrasts, axis=0)
    channel = np.abs(usual).argmax()
    if abs(usual[channel]) < _RELIABLE_CONTRAST:
        return np.zeros(len(contrasts), bool)
    # A cyst is dark where other tumours are bright, but its mask still fits in another sequence.
    is_faint = (contrasts * np.sign(usual) < _FAINT_CONTRAST).all(axis=1)
    return np.asarray(is_faint & _is_far(contrasts[:, channel], 0))


def _is_far(values: NDArray[np.float64], least: float) -> NDArray[np.bool_]:
    deviations = np.abs(values - np.median(values))
    spread = 1.4826 * float(np.median(deviations))  # for a normal distribution, this is the standard deviation
    return np.asarray(deviations > max(least, _DEVIATIONS * spread))
