"""JPEG-LS streams that CharLS 2 encoded from known pixels."""

import numpy as np
import pytest
from hack.dicom_files import write_series
from pydicom import uid
from pydicom.encaps import encapsulate

from fedward_import.dicom.attributes import Attributes
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.pixels import Decoder, read_format

LOWER_HALF = np.arange(64).reshape(8, 8) // 32
SEVEN_BITS = (
    "ffd8fff7000b070008000801011100ffda0008010100000000ee5e03644221080000104c10440810000018e4232221840c84ac43cc"
    "00000f66211821fa44922000003180011cb2e4ffd9"
)
EIGHT_BITS = "ffd8fff7000b080008000801011100ffda0008010100000000ff7c1257cfffd9"
TWELVE_BITS = "ffd8fff7000b0c0008000801011100ffda0008010100000000ff7c22408208421081e0ffd9"
COLOUR_HEADER = "ffd8fff70011080008000803011100021100031100"
COLOUR_SCANS = {
    "by plane": "ffda0008010100000000ff7c000005b657cfffda0008010200000000ff7c0000071a57cf"
    "ffda0008010300000000ff7c0000058a57cfffd9",
    "by line": "ffda000c03010002000300000100ff7fff7fff4000005b6578013ff063ff1ddfe0ffd9",
    "by sample": "ffda000c03010002000300000200ff7c000005b80a19257fff795effd9",
}


def decoder_of(folder, stream, bits, **attributes):
    image = write_series(folder, np.zeros((8, 8, 1)))[0]
    image.update({"BitsAllocated": bits, "BitsStored": bits, "PixelRepresentation": 0} | attributes)
    image.file_meta.TransferSyntaxUID = uid.JPEGLSLossless
    image.PixelData = encapsulate([bytes.fromhex(stream)])
    return Decoder(Attributes(image), read_format(Attributes(image)))


@pytest.mark.parametrize(
    ("stream", "bits", "is_signed", "expected"),
    [
        pytest.param(SEVEN_BITS, 8, False, np.arange(64).reshape(8, 8) ** 2 // 9 % 128, id="7 of 8 bits"),
        pytest.param(EIGHT_BITS, 16, False, 253 * LOWER_HALF, id="8 of 16 bits"),
        pytest.param(TWELVE_BITS, 16, False, 4093 * LOWER_HALF, id="12 of 16 bits"),
        pytest.param(TWELVE_BITS, 16, True, -3 * LOWER_HALF, id="signed"),
    ],
)
def test_a_stream_may_have_fewer_bits_than_its_header_states(tmp_path, stream, bits, is_signed, expected):
    assert np.array_equal(decoder_of(tmp_path, stream, bits, PixelRepresentation=int(is_signed)).frame(0), expected)


def test_a_stream_with_more_bits_is_refused(tmp_path):
    with pytest.raises(DicomError, match="differ in size"):
        decoder_of(tmp_path, TWELVE_BITS, 8).frame(0)


@pytest.mark.parametrize("order", COLOUR_SCANS)
@pytest.mark.parametrize(("space", "expected"), [("RGB", [200, 100, 50]), ("YBR_FULL", [91, 255, 150])])
def test_colours_become_red_green_and_blue(tmp_path, order, space, expected):
    stream = COLOUR_HEADER + COLOUR_SCANS[order]
    decoder = decoder_of(tmp_path, stream, 8, SamplesPerPixel=3, PhotometricInterpretation=space)
    assert (decoder.colours(0)[4:] == expected).all()
