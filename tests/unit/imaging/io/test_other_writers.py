"""One study, saved by other libraries in each form that they offer, gives the same voxels and labels."""

import json
from functools import partial
from itertools import product

import cv2
import nibabel
import nrrd
import numpy as np
import pytest
import SimpleITK
import tifffile
from PIL import Image
from tests.unit.imaging.datasets.sites import declare, masks_of
from tests.unit.memory import peak_memory

from fedward_imaging.io.reading import read_file
from fedward_protocol.reasons import RefusedError

# All arrays are in the order of NumPy's images: slices, rows, columns and colours.
LABELS = np.zeros((32, 48), np.uint8)
LABELS[4:14, 5:20] = 1
LABELS[16:29, 24:44] = 2
LESION = (LABELS == 2).astype(np.uint8)
HEALTHY = np.zeros_like(LABELS)
STACK = np.stack([HEALTHY, LABELS, LESION * 2, HEALTHY, HEALTHY])
NOISE = np.random.default_rng(0).integers(0, 100, (5, 32, 48, 3))
ORGANS = {"liver": 1, "spleen": 2}

BLACK, WHITE, RED, GREEN = (0, 0, 0), (255, 255, 255), (200, 0, 0), (0, 200, 0)
INVERTING = [(255 - grey,) * 3 for grey in range(256)]
TYPES = ("uint8", "int8", "uint16", "int16", "uint32", "int32", "float32", "float64")
SHAPES = {"grey": np.s_[0, ..., 0], "colour": np.s_[0], "stack": np.s_[..., 0]}


def scan(dtype, shape="grey"):
    """Return noise that needs all bytes of a pixel type, and its sign."""
    dtype = np.dtype(dtype)
    values = NOISE[SHAPES[shape]] - (0 if dtype.kind == "u" else 50)
    return (values * {1: 1, 2: 301}.get(dtype.itemsize, 70001)).astype(dtype)


def read(path, labels=None):
    return read_file(path, labels).values.swapaxes(0, 2).squeeze()


def with_tifffile(path, values, **options):
    is_colour = values.shape[-1] == 3
    if options.get("planarconfig") == "separate":
        values = np.moveaxis(values, -1, 0)
    tifffile.imwrite(path, values, **{"photometric": "rgb" if is_colour else "minisblack"} | options)


def with_pillow(path, values, **options):
    Image.fromarray(values).save(path, **options)


def with_opencv(path, values, options=()):
    assert cv2.imwrite(str(path), values[..., ::-1] if values.ndim == 3 else values, options)


def with_itk(path, values, compressor=""):
    image = SimpleITK.GetImageFromArray(values, isVector=values.shape[-1] == 3)
    SimpleITK.WriteImage(image, path, bool(compressor), compressor=compressor)


def with_nibabel(path, values, order="<", kind=nibabel.Nifti1Image, stored=None):
    header = kind.header_class(endianness=order)
    nibabel.save(kind(values.T, np.diag([-1, -1, 1, 1]), header, dtype=stored or values.dtype), path)


def with_pynrrd(path, values, order="<", **header):
    nrrd.write(str(path), values.astype(values.dtype.newbyteorder(order)).T, header)


def form(ending, writer, dtype, shape, **options):
    name = "-".join(map(str, (writer.__name__, ending, dtype, shape, *options.values())))
    return pytest.param(ending, partial(writer, **options), dtype, shape, id=name.replace("class ", ""))


