"""Write tables as CSV files that a spreadsheet opens safely."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from fedward_cli.records import Score
from fedward_protocol.files import write_file
from fedward_protocol.spreadsheets import csv_text


def write_csv(path: Path, header: Iterable[str], rows: Iterable[Iterable[object]]) -> None:
    """Write a table. Text that a spreadsheet would run or convert gets a leading apostrophe; None is left empty."""
    write_file(path, csv_content(header, rows))


def csv_content(header: Iterable[str], rows: Iterable[Iterable[object]]) -> bytes:
    """Return the bytes that `write_csv` writes."""
    content = csv_text([header, *(map(_cell, row) for row in rows)])
    # Excel reads UTF-8 only after a byte order mark.
    return content.encode("utf-8" if content.isascii() else "utf-8-sig")


def write_scores_by_run(path: Path, runs: Mapping[str, Sequence[Score]]) -> None:
    """Write the scores of several runs, with the name of the run in the first column."""
    rows = []
    for name, scores in runs.items():
        for score in scores:
            values = dict(score)
            if score.mean_without:
                values["mean_without"] = str(score.mean_without)  # the released format, which programs parse
            rows.append((name, *values.values()))
    write_csv(path, ("run", *Score.model_fields), rows)


def _cell(value: object) -> object:
    return " ".join(map(str, value)) if isinstance(value, tuple) else value
