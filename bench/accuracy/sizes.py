"""Measure how a segmentation of 2D images depends on their number of pixels.

`python -m bench sizes DATA OUT [TRAININGS [SEEDS]]` takes the folder of the public data, and lists such as
`vessels:mixed:automatic,vessels:mixed:unresized` and `0,1`. A training names a dataset, its copies and a rule. Two
sites train briefly in one process. The model is scored on held-out patients in copies like its own, and, if it was
trained on one size, at other sizes too. OUT keeps each model by its plan, so equal plans train once.
"""

from __future__ import annotations

import hashlib
import json
import random
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from statistics import fmean

import numpy as np
import torch
from PIL import Image

from bench import Row
from bench.accuracy.data_sets import files_of, hospitals_in
from bench.accuracy.simulation import federate, load_model
from bench.scoring import score_case
from fedward_autoconfig.spec.draft import Draft
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.segmentation.cases import Item, load_cases
from fedward_imaging.segmentation.networks import build_network
from fedward_imaging.survey import survey
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.cache import Cache
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.plan import Plan

DATA_SETS = {"vessels": ("vessels", 0.5), "ultrasound": ("breast-ultrasound", 1.0)}
"""By name: the folder of the data, and the factor by which the copies of one size are scaled."""
RULES: Mapping[str, Mapping[str, object]] = {
    "automatic": {},
    "unresized": {"training.resize": False},
    "resized": {"training.resize": True},
}
_DEFAULT = (
    "vessels:one:automatic,vessels:one:unresized,vessels:mixed:automatic,vessels:mixed:unresized,"
    "vessels:tiles:automatic,vessels:tiles:unresized,vessels:tiles:resized,"
    "ultrasound:one:automatic,ultrasound:mixed:automatic,ultrasound:tiles:automatic,ultrasound:tiles:unresized"
)
_FACTORS = {"one": 1.0, "half": 0.5, "twice": 2.0, "fourfold": 4.0}
_SITES = ("north", "south")
_HELD_OUT = "held-out"
_MAX_PATIENTS = 180
_TILES_PER_IMAGE = {"vessels": 4, "ultrasound": 1}
_SETTINGS: dict[str, object] = {"rounds.count": 6, "training.localSteps": 20}
_SETTINGS |= {"training.predictionChecks": False, "training.largestComponent": [], "training.cpuAmp": False}


@dataclass(frozen=True, slots=True)
class _Source:
    """An image with its mask, and the folder to which its patient is dealt."""

    image: Path
    mask: Path
    patient: str
    part: str


def rows(data: str, out: str, trainings: str = _DEFAULT, seeds: str = "0") -> Iterator[Row]:
    """Yield the Dice of each training, for each kind of held-out copies."""
    torch.set_num_threads(1)
    reuse_freed_memory()
    for seed, training in product(seeds.split(","), trainings.split(",")):
        name, copies, rule = training.split(":")
        folder = _copies(Path(data), Path(out), name, copies)
        plan = _plan(folder, {**_SETTINGS, **RULES[rule], "seed": int(seed)})
        grid = plan.training.model_dump(include={"resize", "picture_size", "spacing", "patch"}, exclude_none=True)
        print(f"{training}: {grid}", file=sys.stderr)
        with tempfile.TemporaryDirectory() as scratch:
            cache = Cache(Path(scratch))
            network = _trained(folder, plan, cache)
            for scored in _FACTORS if copies == "one" else [copies]:
                held_out = _copies(Path(data), Path(out), name, scored) / _HELD_OUT
                dice = fmean(score_case(network, case(), plan)["dice"] for case in _cases(held_out, plan, cache))
                yield Row(f"{training}, seed {seed}, on {scored}", dice)


def _plan(folder: Path, settings: Mapping[str, object]) -> Plan:
    sites = {name: survey(folder / name, Selection(min_cases=3)).statistics for name in _SITES}
    given = {"model": {"auto": {"effort": "quick"}}, "data": {"dataset": "data"}, "sites": {"names": list(sites)}}
    draft = Draft(given, "quick")
    for path, value in settings.items():
        draft.overwrite(path, value, reason="")
    metadata = {"name": "sizes", "namespace": "bench", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata}
    job, _ = configured(FederatedJob.model_validate(document | {"spec": draft.spec}), sites, has_gpu=False)
    return resolve(job, {name: {} for name in sites}, None, "example.org")


def _cases(folder: Path, plan: Plan, cache: Cache) -> list[Item]:
    split = load_cases([folder], plan, 1, cache)
    return [*split.training, *split.validation]


