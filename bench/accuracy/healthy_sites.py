"""What a hospital without findings does to a segmentation, with the weight of its cases and with an eighth.

`python -m bench healthy_sites DIR [OUT [SEED]]` takes the folder `brain-tumour`. Every fourth slice becomes a 2D image
of 48 × 48 pixels. Two sites have only slices with a tumour, and the third only tumour-free ones. The plan is the
automatic one of a quick job, and its rounds run in this process. The last model is scored on the validation patients of
all sites. The test patients are never scored.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from statistics import fmean

import nibabel
import numpy as np
import torch
from PIL import Image

from bench import Row
from bench.accuracy import simulation
from bench.scoring import score_case
from fedward_imaging.datasets import Selection
from fedward_imaging.segmentation.cases import Item, load_cases
from fedward_imaging.survey import survey
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.plan import Plan

HEALTHY = "west"
HOSPITALS = {"north": ("ht",), "south": ("cs", "fg"), HEALTHY: ("du",)}
_SIDE = 48


def rows(source: str = "", out: str = "out/healthy-sites", seed: str = "0") -> Iterator[Row]:
    if not source:
        sys.exit("name the data: python -m bench healthy_sites brain-tumour")
    torch.set_num_threads(1)
    reuse_freed_memory()
    folders = {site: Path(out, site) for site in HOSPITALS}
    for site, folder in folders.items():
        if not (folder / "dataset.json").exists():
            write_slices(Path(source), HOSPITALS[site], folder, partial(_is_wanted, site))
    plan = _automatic_plan(folders, int(seed))
    yield Row("rounds", plan.rounds.count)
    yield Row("steps of a site in a round", plan.training.local_steps or 0)

    with tempfile.TemporaryDirectory() as scratch:
        splits = {site: load_cases([folder], plan, 1, Path(scratch)) for site, folder in folders.items()}
        cases = {site: split.training for site, split in splits.items()}
        validation = [case for split in splits.values() for case in split.validation]
        yield Row("share of the training cases without findings", len(cases[HEALTHY]) / sum(map(len, cases.values())))
        for name, healthy in (("an eighth", [HEALTHY]), ("weight of its cases", [])):
            network = simulation.start(plan, Path(scratch))
            for number in range(1, plan.rounds.count + 1):
                simulation.train_round(network, plan, cases, number, Path(scratch), Path(scratch), healthy)
                print(f"{name}: round {number}", file=sys.stderr, flush=True)
            yield from _scores(name, simulation.load_model(network, Path(scratch)), validation, plan)


def _is_wanted(site: str, has_tumour: bool, keeps_tumour: bool) -> bool:
    # A tumour that vanishes at this size belongs to no site.
    return not has_tumour if site == HEALTHY else keeps_tumour


def write_slices(source: Path, hospitals: Sequence[str], folder: Path, is_wanted: Callable[[bool, bool], bool]) -> None:
    """Write the slices of some hospitals as an nnU-Net dataset of 2D images, whose colours are the three sequences.

    `is_wanted` receives whether a slice has a tumour, before and after it is shrunk.
    """
    for kind in ("imagesTr", "labelsTr"):
        (folder / kind).mkdir(parents=True, exist_ok=True)
    patients = {}
    for path in sorted(path for name in hospitals for path in (source / name / "labelsTr").iterdir()):
        patient = path.name.partition(".")[0]
        masks = np.asarray(nibabel.load(path).dataobj, np.uint8)
        sequences = sorted(path.parents[1].glob(f"imagesTr/{patient}_*"))
        scan = np.stack([np.asarray(nibabel.load(file).dataobj, np.uint8) for file in sequences], axis=-1)
        for index in range(0, masks.shape[2], 4):
            mask = Image.fromarray(masks[:, :, index]).resize((_SIDE, _SIDE), Image.Resampling.NEAREST)
            if not is_wanted(masks[:, :, index].any(), np.any(mask)):
                continue
            name = f"{patient}-{index:02}"
            image = Image.fromarray(scan[:, :, index]).resize((_SIDE, _SIDE), Image.Resampling.LANCZOS)
            image.save(folder / f"imagesTr/{name}_0000.png")
            mask.save(folder / f"labelsTr/{name}.png")
            patients[name] = patient
    description = {"channel_names": {"0": "RGB"}, "labels": {"background": 0, "tumour": 1}, "file_ending": ".png"}
    (folder / "dataset.json").write_text(json.dumps(description | {"missingMasks": "empty", "patients": patients}))


def _automatic_plan(folders: Mapping[str, Path], seed: int) -> Plan:
    statistics = {site: survey(folder, Selection(min_cases=1)).statistics for site, folder in folders.items()}
    data = {"dataset": "data", "validationFraction": 0.25, "testFraction": 0.1}
    spec = {"model": {"auto": {"effort": "quick"}}, "seed": seed, "data": data, "sites": {"names": list(folders)}}
    metadata = {"name": "healthy-sites", "namespace": "bench", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    job, _ = configured(FederatedJob.model_validate(document), statistics, has_gpu=False)
    return resolve(job, {site: {} for site in folders}, None, "example.org")


def _scores(name: str, network: torch.nn.Module, cases: Sequence[Item], plan: Plan) -> Iterator[Row]:
    """Yield the mean Dice of the slices with a tumour, and the share of the others in which anything is marked."""
    dice = []
    is_marked = []
    for load in cases:
        case = load()
        scores = score_case(network, case, plan)
        if case["label"].any():
            dice.append(scores["dice"])
        else:
            is_marked.append("dice" in scores)  # a healthy slice has a Dice only if it has a false positive
    yield Row(f"{name}: Dice of {len(dice)} slices with a tumour", fmean(dice))
    yield Row(f"{name}: share marked of {len(is_marked)} healthy slices", fmean(is_marked))
