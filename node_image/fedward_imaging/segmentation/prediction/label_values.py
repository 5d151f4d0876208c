"""The values of a job's regions in a dataset's label maps."""

from __future__ import annotations

from fedward_imaging.datasets import CaseTable
from fedward_imaging.datasets.regions import BRATS_REGIONS
from fedward_protocol.datasets.label_values import paint_regions
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.plan import Data, LabelValue
from fedward_protocol.reasons import Reason, RefusedError


def values_in(table: CaseTable, data: Data) -> tuple[LabelValue, ...]:
    """Return the value that each of the job's regions has in this dataset's label maps.

    The order is that in which they are written, so a later region covers an earlier one.

    Raises:
        RefusedError: LABEL_CONVENTION if the dataset lacks a region's labels.
    """
    known = set(map(label_name, table.label_values))
    regions = data.regions or BRATS_REGIONS
    for region, names in regions.items():
        if known.isdisjoint(map(label_name, names)):
            shown = ", ".join(list(table.label_values)[:10])
            raise RefusedError(Reason.LABEL_CONVENTION, f"no label for the region {region}; the labels are {shown}")
    values = paint_regions(regions, table.label_values)
    return tuple(LabelValue(region=region, value=value) for region, value in values.items())
