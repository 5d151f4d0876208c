"""The cases whose labels a program has made. The DICOM import lists them in dataset.json."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description, invalid
from fedward_protocol.findings import Code, SiteFinding, finding_about

FIELD = "automaticLabels"
MESSAGE = "cases have labels that software has made, so their scores only show agreement with that software"
REMEDY = f'Have a person check these labels, and then remove the cases from "{FIELD}" in dataset.json.'


def listed_in(document: Mapping[str, Any]) -> set[str]:
    """Return the case names under "automaticLabels" in a parsed dataset.json.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if the field is no list.
    """
    names = document.get(FIELD, [])
    if not isinstance(names, list):
        raise invalid(f'must give "{FIELD}" as a list of cases')
    return set(map(str, names))


def automatic_label_notices(cases: Sequence[Case], description: Description) -> tuple[SiteFinding, ...]:
    """Warn about the cases under "automaticLabels" in dataset.json, unless they are set aside."""
    names = listed_in(description.document).difference(description.set_aside)
    return finding_about([case.name for case in cases if case.name in names], Code.LABELS_AUTOMATIC, MESSAGE, REMEDY)
