"""Reading and writing image files, against a second library or the format's definition."""

import gzip
import itertools
import locale
from pathlib import Path

import nibabel
import nrrd
import numpy as np
import pytest
import SimpleITK
import tifffile
from PIL import Image
from scipy.spatial.transform import Rotation
from tests.unit.memory import peak_memory

from fedward_imaging.datasets.checking import read_images
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.io.reading import companions, read_file
from fedward_imaging.io.writing import write_labels
from fedward_protocol.reasons import RefusedError

VOXELS = np.random.default_rng(0).permutation(15 * 16 * 17).astype(np.int16).reshape(15, 16, 17)
PIXELS = np.arange(1, 25, dtype=np.uint8).reshape(4, 6)
RGB = ("red", "green", "blue")
OBLIQUE = [".nii.gz", ".nii", ".hdr", ".nrrd", ".nhdr", ".mha", ".mhd", ".hdf5"]
STRAIGHT = [".gipl", ".gipl.gz", ".vtk", ".mrc"]


def read(path, channels=("image",)):
    [case] = find_scans([path], channels)
    return read_images(case, channels)


def write_with_itk(path, is_oblique=True, compress=False):
    image = SimpleITK.GetImageFromArray(VOXELS)
    image.SetSpacing((0.5, 2, 3))
    image.SetOrigin((10, -20, 30))
    if is_oblique:
        image.SetDirection(Rotation.from_euler("xyz", (100, 15, 80), degrees=True).as_matrix().ravel())
    SimpleITK.WriteImage(image, path, compress)
    return image


def assert_placed_as_in(images, expected):
    assert nibabel.aff2axcodes(images.affine) == ("R", "A", "S")
    for index in itertools.product((0, 3), repeat=3):
        point = nibabel.affines.apply_affine(images.affine, index) * (-1, -1, 1)
        stored = expected.TransformPhysicalPointToIndex(point)
        assert expected.TransformIndexToPhysicalPoint(stored) == pytest.approx(point, abs=1e-3)
        assert images.image[0][index] == expected[stored]


@pytest.mark.parametrize("ending", OBLIQUE + STRAIGHT)
def test_voxels_lie_where_itk_puts_them_and_labels_return_there(ending, tmp_path):
    path = tmp_path / f"scan{ending}"
    expected = write_with_itk(path, ending in OBLIQUE)
    assert {path, *companions(path)} == set(tmp_path.iterdir())
    images = read(path)
    assert_placed_as_in(images, expected)
    write_labels(tmp_path / "out.nii.gz", images.image[0].astype(int), images.grid)
    written = SimpleITK.ReadImage(tmp_path / "out.nii.gz")
    assert np.array_equal(SimpleITK.GetArrayFromImage(written), VOXELS)
    assert_placed_as_in(images, written)


@pytest.mark.parametrize("compress", [False, True])
@pytest.mark.parametrize("ending", [*OBLIQUE, *STRAIGHT, ".mnc", ".tif"])
def test_a_file_that_is_cut_short_is_refused(ending, compress, tmp_path):
    path = tmp_path / f"Smith{ending}"
    write_with_itk(path, False, compress)
    read_file(path)
    voxels = [path, *companions(path)][-1]
    voxels.write_bytes(voxels.read_bytes()[:-2000])
    with pytest.raises(RefusedError, match="truncated") as refused:
        read_file(path)
    assert "Smith" not in str(refused.value)


@pytest.mark.parametrize("ending", [".mha", ".mhd", ".nrrd"])
def test_damage_inside_compressed_voxels_is_noticed(ending, tmp_path):
    path = tmp_path / f"a{ending}"
    write_with_itk(path, compress=True)
    voxels = [path, *companions(path)][-1]
    content = voxels.read_bytes()
    voxels.write_bytes(content[:-900] + bytes(100) + content[-800:])
    with pytest.raises(RefusedError, match="damaged"):
        read_file(path)


def test_minc_keeps_left_and_right():
    samples = Path(nibabel.__file__).parent / "tests/data"
    expected = nibabel.as_closest_canonical(nibabel.load(samples / "minc1_1_scale.mnc"))
    for version in "12":
        images = read(samples / f"minc{version}_1_scale.mnc")
        assert images.affine == pytest.approx(expected.affine)
        assert np.allclose(images.image[0], expected.get_fdata())


