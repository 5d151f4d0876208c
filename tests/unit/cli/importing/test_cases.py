"""Which cases, channels and labels an export gives."""

import json
import os
import shutil
import zipfile
from pathlib import Path

import nibabel
import numpy as np
import pytest
from hack.dicom_files import save, write_rtstruct, write_seg, write_series
from tests.unit.cli.importing.exports import (
    AFFINE,
    BESIDE,
    INSIDE,
    LIVER,
    RULES,
    SHAPE,
    assert_labels,
    contents,
    same_study,
    scans,
    voxels,
    write_study,
)


def test_a_mixed_export_imports_without_rules_and_its_zip_gives_the_same_files(run, source, out, tmp_path):
    first = write_study(source, 1, {"Liver": LIVER, "Couch": BESIDE})
    write_study(source, 2, {"LIVER": INSIDE}, write_seg)
    write_study(source, 3)
    write_study(source, 4, ImageType=["ORIGINAL", "PRIMARY", "LOCALIZER"], **same_study(first))
    write_study(source, 5, modality="MR")
    shutil.copytree(source / "1", source / "copy")
    (source / "readme.txt").write_text("viewer")
    before = contents(source)

    assert "2 labelled and 1 unlabelled cases of 3 patients" in run()
    assert_labels(out, {1: {"liver": LIVER}, 2: {"liver": INSIDE}})
    [unlabelled] = (out / "imagesTs").iterdir()
    assert np.array_equal(nibabel.load(unlabelled).dataobj, voxels(3))
    assert contents(source) == before
    run(source=shutil.make_archive(tmp_path / "export", "zip", source), out=tmp_path / "zipped")
    assert contents(tmp_path / "zipped") == contents(out)


def test_overlapping_labels_stay_whole_beside_cases_without_overlap(run, command, source, out, tmp_path):
    write_study(source, 1, {"Leber": LIVER, "Lesion 1": INSIDE, "Lesion 2": BESIDE})
    write_study(source, 2, {"liver": LIVER, "lesion": BESIDE})
    run(rules=RULES)
    expected = {1: {"liver": LIVER, "tumour": INSIDE | BESIDE}, 2: {"liver": LIVER, "tumour": BESIDE}}
    assert_labels(out, expected)
    [checked] = json.loads(command("data", "check", out, "--json").out)["datasets"]
    assert checked["statistics"]["overlapping"]
    command("data", "split", out, tmp_path / "sites", "--sites", 1)
    assert_labels(tmp_path / "sites/north", expected)

    run(rules=RULES + "overlap: paint")
    expected[1]["liver"] = LIVER & ~INSIDE
    assert_labels(out, expected)


@pytest.mark.parametrize("lacking", [{}, {"Lesion": np.zeros(SHAPE, bool)}], ids=["absent", "empty"])
def test_a_label_that_is_not_drawn_is_background_only_if_it_is_optional(run, source, out, lacking):
    write_study(source, 1, {"Liver": LIVER, "Lesion": BESIDE})
    write_study(source, 2, {"Liver": LIVER, **lacking})
    for _ in range(2):
        assert "nothing is drawn for tumour" in run(rules=RULES, code=1)
    assert list(scans(out)) == [1]
    run(rules=RULES + "optional: [tumour]")
    assert_labels(out, {1: {"liver": LIVER, "tumour": BESIDE}, 2: {"liver": LIVER, "tumour": False}})
    assert not list(out.glob("imagesTs/*"))


