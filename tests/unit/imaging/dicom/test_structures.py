"""Masks from SEG and RTSTRUCT, and the DICOM-SEG that is written."""

import shutil
import subprocess
from pathlib import Path

import highdicom
import numpy as np
import pytest
from hack.dicom_files import save, write_rtstruct, write_seg, write_series
from tests.unit.imaging.dicom.reading import OBLIQUE, stack_in, structures_in

from fedward_imaging.dicom import seg_writing
from fedward_imaging.dicom.errors import DicomError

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
    write_rtstruct(
        tmp_path / "labels", first + second, {"both": np.dstack([RING, RING]), "late": np.dstack([EMPTY, RING])}
    )
    stack = stack_in(tmp_path / "mr", timePoint=1)
    structures = structures_in(tmp_path / "labels")
    with pytest.raises(DicomError, match="several volumes"):
        structures.mask("both", stack)
    structures.mask("late", stack)
    assert "another volume" in structures.notes.pop()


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
    seg_writing.write_seg(tmp_path / "seg", stack, on_grid, seg_writing.Algorithm("1.0", "ab" * 32))
    return series, masks, on_grid


def test_a_written_seg_gives_the_same_masks_in_highdicom_and_on_import(tmp_path, written):
    series, masks, on_grid = written
    seg = highdicom.seg.segread(tmp_path / "seg")
    sources = [image.SOPInstanceUID for image in series]
    pixels = seg.get_pixels_by_source_instance(sources, assert_missing_frames_are_empty=True)
    assert np.array_equal(pixels.T, list(masks.values()))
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
