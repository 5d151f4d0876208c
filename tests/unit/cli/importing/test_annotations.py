"""`fedward data import` reads COCO, LabelMe, CVAT and QuPath."""

import base64
import io
import json
import shutil

import numpy as np
import pytest
from PIL import Image
from pycocotools import mask as coco_masks
from skimage.measure import points_in_poly
from tests.unit.cli.importing.annotation_files import (
    CELL,
    CELLS,
    HEIGHT,
    NAMES,
    NUCLEUS,
    POLYGON,
    RUNS,
    WIDTH,
    block,
    coco,
    corners,
    cvat,
    data,
    feature,
    imported,
    labelme,
    qupath,
)
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.datasets.sites import declare, noise, sizes_of, split_of, write

from fedward_imaging.survey import survey
from fedward_protocol.datasets.opt_outs import UnreadableOptOutsError

pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation:DeprecationWarning")


def as_png(values):
    stream = io.BytesIO()
    Image.fromarray(values).save(stream, "PNG")
    return base64.b64encode(stream.getvalue()).decode()


@pytest.mark.parametrize("tool", CELLS)
def test_the_check_names_the_import_and_each_tool_gives_the_same_masks(tmp_path, tool):
    export, shapes = CELLS[tool]
    export(tmp_path / "in", shapes)
    code, text = data("check", tmp_path / "in")
    assert (code, tool in text, "fedward data import" in text) == (1, True, True)
    np.testing.assert_equal(imported(tmp_path), {"cell": block(*CELL) & ~block(*NUCLEUS), "nucleus": block(*NUCLEUS)})
    assert survey(tmp_path / "out").inspection.complete == 3


def test_outlines_beside_classes_are_not_passed_over_in_silence(tmp_path):
    labelme(tmp_path, CELLS["LabelMe"][1])
    (tmp_path / "labels.csv").write_text("image,grade\na1.png,low\nb2.png,high\nc3.png,low\n")
    assert "fedward data import" in data("check", tmp_path)[1]


@pytest.mark.parametrize("lowest", [-5, 8])
@pytest.mark.parametrize("is_compressed", [False, True])
def test_coco_is_filled_as_its_own_library_does(tmp_path, lowest, is_compressed):
    polygons = np.random.default_rng(0).uniform(lowest, 36, (2, 12)).tolist()
    runs = coco_masks.merge(coco_masks.frPyObjects(polygons, HEIGHT, WIDTH))
    coco(tmp_path / "in", {"cell": runs | {"counts": runs["counts"].decode()} if is_compressed else polygons})
    assert np.array_equal(imported(tmp_path)["cell"], coco_masks.decode(runs))


def test_qupath_keeps_holes_and_islands_and_leaves_out_frames(tmp_path):
    outer = [[-2.2, 1.3], [30.4, 2.1], [27.7, 25.9], [3.1, 20.2]]
    tumour = feature("Tumor", [[outer, corners(8, 6, 20, 16)], [corners(10, 8, 13, 10)]], "MultiPolygon")
    frames = [feature(label, [corners(0, 0, WIDTH, HEIGHT)]) for label in (None, "Region*")]
    qupath(tmp_path / "in", [tumour, *frames])
    inside = points_in_poly(np.indices((WIDTH, HEIGHT)).T.reshape(-1, 2) + 0.5, outer).reshape(HEIGHT, WIDTH)
    np.testing.assert_equal(imported(tmp_path), {"Tumor": inside & ~block(8, 6, 20, 16) | block(10, 8, 13, 10)})


def test_cvat_turns_shapes_clockwise(tmp_path):
    cvat(tmp_path / "in", '<ellipse label="cell" cx="16" cy="12" rx="12" ry="4" rotation="45"/>')
    cell = imported(tmp_path)["cell"]
    assert (cell[18, 22], cell[6, 22], cell.sum()) == (True, False, pytest.approx(np.pi * 12 * 4, rel=0.05))


def test_labelme_may_hold_its_picture_a_mask_and_a_hole(tmp_path):
    picture = noise("embedded", (HEIGHT, WIDTH))
    cell = {
        "label": "cell",
        "shape_type": "mask",
        "points": [[2, 3], [19, 14]],
        "mask": as_png(np.ones((12, 18), "u1")),
    }
    hole = {"label": "_background_", "points": corners(5, 6, 8, 7)}
    labelme(tmp_path / "in", [cell, hole], imageData=as_png(picture), imagePath="c3.png")
    np.testing.assert_equal(imported(tmp_path), {"cell": block(*CELL) & ~block(*NUCLEUS)})
    assert np.array_equal(Image.open(tmp_path / "out/images/a1.png"), picture)