@pytest.mark.parametrize("space", ["right-anterior-superior", "LAS", "LPS", "scanner-xyz"])
def test_the_space_of_an_nrrd_file_is_followed(space, tmp_path):
    header = {"space": space, "space directions": [[0, 2, 0], [0, 0, -3], [1, 0, 0]], "space origin": [4, 5, 6]}
    nrrd.write(str(tmp_path / "a.nrrd"), VOXELS, header)
    assert_placed_as_in(read(tmp_path / "a.nrrd"), SimpleITK.ReadImage(tmp_path / "a.nrrd"))


def test_units_become_millimetres_and_labels_keep_the_scans_header(tmp_path):
    image = nibabel.Nifti1Image(VOXELS, np.diag([1000, 2000, 500, 1]))
    image.header.set_xyzt_units("micron")
    image.header["descrip"] = "Smith"
    nibabel.save(image, tmp_path / "a.nii")
    header = {"space": "RAS", "space directions": np.diag([0.1, 0.2, 0.05]), "space units": ["cm"] * 3}
    nrrd.write(str(tmp_path / "b.nrrd"), VOXELS, header)
    imagej = {"axes": "ZYX", "unit": "um", "spacing": 500}
    tifffile.imwrite(tmp_path / "c.tif", VOXELS.T, imagej=True, resolution=(1e-3, 5e-4), metadata=imagej)
    ome = {"axes": "ZYX", "PhysicalSizeX": 1000, "PhysicalSizeY": 2000, "PhysicalSizeZ": 500}
    tifffile.imwrite(tmp_path / "d.ome.tif", VOXELS.T, metadata=ome)
    for plane in VOXELS.T:
        tifffile.imwrite(tmp_path / "e_0000.tif", plane, append=True)
    (tmp_path / "e.json").write_text('{"spacing": [0.5, 2, 1]}')
    for name in ("e_0000.tif", "d.ome.tif", "c.tif", "b.nrrd", "a.nii"):
        images = read(tmp_path / name)
        assert images.affine == pytest.approx(np.diag([1, 2, 0.5, 1]))
        assert np.array_equal(images.image[0], VOXELS)
    write_labels(tmp_path / "out.nii", VOXELS, images.grid)
    written = nibabel.load(tmp_path / "out.nii")
    assert np.array_equal(written.affine, image.affine)
    assert (written.header.get_xyzt_units()[0], written.header["descrip"]) == ("micron", b"")


def test_a_tiff_stack_whose_spacing_is_a_dangling_link_gets_no_default(tmp_path):
    tifffile.imwrite(tmp_path / "e_0000.tif", VOXELS.T)
    (tmp_path / "e.json").symlink_to("missing")
    with pytest.raises(RefusedError, match=r"CASE\.json .* is a link"):
        read(tmp_path / "e_0000.tif")


def test_a_damaged_spacing_file_is_refused_with_its_line(tmp_path):
    tifffile.imwrite(tmp_path / "e_0000.tif", VOXELS.T)
    (tmp_path / "e.json").write_text('{\n"spacing": [1, 2, 3],}')
    with pytest.raises(RefusedError, match=r"CASE\.json .* line 2"):
        read(tmp_path / "e_0000.tif")


def test_scaled_big_endian_and_freesurfer_values_equal_nibabels(tmp_path):
    header = nibabel.Nifti1Header(endianness=">")
    nibabel.save(nibabel.Nifti1Image(VOXELS / 7, np.eye(4), header, dtype=np.int16), tmp_path / "a.nii.gz")
    nibabel.save(nibabel.MGHImage(VOXELS, np.eye(4)), tmp_path / "b.mgz")
    for path in tmp_path.iterdir():
        assert np.array_equal(read(path).image[0], nibabel.load(path).get_fdata(dtype=np.float32))


def test_a_coronal_slice_is_a_2d_image(tmp_path):
    nibabel.save(nibabel.Nifti1Image(PIXELS, np.diag([-1, 2, 5, 1])[[0, 2, 1, 3]]), tmp_path / "a.nii")
    images = read(tmp_path / "a.nii")
    assert images.image.shape == (1, 4, 6, 1)
    write_labels(tmp_path / "out.nii", images.image[0], images.grid)
    assert np.array_equal(nibabel.load(tmp_path / "out.nii").dataobj, PIXELS)


