"""Decode the stored values of frames, in any transfer syntax."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from io import BytesIO
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL.JpegImagePlugin import JpegImageFile
from pydicom import uid
from pydicom.dataset import Dataset, FileMetaDataset
from pydicom.encaps import encapsulate, generate_frames
from pydicom.pixels.decoders.base import get_decoder
from pydicom.pixels.processing import apply_color_lut, convert_color_space
from pydicom.pixels.utils import pixel_array

from fedward_import.dicom.attributes import PIXEL_TAGS, Attributes, transfer_syntax
from fedward_import.dicom.errors import CUT_SHORT, DicomError
from fedward_import.dicom.files import Source, open_source
from fedward_import.dicom.gdcm import decompress_with_gdcm

MOST_PIXELS = 1 << 26
"""The most pixels of one frame: 8,192 × 8,192. A mammogram has half as many at most."""
MOST_FRAMES = 100_000

_GDCM_SYNTAXES = (uid.JPEGExtended12Bit, uid.JPEGLossless, uid.JPEGLosslessSV1)
"""The transfer syntaxes that GDCM decodes, because pydicom's plugin for them is under the GPL."""
_LOSSY_JPEG_SYNTAXES = (uid.JPEGBaseline8Bit, uid.JPEGExtended12Bit)
_COLOUR_SPACES = ("RGB", "YBR_FULL", "YBR_FULL_422", "YBR_ICT", "YBR_RCT")
_JPEG_2000_START = b"\xff\x4f\xff\x51"
_JPEG_2000_CODING_MARKER = 0x52
_JPEG_FRAME_MARKERS = (0xC0, 0xC1, 0xC2, 0xC3, 0xF7)
_JPEG_SCAN_MARKER = 0xDA
_WRONG_SIZE = "an image and its header differ in size; export the series again"


@dataclass(frozen=True, slots=True)
class PixelFormat:
    """How a file stores its pixels; `kind` is NumPy's "u", "i" or "f".

    Attributes:
        is_inverted: whether the lowest value is shown as white.
        has_doubtful_polarity: whether the photometric interpretation and the presentation LUT disagree on inversion.
    """

    rows: int
    columns: int
    frames: int
    bits_allocated: int
    bits_stored: int
    kind: str
    is_grey: bool
    is_inverted: bool
    has_lookup_table: bool
    has_doubtful_polarity: bool = False

    @property
    def dtype(self) -> np.dtype[Any]:
        """The type of a decoded pixel."""
        return np.dtype(f"<{self.kind}{max(self.bits_allocated // 8, 1)}")

    def check_size(self) -> None:
        """Raise a DicomError if the declared image size or bit depth is invalid or too large.

        Call this before allocating memory for the pixels.
        """
        if min(self.rows, self.columns, self.frames) < 1:
            raise DicomError("an image has no rows, columns or frames; export the series again")
        if self.rows * self.columns > MOST_PIXELS or self.frames > MOST_FRAMES:
            raise DicomError(
                f"a file declares {self.frames:,} frames of {self.columns:,} × {self.rows:,} pixels, and the limit "
                f"is {MOST_FRAMES:,} frames of {MOST_PIXELS:,} pixels; export it smaller"
            )
        if self.bits_allocated not in (1, 8, 16, 32, 64) or self.bits_stored > self.bits_allocated:
            raise DicomError("an image has an unusual number of bits for each pixel; export it with 8 or 16")

    def check_length(self, length: int) -> None:
        """Refuse uncompressed pixels whose number of bytes contradicts the header."""
        excess = length * 8 / self.bits_allocated - self.frames * self.rows * self.columns
        if excess < 0:
            raise DicomError(CUT_SHORT)
        # Room for a further column means that rows may be sheared. No image is one column wider than a square.
        spare_columns = excess // (self.frames * self.rows)
        if excess >= 16 and spare_columns > (1 if self.rows == self.columns else 0):
            raise DicomError(_WRONG_SIZE)