def _trained(folder: Path, plan: Plan, cache: Cache) -> torch.nn.Module:
    """Return the model of a plan, and train it unless an earlier call has."""
    described = plan.model_dump(mode="json", include={"seed", "model", "training", "aggregation"}, exclude_none=True)
    described["training"].pop("image_size_range", None)
    kept = folder / hashlib.sha256(json.dumps(described, sort_keys=True).encode()).hexdigest()[:12]
    if not kept.exists():
        sites = [_cases(folder / name, plan, cache) for name in _SITES]
        scratch = Path(tempfile.mkdtemp(dir=folder))
        federate(plan, sites, scratch)
        (scratch / "plan.json").write_text(plan.model_dump_json())
        scratch.rename(kept)
    return load_model(build_network(plan), kept)


def _sources(data: Path) -> list[_Source]:
    """Deal a dataset's patients in turn to the two sites and the held-out patients."""
    by_patient: dict[str, list[tuple[Path, Path]]] = {}
    for hospital in hospitals_in(data):
        pattern = json.loads((hospital / "dataset.json").read_bytes()).get("patientPattern", "(.*)")
        for case in open_dataset(hospital, Selection()).table.cases:
            files = files_of(case)
            patient = f"{hospital.name}-{re.findall(pattern, case.name)[0]}"
            by_patient.setdefault(patient, []).append((Path(files["image"]), Path(files["label"])))
    patients = random.Random(0).sample(sorted(by_patient), min(len(by_patient), _MAX_PATIENTS))
    sources = []
    for number, patient in enumerate(patients):
        part = (*_SITES, _HELD_OUT)[number % 3]
        sources += [_Source(image, mask, patient, part) for image, mask in by_patient[patient][:2]]
    return sources


def _copies(data: Path, out: Path, name: str, copies: str) -> Path:
    """Write the copies of a dataset unless they exist, and return the folder with the sites and held-out patients."""
    folder = out / name / copies
    if folder.exists():
        return folder
    source_folder, usual = DATA_SETS[name]
    draft = folder.with_suffix(".partial")
    shutil.rmtree(draft, ignore_errors=True)
    draw = random.Random(0)
    patients: dict[str, dict[str, str]] = {}
    for number, source in enumerate(_sources(data / source_folder)):
        is_for_scoring = copies in _FACTORS and copies != "one"
        if is_for_scoring and source.part != _HELD_OUT:
            continue
        factor = 2 ** draw.uniform(-1, 1) if copies == "mixed" else _FACTORS.get(copies, 1.0)
        pair = _scaled(source, usual * factor)
        pairs = [_tile(pair, draw) for _ in range(_TILES_PER_IMAGE[name])] if copies == "tiles" else [pair]
        for tile, (image, mask) in enumerate(pairs):
            case = f"case{number:03}-{tile}"
            patients.setdefault(source.part, {})[case] = source.patient
            for kind, written in ("images", image), ("masks", mask):
                (draft / source.part / kind).mkdir(parents=True, exist_ok=True)
                written.save(draft / source.part / kind / f"{case}.png", compress_level=1)
    for part, of_cases in patients.items():
        description = {"scanPath": "images/{case}.png", "maskPath": "masks/{case}.png", "patients": of_cases}
        description["labels"] = {"background": 0, "structure": 1}
        (draft / part / "dataset.json").write_text(json.dumps(description))
    return draft.rename(folder)


def _scaled(source: _Source, factor: float) -> Sequence[Image.Image]:
    """Return an image and its mask with `factor` times as many pixels along each side."""
    image = Image.open(source.image)
    size = round(image.width * factor), round(image.height * factor)
    mask = Image.fromarray((np.asarray(Image.open(source.mask)) > 0).astype(np.uint8) * 255)
    shares = np.asarray(mask.resize(size, Image.Resampling.BILINEAR))
    return image.resize(size, Image.Resampling.LANCZOS), Image.fromarray((shares > 127).astype(np.uint8))


def _tile(pair: Sequence[Image.Image], draw: random.Random) -> Sequence[Image.Image]:
    """Cut a tile with 30 to 100 % of each side out of an image and its mask, around a labelled pixel."""
    image, mask = pair
    share = 0.3 ** draw.random()
    width, height = round(image.width * share), round(image.height * share)
    y, x = draw.choice(np.argwhere(np.asarray(mask)).tolist())
    left = min(max(0, x - width // 2), image.width - width)
    top = min(max(0, y - height // 2), image.height - height)
    return [whole.crop((left, top, left + width, top + height)) for whole in pair]
