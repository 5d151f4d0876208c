"""Copy each site's own rows of the tables that hold neither the classes nor the list of cases, such as subgroups."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import count
from pathlib import Path

from fedward_imaging.datasets import Case, at_site
from fedward_imaging.datasets.writing import CASE_FILE, ScanRows
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import RefusedError
from fedward_protocol.spreadsheets import copied_csv


def write_further_tables(tables: Sequence[ScanRows], cases: Sequence[Case], target: Path) -> None:
    """Write the rows that describe these cases as CSV files into the folder `target`.

    The source's split has been settled, so no table keeps a column or a name that would state another.
    """
    for found in tables:
        rows = {row.line: row for case in cases for row in found.rows.get(case.name, ())}
        kept = [position for position in range(len(found.table.columns)) if position not in found.split_columns]
        if not rows or len(kept) < 2:
            continue
        lines = [found.table.header, *(rows[line] for line in sorted(rows))]
        text = copied_csv([row.cells[position] for position in kept] for row in lines)
        target.mkdir(parents=True, exist_ok=True)
        next(path for path in _places(found, target) if not path.exists()).write_bytes(text.encode())


def uncopied_table_notices(faults: Mapping[Path, RefusedError]) -> Iterator[SiteFinding]:
    """Warn about the tables whose rows cannot be assigned to the sites."""
    for path, refused in faults.items():
        shown = at_site(refused)
        yield SiteFinding.of(Code.FILES_UNUSED, 1, f"{path.name} is not copied: {shown.cause}", shown.remedy)


def _places(found: ScanRows, target: Path) -> Iterator[Path]:
    if not found.is_named_for_split and found.table.path.stem.lower() != Path(CASE_FILE).stem:
        yield target / f"{found.table.path.stem}.csv"
    for number in count(1):
        yield target / f"table-{number}.csv"