def test_a_table_that_denies_consent_goes_with_the_pictures(tmp_path):
    coco(tmp_path / "in", {"cell": POLYGON}, NAMES, "instances.json")
    (tmp_path / "in/patients.csv").write_text("case,consent\na1,yes\nb2,no\n")
    data("import", tmp_path / "in", tmp_path / "out")
    with pytest.raises(UnreadableOptOutsError):
        survey(tmp_path / "out")


def test_the_split_and_the_opt_outs_of_an_export_are_kept(tmp_path):
    coco(tmp_path / "in", {"cell": POLYGON}, NAMES, "instances_train2024.json")
    coco(tmp_path / "in", {"cell": POLYGON}, ["d4"], "instances_val2024.json")
    (tmp_path / "in/opt-outs.txt").write_text("b2\n")
    imported(tmp_path)
    sides = {case.files[0].stem: side for case, side in survey(tmp_path / "out").cases_used}
    assert sides == {"a1": "training", "c3": "training", "d4": "validation"}


@pytest.mark.parametrize("name", ["opt-out.txt", "consent.csv"])
def test_an_export_whose_opt_outs_are_a_dangling_link_is_not_imported(tmp_path, name):
    coco(tmp_path / "in", {"cell": POLYGON})
    (tmp_path / "in" / name).symlink_to("missing")
    code, text = data("import", tmp_path / "in", tmp_path / "out")
    assert code != 0
    assert name in text
    assert not list(tmp_path.glob("out/*"))


@pytest.mark.parametrize(
    ("export", "shapes", "cause"),
    [
        (coco, {"cell": []}, "has a box"),
        (coco, {"cell": RUNS | {"counts": [126, 2]}}, "do not add up"),
        (coco, {"cell": RUNS | {"counts": "52"}}, "do not add up"),
        (coco, {"cell": [[0, 0, 1e12, 0, 5, 5]]}, "far beyond"),
        (coco, {"cell": [[0.1, 0.1, 0.4, 0.1, 0.2, 0.3]]}, "in pixels"),
        (labelme, [{"label": "cell", "points": [[1, "x"]]}], "shapes.0.points"),
        (cvat, "<polygon", "invalid XML"),
        (cvat, '<polyline label="cell" points="1,1;5,5"/>', "no area"),
        (qupath, [feature("cell", [corners(40, 0, 50, 9)])], "outside its image"),
        (qupath, [feature("cell", [corners(*CELL)], plane={"z": 2})], "later slice"),
    ],
)
def test_annotations_that_give_no_true_mask_are_refused_with_the_cause(tmp_path, export, shapes, cause):
    export(tmp_path / "in", shapes)
    code, text = data("import", tmp_path / "in", tmp_path / "out")
    assert (code != 0, cause in text, list(tmp_path.glob("out/*"))) == (True, True, []), text


@pytest.mark.parametrize(
    ("spoil", "cause"),
    [
        (lambda root: (root / "images/a1.png").unlink(), "is missing"),
        (lambda root: write(root / "images/a1.png", noise("", (12, 16))), "differ in size"),
        (lambda root: shutil.copytree(root / "images", root / "x", ignore=lambda *_: ["b2.png", "c3.png"]), "several"),
        (lambda root: coco(root, {"cell": RUNS}, ["a1"], "second_reader.json"), "annotated twice"),
    ],
)
def test_a_doubtful_picture_is_left_out_and_fails_the_command(tmp_path, spoil, cause):
    coco(tmp_path / "in", {"cell": POLYGON})
    spoil(tmp_path / "in")
    code, text = data("import", tmp_path / "in", tmp_path / "out")
    assert (code, cause in text) == (1, True)
    assert [case.name for case in find_cases(tmp_path / "out").cases] == ["b2", "c3"]


def test_a_dry_run_writes_nothing_and_an_import_overwrites_nothing(tmp_path):
    coco(tmp_path / "in", {"cell": POLYGON})
    assert data("import", tmp_path / "in/annotations/instances_default.json", tmp_path / "out", "--dry-run")[0] == 0
    imported(tmp_path)
    assert "not empty" in data("import", tmp_path / "in", tmp_path / "out")[1]
    assert "unpack" in data("import", shutil.make_archive(tmp_path / "task", "zip", tmp_path / "in"), "--dry-run")[1]


def test_the_pictures_in_images_ts_stay_held_out(tmp_path):
    for folder in ("imagesTr", "imagesTs"):
        qupath(tmp_path / "in" / folder, [feature("cell", [corners(*CELL)])])
    imported(tmp_path)
    assert [case.split for case in find_cases(tmp_path / "out").cases].count("test") == 3


