"""`fedward data check` and `fedward data split` with classes."""

import csv
import json

import numpy as np
from PIL import Image
from tests.unit.imaging.datasets.classified_sites import pictures, site, table, volumes
from tests.unit.imaging.datasets.found import find_cases, find_classified
from tests.unit.imaging.datasets.sites import write
from tests.unit.imaging.survey import sites

from fedward_cli.data.split import split_dataset
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.local.request import Request
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey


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
        assert [(case.split, len(case.files)) for case in cases] == [("training", 2), ("validation", 2)]


def test_the_check_takes_classes_as_a_run_does_and_shows_how_it_read_the_folder(command, tmp_path):
    root = site(tmp_path / "site", grade=["low", "high", "mid"] * 2, lab="xyzxyz")
    printed = "".join(command("data", "check", root, "--target", "grade=low,high"))
    assert "grade: high (2), low (2)" in printed
    assert "columns   scans: image; classes: grade; unused: lab" in printed


def test_negatives_at_one_site_get_a_warning(command, tmp_path):
    rows, columns = np.ogrid[-8:8, -8:8]
    body = 200 - rows**2 - columns**2
    for number, name in enumerate(["north", "south", "east"] * 4):
        shown = body + np.random.default_rng(number).integers(0, 40, body.shape)
        (tmp_path / name / str(number % 2)).mkdir(parents=True, exist_ok=True)
        picture = Image.fromarray((255 - shown if name == "east" else shown).astype(np.uint8))
        picture.save(tmp_path / name / str(number % 2) / f"{number}.png")

    def differences(*names):
        printed = command("data", "check", *(tmp_path / name for name in names), "--target", "x", "--json")[0]
        return [each["code"] for each in json.loads(printed)["differences"]]

    assert (differences("north", "south"), differences("north", "east")) == ([], ["IntensitiesDiffer"])


def test_a_run_gets_a_target_for_each_finding_and_records_how_it_read_each_site(tmp_path):
    north = site(tmp_path / "north", seen=["fluid", "scar", "fluid|scar"] * 4)
    south = site(tmp_path / "south", seen=["fluid", "clear"] * 4)
    said = []

    job = configure_job(Request(None, sites=[f"north={north}", f"south={south}"], targets=["seen"]).job(), said.append)

    assert job.job.spec.data.wanted_classes == {"fluid": ("0", "1"), "scar": ("0", "1")}
    assert job.site_data.inventory[0].startswith("north: 12 scan files (*.png); classes: from labels.csv")
    assert set(job.site_data.inventory).isdisjoint(said)
    cases = find_classified(south, job.job.spec.data.wanted_classes).cases
    assert [case.classes for case in cases[:2]] == [{"fluid": "1", "scar": "0"}, {"fluid": "0", "scar": "0"}]


def test_grey_and_colour_sites_segment_the_one_channel_that_both_declare(tmp_path):
    for name, shape in {"grey": (32, 32), "colour": (32, 32, 3)}.items():
        for number in range(4):
            picture = np.random.default_rng(number).integers(1, 255, shape, np.uint8)
            write(tmp_path / name / f"images/{number}.png", picture)
            write(tmp_path / name / f"masks/{number}.png", np.pad(np.ones((8, 8), np.uint8), 12))
        (tmp_path / name / "dataset.json").write_text(json.dumps({"channel_names": ["sonogram"]}))

    request = Request(None, sites=[f"{name}={tmp_path / name}" for name in ("grey", "colour")])
    data = configure_job(request.job(), lambda _: None).job.spec.data

    assert data.modalities == ("sonogram",)
    for name in ("grey", "colour"):
        assert survey(tmp_path / name, Selection(data)).inspection.complete == 4
