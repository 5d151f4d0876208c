"""Compare sets of mirrored axes, and the rules for connected components, on four datasets.

`python -m bench mirroring DATA [OUT [SEEDS [STUDIES [AXES]]]]` takes the folder of the public data, and lists such as
`0,1`, `heart,hippocampus` and `02,none`. Each training has the automatic plan, apart from its axes and fewer rounds.
OUT keeps each training's scores, so the command resumes, and several can run side by side. It can use a GPU.
"""

from __future__ import annotations

import json
import math
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import fmean, stdev

import numpy as np
import torch

from bench import Row
from bench.accuracy.data_sets import with_patients
from bench.accuracy.recipes import SMALL_GRIDS
from bench.accuracy.simulation import federate
from fedward_autoconfig.spec.draft import Draft
from fedward_imaging.components import main_components
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.cases import INSIDE, Item, load_cases, original_parts
from fedward_imaging.segmentation.inference import segment_without_postprocessing
from fedward_imaging.segmentation.scores import dice
from fedward_imaging.survey import survey
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.plan import Plan
from fedward_protocol.splits import Split


@dataclass(frozen=True)
class Study:
    """A dataset's folder, the job's effort and rounds, the sets of axes to compare, and further settings."""

    folder: str
    effort: str
    rounds: int
    axes: Sequence[str]
    settings: Mapping[str, object] = field(default_factory=dict)


_SMALL_HIPPOCAMPUS = {"training.spacing": [2, 2, 2], "training.patch": [16, 24, 16], "training.localSteps": 125}
_SMALL_HIPPOCAMPUS |= {"data.validationFraction": 0.5}
_SMALL_HEAD = {"training.patch": [64, 64, 1], "training.localEpochs": 5}
_FEW = {"training.localEpochs": 3}
STUDIES = {
    "hippocampus": Study("hippocampus", "full", 12, ["02", "0", "none"]),
    "hippocampus-quick": Study("hippocampus", "quick", 12, ["02", "0", "none"]),
    "hippocampus-small": Study("hippocampus", "quick", 12, ["02", "0"], _SMALL_HIPPOCAMPUS),
    "heart-small": Study("heart", "quick", 12, ["12", "none"], {**SMALL_GRIDS["heart"], **_FEW}),
    "glioblastoma-small": Study("glioblastoma", "quick", 12, ["012", "none"], {**SMALL_GRIDS["glioblastoma"], **_FEW}),
    "head-neck-small": Study("head-neck", "quick", 12, ["none"], _SMALL_HEAD),
    "heart": Study("heart", "full", 20, ["12", "none"]),
    "glioblastoma": Study("glioblastoma", "full", 16, ["012", "0", "none"]),
    "breast-ultrasound": Study("breast-ultrasound", "full", 16, ["01", "0"]),
    "head-neck": Study("head-neck", "quick", 32, ["none"]),
    "one-parotid": Study("head-neck", "quick", 32, ["0", "none"], {"data.regions": {"gland": ["LeftParotid"]}}),
    "one-ventricle": Study("heart", "quick", 36, ["0", "none"], {"data.regions": {"cavity": ["right_ventricle"]}}),
}
SHARES = {"all components": 0.0, "a quarter": 0.25, "half": 0.5, "only the largest": None}
"""The smallest component that each rule keeps, as a share of the largest."""
_COMMON = {"data.validationFraction": 0.3, "data.splitSeed": 0, "training.predictionChecks": False}