def test_an_optional_label_in_a_damaged_drawing_does_not_become_background(run, source, out):
    write_seg(source / "1/seg/lesion", write_study(source, 1, {"Liver": LIVER}), {"Lesion": INSIDE})
    os.truncate(source / "1/seg/lesion", (source / "1/seg/lesion").stat().st_size // 2)
    write_study(source, 10, {"Liver": LIVER})
    assert "tumour may be in a file that cannot be used" in run(rules=RULES + "optional: tumour", code=1)
    assert list(scans(out)) == [10]


def test_a_second_lesion_does_not_become_background_unless_it_is_omitted(run, source, out):
    write_study(source, 1, {"Lesion": INSIDE})
    write_study(source, 2, {"Lesion": INSIDE, "Lesion 2": BESIDE})
    assert '"Lesion 2" may be a part of lesion' in run(code=1)
    assert list(scans(out)) == [1]
    run(rules="omit: lesion_2")
    assert_labels(out, {1: {"lesion": INSIDE}, 2: {"lesion": INSIDE}})


def test_drawings_that_differ_need_a_rule(run, source, out):
    second = write_rtstruct(source / "second", write_study(source, 1, {"Liver": LIVER}), {"Liver": BESIDE})
    second.SeriesDescription = "Final"
    second.StudyInstanceUID = "1.2.3.4"
    save(second)
    assert "several drawings differ in liver" in run(code=1)
    run(rules="repeated: union")
    assert_labels(out, {1: {"liver": LIVER | BESIDE}})
    run(rules="drawings: {description: final}")
    assert_labels(out, {1: {"liver": BESIDE}})


def test_stale_references_are_followed_only_to_a_single_series(run, source, out, tmp_path):
    lost = write_study(tmp_path, 9)
    write_rtstruct(source / "drawing", lost, {"Liver": LIVER})
    write_study(source, 1, SeriesDescription="Arterial [1]", **same_study(lost))
    write_study(source, 2, SeriesDescription="Venous [1]", **same_study(lost))
    assert "several share its frame of reference" in run(code=1)
    assert "1 removed" in run(rules="channels: {CT: {description: 'ven* [1]'}}")
    assert_labels(out, {2: {"liver": LIVER}})


def test_a_drawing_labels_another_series_only_on_request(run, source, out):
    write_study(source, 2, modality="MR", **same_study(write_study(source, 1, {"Liver": LIVER})))
    assert "0 labelled" in run(rules="channels: {MR: {modality: MR}}")
    run(rules="drawnOn: frameOfReference")
    assert_labels(out, {2: {"liver": LIVER}})


def test_channels_are_resampled_to_the_first_or_reported(run, source, out):
    coarse = AFFINE @ np.diag([2, 2, 2, 1])
    ramp = np.tensordot([2, 20, 200], np.indices((7, 6, 3)), 1)
    for number, changes in ((1, {}), (2, {"FrameOfReferenceUID": "1.2.3"})):
        shared = same_study(write_study(source, number, {"Liver": LIVER}))
        write_series(source / "pet", ramp, coarse, "PT", **shared | changes)
    write_study(source, 3)
    text = run(rules="channels: {CT: {modality: CT}, PET: {modality: PET}}", code=1)
    assert "need registration" in text
    assert "no usable series for the channel PET" in text
    assert_labels(out, {1: {"liver": LIVER}})
    assert np.allclose(scans(out)[1].image[1], np.tensordot([1, 10, 100], np.indices(SHAPE), 1), atol=1e-3)


def test_an_optional_channel_may_be_missing_and_can_be_added_later(run, source, out):
    rules = "channels: {MR: {modality: MR, optional: true}, CT: {modality: CT}}"
    shared = same_study(write_study(source, 1, {"Liver": LIVER}))

    assert "no series for the channel MR" in run(rules=rules)
    assert [path.name[-11:] for path in out.glob("imagesTr/*")] == ["0001.nii.gz"]

    write_study(source, 2, modality="MR", **shared)
    run(rules=rules)
    assert sorted(path.name[-11:] for path in out.glob("imagesTr/*")) == ["0000.nii.gz", "0001.nii.gz"]


@pytest.mark.parametrize("is_complete", [True, False])
def test_a_case_keeps_its_name_and_channels_when_one_becomes_optional(run, source, out, is_complete):
    write_study(source, 2, modality="MR", **same_study(write_study(source, 1)))
    run(rules="channels: {MR: {modality: MR}, CT: {modality: CT}}")
    before = sorted(out.glob("images*/*"))

    rules = "channels: {MR: {modality: MR, optional: true}, CT: {modality: CT}}"
    run(rules=rules, source=source if is_complete else source / "1")

    assert len(before) == 2
    assert sorted(out.glob("images*/*")) == before


def test_an_import_forgets_the_name_of_a_patient_whose_files_are_deleted(run, source, out, tmp_path):
    def files_with_the_name():
        return [path.name for path in tmp_path.rglob("*") if path.is_file() and b"Withdrawn" in path.read_bytes()]

    write_study(source, 1, {"Liver": LIVER}, PatientName="Withdrawn^Person", PatientID="Withdrawn1")
    run()
    for path in [*source.rglob("*"), *out.glob("*Tr/*")]:
        if path.is_file():
            path.unlink()
    assert {"records.db", "mapping.csv"} <= set(files_with_the_name())

    write_study(source, 2, {"Liver": LIVER})
    run()

    assert files_with_the_name() == []


def test_echoes_are_skipped_until_rules_select_them(run, source, out):
    shared = {"modality": "MR", "SeriesInstanceUID": "1.2.3"}
    first = write_study(source, 1, {"Liver": LIVER}, EchoTime=2, **shared)
    write_study(source, 2, EchoTime=4, **shared, **same_study(first))
    assert "2 echoes" in run(code=1)
    run(rules="channels: {late: {select: {echo: 2}}, early: {select: {echo: 1}}}")
    assert np.array_equal(scans(out)[2].image, [voxels(2), voxels(1)])


def test_a_radiograph_becomes_a_2d_case(run, source, out):
    series = write_series(source, voxels(1)[..., 1], modality="DX")
    write_seg(source / "seg", series, {"Lung": LIVER[..., 1]})
    run()
    [scan] = scans(out).values()
    assert scan.image.shape == (1, 12, 10, 1)
    assert sorted(scan.image[0][scan.labels == 1]) == sorted(voxels(1)[..., 1][LIVER[..., 1]])


def test_damage_costs_only_its_series(run, source, out):
    write_study(source, 1, {"Liver": LIVER})
    cut = Path(write_study(source, 2, {"Liver": LIVER})[-1].filename)
    cut.write_bytes(cut.read_bytes()[:-50])
    Path(write_study(source, 3, {"Liver": LIVER})[2].filename).unlink()
    (source / "broken.zip").write_bytes(b"PK\3\4")
    (source / "loop").symlink_to(source)
    os.mkfifo(source / "pipe")
    assert run(code=1).count("problem (1)") == 3
    assert_labels(out, {1: {"liver": LIVER}})


@pytest.mark.parametrize(
    ("field", "value", "message"),
    [("file_size", 5 << 30, "4 GiB"), ("file_size", 3 << 30, "100 times"), ("flag_bits", 1, "encrypted")],
)
def test_an_archive_beyond_the_limits_is_refused_unread(run, out, tmp_path, field, value, message):
    with zipfile.ZipFile(tmp_path / "export.zip", "w") as archive:
        archive.writestr("slice", b"")
        setattr(archive.getinfo("slice"), field, value)
    assert message in run(source=tmp_path / "export.zip", code=2)
    assert not out.exists()


def test_a_dry_run_writes_nothing_and_its_output_serves_as_rules(run, source, out, tmp_path):
    write_study(source, 1, {"Liver": LIVER, 'Läsion: "*" [a]\x85#': BESIDE}, SeriesDescription="Venous\nphase")
    draft = run("--dry-run")
    assert list(tmp_path.iterdir()) == [source]
    assert '1      1  CT        "Venous' in draft
    run(rules=draft.replace("rename_me_1", "tumour"))
    assert_labels(out, {1: {"liver": LIVER, "tumour": BESIDE}})


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        ("", "expected one map"),
        ("lables: {}", "use labels"),
        ("channels: {CT: {descripton: a}}", "use description"),
        ("channels: {CT: CT}", "such as {modality: CT}"),
        ("channels: {CT: {description: 1.50}}", "in quotes"),
        ("channels: {CT: {select: {phase: 1}}}", "cannot select by phase"),
        ("labels: {../liver: Liver}", "rename"),
        ("labels: {tumor: a, Tumour: b}", "appears twice"),
        ("labels: {liver: Liver}\noptional: livre", "not under labels"),
    ],
)
def test_wrong_rules_are_explained(run, rules, message):
    assert message in run(rules=rules, code=2)


