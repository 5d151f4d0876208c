"""Match an external site's only channel and only label to those of the model, if either side has not named its own.

A plain folder with `images/` and `masks/` has the channel "image" and the label "foreground". Two different names that
people have chosen are never matched.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import T
from fedward_imaging.datasets.names import COLOURS, FOREGROUND, UNNAMED_CHANNEL, matched_names
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.plan import Data


def with_names_of_model(table: CaseTable, channels: Sequence[str], data: Data) -> CaseTable:
    """Return the dataset with the job's names for its only channel and label, and a notice for each match."""
    return _with_label(_with_channel(table, channels), data)


def _with_channel(table: CaseTable, channels: Sequence[str]) -> CaseTable:
    own = {name for case in table.cases for name in case.images}.difference(COLOURS)
    names = matched_names(own, channels, UNNAMED_CHANNEL)
    if not names or channels[0] in COLOURS:
        return table
    return replace(
        table,
        cases=tuple(replace(case, images=_renamed(case.images, names)) for case in table.cases),
        test_cases=tuple(replace(case, images=_renamed(case.images, names)) for case in table.test_cases),
        channels=tuple(names.get(name, name) for name in table.channels),
        notices=(*table.notices, _notice("channel", channels[0])),
    )


def _with_label(table: CaseTable, data: Data) -> CaseTable:
    wanted = sorted({name for labels in (data.regions or {}).values() for name in labels})
    names = matched_names(table.label_values, wanted, FOREGROUND)
    has_named_masks = any(case.masks for case in table.cases)
    if not names or has_named_masks or table.undrawn:
        return table
    return replace(
        table,
        labels=_renamed(table.labels, names),
        label_values=_renamed(table.label_values, names),
        named_by=_renamed(table.named_by, names),
        notices=(*table.notices, _notice("label", wanted[0])),
    )


def _renamed(values: Mapping[str, T], names: Mapping[str, str]) -> dict[str, T]:
    return {names.get(name, name): value for name, value in values.items()}


def _notice(kind: str, name: str) -> SiteFinding:
    message = f'the only {kind} is treated as the model\'s "{name}"'
    return SiteFinding.of(Code.NAMES_MATCHED, 1, message, "Make sure that they mean the same.")
