"""`fedward predict --masks` and a bundle's script classify the marked lesion, or say why they cannot."""

import shutil

import numpy as np
import pytest
from hack.dicom_files import write_series
from PIL import Image
from tests.unit.cli.models.classifier_bundles import exported_classifier, untrained_bundle
from tests.unit.imaging.classification.lesion_sites import odd_cases, write_site

from fedward_cli import api
from fedward_cli.errors import InputError
from fedward_cli.prediction.output import COLUMNS
from fedward_protocol.spreadsheets import csv_text

pytestmark = pytest.mark.torch


@pytest.fixture(scope="module")
def bundle(tmp_path_factory):
    return untrained_bundle(("image",), [28, 28, 3], 1, tmp_path_factory.mktemp("model"), lesion="tumour")


@pytest.fixture
def site(tmp_path):
    return write_site(tmp_path / "site", odd_cases())


def predict(bundle, site, masks, **options):
    with pytest.raises(api.PredictionFailedError) as failed:
        api.predict(bundle, site / "scans", masks=masks, out=site.parent / "out", **options)
    return {each.case: each for each in failed.value.predictions.scans}


def as_predicted(site, hidden_voxels=0, cut=()):
    """Copy the masks into a folder like the --out of a segmentation."""
    folder = shutil.copytree(site / "masks", site.parent / "segmented")
    rows = [
        (mask.stem, region, value, 48 + hidden_voxels, 1, 48, str(site / "scans" / mask.name), "", 1)
        for mask in folder.iterdir()
        for region, value in (("organ", 1), ("tumour", 2))
    ]
    rows = [(*row, "edge" if row[:2] in cut else "") for row in rows]
    (folder / "volumes.csv").write_text(csv_text([COLUMNS, *rows]))
    return folder


@pytest.mark.parametrize("source", ["dataset", "drawn", "predicted", "option"])
def test_each_source_of_masks_gives_the_result_of_the_bundles_script(bundle, site, source, monkeypatch):
    script = exported_classifier(bundle, monkeypatch)
    expected = script.predict(site / "scans/plain.nii", mask=site / "masks/plain.nii", mask_values=[2])
    masks = {"dataset": site, "predicted": as_predicted(site)}.get(source, site / "masks")
    if source == "option":
        (site / "dataset.json").unlink()
        (masks / "plain.nii").rename(masks / "plain_mask.nii")

    results = predict(bundle, site, masks, labels={"tumour": 2} if source == "option" else None)

    assert "no lesion" in results.pop("healthy").failure
    assert "no mask" in results.pop("undrawn").failure
    assert [name for name, each in results.items() if "largest" in " ".join(each.notes)] == ["two"]
    for each in results.values():
        assert each.classes["shape"].probabilities == pytest.approx(expected["shape"]["probabilities"], abs=1e-5)


@pytest.mark.parametrize(("name", "export"), [("plain", "export"), ("plain_series1", "site/masks/export")])
def test_a_dicom_series_gets_the_class_of_its_nifti_file(bundle, site, tmp_path, name, export):
    (expected,) = api.predict(bundle, site / "scans/plain.nii", masks=site / "masks", out=tmp_path / "nifti").scans
    write_series(tmp_path / export / "plain", odd_cases()["plain"][0], np.diag([-1.0, 1, 1, 1]), modality="MR")
    (site / "masks/plain.nii").rename(site / f"masks/{name}.nii")

    (result,) = api.predict(bundle, tmp_path / export, masks=site / "masks", out=tmp_path / "out").scans

    assert result.classes == expected.classes


def test_a_dicom_series_gets_neither_the_mask_that_is_named_like_a_slice_nor_that_of_two_series(bundle, site, tmp_path):
    image, _ = odd_cases()["plain"]
    write_series(tmp_path / "export/other", image, modality="MR")
    for number, file in enumerate(sorted((tmp_path / "export/other").iterdir())):
        file.rename(file.with_name(str(number)))
        shutil.copy(site / "masks/plain.nii", site / f"masks/{number}.nii")
    for number in (1, 2):
        write_series(tmp_path / "export/plain", image, modality="MR", SeriesNumber=number)
        for file in list((tmp_path / "export/plain").glob("*.dcm")):
            file.rename(file.with_suffix(f".{number}"))
    with pytest.raises(InputError, match="no mask for any of the scans"):
        api.predict(bundle, tmp_path / "export", masks=site / "masks", out=tmp_path / "out")


def test_an_organ_is_not_taken_for_the_lesion_if_the_values_have_no_names(bundle, site, tmp_path):
    (site / "dataset.json").unlink()
    with pytest.raises(InputError, match="--label tumour="):
        api.predict(bundle, site / "scans/healthy.nii", masks=site / "masks", out=tmp_path / "out")


