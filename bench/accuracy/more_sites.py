"""Deal the patients of a few sites to more sites, so that the same patients train and validate."""

from __future__ import annotations

import json
import shutil
from collections import defaultdict
from pathlib import Path

from bench.accuracy.data_sets import Sites, files_of
from bench.accuracy.heart_slices import patient_of
from bench.accuracy.hospitals import DATA
from bench.reading import cases_by_split

_PARTS = {"training": "train", "validation": "val"}


def deal_again(sites: Sites, count: int, folder: Path) -> Sites:
    """Return `count` equal sites. Each takes consecutive patients, so they differ as the original sites do."""
    dealt = {f"site-{number:02}": folder / f"site-{number:02}" for number in range(count)}
    patients: dict[str, dict[str, list[dict[str, str]]]] = {part: defaultdict(list) for part in _PARTS.values()}
    for site in sites.values():
        for part, cases in cases_by_split(site, DATA, seed=0).items():
            for files in map(files_of, cases):
                patients[_PARTS[part]][patient_of(files["name"])].append(files)

    description = json.loads((next(iter(sites.values())) / "dataset.json").read_text())
    for key in ("caseTable", "splitFrom", "training", "numTraining"):
        description.pop(key, None)
    description["patientPattern"] = "^([^_]+)"
    description["validationFold"] = 0
    for number, site in enumerate(dealt.values()):
        split = {}
        for part, found in patients.items():
            own = list(found.values())[number * len(found) // count : (number + 1) * len(found) // count]
            split[part] = [_copy(files, site) for patient in own for files in patient]
        (site / "splits_final.json").write_text(json.dumps([split]))
        (site / "dataset.json").write_text(json.dumps(description))
    return dealt


def _copy(files: dict[str, str], site: Path) -> str:
    """Copy a case to a site, and return its name."""
    for kind, source in (("imagesTr", files["image"]), ("labelsTr", files["label"])):
        (site / kind).mkdir(parents=True, exist_ok=True)
        shutil.copy2(source, site / kind)
    return files["name"]
