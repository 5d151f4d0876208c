"""Real files against their published answers, and against other readers."""

import os
from dataclasses import replace
from pathlib import Path

import numpy as np
import pydicom
import pytest
import SimpleITK
from scipy.ndimage import map_coordinates
from tests.unit.importers.dicom.reading import series_in, stack_in, structures_in, volume_in

from fedward_imaging.io.reading import read_file
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.headers import read_header
from fedward_import.dicom.series import stored_values
from fedward_import.dicom.stacks import select_stack
from fedward_import.dicom.volumes import read_volume

BUNDLED = Path(pydicom.__file__).parent / "data/test_files"
VENDORS = ("ge", "philips", "siemens", "siemens_enhanced", "hyperfine_multiframe", "jpeg2000", "jpeg_lossless", "rle")
SARCOMA = [f"dicom-rtstruct/STS_002_{name}" for name in ("CT", "MR_T1", "PET")]


@pytest.fixture
def data():
    return Path(os.environ.get("FEDWARD_TEST_DATA") or pytest.skip("FEDWARD_TEST_DATA is not set"))


def answer(path, grid):
    file = read_file(path)
    np.testing.assert_allclose(grid.ras_affine, file.affine, atol=0.01)
    return grid.from_ras(file.grid.to_ras(file.values[..., 0]))


@pytest.mark.parametrize("name", [*(f"dicom-vendors/{vendor}" for vendor in VENDORS), *SARCOMA])
def test_a_series_equals_its_reference(data, name):
    volume = volume_in(data / name / "dicom")
    np.testing.assert_allclose(volume.values, answer(data / name / "reference.nii.gz", volume.grid), atol=1e-3)
    assert not volume.notes


@pytest.mark.parametrize(
    "number", [f"{kind}_{each}" for kind, count in enumerate((1, 1, 6, 5, 3, 1)) for each in range(count)]
)
def test_each_reference_object_has_its_published_suv(data, number):
    [structures] = map(structures_in, (data / f"dicom-suv/DRO_{number}").glob("RS/*"))
    stack = stack_in(data / f"dicom-suv/DRO_{number}/PT")
    volume = read_volume(stack)
    # DRO_2_3 stores the three values as 5, 26 and 105, so one step is an SUV of 0.038.
    tolerance = 0.038 if number == "2_3" else 0.005
    inside = volume.values[structures.mask(structures.names[0], stack)]
    np.testing.assert_allclose([inside.min(), np.median(inside), inside.max()], [0.2, 1, 4], atol=tolerance)
    assert not volume.notes


@pytest.mark.parametrize("name", ["examples_rgb_color", "examples_palette", "examples_jpeg2k"])
def test_real_ultrasound_has_the_colours_that_itk_reads(name):
    expected = SimpleITK.GetArrayFromImage(SimpleITK.ReadImage(BUNDLED / f"{name}.dcm"))[0]
    expected = expected >> 8 if expected.itemsize == 2 else expected
    stack = select_stack(series_in(BUNDLED / f"{name}.dcm"), crop=False)
    for colour in range(3):
        assert np.array_equal(read_volume(replace(stack, colour=colour)).values[:, :, 0].T, expected[..., colour])


@pytest.mark.parametrize("name", ["SC_rgb_jpeg_gdcm", "SC_rgb_dcmtk_+eb+cy+np", "SC_ybr_full_422_uncompressed"])
def test_colours_in_jpeg_and_ybr_become_red_green_and_blue(tmp_path, name):
    image = pydicom.dcmread(BUNDLED / f"{name}.dcm")
    image.Modality = "US"
    image.save_as(tmp_path / "picture")
    colours = [read_volume(replace(stack_in(tmp_path), colour=colour)).values[:, :, 0].T for colour in range(3)]
    expected = pydicom.dcmread(BUNDLED / "SC_rgb_rle.dcm").pixel_array  # the same colour bars, lossless
    assert np.abs(np.dstack(colours) - expected).mean() < 5


def test_a_lost_block_in_a_jpeg_is_noticed(data, tmp_path):
    content = bytearray(min((data / "dicom-vendors/jpeg_lossless/dicom").iterdir()).read_bytes())
    content[-20480:-16384] = bytes(4096)
    (tmp_path / "slice").write_bytes(content)
    with pytest.raises(DicomError, match="damaged"):
        volume_in(tmp_path)


def test_names_in_every_character_set_equal_what_pydicom_reads():
    images = [image for image in map(pydicom.dcmread, BUNDLED.glob("../charset_files/*.dcm")) if "PixelData" in image]
    assert len(images) > 10
    for image in images:
        assert read_header(Path(image.filename)).info.patient_name == image.PatientName


