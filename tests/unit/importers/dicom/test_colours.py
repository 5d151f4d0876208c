"""Each way to store a photograph gives its red, green and blue."""

import io
from dataclasses import replace
from pathlib import Path

import numpy as np
import pydicom
import pytest
from hack.dicom_files import save
from PIL import Image
from pydicom import uid
from pydicom.encaps import encapsulate
from tests.photographs import PHOTOGRAPH, write_photograph
from tests.unit.importers.dicom.reading import stack_in

from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.volumes import read_volume

YBR = np.asarray(Image.fromarray(PHOTOGRAPH).convert("YCbCr"))
BUNDLED = Path(pydicom.__file__).parent / "data/test_files"


def colours_in(path):
    stack = stack_in(path)
    return np.dstack([read_volume(replace(stack, colour=colour)).values[:, :, 0].T for colour in range(3)])


def compressed(form="JPEG", **options):
    stream = io.BytesIO()
    Image.fromarray(PHOTOGRAPH).save(stream, form, quality=95, **options)
    return stream.getvalue()


def write_stream(path, stream, photometric, syntax=uid.JPEGBaseline8Bit, planar=0):
    image = write_photograph(path)
    image.file_meta.TransferSyntaxUID = syntax
    image.update({"PhotometricInterpretation": photometric, "PlanarConfiguration": planar})
    image.add_new("PixelData", "OB", encapsulate([stream]))
    save(image)
    return path


@pytest.mark.parametrize("syntax", [uid.ExplicitVRLittleEndian, uid.ImplicitVRLittleEndian])
@pytest.mark.parametrize("planar", [0, 1])
@pytest.mark.parametrize(("photometric", "stored"), [("RGB", PHOTOGRAPH), ("YBR_FULL", YBR)])
def test_uncompressed_colours(tmp_path, photometric, stored, planar, syntax):
    image = write_photograph(tmp_path / "photo")
    image.file_meta.TransferSyntaxUID = syntax
    image.update({"PhotometricInterpretation": photometric, "PlanarConfiguration": planar})
    image.PixelData = (np.moveaxis(stored, 2, 0) if planar else stored).tobytes()
    save(image)
    np.testing.assert_allclose(colours_in(tmp_path / "photo"), PHOTOGRAPH, atol=3 * (photometric != "RGB"))


@pytest.mark.parametrize("planar", [0, 1])
@pytest.mark.parametrize(("photometric", "stored"), [("RGB", PHOTOGRAPH), ("YBR_FULL", YBR)])
def test_run_length_encoded_colours(tmp_path, photometric, stored, planar):
    image = write_photograph(tmp_path / "photo", stored)
    image.PhotometricInterpretation = photometric
    image.compress(uid.RLELossless)
    image.PlanarConfiguration = planar
    save(image)
    np.testing.assert_allclose(colours_in(tmp_path / "photo"), PHOTOGRAPH, atol=3)


@pytest.mark.parametrize("planar", [0, 1])
@pytest.mark.parametrize("photometric", ["YBR_FULL_422", "RGB"])
@pytest.mark.parametrize("options", [{"subsampling": 0}, {"subsampling": 2}, {"progressive": True}, {"keep_rgb": True}])
def test_a_jpeg_is_read_as_its_own_markers_say_whatever_the_header_claims(tmp_path, options, photometric, planar):
    path = write_stream(tmp_path / "photo", compressed(**options), photometric, planar=planar)
    np.testing.assert_allclose(colours_in(path), PHOTOGRAPH, atol=6)


def test_a_jpeg_with_adobes_marker_is_converted_once(tmp_path):
    marker = b"\xff\xee\x00\x0eAdobe\x00\x64\x00\x00\x00\x00\x01"
    stream = compressed()
    path = write_stream(tmp_path / "photo", stream[:2] + marker + stream[2:], "YBR_FULL_422")
    np.testing.assert_allclose(colours_in(path), PHOTOGRAPH, atol=6)


@pytest.mark.parametrize(
    "name", ["SC_jpeg_no_color_transform", "SC_rgb_jpeg_app14_dcmd", "SC_rgb_dcmtk_+eb+cr", "SC_rgb_jpeg_lossy_gdcm"]
)
def test_jpegs_of_other_programs_have_the_colours_that_pydicom_reads(tmp_path, name):
    image = pydicom.dcmread(BUNDLED / f"{name}.dcm")
    image.update({"Modality": "GM", "SOPClassUID": uid.VLMicroscopicImageStorage})
    image.save_as(tmp_path / "photo")
    np.testing.assert_allclose(colours_in(tmp_path / "photo"), image.pixel_array, atol=1)


@pytest.mark.parametrize("photometric", ["YBR_FULL_422", "RGB"])
def test_a_jpeg_under_the_extended_syntax(tmp_path, photometric):
    path = write_stream(tmp_path / "photo", compressed(), photometric, uid.JPEGExtended12Bit)
    np.testing.assert_allclose(colours_in(path), PHOTOGRAPH, atol=6)


@pytest.mark.parametrize("planar", [0, 1])
@pytest.mark.parametrize(("photometric", "transform"), [("RGB", 0), ("YBR_RCT", 1), ("YBR_ICT", 1), ("YBR_FULL", 1)])
def test_colours_in_jpeg_2000(tmp_path, photometric, transform, planar):
    stream = compressed("JPEG2000", no_jp2=True, mct=transform, irreversible=photometric == "YBR_ICT")
    path = write_stream(tmp_path / "photo", stream, photometric, uid.JPEG2000, planar)
    np.testing.assert_allclose(colours_in(path), PHOTOGRAPH, atol=2)


def test_sixteen_bits_are_kept(tmp_path):
    deep = PHOTOGRAPH.astype(np.uint16) * 257
    write_photograph(tmp_path / "photo", deep)
    assert np.array_equal(colours_in(tmp_path / "photo"), deep)


def test_what_a_camera_appends_to_its_jpeg_is_ignored(tmp_path):
    path = write_stream(tmp_path / "photo", compressed() + b"the camera's own data" * 9, "YBR_FULL_422")
    np.testing.assert_allclose(colours_in(path), PHOTOGRAPH, atol=6)


def test_a_jpeg_that_is_cut_short_is_refused_although_its_thumbnail_is_whole(tmp_path):
    stream = compressed(comment=compressed())[:-60]
    with pytest.raises(DicomError, match="cut short"):
        colours_in(write_stream(tmp_path / "photo", stream, "YBR_FULL_422"))


def test_a_colour_space_that_cannot_be_converted_is_refused(tmp_path):
    image = write_photograph(tmp_path / "photo")
    image.PhotometricInterpretation = "HSV"
    save(image)
    with pytest.raises(DicomError, match="colour space"):
        colours_in(tmp_path / "photo")


def test_colours_with_more_columns_than_their_header_states_are_refused(tmp_path):
    image = write_photograph(tmp_path / "photo")
    image.Columns -= 2
    save(image)
    with pytest.raises(DicomError, match="differ in size"):
        colours_in(tmp_path / "photo")
