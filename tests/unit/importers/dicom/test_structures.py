"""Masks from SEG and RTSTRUCT, and the files of both kinds that are written."""

import shutil
import subprocess
from pathlib import Path

import highdicom
import numpy as np
import pydicom
import pytest
from hack.dicom_files import decimals, item, save, write_rtstruct, write_seg, write_series
from skimage.measure import points_in_poly
from tests.unit.importers.dicom.reading import OBLIQUE, stack_in, structures_in

from fedward_import.dicom import seg_writing
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.results import Algorithm
from fedward_import.dicom.rtstruct_writing import write_rtstruct as write_prediction

RING = np.zeros((13, 11, 6), bool)
RING[1:9, :8, 1:4] = True
RING[3:8, 2:7] = False
RING[5, 4, 2] = RING[11:, 9:, 5] = True
MASKS = {"Läsion": RING, "overlapping": np.roll(RING, 1, axis=1)}
EMPTY = np.zeros(RING.shape)
TILTED = OBLIQUE @ [[1, 0, 0, 0], [0, 1, 0.7, 0], [0, 0, 1, 0], [0, 0, 0, 1]]
FRAME = {"FrameOfReferenceUID": "1.2.3"}
both_formats = pytest.mark.parametrize("write", [write_seg, write_rtstruct])


@both_formats
@pytest.mark.parametrize("affine", [OBLIQUE, TILTED, OBLIQUE * (1, 1, -1, 1)])
def test_holes_islands_and_overlaps_lie_where_they_were_drawn(tmp_path, write, affine):
    write(tmp_path / "labels", write_series(tmp_path / "ct", EMPTY, affine, SliceThickness=6), MASKS)
    stack = stack_in(tmp_path / "ct")
    structures = structures_in(tmp_path / "labels")
    assert structures.names == tuple(MASKS)
    matrix = np.linalg.solve(affine, stack.grid.affine)
    for name, mask in MASKS.items():
        voxels = np.argwhere(structures.mask(name, stack)) @ matrix[:3, :3].T + matrix[:3, 3]
        assert sorted(np.rint(voxels - 0.01).tolist()) == np.argwhere(mask).tolist()


@pytest.mark.parametrize(("kind", "written"), [("FRACTIONAL", RING * 0.4 + 0.3), ("LABELMAP", RING)])
def test_other_kinds_of_seg_are_read(tmp_path, kind, written):
    write_seg(tmp_path / "labels", write_series(tmp_path / "ct", EMPTY), {"ring": written}, kind)
    structures = structures_in(tmp_path / "labels")
    assert structures.names == ("ring",)
    assert np.array_equal(structures.mask("ring", stack_in(tmp_path / "ct")), RING)


@both_formats
@pytest.mark.parametrize(
    ("matrix", "expected"),
    [
        ([[1, 0, 0, 0], [0, 1, 0, 0], [0, 0, 1 / 3, -1 / 3]], RING.repeat(3, axis=2)),
        ([[1, 0, 0, 0], [0, 1, 0, 0], [0, 0, 1 / 2, -1 / 4]], RING.repeat(2, axis=2)),
        ([[2, 0, 0, 0], [0, 2, 0, 0], [0, 0, 2, 0]], RING[::2, ::2, ::2]),
        ([[0, 0, 1, 0], [1, 0, 0, 0], [0, 1, 0, 0]], RING.transpose(1, 2, 0)),
        ([[-1, 0, 0, 14], [0, -1, 0, 12], [0, 0, 1, -2]], np.pad(RING, 2)[::-1, ::-1]),
    ],
)
def test_a_structure_moves_to_another_series_in_its_frame_of_reference(tmp_path, write, matrix, expected):
    write(tmp_path / "labels", write_series(tmp_path / "drawn", EMPTY, OBLIQUE, **FRAME), {"ring": RING})
    write_series(tmp_path / "other", np.zeros(expected.shape), OBLIQUE @ [*matrix, [0, 0, 0, 1]], **FRAME)
    other = stack_in(tmp_path / "other")
    structures = structures_in(tmp_path / "labels")
    assert structures.references.match(other.series) == 1
    assert np.array_equal(structures.mask("ring", other), expected)
    assert np.array_equal(structures.mask("ring", stack_in(tmp_path / "drawn"), other.grid), expected)


@both_formats
def test_a_structure_on_a_missing_last_slice_or_outside_the_scan_is_refused(tmp_path, write):
    series = write_series(tmp_path / "ct", EMPTY)
    write(tmp_path / "labels", series, {"ring": RING})
    Path(series[-1].filename).unlink()
    write_series(tmp_path / "elsewhere", EMPTY, OBLIQUE)
    for scan, reason in {"ct": "slices are missing", "elsewhere": "outside"}.items():
        with pytest.raises(DicomError, match=reason):
            structures_in(tmp_path / "labels").mask("ring", stack_in(tmp_path / scan))