@pytest.mark.skipif("FEDWARD_TEST_DATA" not in os.environ, reason="set FEDWARD_TEST_DATA")
@pytest.mark.parametrize("sample", ["STS_002_CT", "STS_002_MR_T1", "STS_002_PET"])
def test_a_real_export_equals_its_published_conversion(run, out, sample):
    folder = Path(os.environ["FEDWARD_TEST_DATA"], "dicom-rtstruct", sample)
    run(source=folder)
    [scan] = scans(out).values()
    for found, name in ((scan.image[0], "reference"), (scan.labels, "mask")):
        expected = nibabel.as_closest_canonical(nibabel.load(folder / f"{name}.nii.gz"))
        assert np.allclose(found, expected.get_fdata(), atol=1e-2)
        assert np.allclose(scan.affine, expected.affine, atol=1e-2)


@pytest.mark.parametrize("kind", ["archive", "own study"])
def test_an_optional_label_in_an_unread_file_does_not_become_background(run, source, out, kind):
    series = write_study(source, 1, {"Liver": LIVER})
    write_study(source, 2, {"Liver": LIVER})
    path = source / "1/lesion"
    drawing = write_rtstruct(path, series, {"Lesion": INSIDE})
    drawing.StudyInstanceUID = "1.2.3"
    save(drawing)
    if kind == "archive":
        path.unlink()
        path.with_suffix(".zip").write_bytes(b"PK\3\4")
    else:
        os.truncate(path, path.stat().st_size - 100)
    assert "tumour may be in a file that cannot be used" in run(rules=RULES + "optional: tumour", code=1)
    assert list(scans(out)) == [2]


