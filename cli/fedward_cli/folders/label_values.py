"""Read and write a run's `labels.json`, which gives the integer value of each region in predicted label maps.

`fedward predict` uses it for a job that does not set `data.labelValues`.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from pydantic import RootModel

from fedward_cli.records import LABELS, parse
from fedward_protocol.files import write_file
from fedward_protocol.plan import Data, LabelValue
from fedward_protocol.reasons import RefusedError

_LabelValues = RootModel[tuple[LabelValue, ...]]


def write_label_values(out: Path, data: Data, folders: Iterable[Path]) -> None:
    """Write the label value of each region to `labels.json` in the run's folder `out`.

    The values come from `data.labelValues`, or else from the first dataset in `folders` that has all regions.
    """
    from fedward_imaging.datasets.opening import find_labels  # the tracker's image has no readers of scans
    from fedward_imaging.segmentation.prediction.label_values import values_in

    for folder in folders:
        try:
            values = data.label_values or values_in(find_labels(folder, data.format), data)
        except RefusedError:  # that site's trainer reports it
            continue
        write_file(out / LABELS, _LabelValues(values).model_dump_json(indent=2) + "\n")
        return


def read_label_values(out: Path) -> tuple[LabelValue, ...] | None:
    """Read `labels.json`, if it exists."""
    path = out / LABELS
    return parse(_LabelValues, path.read_bytes(), str(path)).root if path.exists() else None
