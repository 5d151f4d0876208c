"""Series with the quirks of scanners and exports: each gives the volume that was written, or a reason."""

import shutil
import zipfile
from pathlib import Path

import numpy as np
import pytest
from hack.dicom_files import item, save, write_series
from pydicom import uid
from pydicom.encaps import encapsulate
from tests.unit.importers.dicom.reading import OBLIQUE, series_in, stack_in, volume_in

from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.files import Member
from fedward_import.dicom.headers import read_header
from fedward_import.dicom.series import group_series
from fedward_import.dicom.stacks import choices, select_stack
from fedward_import.dicom.volumes import read_volume, resample

VALUES = np.random.default_rng(0).integers(0, 4000, (7, 5, 6))
ONES_IN_JPEG_LS = bytes.fromhex(
    "ffd8fff7000b100010001001011100fff8000d01ffff0012004301140040ffda0008010100000000"
    "401801004010080402010101010101010101003fff7ffeffd9"
)
ONE_SERIES = {"SeriesInstanceUID": "1.2.3", "StudyInstanceUID": "1.2.4", "FrameOfReferenceUID": "1.2.5"}


def ramp(affine, shape):
    """A function of the place in the patient that interpolation reproduces."""
    return (np.moveaxis(np.indices(shape), 0, -1) @ affine[:3, :3].T + affine[:3, 3]) @ (3, -5, 7)


def write_at(folder, depths, **attributes):
    values = np.ones((3, 2, 1)) * depths * 100
    return write_series(folder, values, ImagePositionPatient=lambda index: [0, 0, depths[index]], **attributes)


def test_slices_are_ordered_by_position_and_rescaled_one_by_one(tmp_path):
    write_series(
        tmp_path,
        VALUES,
        OBLIQUE,
        InstanceNumber=lambda i: i * 5 % 6,
        RescaleSlope=lambda i: 1 + i / 2,
        RescaleIntercept=-9,
    )
    volume = volume_in(tmp_path)
    assert np.array_equal(volume.values, VALUES * (1 + np.arange(6) / 2) - 9)
    np.testing.assert_allclose(volume.grid.affine, OBLIQUE, atol=1e-5)


@pytest.mark.parametrize(
    ("modality", "attributes", "expected"),
    [
        ("MR", {"PixelRepresentation": 0}, [1, 4095, 65535]),
        ("MR", {"BitsStored": 12}, [1, -1, -1]),
        ("CT", {"PixelRepresentation": 0, "RescaleIntercept": -1024}, [-1023, 3071, 64511]),
        ("CR", {"PixelRepresentation": 0, "BitsStored": 12, "PhotometricInterpretation": "MONOCHROME1"}, [4094, 0, 0]),
        ("PT", {"PhotometricInterpretation": "MONOCHROME1"}, [1, 4095, -1]),
    ],
)
def test_stored_bits_become_values(tmp_path, modality, attributes, expected):
    write_series(tmp_path, np.array([[1, 4095, -1]]), modality=modality, **attributes)
    assert volume_in(tmp_path).values.ravel().tolist() == expected


def test_a_modality_lut_is_applied(tmp_path):
    table = item(LUTDescriptor=[3, 10, 16], LUTData=np.array([5, 50, 50000], "<u2").tobytes())
    write_series(tmp_path, np.array([[0, 11, 12, 99]]), modality="DX", ModalityLUTSequence=[table])
    assert volume_in(tmp_path).values.ravel().tolist() == [5, 50, 50000, 50000]


@pytest.mark.parametrize("shear", [(0, 0.7), (-0.4, -1.3)])
def test_tilt_is_corrected(tmp_path, shear):
    affine = OBLIQUE.copy()
    affine[:, 2] += affine[:, :2] @ shear
    write_series(tmp_path, ramp(affine, (24, 22, 5)), affine)
    volume = volume_in(tmp_path)
    np.testing.assert_allclose(volume.grid.affine[:, :3], OBLIQUE[:, :3], atol=1e-5)
    assert np.abs(volume.values - ramp(volume.grid.affine, volume.grid.shape))[8:-8, 8:-8].max() < 0.05


def test_a_channel_is_resampled_by_its_place(tmp_path):
    fine = np.diag([0.5, -0.5, 1, 1])
    fine[:, 3] = OBLIQUE @ (10, 10, 3, 1)
    write_series(tmp_path / "a", ramp(OBLIQUE, (24, 22, 9)), OBLIQUE)
    write_series(tmp_path / "b", VALUES, fine)
    grid = stack_in(tmp_path / "b").grid
    assert np.abs(resample(volume_in(tmp_path / "a"), grid).values - ramp(grid.affine, grid.shape)).max() < 0.05