def tifffile_forms():
    tiff = partial(form, ".tif", with_tifffile)
    for dtype, order, compression in product(TYPES, "<>", (None, "lzw", "zlib", "zstd", "packbits")):
        yield tiff(dtype, "grey", byteorder=order, compression=compression)
    for dtype, order, shape in product(("uint8", "int16", "float32"), "<>", SHAPES):
        yield tiff(dtype, shape, byteorder=order, compression="lzw", predictor=True, tile=(16, 16))
    for dtype, compression in product(("uint8", "uint16"), ("lzma", "png", "jpeg2000", "jpegxl", "lerc")):
        yield tiff(dtype, "stack", compression=compression)
    for dtype, compression in product(("uint8", "uint16"), (None, "lzw")):
        yield tiff(dtype, "colour", compression=compression, planarconfig="separate")
    for flavour, shape in product(("imagej", "ome", "bigtiff"), SHAPES):
        axes = {"grey": "YX", "colour": "YXS", "stack": "ZYX"}[shape]
        yield tiff("uint8", shape, **{flavour: True}, software=flavour, metadata={"axes": axes})


def picture_forms():
    for dtype, shape in (("uint8", "grey"), ("uint8", "colour"), ("uint16", "grey")):
        yield form(".png", with_pillow, dtype, shape, optimize=True)
        for compression in ("raw", "tiff_lzw", "tiff_adobe_deflate", "packbits"):
            yield form(".tif", with_pillow, dtype, shape, compression=compression)
    for ending, dtype, shape in product((".png", ".tif"), ("uint8", "uint16"), ("grey", "colour")):
        yield form(ending, with_opencv, dtype, shape)
        yield form(ending, with_itk, dtype, shape)
    for writer, shape in product((with_pillow, with_opencv, with_itk), ("grey", "colour")):
        yield form(".bmp", writer, "uint8", shape)
    for dtype in ("int16", "int32", "float32", "float64"):
        yield form(".tif", with_opencv, dtype, "grey")
    yield form(".png", with_pillow, "uint8", "grey", format="TIFF")
    yield form(".tif", with_pillow, "uint8", "grey", format="PNG")


def volume_forms():
    for dtype, order in product(TYPES, "<>"):
        yield form(".nii.gz", with_nibabel, dtype, "stack", order=order)
        yield form(".nrrd", with_pynrrd, dtype, "stack", order=order, encoding="gzip")
    yield form(".nii", with_nibabel, "int16", "stack", kind=nibabel.Nifti2Image)
    yield form(".hdr", with_nibabel, "int16", "stack", kind=nibabel.Nifti1Pair)
    for ending, encoding in product((".nrrd", ".nhdr"), ("raw", "ascii", "bzip2")):
        yield form(ending, with_pynrrd, "int16", "stack", encoding=encoding)
    for ending, dtype in product((".nii.gz", ".nrrd", ".mha", ".mhd", ".gipl", ".vtk"), ("uint8", "int16", "float32")):
        yield form(ending, with_itk, dtype, "stack")
    for compressor in ("LZW", "Deflate", "PackBits"):
        yield form(".tif", with_itk, "int16", "stack", compressor=compressor)


FORMS = [*tifffile_forms(), *picture_forms(), *volume_forms()]


@pytest.mark.parametrize(("ending", "write", "dtype", "shape"), FORMS)
def test_a_scan_and_its_mask_keep_their_values(ending, write, dtype, shape, tmp_path):
    labels = {"grey": LABELS, "colour": np.dstack([LABELS] * 3), "stack": STACK}[shape].astype(dtype)
    write(tmp_path / f"scan{ending}", scan(dtype, shape))
    write(tmp_path / f"mask{ending}", labels)
    assert np.array_equal(read(tmp_path / f"scan{ending}"), scan(dtype, shape))
    assert np.array_equal(read(tmp_path / f"mask{ending}", {0, 1, 2}), labels)


@pytest.mark.parametrize("bits", [2, 4, 12])
def test_packed_pixels_keep_their_values(bits, tmp_path):
    values = (NOISE[0, ..., 0] * 41 % 2**bits).astype(np.uint8 if bits < 8 else np.uint16)
    with_tifffile(tmp_path / "scan.tif", values, bitspersample=bits)
    assert np.array_equal(read(tmp_path / "scan.tif"), values)