@both_formats
def test_a_label_file_that_is_cut_short_is_refused(tmp_path, write):
    path = tmp_path / "labels"
    write(path, write_series(tmp_path / "ct", EMPTY), {"ring": RING})
    stack = stack_in(tmp_path / "ct")
    whole = path.read_bytes()
    for length in range(len(whole) - 3, 132, -97):
        path.write_bytes(whole[:length])
        with pytest.raises(DicomError):
            structures_in(path).mask("ring", stack)


def test_the_contours_of_two_time_points_are_not_merged(tmp_path):
    first, second = (
        write_series(tmp_path / "mr", EMPTY, SeriesInstanceUID="1.2", TriggerTime=time, **FRAME) for time in (0, 300)
    )
    masks = {
        "both": np.dstack([RING, MASKS["overlapping"]]),
        "parts": np.dstack([RING * (np.arange(6) <= 2), RING * (np.arange(6) >= 2)]),
        "late": np.dstack([EMPTY, RING]),
    }
    write_rtstruct(tmp_path / "labels", first + second, masks)
    stack = stack_in(tmp_path / "mr", timePoint=1)
    structures = structures_in(tmp_path / "labels")
    with pytest.raises(DicomError, match="several volumes"):
        structures.mask("parts", stack)
    structures.mask("late", stack)
    assert "another volume" in structures.notes.pop()
    assert np.array_equal(structures.mask("both", stack), RING)


def test_contours_that_skip_slices_have_a_note_until_they_are_interpolated(tmp_path):
    solid = RING[:, :, 1:2] & (np.arange(6) < 5)
    series = write_series(tmp_path / "ct", EMPTY)
    for drawn, has_note in ((solid & (np.arange(6) % 2 == 0), True), (solid, False)):
        write_rtstruct(tmp_path / "labels", series, {"ring": drawn})
        structures = structures_in(tmp_path / "labels")
        assert np.array_equal(structures.mask("ring", stack_in(tmp_path / "ct")), drawn)
        assert any("interpolate it" in note for note in structures.notes) == has_note


def test_a_repeated_contour_is_no_hole(tmp_path):
    file = write_rtstruct(tmp_path / "labels", write_series(tmp_path / "ct", EMPTY), {"ring": RING})
    contours = file.ROIContourSequence[0].ContourSequence
    contours.append(contours[0])
    save(file)
    assert np.array_equal(structures_in(tmp_path / "labels").mask("ring", stack_in(tmp_path / "ct")), RING)


@pytest.fixture(
    params=[
        {"affine": OBLIQUE},
        {"affine": TILTED},
        {"ImagePositionPatient": lambda index: [0, 0, (0, 2, 4, 7, 12, 17)[index]]},
        {"FrameOfReferenceUID": None, "PatientSex": None, "SliceThickness": None, "modality": "MR"},
        {"modality": "DX", "PatientName": "Müller^Jörg", "SpecificCharacterSet": "ISO_IR 100"},
    ]
)
def written(request, tmp_path):
    part = np.s_[:, :, 2:3] if request.param.get("modality") == "DX" else ...
    series = write_series(tmp_path / "scan", EMPTY[part], **request.param)
    stack = stack_in(tmp_path / "scan")
    masks = {name: mask[part] for name, mask in (MASKS | {"empty": EMPTY > 0}).items()}
    on_grid = [(name, stack.layout.to_grid(mask)) for name, mask in masks.items()]
    seg_writing.write_seg(tmp_path / "seg", stack, on_grid, Algorithm("1.0", "ab" * 32))
    return series, masks, on_grid


def test_a_written_seg_gives_the_same_masks_in_highdicom_and_on_import(tmp_path, written):
    series, masks, on_grid = written
    seg = highdicom.seg.segread(tmp_path / "seg")
    stack = stack_in(tmp_path / "scan")
    if stack.layout.is_regular:
        sources = [image.SOPInstanceUID for image in series]
        pixels = seg.get_pixels_by_source_instance(sources, assert_missing_frames_are_empty=True)
        assert np.array_equal(pixels.T, list(masks.values()))
    else:
        volume = seg.get_volume()
        to_grid = np.linalg.solve(stack.grid.affine, np.diag([-1, -1, 1, 1]) @ volume.affine)
        for number, (_, mask) in enumerate(on_grid):
            voxels = np.argwhere(volume.array[..., number]) @ to_grid[:3, :3].T + to_grid[:3, 3]
            assert sorted(voxels.round(2).tolist()) == np.argwhere(mask).tolist()
    assert (seg.PatientName, seg.SegmentsOverlap) == (series[0].PatientName, "YES")
    structures = structures_in(tmp_path / "seg")
    assert structures.is_automatic
    for name, mask in on_grid:
        assert np.array_equal(structures.mask(name, stack_in(tmp_path / "scan")), mask)