def rows(
    source: str = "", out: str = "out/mirroring", seeds: str = "0,1", wanted: str = "", axes: str = ""
) -> Iterator[Row]:
    names = wanted.split(",") if wanted else list(STUDIES)
    if not (source and STUDIES.keys() >= set(names) and all(map(str.isdigit, seeds.split(",")))):
        sys.exit(f"usage: python -m bench mirroring DATA [OUT [SEEDS [{','.join(STUDIES)} [AXES]]]]")
    torch.set_num_threads(1)
    Path(out).mkdir(parents=True, exist_ok=True)
    for name in names:
        first = None
        for mirror in axes.split(",") if axes else STUDIES[name].axes:
            runs = [_scores(Path(source), Path(out), name, mirror, int(seed)) for seed in seeds.split(",")]
            # Each patient's mean over the seeds, by rule.
            scores = {rule: np.mean([run[rule] for run in runs], axis=0) for rule in SHARES}
            plain = scores["all components"]
            by_seed = ", ".join(f"{fmean(run['all components']):.4f}" for run in runs)
            yield Row(f"{name}, axes {mirror}: Dice of {len(plain)} patients", fmean(plain), f"({by_seed})")
            if first is None:
                first = plain
            else:
                yield _gain("  minus the first axes", plain - first)
            for rule in list(SHARES)[1:]:
                yield _gain(f"  gain of keeping {rule}", scores[rule] - plain)


def _gain(name: str, gains: Sequence[float]) -> Row:
    return Row(name, fmean(gains), f"± {stdev(gains) / math.sqrt(len(gains)):.4f}")


def _scores(source: Path, out: Path, name: str, mirror: str, seed: int) -> dict[str, list[float]]:
    """Return the Dice of each validation patient under each rule, and train for it unless an earlier run has."""
    path = out / f"{name}-{mirror}-{seed}.json"
    if not path.exists():
        study = STUDIES[name]
        with tempfile.TemporaryDirectory() as folder:
            scratch = Path(folder)
            data = with_patients(source / study.folder, scratch)
            hospitals = [data] if (data / "dataset.json").exists() else sorted(data.glob("*/"))
            axes = [int(axis) for axis in mirror if axis.isdigit()]
            plan = plan_of(study, hospitals, {"training.mirror": axes, "seed": seed})
            splits = [load_cases([each], plan, 1, scratch) for each in hospitals]
            device = "cuda" if torch.cuda.is_available() else "cpu"
            network = federate(plan, [split.training for split in splits], scratch, device)
            patients = defaultdict(list)
            for number, split in enumerate(splits):
                for item, (_, patient) in zip(split.validation, split.names[Split.VALIDATION], strict=True):
                    patients[number, patient].append(dice_by_rule(network, item, plan))
        scores = {rule: [fmean(case[rule] for case in cases) for cases in patients.values()] for rule in SHARES}
        path.write_text(json.dumps(scores))
    return dict(json.loads(path.read_text()))


def plan_of(study: Study, hospitals: Sequence[Path], settings: Mapping[str, object]) -> Plan:
    """Return the automatic plan of a study, with these further settings."""
    sites = {each.name: survey(each, Selection(min_cases=1)).statistics for each in hospitals}
    draft = Draft({"data": {"dataset": "data"}, "sites": {"names": list(sites)}}, study.effort)
    own = {"model.auto": {"effort": study.effort}, "rounds.count": study.rounds}
    for path, value in {**_COMMON, **own, **settings, **study.settings}.items():
        draft.overwrite(path, value, reason="")
    metadata = {"name": "mirroring", "namespace": "bench", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": draft.spec}
    job, _ = configured(FederatedJob.model_validate(document), sites, has_gpu=study.effort == "full")
    return resolve(job, {name: {} for name in sites}, None, "example.org")


def dice_by_rule(network: torch.nn.Module, item: Item, plan: Plan) -> dict[str, float]:
    """Return a case's mean Dice over the regions that it has, with each rule applied to all of them."""
    case = item()
    found = segment_without_postprocessing(network, case["image"], case["origin"], plan)
    scores = defaultdict(list)
    for index, _ in enumerate(region_names(plan.data)):
        truth = (case["parts"].numpy()[:, index] == INSIDE)[original_parts(case)]
        if truth.any():
            for rule, share in SHARES.items():
                scores[rule].append(dice(truth, main_components(found.mask(index), share)))
    return {rule: fmean(each) for rule, each in scores.items()}