@pytest.mark.parametrize(
    ("mode", "compression"),
    [("P", "raw"), ("PA", "raw"), ("CMYK", "raw"), ("YCbCr", "raw"), ("YCbCr", "jpeg"), ("RGB", "jpeg")],
)
def test_a_tiff_in_any_colour_space_is_read_as_rgb(mode, compression, tmp_path):
    colours = np.full((32, 48, 3), (204, 102, 51), np.uint8)
    Image.fromarray(colours).convert(mode).save(tmp_path / "scan.tif", compression=compression)
    assert np.allclose(read(tmp_path / "scan.tif"), colours, atol=3)


@pytest.mark.parametrize("orientation", range(1, 9))
def test_a_tiff_is_turned_as_pillow_turns_a_png(orientation, tmp_path):
    exif = Image.Exif()
    exif[274] = orientation
    with_pillow(tmp_path / "scan.png", scan("uint8"), exif=exif)
    with_tifffile(tmp_path / "scan.tif", scan("uint8"), extratags=[(274, "H", 1, orientation)])
    assert np.array_equal(read(tmp_path / "scan.tif"), read(tmp_path / "scan.png"))


def study(root, ending, write, masks, labels):
    """Write a case for each mask, and return the masks of the labels that each is read with."""
    for folder in ("images", "masks"):
        (root / folder).mkdir()
    for number, mask in enumerate(masks):
        noise = scan("uint8", "stack" if mask.ndim == 3 else "grey") + np.uint8(number)
        with_itk(root / f"images/case{number}{ending if mask.ndim == 3 else '.png'}", noise)
        write(root / f"masks/case{number}{ending}", mask)
    if labels:
        declare(root, labels=labels)
    return [masks_of(root, number) for number in range(len(masks))]


def assert_read_as(found, masks, labels):
    for own, mask in zip(found, masks, strict=True):
        # A volume has been turned from LPS to RAS axes.
        expected = mask.T[::-1, ::-1] if mask.ndim == 3 else mask.T[..., None]
        assert own.keys() == labels.keys()
        for name, value in labels.items():
            assert np.array_equal(own[name], expected == value)


def with_palette(path, indices, colours, factor=1):
    picture = Image.fromarray(indices * np.uint8(factor))
    picture.putpalette(np.ravel(colours).tolist())
    picture.save(path, optimize=False)


def optimised(path, values, factor):
    """Save a grey image with a palette of only the greys that occur, the brightest first."""
    greys = np.unique(values)[::-1]
    indices = (values[..., None] == greys).argmax(axis=-1).astype(np.uint8)
    with_palette(path, indices, [(grey * factor,) * 3 for grey in greys.tolist()])


def as_bits(path, values, **options):
    with_tifffile(path, values > 0, **options)


PALETTE_ENDINGS = (".png", ".tif", ".gif", ".bmp")
ONE_LABEL = {
    "ImageJ's inverting table": (PALETTE_ENDINGS, partial(with_palette, colours=INVERTING, factor=255)),
    "that table for 0 and 1": (PALETTE_ENDINGS, partial(with_palette, colours=[WHITE] + [BLACK] * 255)),
    "ImageJ's TIFF": ([".tif"], lambda path, mask: with_tifffile(path, mask * 255, photometric="miniswhite")),
    "QuPath's white background": (PALETTE_ENDINGS, partial(with_palette, colours=[WHITE, RED])),
    "an optimiser": (PALETTE_ENDINGS, partial(optimised, factor=255)),
    "one bit": ([".tif"], partial(as_bits, photometric="miniswhite")),
    "a fax": ([".tif"], lambda path, mask: with_pillow(path, mask > 0, compression="group4")),
}
TWO_LABELS = {
    "ImageJ's inverting table": (PALETTE_ENDINGS, partial(with_palette, colours=INVERTING)),
    "ImageJ's TIFF": ([".tif"], partial(with_tifffile, photometric="miniswhite")),
    "QuPath's white background": (PALETTE_ENDINGS, partial(with_palette, colours=[WHITE, RED, GREEN])),
    "QuPath with a black label": (PALETTE_ENDINGS, partial(with_palette, colours=[WHITE, RED, BLACK])),
    "LabelMe": (PALETTE_ENDINGS, partial(with_palette, colours=[BLACK, RED, GREEN, WHITE])),
    "an optimiser": (PALETTE_ENDINGS, partial(optimised, factor=1)),
}


