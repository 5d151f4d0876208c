"""Find the properties of a dataset that affect how its scores must be read. A trainer reports them to the hub."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from fedward_imaging.datasets.job_cases import Listed
from fedward_imaging.datasets.splits.patients import has_declared_patient
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.plan import Data


def traits_of(cases: Sequence[Listed[Any]], data: Data) -> tuple[str, ...]:
    """Return the codes of those properties of the cases' datasets that readers of the scores should know.

    There are two: a dataset does not declare its patients, or its masks leave some slices unlabelled. The codes depend
    only on declarations, never on the content of a scan or mask.
    """
    folders = {case.table.root: case.table for case in cases}.values()
    applies = {
        Trait.PATIENTS_UNDECLARED: not all(has_declared_patient(each.case, each.table, data) for each in cases),
        Trait.SLICES_UNDRAWN: any(folder.skips_slices for folder in folders),
    }
    return tuple(trait.value for trait in applies if applies[trait])
