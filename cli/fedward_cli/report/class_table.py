"""Tabulate how many cases of each class the sites have."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.statistics import TargetStatistics


def class_table(sites: Mapping[str, Sequence[TargetStatistics]]) -> Table:
    """Return a table with a row for each class, and a column for each site."""
    has_several = len({class_name(target.name) for targets in sites.values() for target in targets}) > 1
    rows: dict[tuple[str, str], list[str]] = {}
    for column, targets in enumerate(sites.values(), 1):
        for target in targets:
            for each in target.classes:
                name = f"{target.name}: {each.name}" if has_several else each.name
                key = (class_name(target.name), class_name(each.name))
                row = rows.setdefault(key, [name] + [UNKNOWN] * len(sites))
                row[column] = "withheld" if each.cases is None else Figure.of(str(each.cases))
    return Table(["class", *sites], [rows[key] for key in sorted(rows)])