@pytest.mark.skipif(not shutil.which("dciodvfy"), reason="install dicom3tools")
def test_a_written_seg_conforms_to_the_standard(tmp_path, written):
    report = subprocess.run(["dciodvfy", tmp_path / "seg"], capture_output=True, text=True, errors="replace").stderr
    assert "Segmentation" in report.splitlines()
    assert "Error" not in report, report


NOISE = np.random.default_rng(0).random((24, 24, 3)) < (0.2, 0.55, 0.85)
"""Single pixels, lines, holes and islands in holes."""
SQUARE_PIXELS = OBLIQUE @ np.diag([1, 0.8 / 1.1, 1, 1])
ALGORITHM = Algorithm("1.0", "ab" * 32)


@pytest.mark.filterwarnings("ignore:'FileDataset.is_:DeprecationWarning")
@pytest.mark.parametrize(("affine", "approximate"), [(SQUARE_PIXELS, True), (SQUARE_PIXELS, False), (OBLIQUE, True)])
def test_contours_of_rt_utils_give_the_mask_that_it_was_given(tmp_path, affine, approximate):
    from rt_utils import RTStructBuilder

    write_series(tmp_path / "ct", NOISE, affine)
    file = RTStructBuilder.create_new(str(tmp_path / "ct"))
    file.add_roi(NOISE.transpose(1, 0, 2), name="noise", approximate_contours=approximate)
    file.save(str(tmp_path / "labels.dcm"))
    structures = structures_in(tmp_path / "labels.dcm")
    assert np.array_equal(structures.mask("noise", stack_in(tmp_path / "ct")), NOISE)
    assert bool(structures.notes) == (affine is OBLIQUE)


@pytest.mark.filterwarnings("ignore:'FileDataset.is_:DeprecationWarning")
def test_contours_that_an_early_rt_utils_rounded_to_millimetres_are_read_as_it_reads_them(tmp_path):
    from rt_utils import RTStructBuilder

    box = np.zeros(NOISE.shape, bool)
    box[3:17, 5:20, 1] = True
    write_series(tmp_path / "ct", box, np.diag([0.7, 0.7, 3, 1]))
    file = RTStructBuilder.create_new(str(tmp_path / "ct"))
    file.add_roi(box.transpose(1, 0, 2), name="box")
    [contour] = file.ds.ROIContourSequence[0].ContourSequence
    contour.ContourData = np.rint(contour.ContourData).tolist()
    file.save(str(tmp_path / "labels.dcm"))
    mask = structures_in(tmp_path / "labels.dcm").mask("box", stack_in(tmp_path / "ct"))
    assert np.array_equal(mask, file.get_roi_mask_by_name("box").transpose(1, 0, 2))


def draw_boxes(folder, boxes, kind="CLOSED_PLANAR"):
    """Read back rectangles (left, top, right, bottom) in pixels; return the slice and the notes."""
    series = write_series(folder / "ct", np.zeros((30, 30, 1)))
    file = write_rtstruct(folder / "labels", series, {"boxes": np.zeros((30, 30, 1))})
    outlines = [[(a, b, 0), (c, b, 0), (c, d, 0), (a, d, 0)] for a, b, c, d in boxes]
    file.ROIContourSequence[0].ContourSequence = [
        item(ContourGeometricType=kind, NumberOfContourPoints=4, ContourData=decimals(np.negative(outline)))
        for outline in outlines
    ]
    save(file)
    structures = structures_in(folder / "labels")
    return structures.mask("boxes", stack_in(folder / "ct")), structures.notes


