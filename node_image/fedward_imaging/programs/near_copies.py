"""Search for near-duplicates in a dataset whose cases a training program or a bundle may list by itself."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from fedward_imaging.datasets.checking import NearCopies, search_once
from fedward_imaging.datasets.opening import case_reader
from fedward_imaging.programs.declarations import open_if_known
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError


def search_folder(root: Path, data: Data, threads: int) -> NearCopies:
    """Return a folder's near-duplicates; none if only the program can read it.

    Exact copies are among them, because such a program uses both.
    """
    with suppress(RefusedError):  # the trainer reports whatever concerns the program
        if dataset := open_if_known(root, data.with_known_format()):
            checked = dataset.check(case_reader(dataset.channels, threads))
            declared = [row.patient_or_name for row in dataset.declared()]
            if declared == [each.patient for each in checked.cases]:
                return checked.near_copies
            signatures = [each.checked.signature for each in checked.cases]
            return NearCopies(dataset.table.cases, signatures, search_once(root, signatures, declared), root)
    return NearCopies()
