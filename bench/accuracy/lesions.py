"""Classify lesions, in whole scans and around their masks, by cross-validation.

`python -m bench lesions DATA [OUT [PARTS]]` takes a folder with the datasets nodule-cubes, nodules and
breast-ultrasound. PARTS are separated by commas, and the default is `cubes,nodules,ultrasound,whole-ultrasound`:

    NAME        one of `JOBS`, as `--effort quick` plans it. NAME:112 sets the side of its pictures.
    NAME:run    the CPU time of one `fedward run`.
    predicted   the ultrasound's test patients, with drawn masks and with those of a segmentation.
    memory      the peak memory of `fedward predict` for a cube, and for that cube in a made-up CT of full size.

A cross-validation uses the trainer's reader, crop, features and solver in one process, on the pooled patients, which
gives the federation's head. Features are computed once and kept in OUT, which is out/lesions by default.
"""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import nibabel
import numpy as np
import torch
from sklearn.metrics import roc_auc_score
from sklearn.model_selection import StratifiedGroupKFold

from bench import Row
from bench.accuracy.classification import Study, labelled, read_table
from bench.commands import FEDWARD, cpu_seconds, peak_megabytes
from fedward_cli import api
from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.local.request import Request
from fedward_imaging.classification import exact_fit, head
from fedward_imaging.classification.inference import FrozenFeatures
from fedward_imaging.classification.logistic import log_losses
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.classified_cases import load_examples
from fedward_imaging.datasets.voxels.scans import Scan
from fedward_imaging.doubts.limits import first_rows
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.classifier import case_features
from fedward_protocol.plan import Plan
from fedward_protocol.pretrained import DINOV2_SMALL
from fedward_protocol.profiles import VALIDATION_PROFILE
from fedward_protocol.tensors import write_tensors

FOLDS = 5
FEWEST_SCORED = 400
"""A smaller dataset is divided several times, until about so many cases have been scored."""


@dataclass(frozen=True, slots=True)
class Job:
    """A dataset with the options of `fedward run`. `is_outlined` says that its scans are blank outside the lesion."""

    dataset: str
    target: str
    lesion: str | None = None
    least_auc: float | None = None
    is_outlined: bool = False

    @property
    def options(self) -> list[str]:
        return ["--effort=quick", f"--target={self.target}", *([f"--lesion={self.lesion}"] if self.lesion else [])]


JOBS = {
    "cubes": Job("nodule-cubes", "suspicion=low,high", "nodule", least_auc=0.82),
    "whole-cubes": Job("nodule-cubes", "suspicion=low,high"),
    "texture": Job("nodule-cubes", "texture=hazy,solid", "nodule"),
    "nodules": Job("nodules", "rating", least_auc=0.88, is_outlined=True),
    "ultrasound": Job("breast-ultrasound", "diagnosis", "lesion"),
    "whole-ultrasound": Job("breast-ultrasound", "diagnosis"),
}


def rows(
    source: str = "", out: str = "out/lesions", parts: str = "cubes,nodules,ultrasound,whole-ultrasound"
) -> Iterator[Row]:
    reuse_freed_memory()
    folder = Path(out).resolve()
    for part in parts.split(","):
        name, _, variant = part.partition(":")
        job = JOBS[{"predicted": "ultrasound", "memory": "cubes"}.get(name, name)]
        sites = sorted(path.parent for path in Path(source, job.dataset).glob("*/labels.csv"))
        if not sites:
            sys.exit(f"name a folder that holds {job.dataset}: python -m bench lesions DATA")
        if name == "predicted":
            yield from with_predicted_masks(job, Study(sites, folder))
        elif name == "memory":
            yield from memory(sites[0], planned(job, sites, variant), folder / "memory")
        elif variant == "run":
            named = [f"--site={site.name}={site}" for site in sites]
            with TemporaryDirectory() as run:
                seconds = cpu_seconds(*FEDWARD, "run", *named, *job.options, "--out", run)
            yield Row(f"CPU time: {name}", seconds / 60, "min")
        else:
            yield from cross_validate(name, sites, planned(job, sites, variant), folder / "features")


def planned(job: Job, sites: Sequence[Path], side: str) -> Plan:
    """Return the job's automatic plan, with another side of the pictures if one is given."""
    request = Request(
        None, {site.name: site for site in sites}, effort="quick", targets=[job.target], lesion=job.lesion
    )
    plan = configure_job(request.job(), lambda _: None).plan()
    if not side:
        return plan
    patch = (int(side), int(side), *plan.training.patch[2:])
    return plan.model_copy(update={"training": plan.training.model_copy(update={"patch": patch})})


def cross_validate(name: str, sites: Sequence[Path], plan: Plan, store: Path) -> Iterator[Row]:
    """Yield the mean AUC of the folds, and beside it that of the lesion's number of voxels alone."""
    job = JOBS[name]
    store.mkdir(parents=True, exist_ok=True)
    frozen = FrozenFeatures(plan, find_weights(DINOV2_SMALL), torch.device("cpu"))

    def describe(_: Case, scan: Scan) -> tuple[np.ndarray, int]:
        pictures = pictures_of_scan(scan, plan)
        stored = store / f"{hashlib.sha256(pictures.numpy().tobytes()).hexdigest()}.npy"
        if not stored.exists():
            np.save(stored, frozen(pictures))
        return np.load(stored), np.count_nonzero(scan.image if job.is_outlined else scan.labels)

    splits = (load_examples(site, plan.data, plan.data.wanted_classes, 0, describe, is_external=True) for site in sites)
    examples = [each for split in splits for each in split.test]
    features, sizes = map(np.array, zip(*(each.kept for each in examples), strict=True))
    classes = np.array([each.classes for each in examples])
    patients = np.array([each.patient for each in examples])
    aucs = []
    of_sizes = []
    for seed in range(max(1, round(FEWEST_SCORED / len(examples)))):
        for known, test in folds(classes, patients, seed):
            tensors = fit_head(features[known], classes[known], patients[known], plan)
            aucs.append(roc_auc_score(classes[test, 0], head.logits_of(features[test], tensors)[:, 0]))
            of_sizes.append(roc_auc_score(classes[test, 0], sizes[test]))
    measure = f"AUC: {name}, {len(examples)} cases at {plan.training.patch[0]} pixels"
    yield Row(measure, float(np.mean(aucs)), "", job.least_auc, at_least=True)
    yield Row("its standard deviation between folds", float(np.std(aucs, ddof=1)))
    if sizes.any():
        yield Row("AUC of the lesion's size alone", float(np.mean(of_sizes)))


