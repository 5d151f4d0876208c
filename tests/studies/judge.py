"""Judge a finished study from the outside: by its delivered files, its output, and the patients that it was given."""

import csv
import json
import re

import numpy as np
from tests.process.in_process import fedward
from tests.studies import models
from tests.studies.hospitals import LABELS, new_patients, patients_of, sites_of
from tests.studies.jobs import absences_of, settings_of
from tests.studies.running import BASELINES
from tests.studies.tolerances import least_quality

from fedward_operator.api.policy import Privacy
from fedward_protocol.findings import SENTENCES
from fedward_protocol.label_check.evidence import Cause
from fedward_protocol.wire import federation_pb2 as pb

CAUSES = {
    "partial": r"The cause may be partial sharing|learn little, because filtering with percentile",
    "fedadam": r"FedAdam moved it by|The cause may be .*steps of FedAdam",
    "clipping": r"NormClippedMean moved it by|The cause may be .*steps of NormClippedMean",
    "departure": r"(scored better at .*|was trained longer), but lacks this site",
}
"""The user's settings that may cost a model its quality, each with the pattern of a warning that names it as the cause.

Nothing about the hospitals' patients is such an excuse. A job goes on after a departure only if the user has lowered
`rounds.quorum`, and that may cost only the rounds that the departure keeps from becoming final.
"""
_BLAMING = {*Cause, *SENTENCES, "DisagreementUnexplained", "LabelsContradicted", "WrongLabelsLearnt"}
_TINY_CLASS = 10
_AVERAGES = ("mean", "pooled", "mean of sites")
_ROUNDING = 0.005


def faults_of(study, folder):
    """Return a sentence for everything that is wrong with the study that has run in `folder`."""
    printed = (folder / "printed.txt").read_text()
    if (folder / "exit-code").read_text() != "0" and not _rightly_has_no_score(study, folder, printed):
        return [f"It has not completed:\n{printed[-2000:]}"]
    faults = list(_opt_out_faults(study, folder))
    if study.task == "bundle" and not (folder / "out/bundle/models/model.pt").exists():
        faults.append("The delivered bundle could not load its own network.")
    if study.start != "compared":
        run = Run(study, folder / "out")
        faults += [*run.course_faults(), *run.faults(), *run.headline_faults(printed)]
        return [*faults, *_training_faults(folder, run)]
    federated = Run(study, _compared(study, folder, "federated"))
    faults += [*federated.course_faults(), *federated.faults(), *_training_faults(folder, federated)]
    faults += federated.row_faults(printed)
    for name in BASELINES:
        baseline = Run(study, _compared(study, folder, name), baseline=name)
        faults += [f"{name}: {fault}" for fault in [*baseline.faults(), *baseline.row_faults(printed)]]
        if baseline.patients("test") != federated.patients("test"):
            faults.append(f"{name} has other test patients than the federation.")
    return faults


def _rightly_has_no_score(study, folder, printed):
    """Return whether a comparison has failed only because `minCases` leaves no ill test patient, and reports it."""
    if not (study.classifies and study.has_policies and study.start == "compared") or "There is no AUC" not in printed:
        return False
    return "minCases" in printed and not Run(study, _compared(study, folder, "federated")).has_ill_test_patient()


def _compared(study, folder, name):
    return folder / "out/runs" / f"{name}-seed-{study.seed}"


def _patient_of(case):
    """Return the patient in a case's name, before which a pool puts the site."""
    return re.search(r"[a-z]+\d+$", case)[0]


def _opt_out_faults(study, folder):
    """Yield the files that name a patient who opted out: tables of cases, logs, and the programs' record of batches.

    Their scans are opened in any case, to find copies under other names. `Run` checks the number of training patients.
    """
    names = re.compile("|".join(f"{site}99" for site in sites_of(study)).encode())
    for file in [*folder.glob("*.txt"), *(folder / "out").rglob("*")]:
        if file.is_file() and file.suffix != ".safetensors" and names.search(file.read_bytes()):
            yield f"{file.relative_to(folder)} names a patient who opted out."


def _training_faults(folder, run):
    """Yield the held-out patients whom a program of the researcher has recorded in a batch."""
    if not run.study.is_built_in:
        trained = set(map(_patient_of, (folder / "trained.txt").read_text().split()))
        assert trained
        if leaked := trained & run.held_out():
            yield f"Held-out patients have trained: {sorted(leaked)}."


