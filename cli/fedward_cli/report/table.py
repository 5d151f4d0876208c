"""A table of text, for the terminal, Markdown, HTML and CSV alike."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from decimal import Decimal

from fedward_cli.errors import printable
from fedward_cli.folders.markdown import escape_markdown

UNKNOWN = "–"
_VALUE = "value"
_NOTE = "note"


class Figure(str):
    """A cell such as "0.892 (0.880 to 0.903)" that keeps its numbers, so that a CSV file can give each a column.

    Any other cell is text, even if it looks like a number. So is the result of joining a figure with other text.

    Args:
        text: The cell as people read it.
        note: The words beside the numbers, such as "approximate".
        numbers: Each number by its name, with the digits of the text. The main one is `value`.
    """

    __slots__ = ("note", "numbers")
    note: str
    numbers: dict[str, str | int]

    def __new__(cls, text: str, note: str = "", **numbers: str | int | None) -> Figure:
        figure = super().__new__(cls, text)
        figure.note = note
        figure.numbers = {name: number for name, number in numbers.items() if number is not None}
        return figure

    @staticmethod
    def of(number: str | int) -> Figure:
        """Return a cell that is a single count, or a single formatted number."""
        return Figure(number if isinstance(number, str) else f"{number:,}", value=number)

    def extended(self, text: str, note: str = "", **numbers: str | int | None) -> Figure:
        """Return a figure with another text, which adds a note or further numbers to these."""
        return Figure(text, ", ".join(filter(None, (self.note, note))), **self.numbers, **numbers)


@dataclass(frozen=True, slots=True)
class Table:
    """A table of text with a header and rows of equal length. `bool(table)` is False if it has no rows."""

    header: Sequence[str]
    rows: Sequence[Sequence[str]]

    def __bool__(self) -> bool:
        return bool(self.rows)

    def __str__(self) -> str:
        return "\n".join(self.lines())

    def lines(self) -> Iterator[str]:
        """Yield aligned lines for a terminal."""
        rows = [[printable(cell) for cell in row] for row in (self.header, *self.rows)]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        for row in rows:
            yield "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()

    def markdown(self) -> str:
        """Return the table as Markdown."""
        rows = (self.header, ["---"] * len(self.header), *self.rows)
        return "\n".join(f"| {' | '.join(map(escape_markdown, row))} |" for row in rows)

    def for_spreadsheet(self) -> tuple[list[str], list[list[str | Decimal | None]]]:
        """Return the header and the rows, with a column for each number of a `Figure`, and None for what is unknown."""
        header: list[str] = []
        rows: list[list[str | Decimal | None]] = [[] for _ in self.rows]
        for index, heading in enumerate(self.header):
            cells = [row[index] for row in self.rows]
            figures = [cell for cell in cells if isinstance(cell, Figure)]
            # A column of numbers has no text, so that programs can read it as numbers.
            parts = [_parts(cell, _NOTE if figures else _VALUE) for cell in cells]
            names = list(dict.fromkeys(name for each in figures for name in each.numbers)) or [_VALUE]
            if any(_NOTE in each for each in parts):
                names.append(_NOTE)
            title = heading.removesuffix(" (95% CI)") if figures else heading
            header += [title if name == _VALUE else f"{title}, {name}" for name in names]
            for row, own in zip(rows, parts, strict=True):
                row += map(own.get, names)
        return header, rows

    def without_empty_columns(self) -> Table:
        """Drop the columns in which nothing is known."""
        kept = [index for index in range(len(self.header)) if any(row[index] not in ("", UNKNOWN) for row in self.rows)]
        return Table([self.header[index] for index in kept], [[row[index] for index in kept] for row in self.rows])


def _parts(cell: str, name_of_text: str) -> dict[str, str | Decimal]:
    if not isinstance(cell, Figure):
        return {} if cell in ("", UNKNOWN) else {name_of_text: cell}
    parts: dict[str, str | Decimal] = {name: Decimal(number) for name, number in cell.numbers.items()}
    return parts | {_NOTE: cell.note} if cell.note else parts
