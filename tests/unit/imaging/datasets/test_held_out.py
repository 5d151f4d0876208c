"""A case that the hospital holds out is not used because of a file's name or place, or because it has a copy."""

import shutil

import pytest
from PIL import Image
from tests.unit.imaging.datasets.paired_files import NUMBERS, drawing, lay_out, warnings_of
from tests.unit.imaging.datasets.sites import declare, write

from fedward_imaging.datasets import Selection, explain
from fedward_imaging.survey import survey
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

NAMES = [f"c{number}" for number in NUMBERS]
EXCLUSIONS = {
    "exclude.txt": "c20",
    "Meier/excluded_cases.csv": "case,reason\nc20,moved",
    "excludelist.txt": "c20",
    "blacklist": "c20",
    "do_not_use.json": '["c20"]',
    "Meier/dataset.json.txt": '{"setAside": ["c20"]}',
    "datset.json": '{"setAside": ["c20"]}',
    "dataset_description.json": '{"setAside": ["c20"]}',
}


@pytest.fixture
def root(tmp_path):
    return lay_out(tmp_path, "Meier/images/c{n}.png", "Meier/masks/c{n}.png")


def put(root, name, text):
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    (root / name).write_text(text)


def used(root, **options):
    return {case.name for case, _ in survey(root, **options).cases_used}


def assert_stops(root, name):
    with pytest.raises(RefusedError) as refused:
        survey(root)
    assert name in explain(refused.value)
    assert "Meier" not in str(refused.value)


@pytest.mark.parametrize("name", EXCLUSIONS)
def test_unread_exclusions_stop_the_site_until_the_cases_are_set_aside(root, name):
    put(root, name, EXCLUSIONS[name])
    assert_stops(root, name)
    declare(root, setAside=["c20"])
    assert used(root) == set(NAMES) - {"c20"}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("exclude.xlsx", "damaged"),
        ("excluded.txt", "40071123"),
        ("dataset.yaml", "setAside: [c20]"),
    ],
)
def test_an_exclusion_that_may_concern_a_used_case_stops_the_site(root, name, text):
    declare(root, labels={"spot": 255})
    put(root, name, text)
    assert_stops(root, name)


def test_a_second_description_with_other_fields_gets_a_warning(root):
    declare(root, labels={"spot": 255})
    put(root, "Meier/dataset.json", '{"patients": {"c10": "A", "c11": "A"}}')
    assert warnings_of(root)["FieldsNotApplied"].hint == "Meier/dataset.json"


def test_files_that_hold_no_case_out_do_not_stop_the_site(tmp_path):
    lay_out(tmp_path, "train/images/{n}.png|test/images/{n}.png", "train/masks/{n}.png")
    harmless = {
        "dataset_description.json": '{"Name": "Test", "BIDSVersion": "1.8.0"}',
        "dataset_fingerprint.json": '{"shapes_after_crop": [[10, 12]]}',
        "exclusion_criteria.txt": "Images of children under 18 were not exported.",
        "exclude.txt": "# nobody yet\n",
        "test.txt": "10.png\n11.png\n",
        "val.csv": ",image,age\n10,900.png,18\n",
        "val_scores.csv": "case,dice\n10,0.9\n",
        "5-fold-cv.csv": "ID,valid_1\n10,1\n",
        "train.txt": "\n".join(map(str, NUMBERS)),
        "README.dataset.txt": "train: 20 images\nvalid: 12 images\n",
        "reader_eval.csv": "case,grade\n15,4\n",
        "split.py": "print(10)",
    }
    before = survey(tmp_path).cases_used
    for name, text in harmless.items():
        put(tmp_path, name, text)
    assert survey(tmp_path).cases_used == before


def test_a_laboratory_test_is_no_split(root):
    put(root, "blood_test.csv", "case,crp\nc15,4\n")
    put(root, "meta_data.csv", "case,remark\nc15,PCR test positive\n")
    assert used(root) == set(NAMES)


@pytest.mark.parametrize("beside", ["old/notes.txt", "flow_chart.png"])
def test_a_declaration_among_documents_is_not_taken_for_that_of_other_scans(root, beside):
    put(root, "docs/dataset.json.txt", '{"test": ["c20"]}')
    put(root, f"docs/{beside}", "")
    assert used(root) == set(NAMES) - {"c20"}


def copy_case(root, name, how):
    for kind in ("images", "masks"):
        source, target = (root / f"Meier/{kind}/{each}.png" for each in ("c20", name))
        if how == "copied":
            shutil.copy(source, target)
        else:
            with Image.open(source) as picture:
                picture.save(target, compress_level=0)


@pytest.mark.parametrize("how", ["copied", "saved again"])
def test_setting_a_case_aside_reaches_its_copy_but_not_its_correction(root, how):
    copy_case(root, "c98", how)
    copy_case(root, "c99", how)
    write(root / "Meier/masks/c99.png", drawing(9))
    declare(root, setAside=["c20"])
    assert used(root) == {*NAMES, "c99"} - {"c20"}
    assert warnings_of(root)["CasesRepeated"].cases == ("c98",)


@pytest.mark.parametrize("how", ["copied", "saved again"])
def test_an_opt_out_reaches_the_patient_of_a_copied_scan_whatever_its_mask(root, how):
    copy_case(root, "c21_b", how)
    write(root / "Meier/masks/c21_b.png", drawing(9))
    declare(root, patientPattern="c[0-9]+")
    put(root, "opt-out.txt", "c20")
    assert used(root) == set(NAMES[:10])
    # Unlike CasesRepeated, this code is never shared with the hub.
    assert {code: each.cases for code, each in warnings_of(root).items()} == {"OptOutUnclear": ("c21", "c21_b")}


def test_a_copy_is_found_in_any_order_of_the_channels(tmp_path):
    lay_out(tmp_path, "s{n}/ct.png|s{n}/pet.png", "s{n}/masks/liver.png", range(10, 14))
    for name in ("ct", "pet"):
        with Image.open(tmp_path / f"s10/{name}.png") as picture:
            picture.save(tmp_path / f"s11/{name}.png", compress_level=0)
    put(tmp_path, "opt-out.txt", "s10")
    assert used(tmp_path, selection=Selection(Data(dataset="site", modalities=["pet", "ct"]))) == {"s12", "s13"}