def read_format(file: Attributes, pixel_tag: int = PIXEL_TAGS[-1]) -> PixelFormat:
    """Read the description of a file's pixels."""
    photometric = file.text("PhotometricInterpretation")
    shape = file.text("PresentationLUTShape")
    integer_kind = "i" if file.integer("PixelRepresentation") else "u"
    return PixelFormat(
        rows=file.integer("Rows"),
        columns=file.integer("Columns"),
        frames=file.integer("NumberOfFrames") or 1,
        bits_allocated=file.integer("BitsAllocated"),
        bits_stored=file.integer("BitsStored", "BitsAllocated"),
        kind="f" if pixel_tag in PIXEL_TAGS[:2] else integer_kind,
        is_grey=file.integer("SamplesPerPixel") <= 1 and photometric != "PALETTE COLOR",
        is_inverted=photometric == "MONOCHROME1" or shape == "INVERSE",
        has_lookup_table=bool(file.items("ModalityLUTSequence")),
        has_doubtful_polarity=(photometric, shape) in (("MONOCHROME1", "IDENTITY"), ("MONOCHROME2", "INVERSE")),
    )


def read_plain(source: Source, offset: int, pixels: PixelFormat, indices: Iterable[int]) -> Iterator[NDArray[Any]]:
    """Yield uncompressed little-endian frames (rows, columns) without parsing the file again."""
    length = pixels.rows * pixels.columns * pixels.dtype.itemsize
    with open_source(source) as file:
        for index in indices:
            file.seek(offset + index * length)
            yield _stored_bits(np.frombuffer(file.read(length), pixels.dtype), pixels)


