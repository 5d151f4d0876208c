"""What a hospital declares holds on every path into its dataset."""

import csv
import json
import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest
from tests.unit.cli.importing.exports import LIVER, write_study
from tests.unit.imaging.datasets.sites import boxes, declare, noise, save
from tests.unit.node.trainer.brats_folders import a_plan
from tests.unit.node.trainer.own_programs import bundle_lists, federation_at, job_at
from typer.testing import CliRunner

from fedward_cli.data.check import check_folders
from fedward_cli.data.split import split_dataset
from fedward_cli.main import app
from fedward_imaging.datasets import Exclusion, Selection
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.datasets.views import inspect
from fedward_imaging.programs.cases import load_cases
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

CASES = [f"P{patient}_{visit}" for patient in range(1, 7) for visit in "ab"]
OPTED_OUT = {"P1_a", "P1_b"}
SET_ASIDE = "P3_b"
EXPECTED = {
    "training": {"P3_a", "P5_a", "P5_b", "P6_a", "P6_b"},
    "validation": {"P4_a", "P4_b"},
    "test": {"P2_a"},  # the other visit of this patient is in no split
}
DATA = {"dataset": "site", "modalities": ["mr"], "testFraction": 0.2}


@pytest.fixture
def root(tmp_path):
    """Six patients with two visits each, masks and classes."""
    root = tmp_path / "site"
    for name in CASES:
        save(root / f"images/{name}.nii.gz", noise(name))
        save(root / f"masks/{name}.nii.gz", boxes(0, 1))
    (root / "labels.csv").write_text("case,grade\n" + "".join(f"{name},{name[-1]}\n" for name in CASES))
    (root / "opt-out.txt").write_text("P1\n")
    declare(root, channel_names=["mr"], labels={"liver": 1}, patientPattern="^(P[0-9]+)")
    declare(root, validation=["P4_a", "P4_b"], test=["P2_a"], setAside=[SET_ASIDE])
    return root


def by_split(pairs):
    splits = {}
    for name, split in pairs:
        splits.setdefault(split, set()).add(name)
    return splits


def test_the_split_before_reading_is_that_of_the_checked_scans(root):
    declare(root, validation=[], test=[])
    dataset = open_dataset(root, Selection(Data(**DATA)))
    checked = dataset.check(scan_reader(dataset.channels, lambda *_: None))
    expected = by_split((each.case.name, each.split) for each in checked.used)
    assert set(expected) == {"training", "validation", "test"}
    assert set().union(*expected.values()) == set(CASES) - OPTED_OUT - {SET_ASIDE}

    for path in root.glob("*/*.nii.gz"):
        path.write_bytes(b"")
    assert by_split((each.case.name, each.split) for each in dataset.draw_unread().used) == expected


def declarations(root):
    declared = open_dataset(root, Selection.for_check()).declared()
    return by_split((each.name, each.split) for each in declared if each.split.is_used and not each.exclusion)


def data_check(root):
    found = check_folders([root], Data.model_validate(DATA)).surveys[root]
    return by_split((case.name, split) for case, split in found.cases_used)


def data_split(root):
    part, test = split_dataset(root, root.parent / "sites", sites=1).parts.values()
    rows = csv.DictReader((part.folder / "cases.csv").read_text(encoding="utf-8-sig").splitlines())
    copied = {path.name.removesuffix(".nii.gz") for path in part.folder.rglob("*.nii.gz")}
    validation = {row["case"] for row in rows if row["split"] == "validation"}
    return {"training": copied - validation, "validation": validation, "test": set(test.cases)}


def repeated_import(root):
    """Import the same visits from DICOM, declare the same under their pseudonyms, and import them again."""
    source, out = root.parent / "export", root.parent / "imported"

    def run_import():
        arguments = ["data", "import", str(source), str(out), "--workers=1"]
        ended = CliRunner().invoke(app, arguments, env={"XDG_STATE_HOME": str(root.parent / "state")})
        assert ended.exit_code == 0, ended.output
        dataset = open_dataset(out, Selection.for_check(Data.model_validate(DATA)))
        # The first voxel of a scan is the number of its visit.
        return dataset.check(scan_reader(dataset.channels, lambda _, scan: CASES[int(scan.image[0, 0, 0, 0])])).used

    for number, name in enumerate(CASES):
        write_study(source, number, {"Liver": LIVER}, PatientID=name[:2])
    imported = {each.checked.kept: each for each in run_import()}
    splits = EXPECTED | {"training": EXPECTED["training"] | {SET_ASIDE, "P2_b"} | OPTED_OUT}
    listed = {split: [imported[name].case.name for name in names] for split, names in splits.items()}
    (out / "split.json").write_text(json.dumps(listed))
    (out / "opt-out.txt").write_text(imported["P1_a"].patient)
    declare(out, setAside=[imported[SET_ASIDE].case.name])
    return by_split((each.checked.kept, each.split) for each in run_import())


def segmentation(root):
    from fedward_imaging.segmentation.cases import load_cases

    cases = load_cases([root], a_plan(data=DATA | {"regions": {"liver": ["liver"]}}), 1)
    return by_split((each.case.name, each.split) for each in cases.listed)


def classification(root):
    from fedward_imaging.classification.cases import load_pictures

    plan = a_plan(
        model={"task": "classification", "network": {"name": "DINOv2", "args": {"depth": 1, "trained_blocks": 1}}},
        data=DATA | {"targets": [{"name": "grade", "classes": ["a", "b"]}]},
        training={"patch": [14, 14, 4]},
    )
    cases = load_pictures(SimpleNamespace(folders=[root], state=root.parent, site="north", min_cases=0), plan, 1)
    return {split: {each.case.name for each in getattr(cases, split)} for split in EXPECTED}


