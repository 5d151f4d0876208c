"""Single ultrasound pictures, grey or in colour, with their DICOM-SEG."""

import nibabel
import numpy as np
import pytest
from hack.dicom_files import item, save, write_seg, write_series
from pydicom import uid

COLOURS = np.random.default_rng(0).integers(0, 256, (20, 16, 3), np.uint8)
NODULE = np.zeros((20, 16), bool)
NODULE[5:9, 6:9] = True
CROP = np.s_[3:18, 4:12]


def region(left, top, right, bottom, spatial_format=1):
    return item(
        RegionSpatialFormat=spatial_format,
        RegionLocationMinX0=left,
        RegionLocationMinY0=top,
        RegionLocationMaxX1=right,
        RegionLocationMaxY1=bottom,
        PhysicalUnitsXDirection=3,
        PhysicalUnitsYDirection=3,
        PhysicalDeltaX=0.02,
        PhysicalDeltaY=0.03,
    )


def write_picture(source, values, mask=NODULE, syntax=None, corners=(3, 4, 17, 11)):
    regions = [region(*corners), region(0, 13, 19, 15, spatial_format=3)]
    [image] = write_series(source, NODULE, modality="US", SeriesInstanceUID="1.2", SequenceOfUltrasoundRegions=regions)
    photometric = "RGB" if values.ndim == 3 else "MONOCHROME2"
    image.set_pixel_data(values.swapaxes(0, 1).copy(), photometric, 8, generate_instance_uid=False)
    if mask is not None:
        write_seg(source / "seg", [image], {"Nodule": mask})
    if syntax:
        image.compress(syntax, generate_instance_uid=False)
    save(image)


def read(out, pattern):
    return [nibabel.load(path).get_fdata()[:, :, 0] for path in sorted(out.glob(pattern))]


def test_each_picture_of_a_series_is_a_case_that_is_cropped_to_its_image_region(run, source, out):
    write_picture(source, COLOURS[..., 0])
    write_picture(source, COLOURS[..., 1], mask=None)
    assert "patient's name in its pixels" in run()
    assert np.array_equal(read(out, "imagesTr/*"), [COLOURS[*CROP, 0]])
    assert np.array_equal(read(out, "imagesTs/*"), [COLOURS[*CROP, 1]])
    assert np.array_equal(read(out, "labelsTr/*"), [NODULE[CROP]])
    assert nibabel.load(*out.glob("labelsTr/*")).header.get_zooms()[:2] == pytest.approx((0.2, 0.3))


@pytest.mark.parametrize("syntax", [None, uid.RLELossless])
def test_colours_become_grey_unless_the_channels_are_named_after_them(run, source, out, syntax):
    write_picture(source, COLOURS, syntax=syntax)
    assert "name the channels red, green and blue" in run()
    np.testing.assert_allclose(read(out, "imagesTr/*"), [COLOURS[CROP] @ (0.299, 0.587, 0.114)], atol=0.51)
    run(rules="channels: {red: {}, green: {}, blue: {}}")
    assert np.array_equal(np.dstack(read(out, "imagesTr/*")), COLOURS[CROP])
    assert np.array_equal(read(out, "labelsTr/*"), [NODULE[CROP]])


def test_volumes_and_pictures_share_no_channel_unnoticed(run, source, out):
    write_picture(source, COLOURS[..., 0], mask=None)
    geometry = {"ImageOrientationPatient": [1, 0, 0, 0, 1, 0], "ImagePositionPatient": lambda index: [0, 0, index]}
    write_series(source / "3d", COLOURS, modality="US", **geometry)
    assert "3D ultrasound share a channel" in run()
    for content, slices in (("image", 1), ("volume", 3)):
        assert "share a channel" not in run(rules=f"channels: {{US: {{content: {content}}}}}")
        assert [nibabel.load(path).shape[2] for path in out.glob("imagesTs/*")] == [slices]


def test_a_label_is_not_cut_by_the_crop(run, source, out):
    mask = np.roll(NODULE, 4, axis=1)
    write_picture(source, COLOURS[..., 0], mask)
    assert "set crop: false" in run(code=1)
    run(rules="channels: {US: {crop: false}}")
    assert np.array_equal(read(out, "labelsTr/*"), [mask])


def test_a_picture_that_is_smaller_than_its_regions_does_not_get_their_pixel_size(run, source, out):
    write_picture(source, COLOURS[..., 0], corners=(6, 8, 34, 22))
    assert "no pixel size" in run()
    assert nibabel.load(*out.glob("imagesTr/*")).header.get_zooms()[:2] == (1, 1)