def test_an_unlisted_name_beside_an_absent_optional_label_gets_a_note(run, source):
    write_study(source, 1, {"Liver": LIVER, "Metastase": INSIDE})
    assert "tumour counts as absent" in run(rules=RULES + "optional: tumour")
    assert "counts as absent" not in run(rules=RULES + "optional: tumour\nomit: Metastase")


@pytest.mark.parametrize("name", ["localizer_bh", "3-Plane Loc", "SURVEY", "Monitoring 10.0 B30s", "Smart Prep Series"])
def test_unmarked_scouts_and_bolus_tracking_are_no_problem(run, source, out, name):
    planes = ([1, 0, 0, 0, 1, 0], [1, 0, 0, 0, 0, -1], [0, 1, 0, 0, 0, -1])
    is_ct = name.startswith(("Monitoring", "Smart"))
    geometry = {"ImagePositionPatient": [0, 0, 0]} if is_ct else {"ImageOrientationPatient": lambda i: planes[i % 3]}
    shared = {"modality": "CT" if is_ct else "MR", "SeriesDescription": name}
    write_study(source, 1, {"Liver": LIVER}, **shared)
    write_study(source, 2, **shared, **geometry)
    assert "1 labelled and 0 unlabelled" in run()


@pytest.mark.parametrize(
    ("modality", "slices", "attributes"),
    [
        ("CT", 1, {"SeriesDescription": "Exam Summary", "ImageType": r"DERIVED\SECONDARY\REF_SURVIEW"}),
        ("CT", 1, {"SeriesDescription": "Topogram 0.6 T20f", "ImageType": None}),
        ("MR", 1, {"SeriesDescription": "FAST LOCALIZER"}),
        ("MR", 3, {"SeriesDescription": "RF FAST PILOT"}),
    ],
)
def test_a_scout_in_one_plane_is_no_case(run, source, modality, slices, attributes):
    write_study(source, 1, {"Liver": LIVER}, modality=modality)
    write_series(source / "scout", voxels(2)[:, :, :slices], AFFINE, modality, **attributes)
    assert "1 labelled and 0 unlabelled" in run()


@pytest.mark.parametrize(
    ("name", "content"),
    [("IM0005", b""), ("1.2.840.5", bytes(100)), ("I50", bytes(4096)), ("lesion.DCM", b"<html>Timeout</html>")],
    ids=["empty", "preamble", "zeros", "text"],
)
def test_a_file_that_a_failed_copy_left_is_a_problem(run, source, name, content):
    write_study(source, 1, {"Liver": LIVER})
    (source / "1" / name).write_bytes(content)
    text = run(rules=RULES + "optional: tumour", code=1)
    assert name in text
    assert "tumour may be in a file that cannot be used" in text


def test_empty_files_of_other_programs_are_no_problem(run, source, tmp_path):
    write_study(source, 1, {"Liver": LIVER})
    for name in ("LOCKFILE", "export2024.log", ".lock1", "._slice.dcm"):
        (source / "1" / name).touch()
    assert "1 labelled" in run(source=shutil.make_archive(tmp_path / "export", "zip", source))


@pytest.mark.parametrize(("channel", "own", "other"), [("CT", "CT", "PT"), ("T2", "MR", "CT"), ("PET", "PT", "CT")])
def test_a_channel_takes_no_modality_that_contradicts_its_name(run, source, out, channel, own, other):
    write_study(source, 1, {"Liver": LIVER}, modality=own, SeriesDescription="Abdomen")
    write_study(source, 2, {"Liver": LIVER}, modality=other, SeriesDescription="Abdomen")
    run(rules=f"channels: {{{channel}: {{description: abdomen}}}}")
    assert list(scans(out)) == [1]
    run(rules=f"channels: {{{channel}: {{modality: [{own}, {other}]}}}}")
    assert sorted(scans(out)) == [1, 2]
