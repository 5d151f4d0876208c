"""Classification without settings, with a MobileNet, with differential privacy, and with ten times the images.

`python -m bench classification DIR [OUT [PARTS [TARGET]]]` takes a folder with one dataset of pictures for each
hospital, whose labels.csv has the columns image and TARGET, by default diagnosis. PARTS are some of
`quick,mobilenet,pooled,private,shared,scale,full`, where pooled is the MobileNet with all pictures at one site.
The default is `quick,private,shared,scale`; private and shared need two classes and a column patient. Run it again to
resume. OUT is out/classification by default; use another for each TARGET.
"""

from __future__ import annotations

import csv
import json
import os
import pickle
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
import torch
from PIL import Image
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from bench import Row
from bench.accuracy.data_sets import hold_out_test_patients
from bench.accuracy.hospitals import read_plan
from bench.accuracy.noisy_scores import cost_of_noise
from bench.commands import FEDWARD, cpu_seconds
from bench.reading import load_examples
from fedward_cli.data.pooling import write_pool
from fedward_imaging.classification import head
from fedward_imaging.classification.inference import FrozenFeatures
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.classification.private_fit import PrivateFit
from fedward_imaging.datasets import Selection
from fedward_imaging.training.pretrained import find_weights
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.classifier import head_inputs, logit_counts
from fedward_protocol.plan import Plan
from fedward_protocol.pretrained import DINOV2_SMALL
from fedward_protocol.splits import USED_SPLITS

TARGET = "diagnosis"
SIMULATED_SITES = 13
DRAWS = 20
PRIVATE = "--set=training.differentialPrivacy"
MOBILENET = ("--effort=quick", "--set=model.network.name=MobileNetV3")


def rows(
    source: str = "", out: str = "out/classification", parts: str = "quick,private,shared,scale", target: str = TARGET
) -> Iterator[Row]:
    hospitals = sorted(path.parent for path in Path(source).glob("*/labels.csv")) if source else []
    if len(hospitals) < 2:
        sys.exit("name a folder with a dataset for each hospital: python -m bench classification breast-ultrasound")
    folder = Path(out).resolve()
    wanted = parts.split(",")
    if set(wanted) - {"scale", "mobilenet", "pooled"}:
        yield from accuracy(Study(hospitals, folder, target), wanted)
    if set(wanted) & {"mobilenet", "pooled"}:
        yield from mobilenet(Study(hospitals, folder, target), wanted)
    if "scale" in wanted:
        yield from scale(folder / "scale")


def accuracy(study: Study, wanted: Sequence[str]) -> Iterator[Row]:
    quick = study.run("quick", study.sites, "--effort=quick")
    plan = read_plan(study.folder / "quick")
    if logit_counts(plan.data) != [1]:
        yield from scores("no settings", quick)
        return
    pooled = study.pooled_fit(plan, with_validation=False)
    yield Row("AUC: plain fit on the pooled training patients", pooled)
    yield Row("AUC: the same with the validation patients", study.pooled_fit(plan, with_validation=True))
    yield Row("AUC: no settings", quick["auc"], "", round(pooled - 0.01, 3), at_least=True)
    yield Row("its CPU time", quick["cpu"] / 60, "min")
    yield Row("its duration", quick["seconds"] / 60, "min", 5)
    if "private" in wanted:
        found = study.run("private", study.sites, f"{PRIVATE}.targetEpsilon=8")
        yield Row("AUC: epsilon 8", found["auc"], "", round(pooled - 0.05, 3), at_least=True)
        yield from study.other_draws("private", study.sites)
    if "shared" in wanted:
        sites = study.simulated_sites()
        found = study.run("shared", sites, f"{PRIVATE}.targetEpsilon=3", f"{PRIVATE}.sharedNoise.colludingSites=1")
        yield Row(
            f"AUC: epsilon 3, shared by {len(sites)} sites", found["auc"], "", round(pooled - 0.06, 3), at_least=True
        )
        yield from study.other_draws("shared", sites)
    if "full" in wanted:
        found = study.run("full", study.sites, "--effort=full")
        yield Row("AUC: fine-tuned", found["auc"])
        yield Row("its CPU time", found["cpu"] / 60, "min")


def mobilenet(study: Study, wanted: Sequence[str]) -> Iterator[Row]:
    federated = study.run("mobilenet", study.sites, *MOBILENET)
    least = None
    if "pooled" in wanted:
        pooled = study.run("pooled", study.pooled_site(read_plan(study.folder / "mobilenet")), *MOBILENET)
        least = round(pooled["auc"] - 0.01, 3)
        yield from scores("MobileNetV3, pooled", pooled)
    yield from scores("MobileNetV3", federated, least, most_minutes=10)


