"""A dataset that a release read rightly keeps its cases, patients and split."""

import json
import os
from pathlib import Path

from tests import releases
from tests.unit.imaging.datasets.paired_files import NUMBERS, lay_out
from tests.unit.imaging.datasets.sites import declare

READ = """
import json, sys
from pathlib import Path
from fedward_imaging.datasets.dataset import case_patients, divide
from fedward_imaging.datasets.discovery.classified import find_any
from fedward_protocol.plan import Data

def read(root):
    folder, data = find_any(root), Data(dataset="site")
    rows = zip(folder.cases, case_patients(folder, data), divide(root, folder.cases, data, 0))
    return [[case.name, list(map(str, case.files)), patient, side] for case, patient, side in rows]
"""
WRITE = "Path(sys.argv[1]).write_text(json.dumps([read(Path(root)) for root in sys.argv[2:]]))"

LAYOUTS = {
    "plain": ("images/{n}.png", "masks/{n}.png"),
    "patients": ("P{p}/{n}.png", "P{p}/{n}_roi.png"),
    "patients of a centre": ("site1_{p}/{n}.png", "site1_{p}/{n}_roi.png"),
    "split": ("train_x/{n}.png|val_x/{n}.png", "train_y/{n}.png|val_y/{n}.png"),
    "words": ("eye-{n}.png", "eye-{n}_ann.png|eye-{n}_bob.png"),
    "table": ("x/{n}.png", "y/{n}.png"),
    "classes": ("train/cyst/A{p}/{n}.png|train/solid/B{p}/{n}.png|test/cyst/C{p}/{n}.png", ""),
}
REAL = ("hippocampus", "brain-tumour/cs", "breast-ultrasound/spain", "heart/normal", "head-neck/thin")


def test_cases_patients_and_split_are_those_of_0_4(tmp_path):
    roots = [lay_out(tmp_path / name, *patterns) for name, patterns in LAYOUTS.items()]
    declare(tmp_path / "words", maskNames="bob", patientPattern="-(.)")
    (tmp_path / "table/info.csv").write_text("file,patient\n" + "".join(f"{n}.png,K{n // 3}\n" for n in NUMBERS))
    if real := os.environ.get("FEDWARD_TEST_DATA"):
        roots += [Path(real, name) for name in REAL]
    releases.run_python("0.4.0", READ + WRITE, tmp_path / "released.json", *roots)
    today = {}
    exec(READ, today)
    assert list(map(today["read"], roots)) == json.loads((tmp_path / "released.json").read_text())
