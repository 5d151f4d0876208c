"""Find out whether the masks of a training program's site show no finding at all."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from fedward_imaging.datasets import IGNORE, Case, CaseTable, Selection
from fedward_imaging.datasets.checking import read_label_map
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.regions import used_labels
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError


def have_no_findings(cases: Iterable[tuple[CaseTable, Case]], data: Data) -> bool:
    """Return whether it is certain that no case has a label that the job trains. The first finding ends the reading."""
    return not any(_may_have_finding(folder, case, data) for folder, case in cases)


def has_no_findings(root: Path, data: Data, min_cases: int) -> bool:
    """Return the same of a dataset that a program reads by itself; False if it has fewer than `min_cases` patients."""
    try:
        dataset = open_dataset(root, Selection(data.with_known_format()))
        usable = [declared for declared in dataset.declared() if declared.exclusion is None]
    except RefusedError:
        return False  # only the program may know the layout
    if not usable or is_small_group(len({declared.patient for declared in usable}), min_cases):
        return False
    return have_no_findings(((dataset.table, declared) for declared in usable), data)


def _may_have_finding(table: CaseTable, case: Case, data: Data) -> bool:
    if not table.has_masks:
        return True
    if case.is_blank:
        return False
    home = table.home_of(case)
    try:
        mask = read_label_map(case, home.labels, home.undrawn)
        names = used_labels(mask.legend, data) if data.regions else set(mask.legend)
    except RefusedError:
        return True
    trained = frozenset().union(*(mask.legend[name] for name in names - {IGNORE, *home.undrawn})) - {0}
    # A program may give its own meaning to a value that the dataset has not declared.
    declared = frozenset({0}).union(*mask.legend.values())
    return not trained or not trained.isdisjoint(mask.present) or not mask.present <= declared
