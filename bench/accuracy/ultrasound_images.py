"""Write the breast ultrasound at one size, so that every program trains on the same pixels."""

from __future__ import annotations

import csv
import json
import shutil
from pathlib import Path

import numpy as np
from PIL import Image

from bench.accuracy.data_sets import Sites, hospitals_in
from bench.accuracy.heart_slices import TEST, TESTED_EVERY, resized
from bench.accuracy.scorer import read

_DESCRIPTION = {
    "channel_names": {"0": "ultrasound"},
    "labels": {"background": 0, "lesion": 1},
    "file_ending": ".png",
    "patientPattern": "^([^_]+)",
}


def write_sites(source: Path, folder: Path, side: int) -> Sites:
    """Return the hospitals' folders, with images of `side` pixels. Every fourth patient is beside them in `TEST`."""
    hospitals = hospitals_in(source)
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        for hospital in hospitals:
            rows = list(csv.DictReader((hospital / "labels.csv").read_text().splitlines()))
            tested = sorted({row["patient"] for row in rows})[::TESTED_EVERY]
            for number, row in enumerate(rows):
                site = partial / (TEST if row["patient"] in tested else hospital.name)
                _write_case(hospital / row["image"], site, f"{row['patient']}_image{number}", side)
        partial.rename(folder)
    return {hospital.name: folder / hospital.name for hospital in hospitals}


def _write_case(image: Path, site: Path, name: str, side: int) -> None:
    for kind in ("imagesTr", "labelsTr"):
        (site / kind).mkdir(parents=True, exist_ok=True)
    mask = image.parent.with_name("labelsTr") / image.name.replace("_0000.png", ".png")
    grey = resized(np.asarray(Image.open(image).convert("L")), side).round()
    drawn = resized(read(mask) > 0, side) > 0.5
    Image.fromarray(grey.astype(np.uint8)).save(site / "imagesTr" / f"{name}_0000.png")
    Image.fromarray(drawn.astype(np.uint8)).save(site / "labelsTr" / f"{name}.png")
    (site / "dataset.json").write_text(json.dumps(_DESCRIPTION))
