"""Keep with a model the channel onto whose grid its training scans were resampled ("resampleTo" in dataset.json)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from fedward_autoconfig.inputs.channels import RGB
from fedward_cli.records import parse
from fedward_protocol.files import write_file
from fedward_protocol.kept_models import GRID, RECEIPT, Grid
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError

_FILE = f"configs/{GRID}"


def write_grid_channel(bundle: Path, plan: Plan, folders: Iterable[Path]) -> None:
    """Record in a bundle the channel that these datasets declare, if any. If they differ, most cases decide."""
    if len(plan.data.modalities) < 2 or list(plan.data.modalities) == RGB:
        return
    channels: Counter[str] = Counter()
    for folder in folders:
        with suppress(RefusedError):  # that site's trainer has reported it
            channels.update(_declared_channels(folder, plan))
    if channels:
        record_grid_channel(bundle, max(sorted(channels), key=channels.__getitem__))


def record_grid_channel(bundle: Path, channel: str) -> None:
    """Record a known channel in a bundle."""
    write_file(bundle / _FILE, Grid(resample_to=channel).model_dump_json(by_alias=True) + "\n")


def read_grid_channel(folder: Path) -> str:
    """Return the channel that a bundle or a site's copy of a model records, or "".

    Raises:
        InputError: The record is damaged.
    """
    path = folder / (GRID if (folder / RECEIPT).exists() else _FILE)
    return parse(Grid, path.read_bytes(), str(path)).resample_to if path.is_file() else ""


def _declared_channels(folder: Path, plan: Plan) -> list[str]:
    from fedward_imaging.datasets import Selection
    from fedward_imaging.datasets.opening import open_dataset  # the tracker's image has no readers of scans

    cases = open_dataset(folder, Selection.for_job(plan)).table.cases
    return [case.grid_channel for case in cases if case.grid_channel]