@pytest.mark.parametrize(
    ("boxes", "kind", "pixels", "has_note"),
    [
        ([(4, 4, 8, 8)], "CLOSED_PLANAR", 25, False),
        ([(4, 3.5, 8, 8.5)], "CLOSED_PLANAR", 20, False),
        ([(0.5, 0.5, 10.5, 10.5), (5.5, 0.5, 15.5, 10.5)], "CLOSED_PLANAR", 150, True),
        ([(0.5, 0.5, 10.5, 10.5), (5.5, 0.5, 15.5, 10.5)], "CLOSEDPLANAR_XOR", 100, False),
        ([(0.5, 0.5, 10.5, 10.5), (5.5, 0.5, 15.5, 10.5), (1.5, 1.5, 3.5, 3.5)], "CLOSED_PLANAR", 146, True),
        ([(0.5, 0.5, 10.5, 10.5), (10.5, 10.5, 0.5, 0.5)], "CLOSED_PLANAR", 100, False),
    ],
    ids=["traced", "centres on two sides keep the area", "crossing", "xor", "crossing with a hole", "repeated"],
)
def test_outlines_enclose_what_was_drawn(tmp_path, boxes, kind, pixels, has_note):
    mask, notes = draw_boxes(tmp_path, boxes, kind)
    assert (mask.sum(), bool(notes)) == (pixels, has_note)


def test_an_outline_that_may_be_a_hole_or_a_second_version_is_refused(tmp_path):
    with pytest.raises(DicomError, match="nearly inside"):
        draw_boxes(tmp_path, [(0.5, 0.5, 20.5, 20.5), (1.5, 0.5, 21.5, 20.5)])


def test_a_written_rtstruct_gives_the_same_masks_on_import_and_conforms(tmp_path, written):
    series, _, on_grid = written
    stack = stack_in(tmp_path / "scan")
    if series[0].Modality == "DX":
        with pytest.raises(DicomError, match="DICOM-SEG"):
            write_prediction(tmp_path / "rtstruct", stack, on_grid, ALGORITHM)
        return
    write_prediction(tmp_path / "rtstruct", stack, on_grid, ALGORITHM)
    structures = structures_in(tmp_path / "rtstruct")
    assert structures.is_automatic
    for name, mask in on_grid:
        assert np.array_equal(structures.mask(name, stack), mask)
    if not shutil.which("dciodvfy"):
        pytest.skip("install dicom3tools")
    checked = subprocess.run(["dciodvfy", tmp_path / "rtstruct"], capture_output=True, text=True, errors="replace")
    assert "RTStructureSet" in checked.stderr.splitlines()
    assert "Error" not in checked.stderr, checked.stderr


def test_a_written_rtstruct_gives_the_same_mask_in_rt_utils(tmp_path):
    from rt_utils import RTStructBuilder

    write_series(tmp_path / "ct", NOISE, SQUARE_PIXELS)
    stack = stack_in(tmp_path / "ct")
    write_prediction(tmp_path / "labels", stack, [("noise", NOISE)], ALGORITHM)
    file = RTStructBuilder.create_from(str(tmp_path / "ct"), str(tmp_path / "labels"))
    assert np.array_equal(file.get_roi_mask_by_name("noise").transpose(1, 0, 2), NOISE)
    assert np.array_equal(structures_in(tmp_path / "labels").mask("noise", stack), NOISE)


@pytest.mark.parametrize("tilt", [0, 0.3])
def test_a_written_seg_is_imported_unchanged_where_two_blocks_of_slices_meet(tmp_path, tilt):
    depths = (0, 4, 8, 12, 13.6, 20.6, 27.6, 34.6, 41.6, 48.6)
    drawn = np.random.default_rng(0).random((6, 7, len(depths))) > 0.5
    positions = [decimals([0, tilt * depth, depth]) for depth in depths]
    write_series(tmp_path / "ct", drawn, np.diag([-1, -1, 4, 1]), ImagePositionPatient=lambda index: positions[index])
    stack = stack_in(tmp_path / "ct")
    mask = stack.layout.to_grid(drawn)
    seg_writing.write_seg(tmp_path / "seg", stack, [("noise", mask)], ALGORITHM)
    assert np.array_equal(structures_in(tmp_path / "seg").mask("noise", stack), mask)


def test_holes_stay_empty_for_a_reader_that_fills_every_contour(tmp_path):
    mask = np.dstack([NOISE, np.pad(RING, ((0, 11), (0, 13), (0, 0)))])
    write_series(tmp_path / "ct", mask, np.diag([-1, -1, 1, 1]))
    write_prediction(tmp_path / "labels", stack_in(tmp_path / "ct"), [("noise", mask)], ALGORITHM)
    filled = np.zeros(mask.shape, int)
    centres = np.argwhere(np.ones(mask.shape[:2]))
    for contour in pydicom.dcmread(tmp_path / "labels").ROIContourSequence[0].ContourSequence:
        points = np.reshape(contour.ContourData, (-1, 3))
        filled[..., round(points[0, 2])] += points_in_poly(centres, points[:, :2]).reshape(mask.shape[:2])
    assert np.array_equal(filled, mask)
