"""Judge a finished study from the outside: by its delivered files, its output, and the patients that it was given."""

import csv
import json
import re
from collections import Counter

import numpy as np
from tests.process.in_process import fedward
from tests.studies import models
from tests.studies.hospitals import LABELS, new_patients, patients_of, sites_of
from tests.studies.running import BASELINES
from tests.studies.tolerances import least_quality

from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.label_check.evidence import Cause

CAUSES = {
    "partial": "largest",
    "fedadam": "FedAdam",
    "median": "Median",
    "clipping": "NormClippedMean",
    "int8": "int8",
}
"""The values that may cost a model its quality, each with the words by which a warning names it.

No absence is among them, because the hospitals' patients are alike.
"""
_COUNTS = {"ClassTiny", "ClassesDiffer"}
"""These codes only state how few patients a class has, which is true of tiny studies."""
_BLAMING = {*Cause, *NoticeCode, "DisagreementUnexplained", "LabelsContradicted", "WrongLabelsLearnt"} - _COUNTS
_HEADLINE = re.compile(r"^(?:Test|Validation) (?:AUC|[Dd]ice)\D*(\d\.\d+)", re.MULTILINE)
_ROUNDING = 0.005


def faults_of(study, folder):
    """Return a sentence for everything that is wrong with the study that has run in `folder`."""
    printed = (folder / "printed.txt").read_text()
    if (folder / "exit-code").read_text() != "0":
        return [f"It has not completed:\n{printed[-2000:]}"]
    faults = list(_opt_out_faults(study, folder))
    if study.task == "bundle" and not (folder / "out/bundle/models/model.pt").exists():
        faults.append("The delivered bundle could not load its own network.")
    if study.start != "compared":
        run = Run(study, folder / "out")
        return [*faults, *run.faults(), *run.headline_faults(printed), *_training_faults(folder, run)]
    federated = Run(study, _compared(study, folder, "federated"))
    faults += [*federated.faults(), *_training_faults(folder, federated)]
    for name in BASELINES:
        baseline = Run(study, _compared(study, folder, name), baseline=name)
        faults += [f"{name}: {fault}" for fault in baseline.faults()]
        if baseline.patients("test") != federated.patients("test") and baseline.patients("test"):
            faults.append(f"{name} has other test patients than the federation.")
    return faults


def _compared(study, folder, name):
    return folder / "out/runs" / f"{name}-seed-{study.seed}"


def _opt_out_faults(study, folder):
    """Yield the files that name a patient who opted out: tables of cases, logs, and the programs' record of batches.

    Their scans are opened in any case, to find copies under other names. `Run` checks the number of training patients.
    """
    names = re.compile("|".join(f"{site}99" for site in sites_of(study)).encode())
    for file in [*folder.glob("*.txt"), *(folder / "out").rglob("*")]:
        if file.is_file() and file.suffix != ".safetensors" and names.search(file.read_bytes()):
            yield f"{file.relative_to(folder)} names a patient who opted out."


def _training_faults(folder, run):
    """Yield the test patients whom a program of the researcher has recorded in a batch."""
    if not run.study.is_built_in:
        trained = set((folder / "trained.txt").read_text().split())
        assert trained
        if leaked := trained & run.patients("test"):
            yield f"Test patients have trained: {sorted(leaked)}."