@pytest.mark.parametrize("depths", [[0, 2, 4, 6, 10, 14, 18], [0, 4, 8, 9, 16, 23, 30], [0, 2, 4, 7, 9, 11]])
def test_uneven_gaps_are_resampled(tmp_path, depths):
    write_at(tmp_path, depths)
    volume = volume_in(tmp_path)
    planes = np.arange(volume.grid.shape[2]) * volume.grid.affine[2, 2]
    assert planes[-1] == pytest.approx(depths[-1])
    np.testing.assert_allclose(volume.values[0, 0], planes * 100, atol=1)
    assert "uneven" in volume.notes[0]


def test_rounded_positions_are_even(tmp_path):
    write_at(tmp_path, [round(0.625 * index, 1) for index in range(9)])
    assert not stack_in(tmp_path).notes


@pytest.mark.parametrize(
    ("depths", "numbers"),
    [
        ([0, 1, 3], [1, 2, 4]),
        ([0, 1, 2, 4, 5], [1, 2, 3, 4, 5]),
        ([0, 1, 2, 4, 6, 8], [9, 8, 7, 5, 3, 1]),
        ([0, 1, 2, 4, 6, 7], [None] * 6),
        ([0, 1, 2, 4, 6, 7], [1, 2, 3, 4, 5, 6]),
        ([0, 2, 4, 6], [1, 3, 5, 7]),
    ],
)
def test_missing_slices_are_refused(tmp_path, depths, numbers):
    write_at(tmp_path, depths, InstanceNumber=numbers.__getitem__)
    with pytest.raises(DicomError, match="slices are missing"):
        stack_in(tmp_path)


def test_copies_scouts_and_other_files_are_left_out_even_in_a_zip(tmp_path):
    export = tmp_path / "export"
    write_series(export / "a", VALUES, **ONE_SERIES)
    shutil.copytree(export / "a", export / "copy")
    write_series(export / "new-uids", VALUES[:, :, :2], **ONE_SERIES)
    write_series(export, VALUES[:, :, 3], ImageType=["ORIGINAL", "PRIMARY", "LOCALIZER"], **ONE_SERIES)
    write_series(export, VALUES[:, :, 3], ImageOrientationPatient=[0, 1, 0, 0, 0, -1], **ONE_SERIES)
    (export / "README").write_text("no DICOM\n" * 30)
    archive = Path(shutil.make_archive(export, "zip", export))
    with zipfile.ZipFile(archive) as opened:
        (series,) = group_series(filter(None, (read_header(Member(archive, name)) for name in opened.namelist())))
    assert np.array_equal(read_volume(select_stack(series)).values, VALUES)


@pytest.mark.parametrize(
    ("keyword", "written", "selector", "values"),
    [
        ("EchoTime", (9, 80), "echo", [1, 2]),
        ("DiffusionBValue", (0, 800), "bValue", [0, 800]),
        ("SequenceName", ("*ep_b50t", "*ep_b1000t"), "bValue", [50, 1000]),
        ("AcquisitionTime", ("095959", "100001"), "timePoint", [1, 2]),
        ("AcquisitionNumber", (3, 7), "timePoint", [1, 2]),
        ("ImageType", (r"ORIGINAL\PRIMARY\M", r"ORIGINAL\PRIMARY\P"), "component", ["magnitude", "phase"]),
    ],
)
def test_one_of_several_volumes_must_be_selected(tmp_path, keyword, written, selector, values):
    for offset, value in enumerate(written):
        write_series(tmp_path, VALUES + offset, modality="MR", **ONE_SERIES, **{keyword: value})
    assert choices(series_in(tmp_path)) == {selector: values}
    with pytest.raises(DicomError, match=f"select one .* {selector}"):
        stack_in(tmp_path)
    with pytest.raises(DicomError, match=f"has no {selector} 5"):
        stack_in(tmp_path, **{selector: 5})
    for offset, value in enumerate(values):
        assert np.array_equal(volume_in(tmp_path, **{selector: value}).values, VALUES + offset)