def test_a_region_that_others_cover_is_not_classified_by_its_rest(bundle, site):
    assert "--label tumour=1" in predict(bundle, site, as_predicted(site, hidden_voxels=5))["plain"].failure


def test_a_lesion_that_the_scan_cuts_off_gets_a_note_but_not_one_in_such_an_organ(bundle, site):
    results = predict(bundle, site, as_predicted(site, cut=[("plain", "tumour"), ("speck", "organ")]))
    assert [name for name, each in results.items() if "may be larger" in " ".join(each.notes)] == ["plain"]


def test_a_mask_that_an_earlier_segmentation_left_is_not_read_with_the_values_of_the_last(bundle, site):
    masks = as_predicted(site)
    shutil.copy(masks / "plain.nii", masks / "undrawn.nii")
    assert "--label tumour=" in (predict(bundle, site, masks)["undrawn"].failure or "")
    assert predict(bundle, site, masks, labels={"tumour": 2}, overwrite=True)["undrawn"].classes


def test_an_only_label_without_a_name_is_not_silently_taken_for_the_lesion(bundle, tmp_path):
    site = write_site(tmp_path / "site", {"healthy": odd_cases()["healthy"]})
    (site / "dataset.json").unlink()
    found = api.predict(bundle, site / "scans", masks=site / "masks", out=tmp_path / "out")
    assert "--label tumour=" in " ".join(found.warnings)


def test_a_scan_with_two_masks_or_that_of_another_gets_no_class(bundle, site):
    shutil.copy(site / "masks/two.nii", site / "masks/plain_seg.nii")
    shutil.copy(site / "masks/two.nii", site / "masks/shifted.nii")
    results = predict(bundle, site, site / "masks")
    assert [name for name, each in results.items() if each.classes] == ["speck", "two"]


def test_the_model_does_not_fall_back_on_the_whole_scan(bundle, site, tmp_path, monkeypatch):
    with pytest.raises(InputError, match="--masks"):
        api.predict(bundle, site / "scans", out=tmp_path / "out")
    script = exported_classifier(bundle, monkeypatch)
    for mask, cause in (
        (None, "give its mask"),
        (site / "masks/plain.nii", "several values"),
        (site / "masks/shifted.nii", "grid"),
    ):
        with pytest.raises(ValueError, match=cause):
            script.predict(site / "scans/plain.nii", mask=mask)


@pytest.mark.parametrize(
    ("value", "palette"),
    [(255, None), (2, [0, 0, 0, 128, 0, 0, 0, 128, 0]), (255, np.repeat(range(255, -1, -1), 3).tolist())],
    ids=["grey", "coloured palette", "ImageJ's inverting table"],
)
def test_the_script_crops_a_picture_as_predict_does(tmp_path, monkeypatch, value, palette):
    bundle = untrained_bundle(("image",), [28, 28], 1, tmp_path, lesion="mass")
    scan, mask = tmp_path / "001_0000.png", tmp_path / "drawn/001.png"
    mask.parent.mkdir()
    Image.fromarray(np.random.default_rng(0).integers(0, 256, (50, 70), np.uint8)).save(scan)
    drawn = Image.fromarray(np.pad(np.full((10, 20), value, np.uint8), ((2, 38), (40, 10))))
    if palette:
        drawn.putpalette(palette)
    drawn.save(mask)

    (result,) = api.predict(bundle, scan, masks=mask.parent, out=tmp_path / "out").scans

    expected = exported_classifier(bundle, monkeypatch).predict(scan, mask=mask, mask_values=[2] * (value == 2))
    assert result.classes["shape"].probabilities == pytest.approx(expected["shape"]["probabilities"], abs=1e-5)


@pytest.mark.parametrize(
    ("folder", "patient", "other"),
    [("p1", "p1", "p2"), ("p1/masks", "p1", "p2"), ("labelsTs/p1", "p1", "p2"), ("1/2", "1/2", "2/1")],
)
def test_a_mask_in_a_patients_folder_serves_only_that_patient(bundle, site, tmp_path, folder, patient, other):
    for kind, place in (("scans", f"new/{patient}"), ("scans", f"new/{other}"), ("masks", f"drawn/{folder}")):
        (tmp_path / place).mkdir(parents=True)
        shutil.copy(site / kind / "plain.nii", tmp_path / place / "scan.nii")
    options = {"masks": tmp_path / "drawn", "labels": {"tumour": 2}}

    (own,) = api.predict(bundle, tmp_path / f"new/{patient}/scan.nii", out=tmp_path / "own", **options).scans

    assert own.classes
    with pytest.raises(InputError, match="no mask for any of the scans"):
        api.predict(bundle, tmp_path / f"new/{other}/scan.nii", out=tmp_path / "other", **options)
