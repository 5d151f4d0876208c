"""`fedward predict` with DICOM in and DICOM-SEG or RTSTRUCT out."""

import hashlib
from pathlib import Path

import highdicom
import nibabel
import numpy as np
import pytest
from hack.dicom_files import item, write_series
from PIL import Image
from tests.photographs import PHOTOGRAPH, write_photograph
from tests.unit.cli import trained_models as models
from tests.unit.cli.trained_models import predict, table, voxels
from tests.unit.importers.dicom.reading import OBLIQUE
from tests.unit.node.trainer import program_agent as agent
from tests.unit.node.trainer.brats_folders import save

pytestmark = pytest.mark.torch

IMAGE = np.rint(models.draw()[0])
STUDY = {"StudyInstanceUID": "1.2.3", "FrameOfReferenceUID": "1.2.4"}
OPTIONAL_ADC = "channels: {dwi: {description: dwi}, adc: {description: adc, optional: true}}"


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def untrained(channels=("CT",), **training):
    plan = models.organ_plan(channels, models.VALUES, activation="softmax", **training)
    return models.deliver(Path("model"), plan, agent.create_model(plan, Path.cwd()))


def label_map(path, series):
    sources = [image.SOPInstanceUID for image in series]
    numbers = highdicom.seg.segread(path).get_pixels_by_source_instance(
        sources, combine_segments=True, assert_missing_frames_are_empty=True
    )
    assert len(np.unique(numbers)) > 1
    return np.take([0, *models.ORGANS.values()], numbers.T)


def test_rules_choose_the_channels_and_the_seg_equals_the_result_for_nifti(capsys):
    model = untrained(("t1", "t2"))
    write_series("study", np.abs(IMAGE), OBLIQUE, "MR", SeriesDescription="ax T2", **STUDY)
    series = write_series("study", IMAGE, OBLIQUE, "MR", SeriesDescription="ax T1", SeriesNumber=5, **STUDY)
    save(Path("nifti/a_0000.nii.gz"), IMAGE, OBLIQUE)
    save(Path("nifti/a_0001.nii.gz"), np.abs(IMAGE), OBLIQUE)
    assert predict(model, "study", "--out=out") == 2
    assert "--rules" in capsys.readouterr().err

    Path("rules.yaml").write_text("channels: {t2: {description: '*t2'}, t1: {description: '*t1'}}")
    assert predict(model, "study", "nifti", "--out=out", "--rules=rules.yaml", "--probabilities") == 0
    of_dicom, of_nifti = (nibabel.load(f"out/probabilities/{case}/spleen.nii.gz") for case in ("study_series5", "a"))
    np.testing.assert_allclose(of_dicom.dataobj, of_nifti.dataobj, atol=1e-3)
    np.testing.assert_allclose(of_dicom.affine, OBLIQUE, atol=1e-3)
    assert np.array_equal(label_map("out/study_series5.seg.dcm", series), voxels("out/a.nii.gz"))
    printed = capsys.readouterr().out
    assert f"2 scan files (nifti/*.nii.gz), {2 * len(series)} DICOM files" in Path("out/outlines.html").read_text(
        "utf-8"
    )
    assert "unused" not in printed
    seg = highdicom.seg.segread("out/study_series5.seg.dcm")
    assert [segment.SegmentLabel for segment in seg.SegmentSequence] == list(models.REGIONS)
    assert seg.ReferencedSeriesSequence[0].SeriesInstanceUID == series[0].SeriesInstanceUID
    assert seg.DeviceSerialNumber == hashlib.sha256((model / "model.safetensors").read_bytes()).hexdigest()


@pytest.mark.parametrize(("present", "absent"), [("dwi", "adc"), ("adc", "dwi")])
def test_a_study_without_a_channel_gives_what_its_nifti_gives_with_a_note(present, absent):
    channels = ("dwi", "adc")
    series = write_series("study", IMAGE, OBLIQUE, "MR", SeriesDescription=present, **STUDY)
    save(Path(f"nifti/a_000{channels.index(present)}.nii.gz"), IMAGE, OBLIQUE)
    Path("rules.yaml").write_text(OPTIONAL_ADC)
    assert predict(untrained(channels, channelDropout=0.15), "study", "nifti", "--out=out", "--rules=rules.yaml") == 0
    assert np.array_equal(label_map("out/study_series1.seg.dcm", series), voxels("out/a.nii.gz"))
    assert all(f"has no {absent}" in row["note"] for row in table(Path("out")))


def test_an_optional_channel_is_still_needed_by_a_model_that_always_had_it():
    write_series("study", IMAGE, OBLIQUE, "MR", SeriesDescription="dwi", **STUDY)
    Path("rules.yaml").write_text(OPTIONAL_ADC)
    assert predict(untrained(("dwi", "adc")), "study", "--out=out", "--rules=rules.yaml") == 1
    (row,) = table(Path("out"))
    assert "training.channelDropout" in row["note"]


@pytest.mark.parametrize("removed", ["rtstruct", "seg"])
def test_importing_either_result_of_a_tilted_series_gives_the_same_voxels(removed, command):
    tilted = OBLIQUE.copy()
    tilted[:, 2] += 0.3 * tilted[:, 1]
    write_series("export/ct", IMAGE, tilted)
    assert predict(untrained(), "export/ct", "--out=export/out", "--rtstruct") == 0
    Path(f"export/out/ct_series1.{removed}.dcm").unlink()
    Path("rules.yaml").write_text("labels: {spleen: spleen, lobe: Liver_lobe, kidney: kidney}\nusePredictions: true")
    command("data", "import", "export", "data", "--rules=rules.yaml", "--state=state", "--workers=1")
    (imported,) = Path("data/labelsTr").iterdir()
    expected = voxels("export/out/ct_series1.nii.gz")
    assert expected.any()
    assert np.array_equal(np.take([0, *models.ORGANS.values()], voxels(imported)), expected)


