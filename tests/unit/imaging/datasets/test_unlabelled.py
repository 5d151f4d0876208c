"""With `data.format: unlabelled`, a program gets every scan, with the hospital's patients, opt-outs and split."""

import pytest
from tests.unit.cli.importing.exports import LIVER, write_study
from tests.unit.imaging.datasets.sites import declare, nnunet, noise, save, write
from tests.unit.node.trainer.own_programs import federation_at, job_at
from typer.testing import CliRunner

from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_cli.main import app
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.views import inspect
from fedward_imaging.survey import survey
from fedward_protocol.reasons import Reason, RefusedError

UNLABELLED = {"format": "unlabelled", "regions": None, "test_fraction": None}
NAMES = [f"scan{number}" for number in range(100, 110)]
PROGRAM = "import fedward\nfederation = fedward.connect({})\nfederation.cases()\n"


def all_cases(root, **fields):
    cases = federation_at(root, **UNLABELLED | fields).cases()
    return cases.training + cases.validation + cases.test


def pictures(root, pattern="images/{name}.png"):
    for number, name in enumerate(NAMES):
        write(root / pattern.format(name=name, patient=f"P{number // 2}", kind=("ill", "well")[number // 2 % 2]))
    return root


def some_masks(root):
    for name in NAMES[:3]:
        write(root / f"masks/{name}.png", (noise(name, (24, 32)) > 100).astype("u1"))
    return pictures(root)


def nnunet_with_some_masks(root):
    nnunet(root, NAMES[:3], channel_names={0: "image"})
    for name in NAMES[3:]:
        save(root / f"{'imagesTr' if name < NAMES[6] else 'imagesTs'}/{name}_0000.nii.gz", noise(name))
    return root


@pytest.mark.parametrize(
    "build", [pictures, some_masks, nnunet_with_some_masks, lambda root: pictures(root, "{kind}/{name}.png")]
)
def test_every_scan_is_served_and_counted_and_no_mask_is_taken_for_one(tmp_path, build):
    root = build(tmp_path / "site")
    (root / "opt-out.txt").write_text(NAMES[4])
    cases = federation_at(root, **UNLABELLED).cases()
    assert sorted(case.name for case in cases.training + cases.validation) == NAMES[:4] + NAMES[5:]
    assert cases.training[0].read().image.any()
    assert inspect(root, "unlabelled").complete == 9


@pytest.mark.parametrize("pattern", ["{patient}/{name}.png", "{kind}/{patient}/{name}.png"])
def test_a_patients_folder_keeps_scans_together_and_follows_an_opt_out(tmp_path, pattern):
    root = pictures(tmp_path / "site", pattern)
    (root / "opt-out.txt").write_text("P0")
    patients = {case.name: case.patient for case in all_cases(root)}
    assert patients == {name: f"P{number // 2}" for number, name in enumerate(NAMES) if number > 1}


def test_a_table_that_covers_few_scans_still_gives_their_patients_and_test_cases(tmp_path):
    root = pictures(tmp_path / "site")
    rows = ["image,patient,split,grade", "scan100.png,A,test,1", "scan101.png,B,train,2", "scan102.png,B,train,1"]
    (root / "labels.csv").write_text("\n".join([*rows, "scan103.png,C,train,2"]))
    (root / "opt-out.txt").write_text("C")
    cases = federation_at(root, **UNLABELLED | {"test_fraction": 0.2}).cases()
    assert [case.name for case in cases.test] == ["scan100"]
    patients = {case.name: case.patient for case in cases.training + cases.validation}
    assert (patients["scan101"], patients["scan102"]) == ("B", "B")
    assert "scan103" not in patients


@pytest.mark.parametrize("has_other_table", [False, True])
def test_any_table_of_classes_gives_its_patients_and_their_opt_outs(tmp_path, has_other_table):
    root = pictures(tmp_path / "site")
    rows = ["image,patient,grade", "scan100.png,A,1", "scan101.png,A,2", "scan102.png,B,1", "scan103.png,B,2"]
    (root / "metadata.csv").write_text("\n".join(rows))
    if has_other_table:
        (root / "all.csv").write_text("\n".join(["image,split", *(f"{name}.png,train" for name in NAMES)]))
    (root / "opt-out.txt").write_text("A")
    patients = {case.name: case.patient for case in all_cases(root)}
    assert patients == {"scan102": "B", "scan103": "B"}  # any other scan may be A's


def partly_named(root, **fields):
    """The table gives two scans each to the patients A and B, and has no row for the other six."""
    pictures(root)
    (root / "labels.csv").write_text(
        "image,patient,grade\nscan100.png,A,1\nscan101.png,A,1\nscan102.png,B,2\nscan103.png,B,2\n"
    )
    declare(root, **fields)
    return root


@pytest.mark.parametrize(
    ("file", "text", "used"),
    [
        ("notes.txt", "nobody is held out", NAMES),
        ("opt-out.txt", "A", NAMES[2:4]),
        ("opt-out.txt", "Z", NAMES[:4]),
        ("dataset.json", '{"setAside": ["scan100"]}', NAMES[1:4]),
        ("dataset.json", '{"setAside": ["a deleted case"]}', NAMES[:4]),
        ("test.txt", "scan100\nscan101\n", NAMES[:4]),
    ],
)
def test_scans_without_a_patient_are_left_out_if_the_site_holds_somebody_out(tmp_path, file, text, used):
    root = partly_named(tmp_path / "site")
    (root / file).write_text(text)
    assert sorted(case.name for case in all_cases(root, test_fraction=0.2, patient_pattern=r"(scan\d+)")) == used
    notices = survey(root, Selection.for_check(layout="unlabelled")).notices
    left_out = [each.cases for each in notices if each.code == "PatientUnknown" and "left out" in each.message]
    assert left_out == ([] if used == NAMES else [tuple(NAMES[4:])])


def test_declaring_their_patients_brings_the_scans_back(tmp_path):
    root = partly_named(tmp_path / "site", patients={"scan104": "A"} | dict.fromkeys(NAMES[5:], "C"))
    (root / "opt-out.txt").write_text("A")
    assert sorted(case.name for case in all_cases(root)) == NAMES[2:4] + NAMES[5:]


def test_a_scan_has_the_patient_that_the_check_shows(tmp_path):
    root = tmp_path / "site"
    for number in range(10, 22):
        for visit in (1, 2):
            write(root / f"{('ill', 'well')[number % 2]}/P{number}/{visit}.png")
        write(root / f"unlabelled/P{number}/9.png")
    declare(root, classFolders=["ill", "well"])
    (root / "opt-out.txt").write_text("ill_P10_1")
    patients = {case.name: case.patient for case in all_cases(root)}
    assert {patients[name] for name in patients if "P11" in name} == {"P11"}
    assert not any("P10" in name for name in patients)


def test_a_scan_stays_set_aside_although_further_images_change_its_name(tmp_path):
    root = pictures(tmp_path / "site")
    for name in NAMES:
        write(root / f"masks/{name}.png", (noise(name, (24, 32)) > 100).astype("u1"))
        write(root / f"masks_kontrolle/{name}.png")
    declare(root, setAside=["scan100"], oneCasePerPatient=True)
    names = {case.name for case in all_cases(root)}
    assert "images_scan101" in names
    assert "images_scan100" not in names


@pytest.mark.parametrize("folder", ["withdrawn", "do_not_use", "no_consent", "imagesTs/excluded"])
def test_scans_in_a_folder_for_excluded_scans_are_not_served(tmp_path, folder):
    root = nnunet(tmp_path / "site", NAMES[:4], channel_names={0: "image"})
    save(root / f"{folder}/scan200_0000.nii.gz", noise("scan200"))
    assert sorted(case.name for case in all_cases(root)) == NAMES[:4]


def test_masks_under_other_names_are_no_scans_and_no_reason_to_drop_the_labels(tmp_path):
    root = pictures(tmp_path / "site")
    for number, name in enumerate(NAMES):
        write(root / f"drawn/x{number}.png", (noise(name, (24, 32)) > 100).astype("u1"))
    assert sorted(case.name for case in all_cases(root)) == NAMES
    job = configured(root)
    assert job.plan().data.format == "files"
    assert "matching mask" in job.unknown_data[0]


@pytest.mark.parametrize("with_masks", [0, 2])
def test_an_import_of_dicom_without_labels_trains(tmp_path, with_masks):
    for number in range(6):
        write_study(
            tmp_path / "export", number, {"Liver": LIVER} if number < with_masks else {}, PatientID=f"P{number // 2}"
        )
    arguments = ["data", "import", str(tmp_path / "export"), str(tmp_path / "site"), "--workers=1"]
    CliRunner().invoke(app, arguments, env={"XDG_STATE_HOME": str(tmp_path / "state")})
    cases = federation_at(tmp_path / "site", **UNLABELLED, modalities=["ct"]).cases()
    assert (len(cases.training), len(cases.validation)) == (4, 2)
    assert len({case.patient for case in cases.validation}) == 1


def test_a_job_without_labels_has_none_and_refuses_to_read_a_mask(tmp_path):
    root = some_masks(tmp_path / "site")
    assert job_at(root, **UNLABELLED).labels == {}
    with pytest.raises(RefusedError) as refused:
        _ = all_cases(root)[0].read().masks
    assert refused.value.reason is Reason.LABEL_MISSING


def test_a_column_gives_each_case_its_patients_value_unless_the_hospital_withholds_it(tmp_path):
    root = pictures(tmp_path / "site", "{patient}/{name}.png")
    (root / "patients.csv").write_text("patient,age\nP0,61\nP1,47.5\nP2,\nP3,80\n")
    (root / "opt-out.txt").write_text("P3")
    federation = federation_at(root, **UNLABELLED)
    federation.cases()
    assert federation.column("age") == {"scan100": "61", "scan101": "61", "scan102": "47.5", "scan103": "47.5"}
    with pytest.raises(RefusedError, match="no table"):
        federation.column("weight")
    declare(root, targets=["diagnosis"])
    federation = federation_at(root, **UNLABELLED)
    federation.cases()
    with pytest.raises(RefusedError, match='under "targets"'):
        federation.column("age")


@pytest.mark.parametrize(("views", "first"), [(("left", "right"), {"P10_left": "21"}), (("a", "b"), None)])
def test_a_column_goes_to_the_side_of_its_row_and_warns_if_the_scans_show_none(tmp_path, caplog, views, first):
    root = tmp_path / "site"
    rows = ["patient,eye,pressure"]
    for number in range(10, 16):
        rows.append(f"P{number},left,{number + 11}")
        for view in views:
            write(root / f"P{number}/P{number}_{view}.png")
    (root / "eyes.csv").write_text("\n".join(rows))
    federation = federation_at(root, **UNLABELLED)
    federation.cases()
    values = {name: value for name, value in federation.column("pressure").items() if name.startswith("P10")}
    assert values == (first or {"P10_a": "21", "P10_b": "21"})
    assert ("a row labels all scans of its patient" in caplog.text) == (first is None)


def configured(root, *settings):
    program = root.with_name("train.py")
    program.write_text(PROGRAM)
    return configure_job(load_job(program, settings, {"north": root}), print)


@pytest.mark.parametrize(("build", "chosen"), [(pictures, "unlabelled"), (nnunet_with_some_masks, "auto")])
def test_a_program_reads_scans_as_unlabelled_by_itself_only_if_no_site_has_labels(tmp_path, build, chosen):
    assert configured(build(tmp_path / "site")).plan().data.format == chosen


def test_a_forgotten_target_is_not_taken_for_a_job_without_labels(tmp_path):
    root = pictures(tmp_path / "site", "{kind}/{name}.png")
    job = configured(root)
    assert job.plan().data.format == "files"
    assert "--target" in job.unknown_data[0]
    assert "data.format=unlabelled" in job.unknown_data[-1]
    with pytest.raises(RefusedError):
        all_cases(root, format="files")


@pytest.mark.parametrize("settings", [["model={network: {}}"], ["data.regions={liver: [liver]}"]])
def test_a_job_that_needs_labels_cannot_be_unlabelled(tmp_path, settings):
    with pytest.raises(InputError, match=r"data\.format"):
        configured(pictures(tmp_path / "site"), "data.format=unlabelled", *settings).plan()
