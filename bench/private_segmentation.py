"""Segmentation of real hospitals' data with differential privacy for each patient.

`python -m bench private_segmentation DIR [OUT [ARMS]]` takes the arguments of `bench hospitals`, and has its test
patients. `automatic` sets nothing but ε, and with `shared` the sites also share the noise. `dp-sgd` is what the rules
choose without a DINOv2Probe, and `unet` trains a U-Net from random weights.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

from bench import Row
from bench.data_sets import hold_out_test_patients
from bench.hospitals import Arm, mean, result_of

PRIVATE = {"training.differentialPrivacy.targetEpsilon": 8}
ARMS = {
    "automatic": PRIVATE,
    "shared": PRIVATE | {"training.differentialPrivacy.sharedNoise.colludingSites": 1, "rounds.quorum": "100%"},
    "dp-sgd": PRIVATE | {"training.optimizer.name": "AdamW"},
    "unet": PRIVATE | {"model.network.name": "DynUNet"},
}


def rows(source: str = "", out: str = "out/private", wanted: str = ",".join(ARMS)) -> Iterator[Row]:
    hospitals = sorted(path.parent for path in Path(source).glob("*/dataset.json")) if source else []
    if len(hospitals) < 2 or not ARMS.keys() >= set(wanted.split(",")):
        sys.exit(f"usage: python -m bench private_segmentation DIR [OUT [{','.join(ARMS)}]]")
    folder = Path(out).resolve()
    sites = {each.name: hold_out_test_patients(each, folder / "data" / each.name) for each in hospitals}
    for name in wanted.split(","):
        result = result_of(name, Arm(sites, settings=ARMS[name]), folder, sites)
        yield Row(f"Dice at ε = 8: {name}", mean(result["dice"]))
        for site, scores in result["dice"].items():
            yield Row(f"of {site}", mean({site: scores}))
        yield Row("its CPU time", result["seconds"] / 60, "min")
