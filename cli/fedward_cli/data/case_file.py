"""Write the table of cases for `fedward data check --cases`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from fedward_cli.data.check import CheckReport
from fedward_cli.errors import InputError, visible
from fedward_imaging.datasets import DESCRIPTION, explain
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
    [survey] = report.surveys.values()
    if survey.checked is None:
        return f"{path} is not written, because the dataset cannot be read"
    try:
        written = case_file_of(survey.checked)
        with replacing(path, mode=0o600) as file:
            file.write(written.content)
    except RefusedError as refused:
        raise InputError(f"--cases {path}: {explain(refused)}") from None
    except OSError as error:
        raise InputError(f"--cases {path}: {error.strerror}") from None
    folder = survey.checked.dataset.table.description.folder
    fields = (f"  {json.dumps(key)}: {json.dumps(value)}" for key, value in written.description.items())
    return "\n".join(
        [
            visible(f"wrote {path}; it contains patient data"),
            visible(
                f"To declare the cases by it, save it as {folder / CASE_FILE}, with this as {folder / DESCRIPTION}:"
            ),
            "{",
            ",\n".join(fields),
            "}",
        ]
    )