def scores(
    name: str, found: Mapping[str, float], least_auc: float | None = None, most_minutes: float | None = None
) -> Iterator[Row]:
    yield Row(f"AUC: {name}", found["auc"], "", least_auc, at_least=True)
    yield Row("its accuracy", found["accuracy"])
    yield Row("its CPU time", found["cpu"] / 60, "min", most_minutes)


class Study:
    """The hospitals' datasets, each without a quarter of its patients, on whom all models are scored."""

    def __init__(self, hospitals: Sequence[Path], folder: Path, target: str = TARGET) -> None:
        self.folder = folder
        self._target = target
        self.sites = {each.name: hold_out_test_patients(each, folder / "data" / each.name) for each in hospitals}
        self._tests = [site.with_name("test") for site in self.sites.values()]

    def run(self, name: str, sites: Mapping[str, Path], *options: str) -> dict[str, float]:
        """Train, and score `predictions.csv`; or return what an earlier call stored."""
        stored = self.folder / f"{name}.json"
        if not stored.exists():
            run = self.folder / name
            started = time.monotonic()
            named = [f"--site={site}={path}" for site, path in sites.items()]
            cpu = cpu_seconds(*FEDWARD, "run", *named, "--target", self._target, *options, "--out", run)
            seconds = time.monotonic() - started
            images = [image for test in self._tests for image, _ in labelled(test)]
            cpu_seconds(*FEDWARD, "predict", run, *images, "--out", run / "found", "--overwrite")
            stored.write_text(json.dumps(self._score(run) | {"cpu": cpu, "seconds": seconds}))
        return json.loads(stored.read_text())

    def _score(self, run: Path) -> dict[str, float]:
        """Return the mean AUC of the classes or findings, each against the rest, and the share of right answers."""
        cells = {image.stem: row[self._target] for test in self._tests for image, row in labelled(test)}
        found = [row for row in read_table(run / "found" / "predictions.csv") if cells[row["case"]] not in ("", "NA")]
        targets = read_plan(run).data.targets
        aucs = []
        right = []
        for target in targets:
            infix = f"_{target.name}" if len(targets) > 1 else ""
            given = [cells[row["case"]] for row in found]
            if target.name != self._target:  # one of several findings in a cell
                given = [target.classes[target.name in cell.split("|")] for cell in given]
            right += [row[f"predicted{infix}"] == own for row, own in zip(found, given, strict=True)]
            for name in target.classes[1:] if len(target.classes) == 2 else target.classes:
                probabilities = [float(row[f"probability{infix}_{name}"]) for row in found]
                aucs.append(roc_auc_score([own == name for own in given], probabilities))
        return {"auc": float(np.mean(aucs)), "accuracy": float(np.mean(right))}

    def pooled_site(self, plan: Plan) -> dict[str, Path]:
        """Return one site that trains and validates on the same patients as the hospitals do with this plan."""
        write_pool(self.folder / "pool", self.sites, Selection.for_job(plan), USED_SPLITS)
        return {"pooled": self.folder / "pool"}

    def pooled_fit(self, plan: Plan, *, with_validation: bool) -> float:
        """Return the AUC of scikit-learn's logistic regression with C = 0.01 on the same features."""
        splits = [self._load(site, plan) for site in self.sites.values()]
        examples = [each for split in splits for each in split.training + (split.validation if with_validation else [])]
        model = make_pipeline(StandardScaler(), LogisticRegression(C=0.01, max_iter=500))
        model.fit([each.kept for each in examples], [each.classes[0] for each in examples])
        features, classes = self._test_cases(plan)
        return float(roc_auc_score(classes, model.decision_function(features)))

    def other_draws(self, name: str, sites: Mapping[str, Path]) -> Iterator[Row]:
        """Repeat a private run's rounds in this process, because one draw of the noise shows little."""
        plan = read_plan(self.folder / name)
        fits = []
        for site in sites.values():
            examples = self._load(site, plan).training
            columns = ([each.kept for each in examples], [each.classes for each in examples])
            fits.append(
                PrivateFit(*map(np.array, columns), [each.patient for each in examples], [1], PrivateSums(plan))
            )
        features, classes = self._test_cases(plan)
        scores = []
        models = []
        for _ in range(DRAWS):
            model = head.first_head(features.shape[1], 1)
            for number in range(1, plan.rounds.count + 1):
                submitted = [{key: values.copy() for key, values in model.items()} for _ in fits]
                for fit, tensors in zip(fits, submitted, strict=True):
                    fit.take_round(tensors, number, plan)
                weights = [fit.patients for fit in fits]
                model = {key: np.average([each[key] for each in submitted], 0, weights) for key in model}
            scores.append(roc_auc_score(classes, head.logits_of(features, model)[:, 0]))
            models.append(model)
        yield Row(f"mean of {DRAWS} more draws of the noise", float(np.mean(scores)))
        yield Row("their standard deviation", float(np.std(scores, ddof=1)))
        if sites is self.sites:
            validation = [self._load(site, plan).validation for site in sites.values()]
            test = [self._load(site, plan, is_external=True).test for site in self._tests]
            yield from cost_of_noise(plan, models, validation, test)

    def simulated_sites(self) -> dict[str, Path]:
        """Deal the patients of all hospitals to equal sites."""
        sites = {f"site-{number:02}": self.folder / "simulated" / f"{number:02}" for number in range(SIMULATED_SITES)}
        cases = [case for site in self.sites.values() for case in labelled(site)]
        patients = sorted({row["patient"] for _, row in cases})
        for number, site in enumerate(sites.values()):
            own = [(image, row) for image, row in cases if row["patient"] in patients[number::SIMULATED_SITES]]
            copy_cases(own, site, self._target)
        return sites

    def _test_cases(self, plan: Plan) -> tuple[np.ndarray, list[int]]:
        # The simulated sites have another name for the channel.
        plan = read_plan(self.folder / "quick").model_copy(update={"model": plan.model})
        examples = [each for test in self._tests for each in self._load(test, plan, is_external=True).test]
        return np.array([each.kept for each in examples]), [each.classes[0] for each in examples]

    def _load(self, site: Path, plan: Plan, *, is_external: bool = False):
        """Read a dataset as its trainer does. Each picture's features are computed once, and kept in a file."""
        stored = self.folder / f"features-{head_inputs(plan)}.pickle"  # a private head has other features
        compute = FrozenFeatures(plan, find_weights(DINOV2_SMALL), torch.device("cpu"))
        features = pickle.loads(stored.read_bytes()) if stored.exists() else {}

        def keep(case, scan):
            name = next(iter(case.files)).name
            if name not in features:
                features[name] = compute(pictures_of_scan(scan, plan))
            return features[name]

        split = load_examples(site, plan.data, plan.data.wanted_classes, plan.seed, keep, is_external=is_external)
        stored.write_bytes(pickle.dumps(features))
        return split