class Run:
    """One training of a study, which is the federation's unless it is the `baseline` of a comparison."""

    def __init__(self, study, out, baseline=None):
        self.study = study
        self._out = out
        self._baseline = baseline
        self._result = json.loads((out / "result.json").read_text())
        self._patients = {each.name: each for site in sites_of(study) for each in patients_of(study, site)}
        self._split = "validation" if study.task == "bundle" else "test"  # a bundle has no test
        self._cases = {site["name"]: self._read_cases(site["name"]) for site in self._result["sites"]}
        self._warnings = [each for each in self._result["findings"] if each["severity"] != "note"]
        self._predictions = {}

    def faults(self):
        if not models.is_finite(self._out):
            yield "The model is not finite."
            return
        yield from self._quality_faults()
        yield from self._score_faults()
        yield from self._blame_faults()
        yield from self._count_faults()

    def patients(self, split):
        return {name for cases in self._cases.values() for name in cases if cases[name] == split}

    def quality(self):
        """Return the model's score on new patients; NaN if an output is not finite."""
        patients = new_patients(self.study)
        site = next(each["name"] for each in self._result["sites"] if each["name"] in ("north", "pooled"))
        predictions = models.predict(self.study, self._model_of(site), patients)
        return models.quality(self.study, predictions, patients) if np.isfinite(predictions).all() else np.nan

    def _read_cases(self, site):
        """Return the split of each patient in the table that a site keeps of its scored cases."""
        if self.study.task == "bundle":
            return {each.name: "validation" for each in patients_of(self.study, site)[1::5]}
        table = self._out / "run/trainers" / site / "cases.csv"
        if not table.exists():
            return {}
        with table.open(encoding="utf-8-sig", newline="") as file:
            rows = list(csv.DictReader(file))
        # A pool puts a site before each name, and a site alone tests the others' patients as an external site.
        return {re.search(r"[a-z]+\d+$", row["case"])[0]: row["split"].replace("external", "test") for row in rows}

    def _model_of(self, site):
        """Return the folder of the model that a site uses, which has its own values of local layers."""
        if self.study.rule != "local" or self._baseline:
            return self._out
        own = self._out.parent / f"model-of-{site}"
        if not own.exists():
            fedward("models", "get", "study", "--from", self._out / "run/gateways" / site, "--out", own / "copy")
            if self.study.is_built_in:
                fedward("models", "export", own / "copy", "--out", own / "bundle")
        return own if self.study.is_built_in else own / "copy"

    def _quality_faults(self):
        quality = self.quality()
        if np.isnan(quality):
            yield "The model's outputs are not finite."
            return
        if self.study.has_noise and not self._baseline:
            return
        least = least_quality(self.study)
        causes = () if self._baseline else [CAUSES[value] for value in self.study.values & CAUSES.keys()]
        warned = " ".join(f"{each['message']} {each['remedy']}" for each in self._warnings)
        if quality < least and not any(cause in warned for cause in causes):
            yield f"The model scores {quality:.3f} instead of at least {least:.3f}, and no warning names the cause."

    def _scored(self, sites):
        """Return the scored patients of these sites, and the delivered model's prediction for each."""
        patients, predictions = [], []
        for site in sites:
            own = [self._patients[name] for name, split in self._cases[site].items() if split == self._split]
            if own and site not in self._predictions:
                self._predictions[site] = models.predict(self.study, self._model_of(site), own)
            patients += own
            predictions += self._predictions.get(site, [])
        return patients, predictions

    def _true_score(self, sites, label=""):
        patients, predictions = self._scored(sites)
        if self.study.classifies:
            return models.auc(predictions, patients)
        scores = []
        for predicted, patient in zip(predictions, patients, strict=True):
            own = [models.dice(predicted, patient, each) for each in ([label] if label else LABELS)]
            # The researcher's programs score only ill patients.
            if not np.isnan(own).all() and (patient.is_ill or self.study.is_built_in):
                scores.append(np.nanmean(own))
        return np.mean(scores)

    def _reported_scores(self):
        """Return the exact scores of the judged split, each with the sites that it covers."""
        scores = [each for each in self._result["scores"] if each["split"] == self._split and not each["hasNoise"]]
        released = sorted({each["site"] for each in scores} - {""})
        reported = []
        for score in scores:
            if score["metric"] in ("auc", "dice") and score["statistic"] in ("mean", "pooled"):
                sites = [site for site in released if site not in score["meanWithout"]]
                reported.append((score, [score["site"]] if score["site"] else sites))
        return reported

    def _score_faults(self):
        for score, sites in self._reported_scores():
            true = self._true_score(sites, "" if self.study.classifies else score["label"])
            if not abs(score["value"] - true) <= _ROUNDING + (score["binningError"] or 0):
                name = f"{score['metric']} {score['label']}".strip()
                yield f"The {name} of {sites} is reported as {score['value']:.3f}, but the model has {true:.3f}."

    def headline_faults(self, printed):
        """Yield a fault if the terminal's last headline is not the overall score, which `faults` has verified."""
        overall = [score["value"] for score, _ in self._reported_scores() if not score["site"]]
        headlines = [float(value) for value in _HEADLINE.findall(printed)]
        if overall and not (headlines and np.isclose(overall, headlines[-1], atol=_ROUNDING).any()):
            yield f"The terminal shows {headlines}, but the result has {overall}."

    def _blame_faults(self):
        for warning in self._warnings:
            if (warning["code"], self.study.hospitals) == ("LabelValuesDiffer", "renumbered"):
                continue  # which is so
            blames_labels = "correct the labels" in warning["remedy"]
            if blames_labels or warning["code"] in _BLAMING:
                yield f"{warning['code']} blames the data: {warning['message']} {warning['remedy']}"

    def _count_faults(self):
        """Yield the sites whose updates count more patients than are left beside the held-out ones."""
        records = [json.loads(line) for line in (self._out / "metrics.jsonl").read_text().splitlines()]
        most = Counter()
        for record in records:
            most[record["site"]] = max(most[record["site"]], record["samples"])
        held_out = self.patients("test") | self.patients("validation")
        for site, samples in most.items():
            own = {name for name in self._patients if site == "pooled" or name.startswith(site)}
            if samples > len(own - held_out):
                yield f"{site} has trained on {samples} patients, but only {len(own - held_out)} are not held out."
