"""Write the datasets of the threshold program, and read the tables of its runs."""

import csv
import json
from pathlib import Path

import numpy as np
from PIL import Image

PROGRAM = Path(__file__).with_name("threshold_program.py")
BRIGHTNESS = {"north": 60, "south": 110}


def write_hospital(folder, brightness, patients=10):
    """Write noisy pictures with a bright square. Both hospitals use the same names, and patient 0 has two pictures."""
    random = np.random.default_rng(brightness)
    (folder / "images").mkdir(parents=True)
    (folder / "masks").mkdir()
    names = ["P0_b", *(f"P{number}_a" for number in range(patients))]
    for name in names:
        mask = np.zeros((16, 16), np.uint8)
        mask[4 : random.integers(8, 14), 4:12] = 255
        pixels = random.normal(brightness, 15, mask.shape) + 70 * (mask > 0)
        Image.fromarray(pixels.clip(0, 255).astype(np.uint8)).save(folder / f"images/{name}.png")
        Image.fromarray(mask).save(folder / f"masks/{name}.png")
    (folder / "dataset.json").write_text(json.dumps({"patientPattern": "^(P[0-9]+)"}))
    return f"--site={folder.name}={folder}"


def rows_of(table):
    with table.open(encoding="utf-8-sig", newline="") as file:
        return list(csv.DictReader(file))


def cases_of(run, split):
    """Return the site and the name of each case of a split. A pooled dataset has both in the case's name."""
    tables = run.glob("run/trainers/*/cases.csv")
    rows = ((table.parent.name, row) for table in tables for row in rows_of(table) if row["split"] == split)
    return {tuple(row["case"].split("/")) if "/" in row["case"] else (site, row["case"]) for site, row in rows}