def names_of(files):
    return {name for name in CASES for file in files if str(file).endswith(f"{name}.nii.gz")}


def program_cases(root):
    cases = federation_at(root, modalities=["mr"], regions={"liver": ["liver"]}).cases()
    return {split: {case.name for case in getattr(cases, split)} for split in EXPECTED}


def unlabelled_cases(root):
    for name in CASES[::3]:
        (root / f"masks/{name}.nii.gz").unlink()
    cases = federation_at(root, modalities=["mr"], regions=None, format="unlabelled").cases()
    return {split: {case.name for case in getattr(cases, split)} for split in EXPECTED}


def program_split(root):
    files = sorted(root.glob("images/*"))
    divided = federation_at(root).split(files, patients=range(len(files)))
    return {split: names_of(getattr(divided, split)) for split in EXPECTED}


def bundle(root):
    return dict(zip(WITHOUT_TEST, map(names_of, bundle_lists(root)), strict=True))


WITHOUT_TEST = ("training", "validation")
PATHS = {
    declarations: tuple(EXPECTED),
    repeated_import: tuple(EXPECTED),
    data_check: tuple(EXPECTED),
    data_split: tuple(EXPECTED),
    segmentation: tuple(EXPECTED),
    classification: tuple(EXPECTED),
    program_cases: tuple(EXPECTED),
    unlabelled_cases: tuple(EXPECTED),
    program_split: tuple(EXPECTED),
    bundle: WITHOUT_TEST,
}
"""Each path returns the names of its cases by split, and is listed with the splits that it has."""


@pytest.mark.torch
@pytest.mark.parametrize("path", PATHS)
def test_every_path_has_the_declared_cases_in_the_declared_splits(root, path):
    assert path(root) == {split: EXPECTED[split] for split in PATHS[path]}


@pytest.mark.torch
@pytest.mark.parametrize("path", [path for path in PATHS if path is not repeated_import])
def test_with_opt_outs_no_path_uses_a_scan_whose_patient_is_missing(root, path):
    description = json.loads((root / "dataset.json").read_text())
    del description["patientPattern"]
    description["patients"] = {name: name[:2] for name in CASES if name not in ("P1_b", "P6_b")}
    (root / "dataset.json").write_text(json.dumps(description))
    assert path(root) == {split: EXPECTED[split] - {"P6_b"} for split in PATHS[path]}


def test_the_inspection_counts_what_the_check_counts_and_reads_no_excluded_case(root):
    for name in (*OPTED_OUT, SET_ASIDE):
        (root / f"images/{name}.nii.gz").write_bytes(b"damaged")

    found = inspect(root)

    assert (found.cases, found.complete, found.problems) == (9, 9, {})
    assert found == check_folders([root], Data(dataset="site")).surveys[root].inspection


@pytest.mark.parametrize("name", ["dataset.JSON", "dataset.json.txt"])
@pytest.mark.parametrize("path", [declarations, program_split])
def test_declarations_in_a_misnamed_file_are_not_ignored(root, path, name):
    (root / "dataset.json").rename(root / name)
    with pytest.raises(RefusedError, match=name):
        path(root)


def test_the_check_names_a_misnamed_description_instead_of_asking_again(root):
    (root / "masks").rename(root / "drawn")
    shutil.copytree(root / "drawn", root / "drafts")
    (root / "dataset.json").rename(root / "dataset.json.txt")
    assert "dataset.json.txt is not read" in CliRunner().invoke(app, ["data", "check", str(root)]).output


@pytest.mark.parametrize(
    ("aside", "damaged", "min_cases", "counts"),
    [
        (["P3_a", "P3_b"], ["P5_a", "P6_a"], 2, (0, 2)),
        (["P3_a", "P6_b"], ["P5_a", "P5_b"], 2, (2, 0)),
        (["P3_a", "P3_b"], ["P5_a", "P5_b"], 0, (2, 2)),
    ],
)
def test_the_cases_that_are_left_out_are_counted_only_for_enough_patients(root, aside, damaged, min_cases, counts):
    declare(root, setAside=aside)
    for name in damaged:
        (root / f"images/{name}.nii.gz").write_bytes(b"damaged")
    found = load_cases(replace(job_at(root, modalities=["mr"], regions={"liver": ["liver"]}), min_cases=min_cases))
    assert (found.set_aside, found.skipped) == counts


def test_each_excluded_case_has_its_reason(root):
    declared = open_dataset(root, Selection.for_check()).declared()

    reasons = {each.name: each.exclusion for each in declared if each.exclusion}

    assert reasons == dict.fromkeys(OPTED_OUT, Exclusion.OPTED_OUT) | {SET_ASIDE: Exclusion.SET_ASIDE}


def test_a_divided_data_set_lists_only_its_own_cases_as_automatic(root, tmp_path):
    declare(root, automaticLabels=CASES)
    split_dataset(root, tmp_path / "sites", sites=2)
    first, second, test = (tmp_path / "sites").glob("*/dataset.json")
    for path in (first, second, test):
        own = [scan.name.removesuffix(".nii.gz") for scan in path.parent.glob("images/*")]
        assert sorted(json.loads(path.read_text())["automaticLabels"]) == sorted(own)