def test_a_series_without_uids_equals_what_itk_reads(data):
    folder = data / "ct-organs/example_ct_dicom"
    volume = volume_in(folder)
    files = sorted(folder.iterdir(), key=lambda path: pydicom.dcmread(path).ImagePositionPatient[2])
    assert np.array_equal(volume.values[:, :, 3].T, SimpleITK.GetArrayFromImage(SimpleITK.ReadImage(files[3]))[0])
    assert answer(data / "ct-organs/example_seg_dicom.nii.gz", volume.grid).shape == volume.values.shape


def test_a_tilted_ct_equals_each_slice_at_its_place(data):
    folder = data / "dicom-ct-tilt/philips_ct_tilt/dicom"
    volume = volume_in(folder)
    assert volume.notes == ("a tilt of 18.5° was corrected",)
    pixels = np.mgrid[2:510:5, 2:510:5].reshape(2, -1)
    for image in map(pydicom.dcmread, folder.iterdir()):
        steps = np.reshape(image.ImageOrientationPatient, (2, 3)) * image.PixelSpacing[0]
        points = (pixels.T @ steps + image.ImagePositionPatient) * (-1, -1, 1)
        voxels = np.linalg.solve(volume.grid.affine[:3, :3], (points - volume.grid.affine[:3, 3]).T)
        found = map_coordinates(volume.values, voxels, float, order=1, mode="nearest")
        assert np.abs(found + 1024 - image.pixel_array.T[*pixels]).mean() < 3


@pytest.mark.parametrize("name", SARCOMA)
def test_contours_equal_their_mask(data, name):
    stack = stack_in(data / name / "dicom")
    structures = structures_in(data / name / "rtstruct/RS.dcm")
    assert structures.references.match(stack.series)
    assert np.array_equal(structures.mask(structures.names[0], stack), answer(data / name / "mask.nii.gz", stack.grid))
    assert not structures.notes


@pytest.mark.parametrize(
    ("seg", "answers"),
    [("23x38x3/label", "label"), ("24x38x3/label", "label"), ("ct/liver", "liver_seg"), ("ct/partial_overlaps", "p*")],
)
def test_segments_equal_their_label_maps(data, seg, answers):
    path = data / f"dicom-seg/{seg}.dcm"
    stack = stack_in(path.parent / "dicom")
    structures = structures_in(path)
    maps = [answer(file, stack.grid) for file in path.parent.glob(f"{answers}.nrrd")]
    expected = {(labels == value).tobytes() for labels in maps for value in np.unique(labels)[1:]}
    assert structures.references.match(stack.series) == 2
    assert {structures.mask(name, stack).tobytes() for name in structures.names} == expected


@pytest.mark.parametrize("syntax", ["RLE", "bigendian", "padded", "implicit", "jp2klossless", "jpeg_ls_lossless"])
def test_each_transfer_syntax_gives_the_same_pixels(syntax):
    expected = pydicom.dcmread(BUNDLED / "MR_small.dcm").pixel_array
    assert np.array_equal(volume_in(BUNDLED / f"MR_small_{syntax}.dcm").values[:, :, 0].T, expected)


@pytest.mark.parametrize("name", ["JPGExtended", "JPEG2000", "image_dfl", "JPEGLSNearLossless_16"])
def test_lossy_and_deflated_pixels_equal_what_itk_reads(name):
    path = BUNDLED / f"{name}.dcm"
    expected = SimpleITK.GetArrayFromImage(SimpleITK.ReadImage(path))
    assert np.array_equal(list(stored_values(read_header(path), [0])), expected)


@pytest.mark.parametrize(
    ("name", "reason"),
    [("MR_truncated", "cut short"), ("SC_rgb_rle", "colour"), ("rtdose", "no images"), ("test-SR", "no images")],
)
def test_what_is_no_scan_is_refused(name, reason):
    with pytest.raises(DicomError, match=reason):
        volume_in(BUNDLED / f"{name}.dcm")


def test_a_jpeg_that_crashes_its_decoder_costs_only_its_series(data, tmp_path):
    folder = data / "dicom-vendors/jpeg_lossless"
    content = bytearray(min((folder / "dicom").iterdir()).read_bytes())
    content[content.index(b"\xff\xd8\xff\xc3") + 6] = 200  # bits for each pixel
    (tmp_path / "slice").write_bytes(content)
    with pytest.raises(DicomError, match="damaged"):
        volume_in(tmp_path)
    volume = volume_in(folder / "dicom")
    assert np.array_equal(volume.values, answer(folder / "reference.nii.gz", volume.grid))