def test_a_broken_series_fails_alone_and_scouts_and_previews_are_left_out():
    write_series("export/=1+1", IMAGE, **STUDY)
    write_series("export/scout", IMAGE[:, :, 0], ImageType=r"ORIGINAL\PRIMARY\LOCALIZER", **STUDY)
    Path(write_series("export/gap", IMAGE, **STUDY)[5].filename).unlink()
    Image.new("L", (8, 8)).save("export/preview.jpg")
    assert predict(untrained(), "export", "--out=out") == 1
    assert {path.name for path in Path("out").iterdir()} == {
        "=1+1_series1.nii.gz",
        "=1+1_series1.seg.dcm",
        "outlines.html",
        "volumes.csv",
    }
    notes = {row["case"]: row["note"] for row in table(Path("out"))}
    assert set(notes) == {"gap_series1", "'=1+1_series1"}
    assert "slices are missing" in notes["gap_series1"]


def test_a_radiograph_gives_what_its_png_gives():
    picture = (IMAGE[:, :, 8] + 1200).astype(np.uint16)
    series = write_series("export", picture, modality="DX")
    Path(series[0].filename).rename("chest.dcm")
    Image.fromarray(picture.T).save("same.png")
    assert predict(untrained(("xray",), patch=[16, 16]), "chest.dcm", "same.png", "--out=out", "--probabilities") == 0
    of_dicom = voxels("out/probabilities/chest/spleen.nii.gz").squeeze().T
    np.testing.assert_allclose(of_dicom, Image.open("out/probabilities/same/spleen.tif"), atol=1e-4)
    assert np.array_equal(label_map("out/chest.seg.dcm", series)[:, :, 0].T, Image.open("out/same.png"))


def test_the_seg_of_an_ultrasound_picture_lies_on_its_uncropped_pixels():
    picture = (IMAGE[:, :, 8] + 1200).astype(np.uint16)
    right, bottom = np.add(picture.shape, 2).tolist()
    corners = {"RegionLocationMinX0": 3, "RegionLocationMinY0": 3, "RegionLocationMaxX1": right}
    regions = [item(RegionSpatialFormat=1, RegionLocationMaxY1=bottom, **corners)]
    series = write_series("export", np.pad(picture, 3), modality="US", SequenceOfUltrasoundRegions=regions)
    Path(series[0].filename).rename("thyroid.dcm")
    Image.fromarray(picture.T).save("same.png")
    assert predict(untrained(("us",), patch=[16, 16]), "thyroid.dcm", "same.png", "--out=out", "--rtstruct") == 0
    assert np.array_equal(label_map("out/thyroid.seg.dcm", series)[:, :, 0].T, np.pad(Image.open("out/same.png"), 3))
    assert "no RT Structure Set" in next(row["note"] for row in table(Path("out")) if row["case"] == "thyroid")


def test_a_photograph_gives_the_result_of_its_png_and_a_screenshot_gives_none(capsys):
    pixels = np.random.default_rng(0).integers(0, 256, (32, 48, 3), np.uint8)
    photograph = write_photograph("export/eye.dcm", pixels)
    write_photograph("export/skin.dcm", modality="DMS")
    write_photograph("export/report.dcm", modality="OT")
    Image.fromarray(pixels).save("same.png")
    model = untrained(("red", "green", "blue"), patch=[16, 16])
    assert predict(model, "export", "same.png", "--out=out") == 0
    assert np.array_equal(label_map("out/eye.seg.dcm", [photograph])[:, :, 0].T, Image.open("out/same.png"))
    assert {row["case"] for row in table(Path("out"))} == {"eye", "same", "skin"}
    assert "modalities DMS, OP" in "".join(capsys.readouterr())
    Path("rules.yaml").write_text("useCaptures: true")
    assert predict(model, "export/report.dcm", "--out=captures", "--rules=rules.yaml") == 0


def test_a_channel_named_op_takes_an_opposed_phase_mri_as_well_as_a_photograph():
    write_series(Path("export/dixon"), IMAGE[:, :, 0], modality="MR")
    write_photograph("export/eye.dcm")
    write_photograph("export/face.dcm", modality="XC")
    assert predict(untrained(("OP",), patch=[16, 16]), "export", "--out=out") == 0
    cases = {row["case"] for row in table(Path("out"))}
    assert len(cases) == 2
    assert "eye" in cases
    assert "face" not in cases


def test_an_imported_photograph_gives_the_result_of_its_png(command):
    write_photograph("export/eye.dcm")
    Image.fromarray(PHOTOGRAPH).save("same.png")
    command("data", "import", "export", "imported", "--state", "state", "--workers=1")
    assert predict(untrained(("red", "green", "blue"), patch=[16, 16]), "imported", "same.png", "--out=out") == 0
    [result] = Path("out").glob("p*.nii.gz")
    assert np.array_equal(nibabel.load(result).get_fdata()[:, :, 0].T, Image.open("out/same.png"))