def memory_of_refusing(path, detail):
    def refuse():
        with pytest.raises(RefusedError, match=detail):
            read_file(path)

    return peak_memory(refuse)


@pytest.mark.parametrize(("side", "detail"), [(800, "truncated"), (2000, "limit is 2,147,483,648")])
def test_an_oversized_header_takes_no_memory(side, detail, tmp_path):
    header = nibabel.Nifti1Header()
    header.set_data_shape((side,) * 3)
    (tmp_path / "a.nii.gz").write_bytes(gzip.compress(header.binaryblock + bytes(4000)))
    assert memory_of_refusing(tmp_path / "a.nii.gz", detail) < 10e6


def test_a_changed_bit_in_a_compressed_file_is_noticed(tmp_path):
    content = bytearray(gzip.compress(nibabel.Nifti1Image(np.tile(VOXELS, 9), np.eye(4)).to_bytes(), 0))
    content[-100] ^= 1
    (tmp_path / "a.nii.gz").write_bytes(content)
    with pytest.raises(RefusedError, match="damaged"):
        read_file(tmp_path / "a.nii.gz")


@pytest.mark.parametrize(("ending", "compressor"), [(".png", ""), (".tif", ""), (".TIFF", "LZW")])
@pytest.mark.parametrize("factor", [np.uint8(1), np.uint16(701)])
@pytest.mark.parametrize("channels", [("xray",), RGB])
def test_pictures_keep_their_values_with_x_across(ending, compressor, factor, channels, tmp_path):
    pixels = np.stack([PIXELS * factor + index for index in range(len(channels))], axis=-1)
    image = SimpleITK.GetImageFromArray(pixels.squeeze(), isVector=len(channels) > 1)
    SimpleITK.WriteImage(image, tmp_path / f"a{ending}", bool(compressor), compressor=compressor)
    images = read(tmp_path / f"a{ending}", channels)
    assert np.array_equal(images.image[..., 0], pixels.T)
    write_labels(tmp_path / f"out{images.grid.ending}", images.image[0], images.grid)
    assert np.array_equal(SimpleITK.GetArrayFromImage(SimpleITK.ReadImage(tmp_path / "out.png")), pixels[..., 0])


@pytest.mark.parametrize("ending", [".jpg", ".png", ".tif"])
def test_a_picture_is_turned_as_its_exif_orientation_says(ending, tmp_path):
    exif = Image.Exif()
    exif[274] = 6  # turn clockwise to view
    Image.fromarray(PIXELS * 10).save(tmp_path / f"a{ending}", exif=exif)
    assert np.allclose(read(tmp_path / f"a{ending}").image[0, ..., 0].T, np.rot90(PIXELS * 10, -1), atol=9)


@pytest.mark.parametrize("name", ["scan.nrrd", "scan.nhdr"])
@pytest.mark.parametrize("encoding", ["gzip", "bzip2"])
def test_nrrd_is_not_unpacked_beyond_its_declared_size(name, encoding, tmp_path):
    path = tmp_path / name
    nrrd.write(str(path), VOXELS, {"encoding": encoding})
    assert np.array_equal(read_file(path).values[..., 0], VOXELS)
    nrrd.write(str(path), np.zeros((256, 256, 256), np.uint8), {"encoding": encoding}, compression_level=1)
    path.write_bytes(path.read_bytes().replace(b"256 256 256", b"4 4 4"))
    assert memory_of_refusing(path, "damaged") < 8 << 20


def test_reading_vtk_keeps_the_encoding_of_text_files(tmp_path):
    write_with_itk(tmp_path / "scan.vtk", is_oblique=False)
    before = locale.getencoding()
    read_file(tmp_path / "scan.vtk")
    assert locale.getencoding() == before


@pytest.mark.parametrize("shape", [(4, 6), (5, 4, 6)])
@pytest.mark.parametrize("dtype", [np.uint8, np.uint16])
def test_a_tiff_in_which_zero_is_white_is_read_as_it_is_shown(tmp_path, shape, dtype):
    shown = np.arange(np.prod(shape), dtype=dtype).reshape(shape)
    tifffile.imwrite(tmp_path / "x.tif", np.iinfo(dtype).max - shown, photometric="miniswhite")
    assert np.array_equal(read_file(tmp_path / "x.tif").values.squeeze().T, shown)
