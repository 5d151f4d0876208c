"""Give classified cases the masks of their lesions. The masks are found as they are for a segmentation."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import IGNORE, Case, Labels, LesionLabels
from fedward_imaging.datasets.finding.masked import find_cases
from fedward_imaging.datasets.names import FOREGROUND
from fedward_imaging.datasets.regions import BRATS_REGIONS
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

_ABOUT_MASKS = (Code.LABELS_ASSUMED, Code.LABELS_AUTOMATIC, Code.PALETTES_DIFFER)
_NAMED_AFTER_SHADE = re.compile(r"label \d+|colour [0-9a-f]{6}")
_SEVERAL_MASKS = (Reason.LABEL_CONVENTION, "a scan has several masks", "keep one, or give each a copy of the scan")


def with_lesions(classified: CaseTable, lesion: str) -> CaseTable:
    """Return a dataset for classification whose cases have their masks, in which the label `lesion` is looked for.

    Raises:
        RefusedError: The dataset has no masks, or they have no such label.
    """
    segmented = find_masks(classified.snapshot)
    cases = with_masks(classified.cases, segmented, lesion)
    read = {path for case in cases for path in case.files}
    return replace(
        classified,
        cases=tuple(cases),
        unused={path: why for path, why in classified.unused.items() if path not in read},
        notices=classified.notices + tuple(each for each in segmented.notices if each.code in _ABOUT_MASKS),
    )


def find_masks(snapshot: Snapshot) -> CaseTable:
    """Find the scans of a folder with their masks.

    Raises:
        RefusedError: The folder has no masks that can be paired with scans.
    """
    try:
        return find_cases(snapshot)
    except RefusedError as refused:
        raise RefusedError(refused.reason, f"data.lesion needs masks: {refused.cause}", refused.remedy) from refused


def with_masks(cases: Sequence[Case], segmented: CaseTable, lesion: str) -> list[Case]:
    """Return the cases with the masks that `segmented` has for their image files. A case may get none.

    Raises:
        RefusedError: LABEL_CONVENTION if the masks have no label `lesion`.
    """
    labels = lesion_labels(segmented.labels, lesion, may_list=not segmented.named_by)
    by_image: dict[Path, Case] = {}
    for drawn in (each for each in segmented.cases if each.label or each.masks):
        for path in drawn.image_files:
            is_ambiguous = path in by_image and by_image[path].files != drawn.files
            by_image[path] = replace(drawn, fault=_SEVERAL_MASKS) if is_ambiguous else drawn

    def with_mask(case: Case) -> Case:
        drawn = next((by_image[path] for path in case.image_files if path in by_image), None)
        if drawn is None:
            return replace(case, lesion=labels)
        # The mask of another label may be missing.
        fault = drawn.fault if drawn.fault and drawn.fault[0] is not Reason.LABEL_MISSING else None
        return replace(
            case,
            label=drawn.label,
            masks=drawn.masks,
            skips_slices=drawn.skips_slices,
            fault=case.fault or fault,
            lesion=labels,
        )

    return [with_mask(case) for case in cases]


def lesion_labels(labels: Labels, lesion: str, *, may_list: bool = True) -> LesionLabels:
    """Return the labels that `data.lesion` means: one of that name, a region of BraTS, or the only and unnamed one.

    `may_list` says whether an error may list the labels. One that is named after a file may name a patient.

    Raises:
        RefusedError: LABEL_CONVENTION if there is no such label.
    """
    drawn = [name for name, values in labels.items() if name != IGNORE and 0 not in values]
    wanted = label_name(lesion)
    names = [lesion] if lesion in drawn else [name for name in drawn if label_name(name) == wanted]
    names = names or [name for name in drawn if label_name(name) in BRATS_REGIONS.get(lesion, ())]
    if len(drawn) == 1 and FOREGROUND in (wanted, *drawn):
        # label_2 is one of several unnamed labels, so masks with only the value 1 show something else.
        has_its_value = wanted in {f"label {value}" for value in labels[drawn[0]]}
        if has_its_value or not _NAMED_AFTER_SHADE.fullmatch(wanted):
            names = drawn
    if not names:
        known = f", only {listed(drawn)}" if may_list and drawn else ""
        remedy = 'give data.lesion a label that `fedward data check` lists, or name it under "labels" in dataset.json'
        raise RefusedError(Reason.LABEL_CONVENTION, f"the masks have no label {lesion!r}{known}", remedy)
    return LesionLabels(labels, tuple(names))
