"""Train on data as hospitals have them: with only every third slice drawn, or without one sequence.

`python -m bench incomplete DATA [OUT [NAMES]]` takes the folder above the public datasets. The trainings on complete
data are those of `bench hospitals DATA OUT`, and are reused. Test patients always keep their complete masks.
"""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import numpy as np

from bench import Row
from bench.accuracy.data_sets import DATA_SETS, Sites
from bench.accuracy.hospitals import FEDERATED, Arm, dice_of, is_among, mean, result_of, test_images
from bench.accuracy.scorer import read
from bench.accuracy.spoiling import mask_files, write_mask
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset

_STEP = 3
_LACKING_SITE = "du"
_LACKING_CHANNEL = "t1c"
"""The largest brain hospital loses its scans with contrast agent."""
_FLAIR = "t2f"


def rows(source: str = "", out: str = "out/hospitals", wanted: str = "*") -> Iterator[Row]:
    if not source:
        sys.exit("name the folder above the datasets: python -m bench incomplete DATA")
    measures = {"heart": _sparse, "head-neck": _sparse, "hippocampus": _sparse, "brain": _without_sequence}
    for name, measure in measures.items():
        data, make_sites = DATA_SETS[name]
        if is_among(name, wanted):
            folder = Path(out, name).resolve()
            sites = make_sites(Path(source, data), folder / "data")
            complete = mean(result_of(FEDERATED, Arm(sites), folder, sites)["dice"])
            yield Row(f"Dice: {name}, complete data", complete)
            yield from measure(sites, folder, complete)


def _sparse(sites: Sites, folder: Path, complete: float) -> Iterator[Row]:
    sparse = {name: changed_copy(path, folder / "sparse-data" / name, skip_slices) for name, path in sites.items()}
    dice = mean(result_of("sparse", Arm(sparse), folder, sites)["dice"])
    yield Row("with every third slice drawn", dice, "", complete - 0.02, at_least=True)


def _without_sequence(sites: Sites, folder: Path, complete: float) -> Iterator[Row]:
    remove = partial(remove_channel, channel=_LACKING_CHANNEL)
    lacking = changed_copy(sites[_LACKING_SITE], folder / "lacking-data", remove)
    dice = mean(result_of("lacking", Arm({**sites, _LACKING_SITE: lacking}), folder, sites)["dice"])
    yield Row(f"without {_LACKING_CHANNEL} at one hospital", dice, "", complete - 0.02, at_least=True)
    for number, channel in enumerate(open_dataset(lacking, Selection()).table.channels):
        images = test_images(sites, folder / f"test-images-without-{channel}")
        for path in images.glob(f"*_{number:04}.*"):
            path.unlink()
        found = mean(dice_of(folder / "lacking", images, folder / "found" / f"lacking-{channel}", sites))
        target = None if channel == _FLAIR else dice - 0.03
        yield Row(f"that model on test patients without {channel}", found, "", target, at_least=True)


def changed_copy(site: Path, copy: Path, change: Callable[[Path], None]) -> Path:
    """Copy and change a site, unless an earlier call has done so."""
    if not copy.exists():
        unfinished = copy.with_suffix(".partial")
        shutil.copytree(site, unfinished, dirs_exist_ok=True)
        change(unfinished)
        unfinished.rename(copy)
    return copy


def skip_slices(site: Path) -> None:
    """Keep every third slice of each case's masks, from a random first one, and declare that."""
    random = np.random.default_rng(0)
    for case in open_dataset(site, Selection()).table.cases:
        first = random.integers(_STEP)
        for path in mask_files(case).values():
            mask = read(path)
            write_mask(path, mask * (np.arange(mask.shape[2]) % _STEP == first))
    description = site / "dataset.json"
    description.write_text(json.dumps(json.loads(description.read_bytes()) | {"emptySlices": "undrawn"}))


def remove_channel(site: Path, channel: str) -> None:
    """Delete each case's file of a channel."""
    for case in open_dataset(site, Selection()).table.cases:
        case.images[channel].path.unlink()
