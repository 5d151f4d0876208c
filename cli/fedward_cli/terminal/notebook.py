"""Show a terminal's summary as the output of a notebook cell."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from html import escape

from fedward_cli.errors import printable
from fedward_cli.report.table import Table


def as_html(parts: Iterable[str | Table], printed: Container[str] = ()) -> str:
    """Return lines and tables as an HTML fragment, which takes its fonts and colours from the notebook.

    The cautions in `printed` are collapsed. They are not dropped, because the cell that printed them may be cleared.
    """
    elements = []
    repeats = []
    for part in parts:
        if isinstance(part, Table):
            elements.append(_table(part))
        elif part in printed:
            repeats.append(f"<div>{_text(part)}</div>")
        elif part:
            elements.append(f"<div>{_text(part)}</div>")
    if repeats:
        elements += ["<details><summary>Warnings and notes, as printed above</summary>", *repeats, "</details>"]
    return "\n".join(elements)


def _table(table: Table) -> str:
    header = _row("th", table.header) if any(table.header) else ""
    body = "".join(_row("td", row) for row in table.rows)
    return f'<table style="margin: 0.7em 0"><thead>{header}</thead><tbody>{body}</tbody></table>'


def _row(tag: str, cells: Sequence[str]) -> str:
    elements = (f'<{tag} style="text-align: left">{_text(cell)}</{tag}>' for cell in cells)
    return f"<tr>{''.join(elements)}</tr>"


def _text(text: str) -> str:
    return escape(printable(text).strip())
