"""Print the CPU time and the Dice of each test case of `bench prediction`. This also runs with version 0.4."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from safetensors.torch import load_file

from fedward_imaging.datasets.discovery.layouts import find_cases, wanted_channels
from fedward_imaging.datasets.voxels.scans import read_case
from fedward_imaging.segmentation.cases import label_parts
from fedward_imaging.segmentation.inference import segment
from fedward_imaging.segmentation.networks import build_network
from fedward_imaging.segmentation.validation import score_segmentation
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.device import prepare_device
from fedward_imaging.training.layers import repair_variances
from fedward_protocol.plan import Plan, Training


def known_plan(run: Path) -> Plan:
    """Return a run's plan with fitted windows, and without the settings of training that this version lacks."""
    document = json.loads((run / "run/plan.json").read_bytes())
    known = {field.alias for field in Training.model_fields.values()}
    training = document["training"] | {"fitWindows": True}
    return Plan.model_validate(document | {"training": {name: training[name] for name in known & training.keys()}})


def measure(run: Path, most_cases: int) -> Iterator[tuple[float, float]]:
    prepare_device()
    reuse_freed_memory()
    plan = known_plan(run)
    network = build_network(plan)
    network.load_state_dict(load_file(run / "model.safetensors"), strict=False)
    repair_variances(network)
    for folder in map(find_cases, sorted(run.parent.glob("data/*/test"))):
        for case in folder.cases[:most_cases]:
            scan = read_case(folder, case, wanted_channels(plan.data))
            started = time.process_time()
            found = segment(network, scan.image, scan.affine, plan)
            seconds = time.process_time() - started
            yield seconds, score_segmentation(found, *label_parts(scan, folder, plan), (1, 1, 1), plan)["dice"]


if __name__ == "__main__":
    print(json.dumps(list(measure(Path(sys.argv[1]), int(sys.argv[2])))))
