"""`fedward data check` and `fedward data split` with classes."""

import csv
import json

from tests.unit.imaging.datasets.classified_sites import pictures, site, table, volumes
from tests.unit.imaging.survey import sites

from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets.classified import find_classified
from fedward_imaging.datasets.dataset import find_cases


def rows(folder):
    with (folder / "labels.csv").open(encoding="utf-8") as file:
        return list(csv.DictReader(file))


def test_the_check_counts_classes_and_warns_of_tiny_ones(command, tmp_path):
    root = site(tmp_path / "site", diagnosis=["benign"] * 10 + ["Malignant"] * 2 + [""], grade="1" * 13)
    page = tmp_path / "page.html"
    printed = "".join(command("data", "check", root, "--html", page))
    assert "diagnosis: benign (10), Malignant (2); 1 unknown" in printed
    assert "fewer than 10 patients: Malignant\n" in printed
    assert "diagnosis: Malignant" in page.read_text()
    assert "only image, diagnosis, grade" in " ".join(
        command("data", "check", root, "--target", "x", code=1)[0].split()
    )


def test_each_part_gets_the_rows_of_its_patients(tmp_path):
    patients = [f"P{number // 2}" for number in range(16)]
    source = site(tmp_path / "all", patient=patients, grade="1122" * 4, note=[f"note {n}" for n in range(16)])
    (source / "opt-out.txt").write_text("P0")
    parts = split_dataset(source, tmp_path / "out", sites=2, test=0.3, targets=["grade"]).parts.values()
    written = [rows(part.folder) for part in parts]
    assert sorted((row for part in written for row in part), key=lambda row: row["image"]) == rows(source)[2:]
    assert sum(len({row["patient"] for row in part}) for part in written) == 7
    for part, own in zip(parts, written, strict=True):
        assert {path.name for path in part.folder.glob("*.png")} == {row["image"] for row in own}


def test_a_data_set_with_masks_is_split_with_them_and_by_the_patients_of_its_table(tmp_path):
    source = sites.site(tmp_path / "all")
    table(source, "case,patient,grade\n" + "".join(f"{name},P{n % 2},{n % 2}\n" for n, name in enumerate(sites.NAMES)))
    for part in split_dataset(source, tmp_path / "out", sites=2).parts.values():
        assert len({row["patient"] for row in rows(part.folder)}) == 1
        assert [case.name for case in find_cases(part.folder).cases if case.label] == sorted(part.cases)


def test_folders_of_classes_stay_folders(tmp_path):
    source = pictures(tmp_path / "all", [f"{name}/{name}{number}.png" for name in "ab" for number in range(5)])
    result = split_dataset(source, tmp_path / "out", sites=2)
    cases = [case for part in result.parts.values() for case in find_classified(part.folder).cases]
    assert sorted(case.classes["class"] + case.name[0] for case in cases) == ["aa"] * 5 + ["bb"] * 5
    assert "ClassTiny" in [notice.code for notice in result.notices]


def test_listed_channels_and_a_declared_split_carry_over(tmp_path):
    files = [[f"{case}/{case}first.nii.gz", f"{case}/{case}second.nii.gz"] for case in "ABCD"]
    volumes(tmp_path / "all", [name for pair in files for name in pair])
    description = {"modality": {"0": "T1", "1": "T2"}, "training": [{"image": pair} for pair in files]}
    (tmp_path / "all/dataset.json").write_text(json.dumps(description))
    source = table(tmp_path / "all", "case,split,grade\nA,train,1\nB,train,2\nC,val,1\nD,val,2\n")
    for part in split_dataset(source, tmp_path / "out", sites=2).parts.values():
        cases = find_classified(part.folder, {"grade": ()}).cases
        assert [(case.side, len(case.files)) for case in cases] == [("training", 2), ("validation", 2)]