class Run:
    """One training of a study, which is the federation's unless it is the `baseline` of a comparison."""

    def __init__(self, study, out, baseline=None):
        self.study = study
        self._out = out
        self._baseline = baseline
        self._result = json.loads((out / "result.json").read_text())
        self._patients = {each.name: each for site in sites_of(study) for each in patients_of(study, site)}
        self._split = "validation" if study.task == "bundle" else "test"  # a bundle has no test
        self._rows = {site["name"]: self._read_rows(site["name"]) for site in self._result["sites"]}
        self._cases = {site: self._splits_at(site) for site in self._rows}
        self._warnings = [each for each in self._result["findings"] if each["severity"] != "note"]
        self._predictions = {}

    def faults(self):
        if not models.is_finite(self._out):
            yield "The model is not finite."
            return
        yield from self._quality_faults()
        yield from self._score_faults()
        yield from self._case_faults()
        yield from self._blame_faults()
        yield from self._count_faults()

    def patients(self, split):
        return {name for cases in self._cases.values() for name in cases if cases[name] == split}

    def held_out(self):
        return self.patients("test") | self.patients("validation")

    def course_faults(self):
        """Yield a fault if the absences or the restart have not happened, because the study would then show nothing."""
        rounds = settings_of(self.study)["rounds.count"]
        absences = absences_of(self.study)
        for site in self._result["sites"]:
            attended = set(range(1, rounds + 1)).difference(absences.get(site["name"], ()))
            if site["rounds"] != len(attended):
                yield f"{site['name']} has trained in {site['rounds']} rounds instead of {len(attended)}."
        if self.study.start in ("resumed", "extended") and self._result["attempt"] != 2:
            yield "The run has not continued its first attempt."

    def quality(self):
        """Return the model's score on new patients; NaN if an output is not finite."""
        patients = new_patients(self.study)
        site = next(each["name"] for each in self._result["sites"] if each["name"] in ("north", "pooled"))
        predictions = models.predict(self.study, self._model_of(site), patients)
        return models.quality(self.study, predictions, patients) if np.isfinite(predictions).all() else np.nan

    def _read_rows(self, site):
        """Return each patient's row in the table that a site keeps of its scored cases. A bundle has none."""
        table = self._out / "run/trainers" / site / "cases.csv"
        if not table.exists():
            return {}
        with table.open(encoding="utf-8-sig", newline="") as file:
            return {_patient_of(row["case"]): row for row in csv.DictReader(file)}

    def _splits_at(self, site):
        if self.study.task == "bundle":
            return {each.name: "validation" for each in patients_of(self.study, site)[1::5]}
        # A site alone tests the others' patients as an external site.
        return {name: row["split"].replace("external", "test") for name, row in self._rows[site].items()}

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
        warned = "\n".join(f"{each['message']} {each['remedy']}" for each in self._warnings)
        if quality < least and not any(re.search(cause, warned) for cause in causes):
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

    def _true_score(self, sites, label="", *, counts_false_positives=True):
        patients, predictions = self._scored(sites)
        if self.study.classifies:
            return models.auc(predictions, patients)
        scores = []
        for predicted, patient in zip(predictions, patients, strict=True):
            own = [models.dice(predicted, patient, each) for each in ([label] if label else LABELS)]
            # The researcher's programs score only ill patients.
            counts = patient.is_ill or (self.study.is_built_in and counts_false_positives)
            if counts and not np.isnan(own).all():
                scores.append(np.nanmean(own))
        return np.mean(scores)

    def _reported_scores(self):
        """Return the exact scores of the judged split, each with the sites that it covers."""
        scores = [each for each in self._result["scores"] if each["split"] == self._split and not each["hasNoise"]]
        members = self._result.get("summedTest", {}).get("members", ()) if self._split == "test" else ()
        released = sorted({each["site"] for each in scores}.union(members) - {""})
        reported = []
        for score in scores:
            if score["metric"] in ("auc", "dice", "dice_present") and score["statistic"] in _AVERAGES:
                sites = [site for site in released if site not in score["meanWithout"]]
                reported.append((score, [score["site"]] if score["site"] else sites))
        return reported

    def _score_faults(self):
        for score, sites in self._reported_scores():
            label = "" if self.study.classifies else score["label"]
            is_mixed = score["metric"] != "dice_present"
            groups = [[site] for site in sites] if score["statistic"] == "mean of sites" else [sites]
            true = np.mean([self._true_score(group, label, counts_false_positives=is_mixed) for group in groups])
            rounded_at_site = 0.5 * 10 ** -score["digits"] if "digits" in score else 0
            if not abs(score["value"] - true) <= _ROUNDING + (score["binningError"] or 0) + rounded_at_site:
                name = f"{score['metric']} {score['label']}".strip()
                yield f"The {name} of {sites} is reported as {score['value']:.3f}, but the model has {true:.3f}."

    def _case_faults(self):
        """Yield the test patients whose row at their site is not that of the delivered model.

        Those rows are exact even if the released scores are withheld or noisy. They also tell two classifiers apart
        that both have an AUC of 1.
        """
        if not self.patients(self._split) and not self._cannot_release_a_test():
            yield "No patient was scored."
        if self.study.task == "bundle":
            return
        for site, rows in self._rows.items():
            for patient, predicted in zip(*self._scored([site]), strict=True):
                row = rows[patient.name]
                if self.study.classifies:
                    listed, true = row.get("probability_ill") or row["probability_1"], predicted
                elif patient.is_ill:
                    listed, true = row["dice"], np.mean([models.dice(predicted, patient, each) for each in LABELS])
                else:
                    continue
                if not abs(float(listed) - true) <= _ROUNDING:
                    yield f"{site} lists {float(listed):.3f} for {patient.name}, but the model gives {true:.3f}."

    def _cannot_release_a_test(self):
        """Return whether `minCases` exceeds the ill test patients at each site, and the run has warned of it."""
        most_ill = max(sum(each.is_ill for each in patients_of(self.study, site)) for site in sites_of(self.study))
        tested = most_ill * settings_of(self.study).get("data.testFraction", 0)
        is_too_few = self.study.classifies and self.study.has_policies and tested < Privacy().min_cases
        return is_too_few and any(warning["code"] == "NotEvaluated" for warning in self._warnings)

    def headline_faults(self, printed):
        """Yield a fault if the terminal's last headline is not the overall score, which `faults` has verified."""
        names = {score["metric"] for score in self._result["scores"] if self._is_overall(score)}
        metric = "auc" if self.study.classifies else "dice"
        stored = "dice_present" if "dice_present" in names else metric
        name = "mixed dice" if stored == "dice" and self.study.is_built_in else metric
        overall = []
        for score in self._result["scores"]:
            if self._is_overall(score) and score["metric"] == stored:
                overall.append(f"{score['value']:.3f}")
        # A run that was extended has printed the headline of its earlier model too.
        latest = printed.rpartition("continuing after round")[2]
        headlines = re.findall(rf"^{self._split} {name} (\d\.\d+)", latest, re.MULTILINE | re.IGNORECASE)
        if headlines[-1:] != overall:
            yield f"The terminal shows {headlines}, but the result has {overall}."

    def _is_overall(self, score):
        is_whole = (score["split"], score["site"], score["label"]) == (self._split, "", "")
        return is_whole and score["statistic"] in _AVERAGES

    def row_faults(self, printed):
        """Yield a fault if this training's row in a comparison's table is not the score of its model."""
        name = self._baseline or "federated"
        true = self._true_score(self._cases, counts_false_positives=False) if self.has_ill_test_patient() else None
        rows = [float(value) for value in re.findall(rf"^{name} +(\d\.\d+)", printed, re.MULTILINE)]
        if true is not None and not (rows and abs(rows[-1] - true) <= _ROUNDING):
            yield f"The comparison shows {rows}, but the model has {true:.3f}."

    def has_ill_test_patient(self):
        return any(self._patients[name].is_ill for name in self.patients("test"))

    def _blame_faults(self):
        for warning in self._warnings:
            blames_labels = "correct the labels" in warning["remedy"] or warning["remedy"].startswith(
                "Check the labels"
            )
            if blames_labels or (warning["code"] in _BLAMING and not self._is_true(warning["code"])):
                yield f"{warning['code']} blames the data: {warning['message']} {warning['remedy']}"

    def _is_true(self, code):
        """Return whether a warning about the data only states how this study's hospitals were made."""
        if code == "LabelValuesDiffer":
            return self.study.hospitals == "renumbered"
        if code == "ClassesDiffer":
            # A site withholds the name of a class with too few patients.
            return self.study.hospitals == "small" or self.study.findings != "all"
        if code == "ClassTiny":
            ill = [self._patients[name].is_ill for site in self._cases for name in self._training_patients(site)]
            return min(ill.count(True), ill.count(False)) < _TINY_CLASS
        return False

    def _training_patients(self, site):
        """Return the patients of a site who have neither opted out nor are held out."""
        own = {name for name in self._patients if site == "pooled" or name.startswith(site)}
        return own - self.held_out()

    def _count_faults(self):
        """Yield the sites whose updates count other patients than are left beside the held-out ones.

        The count is read at the site, because secure aggregation hides it from the hub.
        """
        for site in self._cases:
            updates = (self._out / "run/trainers" / site).glob("*/updates/*.pb")
            samples = max((pb.UpdateHeader.FromString(file.read_bytes()).samples for file in updates), default=0)
            expected = len(self._training_patients(site))
            # The table of a site that has left can lack validation patients, who then seem not to be held out.
            has_left = site in absences_of(self.study) and self.study.attendance in ("departure", "turbulent")
            if samples > expected or (samples < expected and not has_left):
                yield f"{site} has trained on {samples} patients, but {expected} are not held out."