class Decoder:
    """Decodes the frames of a DICOM file that was parsed together with its pixel data."""

    def __init__(self, file: Attributes, pixels: PixelFormat) -> None:
        pixels.check_size()
        self._dataset = file.dataset
        self._pixels = pixels
        self._syntax = uid.UID(transfer_syntax(file.dataset))
        self._streams: list[bytes] = []
        if pixels.kind != "f" and "PixelData" not in file:
            raise DicomError(CUT_SHORT)
        if self._syntax in uid.UncompressedTransferSyntaxes:
            self._dataset.file_meta.TransferSyntaxUID = self._syntax
            return
        self._streams = list(generate_frames(self._dataset.PixelData, number_of_frames=pixels.frames))
        if len(self._streams) != pixels.frames:
            raise DicomError(_WRONG_SIZE)

    def frame(self, index: int) -> NDArray[Any]:
        """Return a frame's stored values (rows, columns)."""
        if self._streams:
            return _stored_bits(_decompress(self._streams[index], self._syntax, self._pixels), self._pixels)
        if self._pixels.bits_allocated == 1:
            return self._unpack(index)
        return _stored_bits(pixel_array(self._dataset, index=index, raw=True), self._pixels)

    def colours(self, index: int) -> NDArray[Any]:
        """Return a frame as an RGB array (rows, columns, 3). Colours that come from a palette are reduced to 8 bits."""
        photometric = self._dataset.PhotometricInterpretation
        if photometric == "PALETTE COLOR":
            colours = apply_color_lut(self.frame(index), self._dataset)[..., :3]
            return np.asarray(colours >> 8 if colours.max() > 255 else colours, np.uint8)
        if self._streams:
            _check_stream(self._streams[index], self._syntax, self._pixels)
        if self._syntax in _LOSSY_JPEG_SYNTAXES and self._pixels.bits_stored == 8:
            return _decompress_colour_jpeg(self._streams[index], is_declared_rgb=photometric == "RGB")
        if photometric not in _COLOUR_SPACES:
            raise DicomError("an image has an unusual colour space; export it as RGB")
        if self._syntax in uid.JPEGLSTransferSyntaxes:
            colours = _decompress_jpeg_ls(self._streams[index], self._pixels, samples=3)
            is_ybr = photometric in ("YBR_FULL", "YBR_FULL_422")
            return convert_color_space(colours, "YBR_FULL", "RGB") if is_ybr else colours
        if self._syntax in uid.JPEG2000TransferSyntaxes:
            # The stream decides how its samples are arranged and transformed, whatever the header says.
            photometric = "RGB" if _has_colour_transform(self._streams[index]) else photometric
            stated: dict[str, Any] = {"planar_configuration": 0, "photometric_interpretation": photometric}
            return pixel_array(self._dataset, index=index, **stated)
        if not self._streams:
            samples = 2 if photometric == "YBR_FULL_422" else 3
            self._pixels.check_length(len(self._dataset.PixelData) // samples)
        if self._syntax not in _GDCM_SYNTAXES:
            return pixel_array(self._dataset, index=index)
        image = _bare_image(self._streams[index], self._syntax, self._pixels)
        image.SamplesPerPixel = 3
        image.PlanarConfiguration = 0
        image.PhotometricInterpretation = photometric
        return decompress_with_gdcm(image).reshape(self._pixels.rows, self._pixels.columns, 3)

    def _unpack(self, index: int) -> NDArray[np.uint8]:
        pixels = self._pixels
        packed = np.frombuffer(self._dataset.PixelData, np.uint8)
        count = pixels.rows * pixels.columns
        whole_bytes = -(-count // 8)
        # Against the standard, some programs start each frame at a byte.
        excess = len(packed) * 8 - count * pixels.frames
        is_padded = excess >= 16 and len(packed) - whole_bytes * pixels.frames in (0, 1)
        if not is_padded:
            pixels.check_length(len(packed))
        start, skipped = divmod(index * (whole_bytes * 8 if is_padded else count), 8)
        bits = np.unpackbits(packed[start : start + whole_bytes + 1], bitorder="little")
        return bits[skipped : skipped + count].reshape(pixels.rows, pixels.columns)


def _stored_bits(values: NDArray[Any], pixels: PixelFormat) -> NDArray[Any]:
    """Extend the sign and clear the unused bits, in which old scanners keep overlays."""
    values = values.astype(pixels.dtype, copy=False).reshape(pixels.rows, pixels.columns)
    unused = pixels.bits_allocated - pixels.bits_stored
    return values << unused >> unused if unused and pixels.kind != "f" else values


def _decompress(stream: bytes, syntax: uid.UID, pixels: PixelFormat) -> NDArray[Any]:
    _check_stream(stream, syntax, pixels)
    if syntax in uid.JPEGLSTransferSyntaxes:
        return _decompress_jpeg_ls(stream, pixels, samples=1)
    if syntax in uid.JPEG2000TransferSyntaxes:
        syntax = uid.JPEG2000  # Pillow's decoder also reads the high-throughput variants
    image = _bare_image(stream, syntax, pixels)
    if syntax in _GDCM_SYNTAXES:
        return decompress_with_gdcm(image)
    return get_decoder(syntax).as_array(image, raw=True)[0]


def _decompress_colour_jpeg(stream: bytes, *, is_declared_rgb: bool) -> NDArray[Any]:
    """Decode a lossy JPEG to RGB. The DICOM header gives the colour space only if the stream does not.

    pydicom converts a stream with Adobe's marker twice, and scrambles one whose header declares colour planes.
    """
    with JpegImageFile(BytesIO(stream)) as image:
        if image.mode != "RGB":
            raise DicomError("an image has other colours than its header states; export it as RGB")
        has_marker = not {"jfif", "adobe", "exif"}.isdisjoint(image.info)
        has_named_components = bytes(component[0] for component in image.layer) == b"RGB"
        is_subsampled = len({component[1:3] for component in image.layer}) > 1
        if is_declared_rgb and not (has_marker or has_named_components or is_subsampled):
            # The library assumes YCbCr, so asking for that gives the samples as they are stored.
            image.draft("YCbCr", image.size)
        return np.asarray(image)


def _has_colour_transform(stream: bytes) -> bool:
    """Return whether a JPEG 2000 stream has a multiple component transformation, which its decoder undoes."""
    segments = stream[stream.index(_JPEG_2000_START) + 2 :]
    return bool(segments[_segment(segments, (_JPEG_2000_CODING_MARKER,)) + 4])


def _decompress_jpeg_ls(stream: bytes, pixels: PixelFormat, samples: int) -> NDArray[Any]:
    """Decode a frame to (rows, columns, samples) with GDCM. pydicom's plugin would need a compiler on Python 3.14.

    The stream's own bit depth counts, because it may differ from the header's.
    """
    bits, _, _, components = struct.unpack_from(">BHHB", stream, _segment(stream, _JPEG_FRAME_MARKERS))
    if components != samples or bits > pixels.dtype.itemsize * 8:
        raise DicomError(_WRONG_SIZE)
    if bits < 8:
        stream = _with_default_thresholds(stream, bits)
    width = 8 if bits <= 8 else 16
    coded = replace(pixels, bits_allocated=width, bits_stored=width, kind="u")
    image = _bare_image(stream, uid.JPEGLSNearLossless, coded)
    if samples > 1:
        image.SamplesPerPixel = samples
        image.PlanarConfiguration = 0
        image.PhotometricInterpretation = "RGB"
    values = decompress_with_gdcm(image).astype(pixels.dtype)
    unused = pixels.dtype.itemsize * 8 - bits
    return np.asarray(values << unused >> unused).reshape(pixels.rows, pixels.columns, samples)


def _with_default_thresholds(stream: bytes, bits: int) -> bytes:
    """State the default coding thresholds of ITU-T T.87, C.2.4.1.1, which GDCM gets wrong for fewer than 8 bits.

    Thresholds that the stream states itself come later, and so take precedence.
    """
    scan = _segment(stream, (_JPEG_SCAN_MARKER,))
    tolerance = stream[scan + 1 + 2 * stream[scan]]
    highest = (1 << bits) - 1
    thresholds = []
    previous = tolerance + 1
    for least, of_8_bits, weight in ((2, 3, 3), (3, 7, 5), (4, 21, 7)):
        scaled = max(least, (of_8_bits >> (8 - bits)) + weight * tolerance)
        previous = scaled if previous <= scaled <= highest else previous
        thresholds.append(previous)
    marker, length, kind, reset = 0xFFF8, 13, 1, 64
    return stream[:2] + struct.pack(">HHB5H", marker, length, kind, highest, *thresholds, reset) + stream[2:]


def _check_stream(stream: bytes, syntax: uid.UID, pixels: PixelFormat) -> None:
    """Refuse a compressed frame that is unsupported, of the wrong size, or cut short.

    Decoders allocate what the stream declares, and fill a short stream with grey.
    """
    if syntax == uid.RLELossless:
        return
    if syntax not in (*uid.JPEGTransferSyntaxes, *uid.JPEGLSTransferSyntaxes, *uid.JPEG2000TransferSyntaxes):
        raise DicomError(f"the compression {syntax.name} is not supported; export the series uncompressed")
    if _declared_size(stream, syntax) != (pixels.rows, pixels.columns):
        raise DicomError(_WRONG_SIZE)
    ending = stream.rstrip(b"\0")[-16:]
    if syntax == uid.JPEGBaseline8Bit:
        # Cameras append their own data to the image, and put a whole thumbnail before it.
        ending = stream[_segment(stream, (_JPEG_SCAN_MARKER,)) :]
    if b"\xff\xd9" not in ending:
        raise DicomError(CUT_SHORT)


def _declared_size(stream: bytes, syntax: uid.UID) -> tuple[int, ...]:
    if syntax in uid.JPEG2000TransferSyntaxes:
        right, bottom, left, top = struct.unpack_from(">4I", stream, stream.index(_JPEG_2000_START) + 8)
        return bottom - top, right - left
    return struct.unpack_from(">2H", stream, _segment(stream, _JPEG_FRAME_MARKERS) + 1)


def _segment(stream: bytes, markers: tuple[int, ...]) -> int:
    """Return where the content of the first JPEG segment with one of these markers starts."""
    position = 0
    while (marker := stream[position + 1]) not in markers:
        if marker == 0xFF:  # a fill byte
            position += 1
        elif marker == 0xD8:  # the start of the image has no length
            position += 2
        else:
            position += 2 + int.from_bytes(stream[position + 2 : position + 4])
    return position + 4


def _bare_image(stream: bytes, syntax: uid.UID, pixels: PixelFormat) -> Dataset:
    """Build a minimal DICOM object around one compressed greyscale frame, to be passed to a decoder.

    It has no patient identifiers, and no attribute that would make the decoder rescale or invert the values.
    """
    image = Dataset()
    image.file_meta = FileMetaDataset()
    image.file_meta.TransferSyntaxUID = syntax
    image.SOPClassUID = uid.SecondaryCaptureImageStorage
    image.SOPInstanceUID = "2.25.1"
    image.SamplesPerPixel = 1
    image.PhotometricInterpretation = "MONOCHROME2"
    image.Rows = pixels.rows
    image.Columns = pixels.columns
    image.BitsAllocated = max(pixels.bits_allocated, 8)
    image.BitsStored = pixels.bits_stored
    image.HighBit = pixels.bits_stored - 1
    image.PixelRepresentation = int(pixels.kind == "i")
    image.add_new("PixelData", "OB", encapsulate([stream]))
    return image