def tools(table):
    return [pytest.param(each, write, id=name + each) for name, (endings, write) in table.items() for each in endings]


@pytest.mark.parametrize("labels", [None, {"foreground": 1}])
@pytest.mark.parametrize(("ending", "write"), tools(ONE_LABEL))
def test_a_mask_of_one_label_is_its_stored_numbers(ending, write, labels, tmp_path):
    masks = [LESION, HEALTHY]
    assert_read_as(study(tmp_path, ending, write, masks, labels), masks, {"foreground": 1})


@pytest.mark.parametrize("labels", [None, ORGANS])
@pytest.mark.parametrize(("ending", "write"), tools(TWO_LABELS))
def test_a_mask_of_two_labels_is_its_stored_numbers(ending, write, labels, tmp_path):
    masks = [LABELS, LESION * 2, HEALTHY]
    assert_read_as(study(tmp_path, ending, write, masks, labels), masks, labels or {"label_1": 1, "label_2": 2})


@pytest.mark.parametrize("ending", [".png", ".bmp"])
def test_black_on_white_without_further_colours_is_refused(ending, tmp_path):
    with pytest.raises(RefusedError, match="either may be the background"):
        study(tmp_path, ending, partial(with_palette, colours=[WHITE, BLACK]), [LESION, HEALTHY], None)


def test_declared_colours_settle_black_on_white(tmp_path):
    masks = [LESION, HEALTHY, 1 - LESION]
    labels = {"background": "#ffffff", "lesion": "#000000"}
    found = study(tmp_path, ".png", partial(with_palette, colours=[WHITE, BLACK]), masks, labels)
    assert_read_as(found, masks, {"lesion": 1})


def test_a_tiff_palette_of_8_bits_keeps_its_colours(tmp_path):
    colours = np.array([WHITE, RED, GREEN] + [BLACK] * 253, np.uint16)
    with_tifffile(tmp_path / "scan.tif", LABELS, photometric="palette", colormap=colours.T)
    assert np.array_equal(read(tmp_path / "scan.tif"), colours[LABELS])


def slicer_header(names):
    header = {}
    for index, name in enumerate(names):
        header |= {f"Segment{index}_Name": name, f"Segment{index}_Layer": 0, f"Segment{index}_LabelValue": index + 1}
    return header


def mitk_header(names):
    labels = [{"name": name, "value": value, "description": 'the "whole" organ'} for value, name in enumerate(names, 1)]
    return {"org.mitk.multilabel.segmentation.labelgroups": json.dumps([{"labels": labels or None}])}


def old_mitk_header(names):
    label = '<?xml version="1.0" ?>\n<Label>\n<property key="name" type="StringProperty">\n<string value="{}" />\n'
    label += '</property>\n<property key="value" type="UShortProperty">\n<unsigned value="{}" />\n</property>\n</Label>'
    return {f"org.mitk.label_000_{at:05}": label.format(name, at) for at, name in enumerate(["Exterior", *names])}


def with_names(path, mask, header_of):
    """Number the organs in the order of drawing, which starts with the spleen."""
    names = [name for name in ("spleen", "liver") if ORGANS[name] in mask]
    numbers = np.zeros(3, np.uint16)
    numbers[[ORGANS[name] for name in names]] = range(1, len(names) + 1)
    image = SimpleITK.GetImageFromArray(numbers[mask])
    for key, value in header_of(names).items():
        image.SetMetaData(key, str(value))
    SimpleITK.WriteImage(image, path)


