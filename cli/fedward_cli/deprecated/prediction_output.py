"""The writer of label maps up to 0.7, for programs that use this class. `prediction.writer` has today's."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from fedward_cli.errors import InputError
from fedward_cli.prediction import results
from fedward_cli.prediction.output import COLUMNS, LabelMaps, first_file, volume_rows
from fedward_imaging.datasets.cases import Case
from fedward_protocol.spreadsheets import csv_text

if TYPE_CHECKING:
    from fedward_imaging.segmentation.prediction.predictor import Prediction


class Output(LabelMaps):
    """Writes the label maps, and appends to `volumes.csv` after each scan."""

    def __init__(self, folder: Path, cases: Sequence[Case], *, overwrite: bool, rtstruct: bool = False) -> None:
        super().__init__(folder, cases, rtstruct=rtstruct)
        if self._earlier and not overwrite:
            raise InputError(f"{self._earlier[0]}: exists already; choose another --out, or add --overwrite")

    def begin(self) -> None:
        """Delete earlier results, and start the table."""
        self.folder.mkdir(parents=True, exist_ok=True)
        for path in self._earlier:
            path.unlink()
        self._append([COLUMNS])

    def add(self, case: Case, prediction: Prediction) -> results.Prediction:
        """Write a scan's label map and its rows."""
        result = super().add(case, prediction)
        self._append(volume_rows([result]))
        return result

    def add_failure(self, case: Case, cause: str) -> None:
        """Write a row without numbers."""
        self._append(volume_rows([results.Prediction(case.name, Path(first_file(case)), failure=cause)]))

    def _append(self, rows: Iterable[Sequence[object]]) -> None:
        with self.table.open("a", encoding="utf-8", errors="backslashreplace", newline="") as file:
            file.write(csv_text(rows))
