"""One small dataset with a planted case for each rule, and the record of what a path has done with its cases."""

from dataclasses import dataclass, field

import numpy as np
from tests.unit.cli.recorded_runs import scan_of, write_scans

OPTED_OUT = "ada"
COPIED, COPY = "ben", "benno"
RESEMBLED, NEAR_DUPLICATE = "cleo", "carl"
LISTED = "dora"
FIRST_VISIT, SECOND_VISIT = "P100_png.rf.0000000000000001", "P100_png.rf.0000000000000002"
"""Roboflow's names join them. If the patients of only these were declared, the opt-out would leave out all others."""
WITHOUT_GEOMETRY = "finn"
WITHOUT_MASK = "greta"
SOUND = ("hugo", "iris", "jonas", "karla")
ORIGINALS = (OPTED_OUT, COPIED, RESEMBLED, LISTED, FIRST_VISIT, WITHOUT_GEOMETRY, WITHOUT_MASK, *SOUND)


@dataclass
class Outcome:
    """What a path has done with the dataset.

    Attributes:
        draws: For each seed or fold, the split or site of every case that is used.
        notes: The codes or sentences that the user gets about each case, as one text.
        counts: The numbers of cases that a data check reports instead of a split.
        warnings: What a prediction says about all scans together.
    """

    draws: list[dict[str, str]]
    notes: dict[str, str] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)
    warnings: str = ""

    def places_of(self, case):
        """Return a case's splits or sites in all draws, with None where it is not used."""
        assert self.draws
        return {draw.get(case) for draw in self.draws}


def write_dataset(root, *, has_repeats=True):
    """Write the dataset. Without `has_repeats`, it still lacks the copy, the near-duplicate and the second visit."""
    scans = {name: scan_of(number) for number, name in enumerate(ORIGINALS)}
    classes = {name: ("benign", "malignant")[number % 2] for number, name in enumerate(ORIGINALS)}
    if has_repeats:
        scans[COPY] = scans[COPIED]
        scans[NEAR_DUPLICATE] = scan_of(ORIGINALS.index(RESEMBLED), is_brighter=True)
        scans[SECOND_VISIT] = scan_of(len(ORIGINALS))
        classes |= {COPY: classes[COPIED], NEAR_DUPLICATE: classes[RESEMBLED], SECOND_VISIT: classes[FIRST_VISIT]}
    write_scans(root, scans, {"test": [LISTED]})
    write_scans(root, {WITHOUT_GEOMETRY: scans[WITHOUT_GEOMETRY]}, affine=np.eye(4))
    (root / f"masks/{WITHOUT_MASK}.nii").unlink()
    (root / "opt-out.txt").write_text(OPTED_OUT)
    rows = [f"images/{name}.nii,{diagnosis}" for name, diagnosis in classes.items()]
    (root / "labels.csv").write_text("\n".join(["image,diagnosis", *rows]))
    return root
