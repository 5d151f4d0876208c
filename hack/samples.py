"""Let a release write its samples of the stored formats: `python -m hack.samples 0.13.0 [run comparison import]`.

The release must be in `hack.releases`. Only its `fedward` command is used, so these recipes outlast refactorings.
"""

import csv
import json
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import nibabel
import numpy as np

from hack import releases
from hack.dicom_files import write_rtstruct, write_series
from hack.freezing import freeze, origin
from hack.kube.waiting import wait_until

ROUNDS = 4
JOB = f"""\
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata: {{name: organs}}
spec:
  sites: {{names: [north]}}
  model:
    auto: {{}}
    network: {{name: UNet, args: {{channels: [4, 8], strides: [2]}}}}
  data: {{dataset: data, testFraction: 0.5}}
  training: {{patch: [16, 16, 16], localSteps: 12, optimizer: {{lr: 0.03}}}}
  evaluation: {{subgroups: {{sex: [female, male]}}}}
  privacy: {{filters: [{{name: gaussianNoise, maxNorm: 10, multiplier: 0.0005}}]}}
  rounds: {{count: {ROUNDS}}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {{name: north}}
spec: {{}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {{name: north}}
spec:
  datasets: [{{name: data, volume: {{hostPath: {{path: north}}}}, share: statistics}}]
  privacy: {{exactResults: true, minCases: 0, evaluation: {{subgroups: [sex]}}}}
  keepModels: 1
"""
RULES = "channels: {CT: {modality: CT}}\nlabels: {liver: [Liver, Leber], tumour: ['Lesion*']}\n"
LEFT_OUT = (
    *("logs", "tensorboard", "run/tls"),  # they name this machine, or are private keys
    *("run/trainers/*/cases", "*.pyc", "scan-encoder.safetensors"),  # caches and published weights
    *("*.html", "examples", "label-check"),  # large pictures
)
"""A run needs none of these files, or writes them again."""


class Release:
    """The `fedward` command of a release."""

    def __init__(self, version: str) -> None:
        self.environment = releases.environment(releases.VERSIONS[version])
        self.environment["CUDA_VISIBLE_DEVICES"] = "-1"

    def run(self, folder: Path, *arguments: str) -> None:
        """Run the command in a folder."""
        subprocess.run([*releases.FEDWARD, *arguments], cwd=folder, env=self.environment, check=True)

    def interrupt(self, folder: Path, *arguments: str) -> None:
        """Press Ctrl-C once the run in `folder`/out has closed a round."""
        rounds = folder / "out/rounds.jsonl"
        with subprocess.Popen([*releases.FEDWARD, *arguments], cwd=folder, env=self.environment) as process:
            wait_until("a round", lambda: process.poll() is not None or (rounds.exists() and rounds.read_text()), 600)
            process.send_signal(signal.SIGINT)
        if read_json(folder / "out/result.json")["state"] != "Stopped":
            raise RuntimeError("the run was not stopped in time; try again")


def write_volumes(folder: Path, patients: int = 8) -> None:
    """Write tiny CT scans with a dark spleen and a bright liver. They have little noise, so that they compress well."""
    labels = np.zeros((16, 16, 16), np.uint8)
    labels[2:6, 5:9, 5:9] = 3
    labels[8:14, 4:12, 4:12] = 7
    rows = ["case,sex"]
    for number in range(patients):
        name = f"{folder.name}{number}"
        image = 30 + 20 * np.random.default_rng(list(name.encode())).integers(0, 2, labels.shape)
        image += 200 * (labels == 7) - 100 * (labels == 3)
        image[:, :2] = image[:, -2:] = -1000
        for path, values in ((f"imagesTr/{name}_0000", image.astype(np.int16)), (f"labelsTr/{name}", labels)):
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            nibabel.save(nibabel.Nifti1Image(values, np.eye(4)), folder / f"{path}.nii.gz")
        rows.append(f"{name},{('female', 'male')[number % 2]}")
    (folder / "participants.csv").write_text("\n".join(rows))
    description = {"channel_names": {"0": "CT"}, "labels": {"background": 0, "spleen": 3, "liver": 7}}
    (folder / "dataset.json").write_text(json.dumps(description | {"file_ending": ".nii.gz"}))


