"""Write the table of cases for `fedward data check --cases`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from fedward_cli.data.check import CheckReport
from fedward_cli.errors import InputError, visible
from fedward_imaging.datasets import DESCRIPTION, Selection, UndescribedError, explain
from fedward_imaging.datasets.opening import CheckedDataset, open_dataset
from fedward_imaging.datasets.writing import CASE_FILE, case_file_of
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.files import replacing
from fedward_protocol.reasons import RefusedError


def check_case_file(path: Path, folders: Sequence[Path]) -> None:
    """Raise an InputError if the table of these datasets cannot be written to `path`."""
    if len(folders) > 1 or is_pool(folders[0]):
        raise InputError("--cases writes the table of one dataset; check each site's folder by itself")
    if path.suffix.lower() != ".csv" or not path.parent.is_dir():
        raise InputError(f"--cases {path}: name a file that ends in .csv, in a folder that exists")
    if path.exists():
        raise InputError(f"--cases {path}: the file exists, and may hold corrections; choose another name")


def write_case_file(path: Path, report: CheckReport) -> str:
    """Write the table of the only dataset that was checked, and return how to declare the dataset by it.

    Raises:
        InputError: the cases cannot be written as a table.
    """
    [(root, survey)] = report.surveys.items()
    checked = survey.checked or _draw_refused(root, Selection.for_check(report.data, targets=report.targets or None))
    if checked is None:
        return f"{path} is not written, because the dataset's cases cannot be listed until its problem is fixed"
    try:
        written = case_file_of(checked, shows_draw=survey.checked is not None)
        with replacing(path, mode=0o600) as file:
            file.write(written.content)
    except RefusedError as refused:
        raise InputError(f"--cases {path}: {explain(refused)}") from None
    except OSError as error:
        raise InputError(f"--cases {path}: {error.strerror}") from None
    folder = checked.dataset.table.description.folder
    fields = (f"  {json.dumps(key)}: {json.dumps(value)}" for key, value in written.description.items())
    lines = [f"wrote {path}; it contains patient data"]
    if survey.checked is None:
        lines.append("The dataset is refused, so correct the table before you declare it. No scan was checked for it.")
    if assumed := checked.dataset.selection.assumed:
        lines.append(f"The table assumes {json.dumps(assumed, ensure_ascii=False)}.")
    return "\n".join(
        [
            *map(visible, lines),
            visible(
                f"To declare the cases by it, save it as {folder / CASE_FILE}, with this as {folder / DESCRIPTION}:"
            ),
            "{",
            ",\n".join(fields),
            "}",
        ]
    )


def _draw_refused(root: Path, selection: Selection) -> CheckedDataset[None] | None:
    """List the cases of a dataset that the check refuses; None if no reading of the folder gives any.

    The fields that leave the patients' folders or the split open are assumed only if nothing can be listed otherwise.
    """
    offered: dict[str, Any] = {}
    try:
        return open_dataset(root, selection).draw_unread()
    except UndescribedError as refused:
        offered = next((dict(choice.fields) for choice in refused.choices if choice.cases), {})
    except RefusedError:
        pass
    no_folders: dict[str, Any] = {"patientFolder": 0}
    no_split = {"splitFrom": "none"}
    for assumed in [offered] if offered else [no_folders, no_split, no_folders | no_split]:
        with suppress(RefusedError):
            return open_dataset(root, replace(selection, assumed=assumed)).draw_unread()
    return None