@pytest.mark.parametrize(
    ("attributes", "remedy"),
    [
        ({"PatientID": lambda index: str(index // 3)}, "export them with distinct UIDs"),
        ({"ImageType": r"ORIGINAL\PRIMARY\LOCALIZER"}, "use the series of the scan"),
        ({"ImagePositionPatient": None, "ImageOrientationPatient": None}, "export the original series"),
        ({}, "the series has no echo 2, only 1; correct the rules"),
    ],
)
def test_a_refused_series_is_read_once_the_export_or_the_rule_is_corrected(tmp_path, attributes, remedy):
    images = write_series(tmp_path, VALUES, **attributes)
    with pytest.raises(DicomError, match=remedy):
        volume_in(tmp_path, echo=2)
    for image in images:
        Path(image.filename).unlink()
    write_series(tmp_path, VALUES)
    assert np.array_equal(volume_in(tmp_path, echo=1).values, VALUES)


def test_consecutive_acquisitions_are_one_volume(tmp_path):
    write_series(tmp_path, VALUES, AcquisitionNumber=lambda index: index // 2)
    assert np.array_equal(volume_in(tmp_path).values, VALUES)


@pytest.mark.parametrize("numbers", [(1, 2), (None, None)])
def test_two_passes_over_the_same_part_are_not_interleaved(tmp_path, numbers):
    write_at(tmp_path, [0, 5, 10, 15], AcquisitionNumber=numbers[0], **ONE_SERIES)
    write_at(tmp_path, [2.2, 7.2, 12.2, 17.2], AcquisitionNumber=numbers[1], **ONE_SERIES)
    with pytest.raises(DicomError, match=r"2 acquisitions|several scans"):
        stack_in(tmp_path)


def test_an_enhanced_file_has_position_rescale_and_echo_for_each_frame(tmp_path):
    frames = [
        item(
            PlanePositionSequence=[item(ImagePositionPatient=[0, 0, -(index // 2)])],
            MREchoSequence=[item(EffectiveEchoTime=10 + index % 2)],
            PixelValueTransformationSequence=[item(RescaleSlope=index, RescaleIntercept=0)],
        )
        for index in range(6)
    ]
    pixels = VALUES.T.astype("<i2").tobytes()
    write_series(
        tmp_path,
        VALUES[:, :, 0],
        None,
        "MR",
        NumberOfFrames=6,
        PerFrameFunctionalGroupsSequence=frames,
        PixelData=pixels,
    )
    assert np.array_equal(volume_in(tmp_path, echo=2).values, VALUES[:, :, ::-2] * (5, 3, 1))


@pytest.mark.parametrize(
    ("attributes", "reason"),
    [
        ({"ImageType": r"ORIGINAL\PRIMARY\M\MOSAIC"}, "mosaic"),
        ({"ImageType": r"ORIGINAL\PRIMARY\LOCALIZER"}, "scout"),
        ({"Rows": 60000, "Columns": 60000}, "limit"),
        ({"Columns": 3}, "differ in size"),
        ({"PixelSpacing": None}, "no pixel spacing"),
        ({"PixelSpacing": lambda index: [1, 1 + index // 5]}, "differ"),
        ({"ImageOrientationPatient": [0] * 6}, "orientation"),
        ({"ImagePositionPatient": lambda index: [0, 0, index] if index else None}, "no position"),
        ({"PatientID": lambda index: str(index // 3)}, "several patients"),
        ({"RescaleIntercept": lambda index: -1024 if index else None}, "rescale"),
    ],
)
def test_a_series_that_would_be_distorted_is_refused(tmp_path, attributes, reason):
    write_series(tmp_path, VALUES, **attributes)
    with pytest.raises(DicomError, match=reason):
        volume_in(tmp_path)


@pytest.mark.parametrize("syntax", [None, uid.RLELossless, uid.JPEGLSLossless])
def test_a_last_slice_that_is_cut_anywhere_is_noticed(tmp_path, syntax):
    last = write_series(tmp_path, np.ones((16, 16, 2)))[-1]
    if syntax == uid.JPEGLSLossless:
        last.file_meta.TransferSyntaxUID = syntax
        last.add_new("PixelData", "OB", encapsulate([ONES_IN_JPEG_LS]))
    elif syntax:
        last.compress(syntax)
    path = Path(save(last).filename)
    whole = path.read_bytes()
    for length in range(0, len(whole) - 8, 7):
        path.write_bytes(whole[:length])
        with pytest.raises(DicomError, match="cut short"):
            volume_in(tmp_path)


def write_pet(folder, injection=None, **attributes):
    """70 kg, 140 MBq and one half-life: 1,000 Bq/ml is an SUV of 1."""
    drug = {"RadionuclideTotalDose": 140e6, "RadionuclideHalfLife": 3600, "RadiopharmaceuticalStartTime": "090000"}
    usual = {"Units": "BQML", "PatientWeight": 70, "DecayCorrection": "START", "SeriesTime": "100000"}
    usual["RadiopharmaceuticalInformationSequence"] = [item(**drug | (injection or {}))]
    write_series(folder, VALUES, modality="PT", **usual | attributes)


@pytest.mark.parametrize(
    ("injection", "attributes"),
    [
        ({}, {"AcquisitionTime": "100300"}),
        ({}, {"SeriesTime": "150000", "AcquisitionTime": lambda index: f"100{5 - index}00"}),
        ({"RadiopharmaceuticalStartTime": "233000"}, {"SeriesTime": "003000"}),
        ({"RadionuclideTotalDose": 70}, {"DecayCorrection": "ADMIN"}),
        ({"RadiopharmaceuticalStartDateTime": "19990101090000"}, {"SeriesDate": "20240506"}),
        (
            {"RadiopharmaceuticalStartDateTime": "20240503100000", "RadionuclideHalfLife": 259200},
            {"SeriesDate": "20240506"},
        ),
    ],
)
def test_pet_becomes_suv(tmp_path, injection, attributes):
    write_pet(tmp_path, injection, **attributes)
    np.testing.assert_allclose(volume_in(tmp_path).values, VALUES / 1000, rtol=1e-6)


@pytest.mark.parametrize("attributes", [{"PatientWeight": None}, {"Units": "CNTS"}, {"SeriesTime": "080000"}])
def test_pet_without_suv_is_read_only_on_request(tmp_path, attributes):
    write_pet(tmp_path, **attributes)
    with pytest.raises(DicomError, match="SUV"):
        volume_in(tmp_path)
    assert np.array_equal(read_volume(stack_in(tmp_path), suv=False).values, VALUES)


@pytest.mark.parametrize(
    ("attributes", "has_note"),
    [
        ({"SeriesTime": "150000", "AcquisitionTime": "100500", "FrameReferenceTime": 329_990}, False),
        ({"SeriesTime": "094000", "AcquisitionTime": "100000", "FrameReferenceTime": 29_990}, True),
        ({"AcquisitionTime": lambda index: f"10{index}000", "FrameReferenceTime": 30_000}, False),
    ],
    ids=["series time overwritten", "series opened early", "each bed counts from its own start"],
)
def test_the_times_of_frames_give_the_start_of_a_pet(tmp_path, attributes, has_note):
    write_pet(tmp_path, ActualFrameDuration=60_000, **attributes)
    volume = volume_in(tmp_path)
    np.testing.assert_allclose(volume.values, VALUES / 1000, rtol=1e-4)
    assert bool(volume.notes) == has_note


def test_each_bed_of_an_uncorrected_pet_has_its_own_decay(tmp_path):
    write_pet(tmp_path, DecayCorrection="NONE", ActualFrameDuration=1, AcquisitionTime=lambda i: f"1{i // 3}0000")
    np.testing.assert_allclose(volume_in(tmp_path).values, VALUES / 1000 * (1, 1, 1, 2, 2, 2), rtol=1e-5)


@pytest.mark.parametrize(
    ("measure", "sex", "kilograms"),
    [("LBM", "M", 57.8), ("LBMJAMES128", "F", 51.22), ("LBMJANMA", "M", 55.857), ("IBW", "F", 66.43)],
)
def test_suv_by_lean_or_ideal_weight_becomes_suv_by_weight(tmp_path, measure, sex, kilograms):
    write_pet(tmp_path, Units="GML", SUVType=measure, PatientSex=sex, PatientSize=1.75)
    np.testing.assert_allclose(volume_in(tmp_path).values, VALUES * 70 / kilograms, rtol=1e-4)


def test_a_private_attribute_is_found_by_its_creator(tmp_path):
    for b_value in (50, 1400):
        for image in write_series(tmp_path, VALUES + b_value, modality="MR", **ONE_SERIES):
            image.private_block(0x19, "AN ARCHIVE", create=True).add_new(0x0C, "IS", 7)
            image.private_block(0x19, "SIEMENS MR HEADER", create=True).add_new(0x0C, "IS", b_value)
            save(image)
    assert np.array_equal(volume_in(tmp_path, bValue=1400).values, VALUES + 1400)


@pytest.mark.parametrize("wanted", [0, "none"])
def test_images_without_a_b_value_beside_weighted_ones_have_b_0(tmp_path, wanted):
    write_series(tmp_path, VALUES, modality="MR", **ONE_SERIES)
    write_series(tmp_path, VALUES + 1, modality="MR", DiffusionBValue=1500, **ONE_SERIES)
    assert np.array_equal(volume_in(tmp_path, bValue=wanted).values, VALUES)


def test_an_inverse_presentation_is_inverted_with_a_note(tmp_path):
    bits = {"PixelRepresentation": 0, "BitsStored": 12}
    write_series(tmp_path, np.array([[1, 4095]]), modality="DX", PresentationLUTShape="INVERSE", **bits)
    volume = volume_in(tmp_path)
    assert volume.values.ravel().tolist() == [4094, 0]
    assert "inverted" in volume.notes[0]


def test_single_images_that_lie_far_apart_are_not_joined(tmp_path):
    write_at(tmp_path, [0, 16, 32], SeriesInstanceUID=lambda index: f"1.2.{index}", SliceThickness=8)
    assert len(group_series(map(read_header, tmp_path.iterdir()))) == 3