def folds(classes: np.ndarray, patients: np.ndarray, seed: int) -> Iterator[tuple[np.ndarray, np.ndarray]]:
    """Yield the positions of the cases outside and inside each fold of the patients."""
    return StratifiedGroupKFold(FOLDS, shuffle=True, random_state=seed).split(classes, classes[:, 0], patients)


def fit_head(features: np.ndarray, classes: np.ndarray, patients: np.ndarray, plan: Plan) -> head.Tensors:
    """Take a job's rounds, and return the head with the best log loss on a fifth of the patients, who do not train."""
    training, validation = next(folds(classes, patients, 0))
    fit = exact_fit.ExactFit(features[training], classes[training], [1])
    tensors = exact_fit.first_tensors(features.shape[1], 1)
    heads = []
    losses = []
    for number in range(plan.rounds.count + 1):
        if number:
            fit.take_round(tensors, number, exact_fit.penalty_in(number, plan.rounds.count, plan.training.penalties))
        if number % plan.evaluation.every == 0:
            heads.append({name: values.copy() for name, values in tensors.items()})
            losses.append(log_losses(head.logits_of(features[validation], tensors), classes[validation], [1]).mean())
            if len(losses) - np.argmin(losses) > plan.rounds.patience:
                break
    return heads[np.argmin(losses)]


def memory(site: Path, plan: Plan, folder: Path) -> Iterator[Row]:
    """Predict a site's first cube, alone and inside a noisy body with padded corners. The head is untrained."""
    model = Folder(folder / "model")
    model.make()
    tensors = exact_fit.first_tensors(case_features(plan.data, plan.training), 1)
    write_tensors(model.model, tensors | {VALIDATION_PROFILE: first_rows(regions=0)})
    write_classifier_bundle(model, plan, {})
    x, y = np.indices((512, 512)) / 512 - 0.5
    body = np.random.default_rng(0).integers(-20, 20, (300, 512, 512), np.int16).T
    body += np.where(np.hypot(x, 1.4 * y) < 0.4, 40, -1000).astype(np.int16)[..., None]
    body[np.hypot(x, y) > 0.5] = -3024
    name = min((site / "scans").iterdir()).name
    for kind, around in (("scans", body), ("masks", np.zeros_like(body, np.uint8))):
        cube = nibabel.load(site / kind / name)
        around[tuple(slice(150, 150 + size) for size in cube.shape)] = cube.dataobj
        for place, image in (("cube", cube), ("CT", nibabel.Nifti1Image(around, cube.affine))):
            (folder / place / kind).mkdir(parents=True, exist_ok=True)
            nibabel.save(image, folder / place / kind / name)
    peaks = []
    for place in (folder / "cube", folder / "CT"):
        options = ["--masks", place / "masks", "--out", place / "out", "--overwrite"]
        peaks.append(peak_megabytes(*FEDWARD, "predict", model.bundle, place / "scans", *options))
        yield Row(f"peak memory of a prediction: {place.name}", peaks[-1], "MB")
    yield Row("  CT of 512 × 512 × 300 voxels, to the cube", peaks[1] / peaks[0], "x", 1.1)


def with_predicted_masks(job: Job, study: Study) -> Iterator[Row]:
    """Train both models without the test patients, and score the pictures in which the segmentation finds a lesion."""
    folder = study.folder
    named = [f"--site={name}={path}" for name, path in study.sites.items()]
    cpu_seconds(*FEDWARD, "run", *named, "--effort=quick", "--rounds=8", "--out", folder / "segmentation")
    cpu_seconds(*FEDWARD, "run", *named, *job.options, "--out", folder / "classifier")
    is_malignant = {}
    found: dict[str, dict[str, float]] = {"drawn": {}, "predicted": {}}
    for name, site in study.sites.items():
        test = site.with_name("test")
        images = [image for image, _ in labelled(test)]
        is_malignant |= {image.stem: row[job.target] == "malignant" for image, row in labelled(test)}
        api.predict(folder / "segmentation", images, out=folder / "masks" / name, overwrite=True, quiet=True)
        for kind, masks in (("drawn", test), ("predicted", folder / "masks" / name)):
            results = folder / kind / name
            with suppress(api.PredictionFailedError):
                api.predict(folder / "classifier", images, masks=masks, out=results, overwrite=True, quiet=True)
            classified = (row for row in read_table(results / "predictions.csv") if row["predicted"])
            found[kind] |= {row["case"]: float(row["probability_malignant"]) for row in classified}
    both = sorted(found["drawn"].keys() & found["predicted"].keys())
    yield Row(f"pictures without a class, of {len(is_malignant)}", len(is_malignant) - len(both))
    for kind, probabilities in found.items():
        auc = roc_auc_score([is_malignant[case] for case in both], [probabilities[case] for case in both])
        yield Row(f"AUC of the others with {kind} masks", float(auc))