def write_run(release: Release, name: str, job: str = JOB) -> None:
    """Write a stopped run, and the same run after the release has finished it and predicted a scan."""
    folder = empty_folder("run", name)
    write_volumes(folder / "north")
    (folder / "job.yaml").write_text(job)
    command = ("run", "job.yaml", "--out=out")
    release.interrupt(folder, *command)
    stopped = shutil.copytree(folder, folder.with_name(f"{name}-stopped"), symlinks=True, dirs_exist_ok=True)
    release.run(folder, *command)
    release.run(folder, "predict", "out", "north/imagesTr/north0_0000.nii.gz", "--out=predicted")
    shutil.copy(folder / "out/result.json", stopped / "expected.json")
    freeze_runs(stopped, "run", f"{name}-stopped")
    freeze_runs(folder, "run", name)


def write_comparison(release: Release, name: str, *sites: str) -> None:
    """Write a comparison that still lacks the training of each site alone."""
    folder = empty_folder("comparison", name)
    for site in ("north", "south"):
        write_volumes(folder / site)
    shutil.copy(releases.ROOT / "tests/process/threshold_program.py", folder)
    sites = sites or ("--site=north=north", "--site=south=south")
    settings = ("--rounds=2", "--test-fraction=0.3", "--set=evaluation.metric=dice", "--set=training.optimizer.lr=0.6")
    command = ("compare", "threshold_program.py", *sites, *settings, "--out=out")
    release.run(folder, *command, "--only=federated,pooled")
    with (folder / "out/scores.csv").open(encoding="utf-8-sig") as file:
        scores = {row["variant"]: float(row["value"]) for row in csv.DictReader(file) if not row["site"]}
    (folder / "expected.json").write_text(json.dumps({"command": command, "scores": scores}))
    freeze_runs(folder, "comparison", name)


def write_import(release: Release, name: str) -> None:
    """Write a DICOM export of one study, the dataset that was imported from it, and the import's state."""
    folder = empty_folder("import", name)
    voxels = np.random.default_rng(1).integers(-1000, 1000, (12, 10, 5))
    voxels[0, 0, 0] = 1
    affine = np.array([[1.5, 0, 0, -7], [0, 2, 0, 3], [0, 0, 3, 40], [0, 0, 0, 1]])
    liver, lesion = np.zeros((2, *voxels.shape), bool)
    liver[1:7, 2:7, 1:4] = True
    lesion[2:4, 2:7, 1:4] = True
    series = write_series(folder / "export/1", voxels, affine, PatientID="id-1")
    write_rtstruct(folder / "export/1/drawing", series, {"Leber": liver, "Lesion 1": lesion})
    (folder / "rules.yaml").write_text(RULES)
    release.run(folder, "data", "import", "export", "dataset", "--state=old-state", "--rules=rules.yaml", "--workers=1")
    (folder / "rules.yaml").unlink()
    freeze(folder, "import", name)


def empty_folder(kind: str, name: str) -> Path:
    """Return the emptied folder in which a sample is written."""
    folder = origin(kind, name)
    for path in (folder, folder.with_name(f"{name}-stopped")):
        shutil.rmtree(path, ignore_errors=True)
    folder.mkdir(parents=True)
    return folder


def freeze_runs(folder: Path, kind: str, name: str) -> None:
    """Freeze a folder that contains runs, without the files in `LEFT_OUT`."""
    for path in [path for pattern in LEFT_OUT for path in folder.rglob(pattern)]:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    freeze(folder, kind, name)


def read_json(path: Path) -> dict:
    """Read a JSON object."""
    return json.loads(path.read_text("utf-8"))


WRITERS = {"run": write_run, "comparison": write_comparison, "import": write_import}

if __name__ == "__main__":
    version, *kinds = sys.argv[1:]
    for kind in kinds or WRITERS:
        WRITERS[kind](Release(version), version)
