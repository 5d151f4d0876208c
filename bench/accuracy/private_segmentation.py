"""Segmentation of real hospitals' data with differential privacy for each patient, over several draws of the noise.

`python -m bench private_segmentation DIR [OUT [ARMS [DRAWS]]]` takes a folder with a dataset for each site, and their
test patients in `test`. Without that folder, a quarter of each site's patients is set aside. `automatic` sets nothing
but ε, and with `shared` the sites also share the noise. The rounds of each plan are repeated in this process, on
features that are computed once. Masks and rounding of secure aggregation are left out. Each model is scored again as
if `training.largestComponent` named all regions.
"""

from __future__ import annotations

import hashlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
import torch
import yaml

from bench import Row
from bench.accuracy.data_sets import hold_out_test_patients
from bench.commands import FEDWARD
from bench.scoring import score_case
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.cases import load_cases
from fedward_imaging.segmentation.dinov2_probe import DINOv2Probe, Features
from fedward_imaging.segmentation.networks import add_backbone, build_network, initialise
from fedward_imaging.segmentation.probe_fit import ProbeFit
from fedward_imaging.segmentation.probe_windows import WindowStore
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.cache import Cache
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.plan import FedAvgM, Plan
from fedward_protocol.splits import Split
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES

PRIVATE = {"training.differentialPrivacy.targetEpsilon": 8}
ARMS = {
    "automatic": PRIVATE,
    "shared": PRIVATE | {"training.differentialPrivacy.sharedNoise.colludingSites": 1, "rounds.quorum": "100%"},
}


def rows(source: str = "", out: str = "out/private", wanted: str = "automatic", draws: str = "3") -> Iterator[Row]:
    folders = {each.name: each for each in sorted(Path(source).glob("*/"))} if source else {}
    tests = [folders.pop("test")] if "test" in folders else []
    if len(folders) < 2 or not ARMS.keys() >= set(wanted.split(",")) or not draws.isdigit():
        sys.exit(f"usage: python -m bench private_segmentation DIR [OUT [{','.join(ARMS)} [DRAWS]]]")
    sites = folders
    if not tests:
        sites = {name: hold_out_test_patients(each, Path(out, "data", name)) for name, each in folders.items()}
        tests = [site.with_name("test") for site in sites.values()]
    reuse_freed_memory()
    features: dict[bytes, Features] = {}
    for name in wanted.split(","):
        plan = plan_of(sites, ARMS[name])
        with tempfile.TemporaryDirectory() as scratch:
            study = Study(plan, list(sites.values()), tests, features, Cache(Path(scratch)))
            plain, single = np.array([study.train_and_test() for _ in range(int(draws))]).swapaxes(0, 1)
        scores = plain.mean(axis=1).tolist()
        gains = (single - plain).mean(axis=0)
        yield Row(f"Dice at ε = 8: {name}, mean of {draws} draws", float(np.mean(scores)))
        yield Row("the worst draw", min(scores))
        yield Row("the best draw", max(scores))
        yield Row("gain from keeping each region's largest component", float(gains.mean()))
        yield Row(f"its standard error over {len(gains)} patients", float(gains.std(ddof=1) / len(gains) ** 0.5))


def plan_of(sites: Mapping[str, Path], settings: Mapping[str, object]) -> Plan:
    """Return the plan that `fedward run` would follow."""
    options = [f"--site={name}={path}" for name, path in sites.items()]
    options += [f"--set={key}={json.dumps(value)}" for key, value in settings.items()]
    printed = subprocess.run([sys.executable, *FEDWARD, "plan", *options], check=True, stdout=subprocess.PIPE)
    return Plan.model_validate(yaml.safe_load(printed.stdout)["plan"])


class Study:
    """The sites and the test patients of one plan.

    Args:
        features: those of each picture so far, by its digest. Studies of the same data can share them.
    """

    def __init__(
        self, plan: Plan, sites: Sequence[Path], tests: Sequence[Path], features: dict[bytes, Features], cache: Cache
    ) -> None:
        network = build_network(plan)
        if not isinstance(network, DINOv2Probe):
            sys.exit("the rules choose no DINOv2Probe for these data")
        initialise(network, plan)
        add_backbone(network)
        compute = network.describe

        def describe(picture: torch.Tensor) -> Features:
            digest = hashlib.sha256(picture.numpy().tobytes()).digest()
            if digest not in features:
                features[digest] = compute(picture)
            return features[digest]

        network.describe = describe
        store = WindowStore(network, plan, cache)
        self._plan = plan
        self._network = network
        self._sites = [store.windows_of(load_cases([site], plan, 1, cache).training) for site in sites]
        self._tests = [load_cases([test], plan, 1, cache, is_external=True) for test in tests]

    def train_and_test(self) -> tuple[list[float], list[float]]:
        """Train with new noise, and return each test patient's mean Dice, without and with post-processing."""
        self._train()
        regions = tuple(region_names(self._plan.data))
        training = self._plan.training.model_copy(update={"largest_component": regions})
        self._network.register_buffer(LARGEST_COMPONENT_VOTES, torch.ones(len(regions)))
        return self._test(self._plan), self._test(self._plan.model_copy(update={"training": training}))

    def _test(self, plan: Plan) -> list[float]:
        scores: dict[tuple[int, str], list[float]] = {}
        for number, cases in enumerate(self._tests):
            for item, (_, patient) in zip(cases.test, cases.names[Split.TEST], strict=True):
                scores.setdefault((number, patient), []).append(score_case(self._network, item(), plan)["dice"])
        return [float(np.mean(of_patient)) for of_patient in scores.values()]

    def _train(self) -> None:
        plan, rule = self._plan, self._plan.aggregation
        assert isinstance(rule, FedAvgM)
        fits = [ProbeFit(self._network, patients, plan, PrivateSums(plan)) for patients in self._sites]
        weights = [rule.weight_of(len(patients)) for patients in self._sites]
        head = self._network.head.weight.detach()
        model, velocity = torch.zeros_like(head), torch.zeros_like(head)
        for number in range(1, plan.rounds.count + 1):
            velocity *= rule.server_momentum
            for fit, weight in zip(fits, weights, strict=True):
                head.copy_(model)
                fit.take_step(plan.training.optimizer.lr)
                velocity += weight / sum(weights) * (head - model)
            model += rule.in_round(number, plan.rounds.count).server_learning_rate * velocity
        head.copy_(model)
