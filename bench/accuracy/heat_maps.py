"""How often the heat map of a linear head has its peak on the blood cell that it classifies.

`python -m bench heat_maps CELLS OUT` takes a folder of sites with the blood cells of Acevedo et al., whose tables have
the columns `image` and `cell`. It trains on a sample of each kind, and explains the predicted class of others.
`OUT/maps.png` shows the maps, each with the area that counts as its cell.
"""

from __future__ import annotations

import csv
import shutil
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from PIL import Image
from scipy import ndimage
from skimage.morphology import convex_hull_image

from bench import Row
from fedward_cli import api
from fedward_cli.folders.trained_model import TrainedModel, open_model
from fedward_imaging import outlines
from fedward_imaging.classification.predictor import Predictor
from fedward_imaging.datasets.inputs import find_scans
from fedward_protocol.classifier import classes_of

TRAINED_OF_EACH_KIND = 16
EXPLAINED_OF_EACH_KIND = 8
MOST_REDNESS = 15
"""The stain's red exceeds its blue by less than this, unlike that of red cells and of the background."""
MARGIN = 7
"""The pixels around the stained area that still count as the cell: about half a place of the map."""


def rows(cells: str, out: str) -> Iterator[Row]:
    kinds = pictures_by_kind(Path(cells))
    model = train(kinds, Path(out))
    predictor = Predictor(model.plan, model.weights, model.thresholds)
    (classes,) = classes_of(model.plan.data)
    hits, areas, right, sheet = [], [], [], []
    for kind, paths in kinds.items():
        drawn = []
        for case in find_scans(paths[:EXPLAINED_OF_EACH_KIND], model.plan.data.modalities):
            prediction = predictor.predict(case)
            assert prediction.scan is not None
            heat = predictor.explain(prediction.scan, 0, classes.index(prediction.classes[0])).heat
            picture = Image.open(case.image_files[0])
            cell = cell_in(picture)
            place = np.array(np.unravel_index(heat.argmax(), heat.shape))
            column, row = ((place + 0.5) / heat.shape * picture.size).astype(int)
            hits.append(cell[row, column])
            areas.append(cell.mean())
            right.append(prediction.classes[0] == kind)
            drawn.append(np.array(outlines.with_heat(picture, heat)))
            drawn[-1][outlines.outline(cell)] = 255
        sheet.append(np.hstack(drawn))
        yield Row(f"{kind}: peaks on the cell", sum(hits[-len(drawn) :]), f"of {len(drawn)}")
    Image.fromarray(np.vstack(sheet)).save(Path(out, "maps.png"))
    yield Row("all kinds: peaks on the cell", sum(hits), f"of {len(hits)}")
    yield Row("all kinds: expected by chance", sum(areas), f"of {len(hits)}")
    yield Row("all kinds: classified correctly", sum(right), f"of {len(hits)}")


def pictures_by_kind(cells: Path) -> dict[str, list[Path]]:
    kinds = defaultdict(list)
    for table in sorted(cells.glob("*/labels.csv")):
        for row in csv.DictReader(table.read_text("utf-8").splitlines()):
            kinds[row["cell"]].append(table.parent / row["image"])
    return dict(sorted(kinds.items()))


def train(kinds: Mapping[str, Sequence[Path]], out: Path) -> TrainedModel:
    """Fit a linear head on pictures that are not explained. One site gives the same fit as several."""
    for kind, paths in kinds.items():
        (out / "data" / kind).mkdir(parents=True, exist_ok=True)
        for path in paths[EXPLAINED_OF_EACH_KIND:][:TRAINED_OF_EACH_KIND]:
            shutil.copyfile(path, out / "data" / kind / path.name)
    api.run(sites={"all": out / "data"}, targets=["class"], effort="quick", out=out / "run", quiet=True)
    return open_model(out / "run")


def cell_in(picture: Image.Image) -> NDArray[np.bool_]:
    """Return the convex hull of the stained area nearest to the centre, with a margin. It can miss pale cytoplasm."""
    red, _, blue = np.moveaxis(ndimage.gaussian_filter(np.asarray(picture, float), (1.5, 1.5, 0)), 2, 0)
    stained = ndimage.binary_opening(ndimage.binary_closing(red - blue < MOST_REDNESS, iterations=3), iterations=2)
    areas, _ = ndimage.label(stained)
    _, nearest = ndimage.distance_transform_edt(~stained, return_indices=True)
    central = areas == areas[tuple(nearest[:, picture.height // 2, picture.width // 2])]
    return np.asarray(ndimage.distance_transform_edt(~convex_hull_image(central)) <= MARGIN)
