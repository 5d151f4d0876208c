"""Outlines land on their own picture with their own label, or the import says why not."""

import json

import numpy as np
import pytest
from PIL import ExifTags, Image
from tests.unit.cli.importing.annotation_files import (
    CELL,
    CELLS,
    NUCLEUS,
    POLYGON,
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
from tests.unit.imaging.datasets.sites import write

pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation:DeprecationWarning")


@pytest.fixture
def export(tmp_path):
    return tmp_path / "in"


def result(export, *options):
    """Import, and return the exit code, the output and the pictures that the dataset has masks for."""
    out = export.with_name("out")
    code, text = data("import", export, out, *options)
    cases = find_cases(out).cases if any(out.glob("*")) else ()
    return code, text, sorted(str(case.files[0].relative_to(out / "images")) for case in cases if case.label)


def test_a_stale_path_does_not_put_outlines_on_another_picture(export):
    labelme(export, CELLS["LabelMe"][1], imagePath="c3.png")
    code, text, pictures = result(export)
    assert (code, "imagePath" in text, pictures) == (1, True, ["c3.png"])


def test_a_namesake_in_another_patients_folder_does_not_replace_a_missing_picture(export):
    coco(export, {"cell": POLYGON}, ["P1/us/a", "P2/us/b", "P3/us/c"])
    (export / "images/P3").rename(export / "images/P9")
    code, text, pictures = result(export)
    assert (code, "namesake" in text, pictures) == (1, True, ["P1/us/a.png", "P2/us/b.png"])


def test_a_picture_is_found_under_its_only_similar_name(export):
    labelme(export / "labelme", CELLS["LabelMe"][1], imagePath="IMG_1.png")
    coco(export / "studio", {"cell": POLYGON}, ["9f4ac92b-wound"])
    (export / "studio/images/9f4ac92b-wound.png").rename(export / "studio/images/wound.png")
    for picture, outlines in (("roi_0.tif", "roi_0_tissue"), ("x.ome.tif", "x.ome")):
        write(export / picture)
        (export / f"{outlines}.geojson").write_text(json.dumps(CELLS["QuPath"][1]))
    code, text, pictures = result(export)
    assert (code, len(pictures)) == (0, 6), text


@pytest.mark.parametrize(
    ("outer", "inner", "expected"),
    [
        ({"objectType": "annotation"}, {"objectType": "detection"}, {"foreground": block(*NUCLEUS)}),
        ({"name": "Stroma"}, {"name": "Tumor"}, {"Stroma": block(*CELL) & ~block(*NUCLEUS), "Tumor": block(*NUCLEUS)}),
        ({"name": "Gland 1"}, {"name": "Gland 2"}, {"foreground": block(*CELL)}),
    ],
)
def test_types_and_names_tell_objects_without_a_class_apart(tmp_path, export, outer, inner, expected):
    objects = ((CELL, outer), (NUCLEUS, inner))
    qupath(export, [feature(None, [corners(*box)]) | {"properties": about} for box, about in objects])
    np.testing.assert_equal(imported(tmp_path), expected)


@pytest.mark.parametrize("folder", ["", "ward/"])
def test_the_data_set_has_the_imported_pairs_whatever_their_names(export, folder):
    names = [folder + name for name in ("p0_t1", "p0_t2", "p1_t1", "p1_t2", "x_seg")]
    coco(export, {"cell": POLYGON}, names)
    assert result(export)[2] == [f"{name}.png" for name in names]


def test_the_opt_outs_of_the_export_and_of_the_new_folder_are_left_out_and_kept(tmp_path, export):
    coco(export, {"cell": POLYGON})
    (tmp_path / "out").mkdir()
    (tmp_path / "out/opt-out.txt").write_text("a1")
    (export / "opt-out.txt").write_text("b2")
    assert result(export)[2] == ["c3.png"]
    assert {path.read_text() for path in tmp_path.glob("out/*opt-out.txt")} == {"a1", "b2"}


@pytest.mark.parametrize(
    ("table", "line", "kept"),
    [
        ("image,patient\na1.png,P7\nb2.png,P7\nc3.png,P8\nd4.png,P9", "P7", ["c3.png"]),
        ("image,patient\na1.png,P7\nb2.png,P7\nc3.png,P8", "a1", ["c3.png"]),
        ("label,colour\ncell,red", "a1", ["b2.png", "c3.png"]),
        ("image,donor\na1.png,P7\nb2.png,P7\nc3.png,P8", "a1", []),
        ("image,patient\nother.png,P7", "P7", []),
    ],
)
def test_a_table_shows_whose_pictures_are_left_out_or_stops_the_import(tmp_path, export, table, line, kept):
    coco(export, {"cell": POLYGON})
    (export / "index.csv").write_text(table)
    (export / "opt-out.txt").write_text(line)
    code, text, pictures = result(export)
    assert (code == 0, pictures) == (bool(kept), kept), text
    assert len(list(tmp_path.glob("out/**/*.png"))) == 2 * len(kept)
    assert kept or "opt-outs cannot be applied" in text


@pytest.mark.parametrize(
    ("name", "content", "tool"),
    [
        ("labels/a1.txt", "0 0.1 0.1 0.5 0.1 0.3 0.9", "YOLO"),
        ("a1.xml", "<ASAP_Annotations><Annotations/></ASAP_Annotations>", "ASAP"),
        ("tasks.json", '[{"annotations": [{"result": [{"from_name": "a", "to_name": "b"}]}]}]', "Label Studio"),
    ],
)
def test_a_format_that_is_not_read_is_named(export, name, content, tool):
    write(export / "images/a1.png")
    (export / "labels").mkdir()
    (export / name).write_text(content)
    assert tool in result(export)[1]
    assert tool in data("check", export)[1]


def test_a_line_is_drawn_once_it_has_a_width(tmp_path, export):
    cvat(export, '<polyline label="tube" points="2,10;21,10"/>')
    assert "--line-width" in result(export)[1]
    result(export, "--line-width=3")
    assert np.array_equal(Image.open(tmp_path / "out/masks/a1.png"), block(2, 9, 22, 12))


def test_a_filled_hole_and_a_turned_picture_are_named(export):
    coco(export, {"cell": [*POLYGON, np.ravel(corners(*NUCLEUS)).tolist()]})
    exif = Image.Exif()
    exif[ExifTags.Base.Orientation] = 6
    with Image.open(export / "images/a1.png") as picture:
        picture.copy().save(export / "images/a1.png", exif=exif)
    code, text, _ = result(export)
    assert (code, "holes" in text, "EXIF" in text) == (1, True, True)


def test_nothing_is_written_if_only_empty_masks_remain(export):
    coco(export, {"cell": []})
    path = export / "annotations/instances_default.json"
    document = json.loads(path.read_text())
    path.write_text(json.dumps(document | {"annotations": document["annotations"][1:]}))
    assert result(export)[2] == []