@pytest.mark.parametrize("labels", [None, ORGANS])
@pytest.mark.parametrize("header_of", [slicer_header, mitk_header, old_mitk_header])
def test_the_names_in_a_header_decide_the_labels(header_of, labels, tmp_path):
    masks = [STACK, STACK % 2, STACK // 2 * 2, STACK * 0]
    assert_read_as(study(tmp_path, ".nrrd", partial(with_names, header_of=header_of), masks, labels), masks, ORGANS)


def test_a_mask_without_names_among_named_ones_is_refused(tmp_path):
    headers = iter([mitk_header, mitk_header, lambda _: {}])
    with pytest.raises(RefusedError, match="with its names"):
        study(tmp_path, ".nrrd", lambda path, mask: with_names(path, mask, next(headers)), [STACK] * 3, None)


@pytest.mark.parametrize("labels", [None, ORGANS])
@pytest.mark.parametrize("stored", ["uint8", "int8", "int16"])
def test_a_mask_that_nibabel_has_scaled_keeps_its_labels(stored, labels, tmp_path):
    found = study(tmp_path, ".nii", lambda path, mask: with_nibabel(path, mask / 1, stored=stored), [STACK] * 2, labels)
    assert_read_as(found, [STACK] * 2, labels or {"label_1": 1, "label_2": 2})


def test_scaled_probabilities_are_no_labels(tmp_path):
    with pytest.raises(RefusedError, match="probabilities"):
        study(tmp_path, ".nii", lambda path, mask: with_nibabel(path, mask * 0.98, stored="uint8"), [STACK] * 2, ORGANS)


def test_labels_in_a_tiff_with_jpeg_compression_are_refused(tmp_path):
    with pytest.raises(RefusedError, match="JPEG changes"):
        study(tmp_path, ".tif", partial(with_tifffile, compression="jpeg"), [LABELS] * 2, ORGANS)


def overwrite(path, **tags):
    with tifffile.TiffFile(path, mode="r+") as tiff:
        for name, value in tags.items():
            tiff.pages.first.tags[name].overwrite(value)


@pytest.mark.parametrize("compression", [None, "lzw", "zlib"])
def test_a_tiff_that_claims_more_than_it_holds_takes_no_memory(compression, tmp_path):
    with_tifffile(tmp_path / "scan.tif", scan("uint8"), compression=compression, metadata=None)
    overwrite(tmp_path / "scan.tif", ImageWidth=40_000, ImageLength=40_000)

    def refuse():
        with pytest.raises(RefusedError, match="too small"):
            read_file(tmp_path / "scan.tif")

    assert peak_memory(refuse) < 10e6


def test_slices_that_only_the_metadata_have_are_not_filled_in(tmp_path):
    path = tmp_path / "scan.ome.tif"
    with_tifffile(path, scan("uint8", "stack"), metadata={"axes": "ZYX"})
    path.write_bytes(path.read_bytes().replace(b'SizeZ="5"', b'SizeZ="7"'))
    with pytest.raises(RefusedError, match="truncated"):
        read_file(path)


def test_an_unknown_compression_is_named(tmp_path):
    with_tifffile(tmp_path / "scan.tif", scan("uint8"))
    overwrite(tmp_path / "scan.tif", Compression=32809)
    with pytest.raises(RefusedError, match="compression 32809"):
        read_file(tmp_path / "scan.tif")


def test_subsampled_colours_are_named(tmp_path):
    with_tifffile(tmp_path / "scan.tif", scan("uint8", "colour"), photometric="ycbcr", compression="lzw")
    overwrite(tmp_path / "scan.tif", YCbCrSubSampling=(2, 2))
    with pytest.raises(RefusedError, match="subsampled"):
        read_file(tmp_path / "scan.tif")
