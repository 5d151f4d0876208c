"""Write the exports of annotation tools, and import them."""

import json

import numpy as np
from tests.unit.imaging.datasets.sites import masks_of, write
from typer.testing import CliRunner

from fedward_cli.main import app

HEIGHT, WIDTH = 24, 32
NAMES = ("a1", "b2", "c3")
CELL = (2, 3, 20, 15)
NUCLEUS = (5, 6, 9, 8)
# By columns: five of 24 pixels and six more lie before the first of four runs.
RUNS = {"size": [HEIGHT, WIDTH], "counts": [126, 2, 22, 2, 22, 2, 22, 2, 568]}


def data(*arguments):
    result = CliRunner().invoke(app, ["data", *map(str, arguments)])
    return result.exit_code, " ".join(f"{result.output} {result.exception or ''}".split())


def corners(left, top, right, bottom):
    return [[left, top], [right, top], [right, bottom], [left, bottom]]


def block(left, top, right, bottom):
    mask = np.zeros((HEIGHT, WIDTH), bool)
    mask[top:bottom, left:right] = True
    return mask


def coco(root, segmentations, names=NAMES, file="instances_default.json"):
    """Give each picture the same objects, by label."""
    for name in names:
        write(root / f"images/{name}.png")
    document = {
        "images": [{"id": name, "file_name": f"{name}.png", "width": WIDTH, "height": HEIGHT} for name in names],
        "categories": [{"id": number, "name": label} for number, label in enumerate(segmentations)],
        "annotations": [
            {"image_id": name, "category_id": number, "segmentation": segmentation}
            for name in names
            for number, segmentation in enumerate(segmentations.values())
        ],
    }
    (root / "annotations").mkdir(exist_ok=True)
    (root / "annotations" / file).write_text(json.dumps(document))


def labelme(root, shapes, **fields):
    for name in NAMES:
        write(root / f"{name}.png")
        document = {"shapes": shapes, "imagePath": f"..\\elsewhere\\{name}.png"} | fields
        (root / f"{name}.json").write_text(json.dumps(document))


def cvat(root, shapes):
    for name in NAMES:
        write(root / f"images/{name}.jpg")
    images = "".join(f'<image name="{name}.jpg" width="{WIDTH}" height="{HEIGHT}">{shapes}</image>' for name in NAMES)
    (root / "annotations.xml").write_text(f"<annotations><version>1.1</version>{images}</annotations>")


def qupath(root, features):
    for name in NAMES:
        write(root / f"{name}.tif")
        (root / f"{name}.geojson").write_text(json.dumps({"type": "FeatureCollection", "features": features}))


def feature(label, coordinates, kind="Polygon", **geometry):
    properties = {"classification": {"name": label}} if label else {}
    geometry |= {"type": kind, "coordinates": coordinates}
    return {"type": "Feature", "geometry": geometry, "properties": properties}


def imported(tmp_path):
    """Import in/ to out/, and return the first case's masks as training reads them."""
    code, text = data("import", tmp_path / "in", tmp_path / "out")
    assert code == 0, text
    return {label: mask[..., 0].T for label, mask in masks_of(tmp_path / "out").items()}


POLYGON = [np.ravel(corners(*CELL)).tolist()]
CELLS = {
    "COCO": (coco, {"nucleus": RUNS, "cell": POLYGON}),
    "LabelMe": (
        labelme,
        [
            {"label": "cell", "points": corners(2, 3, 19, 14)},  # LabelMe includes the outline
            {"label": "nucleus", "points": [[8, 7], [5, 6]], "shape_type": "rectangle"},
        ],
    ),
    "CVAT": (
        cvat,
        (
            '<mask label="nucleus" rle="1, 4, 1, 4" left="4" top="6" width="5" height="2" z_order="1"/>'
            '<polygon label="cell" points="2,3;20,3;20,15;2,15"/>'
        ),
    ),
    "QuPath": (qupath, [feature("nucleus", [corners(*NUCLEUS)]), feature("cell", [corners(*CELL)])]),
}
