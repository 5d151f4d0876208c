"""Write the pictures of the stored models that have a scan profile, and read that profile."""

import numpy as np
from tests.unit.cli.prediction.new_scans import save
from tests.unit.cli.trained_models import declare
from tests.unit.imaging.classification.factories import draw

from fedward_protocol.tensors import read_tensors


def write_lesions(root, cases):
    for number in range(cases):
        picture = draw(number, "benign", "round")
        save(root / f"imagesTr/case{number:02}_0000.png", picture)
        save(root / f"labelsTr/case{number:02}.png", picture > 120)
    declare(root, ["image"], {"lesion": 1})
    (root / "split.json").unlink()


def profile_values(weights):
    return np.count_nonzero(read_tensors(weights)["scan_profile"])