def scale(folder: Path) -> Iterator[Row]:
    """Run two sites with generated pictures. These are small, so that the backbone does not hide other costs."""
    measured = []
    for images in (500, 5000):
        options = [
            f"--site={name}={generated(folder / f'{name}-{images}', images // 2)}" for name in ("north", "south")
        ]
        options += ["--target", TARGET, "--effort=quick", "--set=training.patch=[28, 28]", "--set=rounds.patience=99"]
        shutil.rmtree(folder / f"run-{images}", ignore_errors=True)
        process = subprocess.Popen(
            [sys.executable, *FEDWARD, "run", *options, "--out", folder / f"run-{images}"], stdout=2
        )
        _, status, usage = os.wait4(process.pid, 0)
        if status:
            sys.exit(f"the run with {images} images failed")
        measured.append((usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024))
        yield Row(f"CPU time with {images:,} images", measured[-1][0], "s")
        yield Row("its largest process", measured[-1][1], "MB")
    yield Row("ten times the images: CPU time", measured[1][0] / measured[0][0], "x", 11)
    yield Row("ten times the images: memory", measured[1][1] / measured[0][1], "x", 1.2)


def generated(site: Path, images: int) -> Path:
    """Write pictures of noise, of which those of the second class are brighter."""
    site.mkdir(parents=True, exist_ok=True)
    random = np.random.default_rng(list(site.name.encode()))
    for number in range(images):
        Image.fromarray(random.integers(0, 200 + 20 * (number % 2), (64, 64), np.uint8)).save(site / f"n{number}.png")
    write_labels(site, [(f"n{number}.png", f"p{number}", ("no", "yes")[number % 2]) for number in range(images)])
    return site


def copy_cases(cases: Sequence[tuple[Path, dict[str, str]]], site: Path, target: str) -> Path:
    site.mkdir(parents=True, exist_ok=True)
    for image, _ in cases:
        shutil.copyfile(image, site / image.name)
    write_labels(site, [(image.name, row.get("patient", image.stem), row[target]) for image, row in cases], target)
    return site


def labelled(site: Path) -> list[tuple[Path, dict[str, str]]]:
    return [(site / row["image"], row) for row in read_table(site / "labels.csv")]


def read_table(path: Path) -> list[dict[str, str]]:
    with path.open(encoding="utf-8-sig", newline="") as file:
        return list(csv.DictReader(file))


def write_labels(site: Path, rows: Sequence[Sequence[str]], target: str = TARGET) -> None:
    with (site / "labels.csv").open("w", encoding="utf-8", newline="") as file:
        csv.writer(file).writerows([("image", "patient", target), *rows])