def maskless(root):
    return sorted(case.files[0].name for case in find_cases(root).cases if not case.label)


@pytest.mark.parametrize("tool", CELLS)
@pytest.mark.parametrize("folder", [".", "images", "images/healthy"])
def test_an_image_that_the_annotations_omit_is_kept_and_the_declaration_makes_it_healthy(tmp_path, tool, folder):
    export, shapes = CELLS[tool]
    export(tmp_path / "in", shapes)
    for name in ("d4.png", "e5.png", "a1_overlay.png"):
        write(tmp_path / "in" / folder / name)
    write(tmp_path / "in/masks/a1_cell.png", block(*CELL))
    (tmp_path / "in/opt-out.txt").write_text("e5\n")
    assert imported(tmp_path)["nucleus"].any()
    assert maskless(tmp_path / "out") == ["d4.png"]

    declare(tmp_path / "out", missingMasks="empty")
    sizes = [sizes_of(tmp_path / "out", index)["nucleus"] for index in range(len(find_cases(tmp_path / "out").cases))]
    assert sorted(sizes) == [0, 8, 8, 8]


def test_omitted_images_spoil_no_split_and_a_test_set_without_annotations_stays_unused(tmp_path):
    coco(tmp_path / "in", {"cell": POLYGON}, NAMES, "instances_train.json")
    coco(tmp_path / "in", {"cell": POLYGON}, ["d4"], "instances_val.json")
    coco(tmp_path / "in", {}, ["e5"], "image_info_test.json")
    write(tmp_path / "in/images/f6.png")
    imported(tmp_path)
    assert len(list((tmp_path / "out/images").rglob("*.png"))) == 6
    assert [name[-2:] for name in split_of(tmp_path / "out").validation] == ["d4"]

    declare(tmp_path / "out", missingMasks="empty")
    assert maskless(tmp_path / "out") == ["f6.png"]
    assert [name[-2:] for name in split_of(tmp_path / "out").validation] == ["d4"]


@pytest.mark.parametrize("fault", ["cut short", "empty", "renamed image", "one file given"])
def test_an_image_whose_annotations_were_not_imported_cannot_become_healthy(tmp_path, fault):
    source = tmp_path / "in"
    labelme(source, CELLS["LabelMe"][1])
    file = source / "c3.json"
    if fault == "renamed image":
        (source / "c3.png").rename(source / "z9.png")
    elif fault == "one file given":
        source /= "a1.json"
    else:
        file.write_text(file.read_text()[:-9] if fault == "cut short" else "")
    assert "may belong to them" in data("import", source, tmp_path / "out")[1]
    assert maskless(tmp_path / "out") == []


@pytest.mark.parametrize("form", ["polygons", "runs", "compressed runs"])
def test_small_objects_anywhere_in_an_image_are_filled_as_coco_does(tmp_path, form):
    rng = np.random.default_rng(0)
    centres = rng.uniform((2, 2), (WIDTH - 2, HEIGHT - 2), (12, 1, 2))
    polygons = (centres + rng.uniform(-6, 6, (12, 6, 2))).round(1).reshape(12, 1, -1).tolist()
    names = [f"{number:02}" for number in range(12)]
    coco(tmp_path / "in", {"cell": POLYGON}, names)
    file = tmp_path / "in/annotations/instances_default.json"
    document = json.loads(file.read_text())
    expected = []
    for annotation, polygon in zip(document["annotations"], polygons, strict=True):
        (runs,) = coco_masks.frPyObjects(polygon, HEIGHT, WIDTH)
        expected.append(coco_masks.decode(runs))
        edges = np.flatnonzero(np.diff(expected[-1].ravel("F"), prepend=0))
        counts = np.diff([0, *edges, HEIGHT * WIDTH]).tolist() if form == "runs" else runs["counts"].decode()
        annotation["segmentation"] = polygon if form == "polygons" else runs | {"counts": counts}
    file.write_text(json.dumps(document))
    imported(tmp_path)
    np.testing.assert_equal([np.asarray(Image.open(tmp_path / f"out/masks/{name}.png")) for name in names], expected)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_long_fields_around_the_shapes_hide_no_file(tmp_path, encoding):
    labelme(tmp_path / "in", CELLS["LabelMe"][1])
    file = tmp_path / "in/a1.json"
    long = "ä" * 200_000
    file.write_text(json.dumps({"a": long, **json.loads(file.read_text()), "z": long}, ensure_ascii=False), encoding)
    assert imported(tmp_path)["nucleus"].any()
    assert len(find_cases(tmp_path / "out").cases) == 3
