"""Count the cases with each label, in a dataset that a training program or a bundle may read by itself."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from fedward_imaging.datasets.opening import case_reader
from fedward_imaging.programs.declarations import open_if_known
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError


def count_labels(root: Path, data: Data, threads: int) -> dict[str, int]:
    """Return the number of cases with each drawn label, and leave out the labels for which that is unknown."""
    with suppress(RefusedError):  # the trainer reports whatever concerns the program
        if dataset := open_if_known(root, data.with_known_format()):
            masks = [each.values for each in dataset.check(case_reader(dataset.channels, threads)).read]
            # A program may give its own meaning to a value that the dataset has not declared.
            declared = frozenset({0}).union(*dataset.folder.labels.values())
            known = [values for values in masks if values is not None and values <= declared]
            counts = {}
            for name, values in dataset.folder.labels.items():
                found = sum(not values.isdisjoint(mask) for mask in known)
                is_certain = found > 0 or len(known) == len(masks)
                if is_certain and name not in dataset.folder.undrawn:
                    counts[name] = found
            return counts
    return {}
