"""A table of text, for the terminal, Markdown and HTML alike."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fedward_cli.errors import printable
from fedward_cli.folders.markdown import escape_markdown

UNKNOWN = "–"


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

    def without_empty_columns(self) -> Table:
        """Drop the columns in which nothing is known."""
        kept = [index for index in range(len(self.header)) if any(row[index] not in ("", UNKNOWN) for row in self.rows)]
        return Table([self.header[index] for index in kept], [[row[index] for index in kept] for row in self.rows])
