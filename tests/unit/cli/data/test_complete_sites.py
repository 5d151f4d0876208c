"""`data split` loses no scan and no row, and gives each site only its own."""

import csv

import pytest
from tests.unit.imaging.datasets.classified_sites import pictures
from tests.unit.imaging.datasets.paired_files import lay_out
from tests.unit.imaging.datasets.sites import NAMES, declare, nnunet, write

from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.views import read_subgroups
from fedward_protocol.plan import Data


def scans_in(folder):
    return {path.stem for path in folder.rglob("*.png") if "masks" not in path.parts}


def rows_in(table):
    return list(csv.DictReader(table.read_text().splitlines()))


def test_each_site_gets_its_own_rows_of_a_table_beside_class_folders(tmp_path):
    sexes = {f"scan{number}": ("female", "male")[number // 2 % 2] for number in range(16)}
    kinds = {name: ("benign", "malignant")[number % 2] for number, name in enumerate(sexes)}
    source = pictures(tmp_path / "all", [f"images/{kind}/{name}.png" for name, kind in kinds.items()])
    (source / "dataset.csv").write_text(
        "image_id,sex\n" + "".join(f"{name}.png,{sex}\n" for name, sex in sexes.items())
    )
    (source / "opt-out.txt").write_text("scan3")

    parts = split_dataset(source, tmp_path / "sites", sites=2, test=0.2, targets=["diagnosis"]).parts.values()

    assert sorted(name for part in parts for name in part.cases) == sorted(sexes.keys() - {"scan3"})
    for part in parts:
        rows = rows_in(part.folder / "dataset.csv")
        assert {row["image_id"]: row["sex"] for row in rows} == {f"{name}.png": sexes[name] for name in part.cases}


def test_unlike_images_become_no_cases_of_a_site(tmp_path):
    source = lay_out(tmp_path / "all", "images/P{n}.png|figures/curve_{n}_7.png", "masks/P{n}.png")
    result = split_dataset(source, tmp_path / "sites", sites=2)
    copied = {name for part in result.parts.values() for name in scans_in(part.folder)}
    assert copied == scans_in(source / "images")


@pytest.mark.parametrize(
    ("healthy", "paths", "table"),
    [
        ("images/ill", {}, "clinical.csv"),
        ("images/healthy", {"scanPath": "images/*/{case}.png", "maskPath": "masks/ill/{case}.png"}, "labels.csv"),
    ],
)
def test_scans_without_a_mask_follow_their_patient_unless_that_has_opted_out(tmp_path, healthy, paths, table):
    source = lay_out(tmp_path / "all", "images/ill/P{n}_1.png", "masks/ill/P{n}_1.png", range(10, 18))
    lay_out(source, healthy + "/P{n}_2.png", "", range(14, 22))
    lay_out(source, "imagesTs/P{n}_1.png", "", [30, 31])
    declare(source, patientPattern="^(P[0-9]+)", **paths)
    (source / "opt-out.txt").write_text("P14\n")
    (source / "clinical.csv").write_text("patient,sex,split\n" + "".join(f"P{n},female,\n" for n in range(10, 22)))

    parts = split_dataset(source, tmp_path / "sites", sites=2, test=0.25).parts.values()

    copied = sorted(name for part in parts for name in scans_in(part.folder))
    assert copied == sorted(scans_in(source) - {"P14_1", "P14_2", "P30_1", "P31_1"})
    patients = [{name[:3] for name in scans_in(part.folder)} for part in parts]
    assert sum(map(len, patients)) == 11
    for part, own in zip(parts, patients, strict=True):
        assert {row["patient"] for row in rows_in(part.folder / table)} == own
        declare(part.folder, missingMasks="empty")
        declared = open_dataset(part.folder, Selection.for_check()).declared()
        assert {each.name: each.patient for each in declared} == {name: name[:3] for name in scans_in(part.folder)}
        groups = read_subgroups(part.folder, Data(dataset="site"), {"sex": ["female"]}).of_cases["sex"]
        assert groups.keys() == scans_in(part.folder)


def test_a_scan_without_a_class_keeps_its_row(tmp_path):
    grades = {f"scan{number}": "ab"[number % 2] if number < 8 else "" for number in range(11)}
    source = pictures(tmp_path / "all", [f"{name}.png" for name in grades])
    (source / "labels.csv").write_text("image,grade\n" + "".join(f"{name},{grade}\n" for name, grade in grades.items()))

    parts = split_dataset(source, tmp_path / "sites", sites=2, targets=["grade"]).parts.values()

    assert sorted(name for part in parts for name in scans_in(part.folder)) == sorted(grades)
    for part in parts:
        rows = rows_in(part.folder / "labels.csv")
        assert {row["image"]: row["grade"] for row in rows} == {name: grades[name] for name in scans_in(part.folder)}


@pytest.mark.parametrize("fields", [{}, {"missingMasks": "empty"}])
def test_nnunet_keeps_a_training_scan_without_a_mask_but_not_its_unlabelled_test(tmp_path, fields):
    source = tmp_path / "all"
    nnunet(source, **fields)
    min((source / "labelsTr").iterdir()).unlink()
    write(source / "imagesTs/other_0000.nii.gz")

    split_dataset(source, tmp_path / "sites", sites=2)

    copied = sorted(path.name for path in (tmp_path / "sites").glob("*/images*/*"))
    assert copied == [f"{name}_0000.nii.gz" for name in NAMES]


def test_too_many_sites_are_refused(tmp_path):
    with pytest.raises(InputError, match="at most 10,000"):
        split_dataset(tmp_path, tmp_path / "sites", sites=10**9)
