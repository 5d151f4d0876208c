"""Whether a segmentation's answers for whole scans are those that scikit-learn computes from `fedward predict`.

`python -m bench screening DIR [OUT]` takes the folder `brain-tumour`. Every fourth slice becomes a 2D image, as in
`healthy_sites`. A small network trains briefly at two sites, and two others test it. That runs twice: with gateways
that release every histogram, and with `minCases: 5`.
"""

from __future__ import annotations

import csv
import sys
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import yaml
from PIL import Image
from sklearn.metrics import recall_score, roc_auc_score

from bench import Row
from bench.accuracy.healthy_sites import write_slices
from fedward_cli import api
from fedward_protocol.scores.marked_sizes import OF_SCANS, SCAN_AUC, SCAN_SENSITIVITY, SCAN_SPECIFICITY

_TRAINING = ("du", "ht")
_EXTERNAL = ("cs", "fg")
_EXACT = 1e-9
_POOLED = {0: 0.001, 5: 0.005}
"""By `minCases`, the largest error of an AUC that is pooled from histograms."""
_SPEC = {
    "model": {"network": {"name": "UNet", "args": {"channels": [8, 16, 32], "strides": [2, 2]}}},
    "data": {
        "dataset": "slices",
        "modalities": ["red", "green", "blue"],
        "regions": {"tumour": ["tumour"]},
        "validationFraction": 0.25,
        "testFraction": 0.3,
    },
    "training": {"patch": [48, 48], "localSteps": 80, "batchSize": 8, "optimizer": {"lr": 0.005}, "loss": "DiceCE"},
    "sites": {"names": [*_TRAINING, *_EXTERNAL]},
    "evaluation": {"externalSites": list(_EXTERNAL), "every": 2},
    "aggregation": {"secure": False},
    "rounds": {"count": 4},
}


def rows(source: str = "", out: str = "out/screening") -> Iterator[Row]:
    if not source:
        sys.exit("name the data: python -m bench screening brain-tumour")
    root = Path(out).resolve()
    for site in (*_TRAINING, *_EXTERNAL):
        if not (root / site / "dataset.json").exists():
            write_slices(Path(source), [site], root / site, lambda drawn, kept: kept or not drawn)
    for min_cases in _POOLED:
        run = api.run(_write_job(root, min_cases), out=root / f"run-{min_cases}", quiet=True)
        yield Row(f"minCases {min_cases}: smallest size", run.result.segmentation.smallest_sizes["tumour"], "px")
        yield from _compare(run, root, min_cases)


def _write_job(root: Path, min_cases: int) -> Path:
    version = {"apiVersion": "fedward.io/v1alpha1"}
    documents = [version | {"kind": "FederatedJob", "metadata": {"name": "screening"}, "spec": _SPEC}]
    for site in (*_TRAINING, *_EXTERNAL):
        policy = {
            "datasets": [{"name": "slices", "volume": {"hostPath": {"path": str(root / site)}}, "share": "statistics"}],
            "privacy": {"exactResults": True, "minCases": min_cases},
        }
        documents.append(version | {"kind": "FederatedSite", "metadata": {"name": site}, "spec": {}})
        documents.append(version | {"kind": "SitePolicy", "metadata": {"name": site}, "spec": policy})
    path = root / f"job-{min_cases}.yaml"
    path.write_text(yaml.safe_dump_all(documents))
    return path


def _compare(run: api.Run, root: Path, min_cases: int) -> Iterator[Row]:
    """Yield how far each reported score is from scikit-learn's. Only the pooled AUC may differ."""
    scans = {"test": {site: _answers(run, root, site) for site in _TRAINING}}
    scans["external"] = {site: _answers(run, root, site) for site in _EXTERNAL}
    for score in run.result.scores:
        if score.split == "validation" or score.metric not in OF_SCANS:
            continue
        by_site = scans[score.split]
        sites = [score.site] if score.site else [site for site in by_site if site not in score.mean_without]
        is_ill, size, is_positive = np.concatenate([by_site[site] for site in sites]).T
        expected = {
            SCAN_AUC: roc_auc_score(is_ill, size),
            SCAN_SENSITIVITY: recall_score(is_ill, is_positive),
            SCAN_SPECIFICITY: recall_score(is_ill, is_positive, pos_label=0),
        }[score.metric]
        name = f"minCases {min_cases}: {score.split} {score.site or 'pooled'} {score.metric} {expected:.3f}, error"
        yield Row(name, abs(score.value - expected), target=_POOLED[min_cases] if score.binning_error else _EXACT)


def _answers(run: api.Run, root: Path, site: str) -> np.ndarray:
    """Return a row for each test scan of a site: whether it has a tumour, its marked pixels, and the answer."""
    with (run.folder / "run/trainers" / site / "cases.csv").open(encoding="utf-8-sig") as file:
        names = [row["case"] for row in csv.DictReader(file) if row["split"] == "test"]
    images = [root / site / f"imagesTr/{name}_0000.png" for name in names]
    predicted = api.predict(run, images, out=run.folder / "marks" / site, overwrite=True, quiet=True)
    answers = []
    for scan in predicted.scans:
        is_ill = np.any(Image.open(root / site / f"labelsTr/{scan.case}.png"))
        marked = np.count_nonzero(Image.open(scan.label_map))
        answers.append((is_ill, marked, scan.regions["tumour"].is_positive))
    return np.array(answers, int)
