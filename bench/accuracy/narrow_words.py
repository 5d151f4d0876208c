"""Compare models whose masked updates have words of 16 bits with those of the same jobs in plain `int8`.

`python -m bench narrow_words DATA [OUT [SEEDS [TRAININGS]]]` takes the folder of the public data, and lists such as
`0,1,2` and `heart:thirty:AdamW,heart:three:Muon`. A training names a dataset, its sites and the optimiser. All runs in
this process, with the gateway's and the aggregator's arithmetic. Only the masks are left out, which cancel exactly.
Run it again to resume from OUT.
"""

from __future__ import annotations

import json
import math
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import fmean, stdev
from typing import Any, cast

import numpy as np
import torch

from bench import Row
from bench.accuracy import simulation
from bench.accuracy.recipes import DEALS, Study
from fedward.models import tied_parameters
from fedward_imaging.segmentation.cases import Item
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.cache import Cache
from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.encodings.packed import PackedFile, write_packed
from fedward_protocol.encodings.patches import apply_patches, write_patch
from fedward_protocol.plan import Plan
from fedward_protocol.secure_sum.masks import Mask, Words, derive
from fedward_protocol.secure_sum.total import Total
from fedward_protocol.tensors import Layout, TensorFile, Values, read_tensors, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases
from fedward_server import events
from fedward_server.aggregation import Update
from fedward_server.compaction import changes_after
from fedward_server.state import JobState
from fedward_server.unmasking import propose_encoding

_TRAININGS = "heart:thirty:AdamW,heart:three:Muon"
_JOB = {
    "model.auto": {"effort": "full"},
    "model.network": {"name": "DynUNet", "args": {"filters": [8, 16, 32, 64]}},
    "training.batchSize": 2,
    "training.mirrorPrediction": False,
    "transport.encoding": "int8",
}
_EPOCHS = {"three": 1, "thirty": 2}


def rows(
    source: str = "", out: str = "out/narrow-words", seeds: str = "0,1,2", trainings: str = _TRAININGS
) -> Iterator[Row]:
    if not Path(source, "heart").is_dir():
        sys.exit(__doc__)
    torch.set_num_threads(1)
    reuse_freed_memory()
    Path(out).mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        cache = Cache(Path(scratch))
        for training in trainings.split(","):
            name, deal, optimizer = training.split(":")
            study = Study(Path(source, name), Path(out), cache)
            pairs = [
                [_result(study, Path(out), deal, optimizer, int(seed), is_masked=each) for each in (True, False)]
                for seed in seeds.split(",")
            ]
            yield from _rows_of(training, *zip(*pairs, strict=True))


def _rows_of(training: str, masked: Sequence[dict[str, Any]], plain: Sequence[dict[str, Any]]) -> Iterator[Row]:
    plain_dice = [result["dice"] for result in plain]
    masked_dice = [result["dice"] for result in masked]
    spread = _deviation(plain_dice)
    gains = np.subtract(masked_dice, plain_dice).tolist()
    yield Row(f"{training}: plain Dice, SD of {len(plain)} seeds", fmean(plain_dice), f"± {spread:.4f}")
    yield Row("  secure aggregation", fmean(masked_dice), f"± {_deviation(masked_dice):.4f}")
    yield Row("  secure minus plain", fmean(gains), f"± {_deviation(gains):.4f}", -spread, at_least=True)
    for title, results in ("plain", plain), ("secure", masked):
        errors = [error for result in results for error in result["errors"][1:]]
        yield Row(f"  {title}: median error of a later round's mean", 100 * float(np.median(errors)), "%")
    rounds = sum(len(result["errors"]) for result in masked)
    yield Row(f"  sent in full, of {rounds} rounds", sum(len(result["misfits"]) for result in masked))


def _deviation(values: Sequence[float]) -> float:
    return stdev(values) if len(values) > 1 else math.nan


def _result(study: Study, out: Path, deal: str, optimizer: str, seed: int, *, is_masked: bool) -> dict[str, Any]:
    """Return the result of one training, and train for it unless an earlier run has."""
    path = out / f"{study.name}-{deal}-{optimizer}-{seed}-{'masked' if is_masked else 'plain'}.json"
    if not path.exists():
        settings = {"training.localEpochs": _EPOCHS[deal], "training.optimizer.name": optimizer, "seed": seed}
        plan = study.plan(DEALS[deal], _JOB | settings | {"aggregation.secure": is_masked})
        job = _Job()
        dice = fmean(study.train_and_score(plan, deal, job.federate))
        path.write_text(json.dumps({"dice": dice, "errors": job.errors, "misfits": job.misfits}))
        print(f"{path.stem}: {dice:.4f}, rounds sent in full {job.misfits}", file=sys.stderr, flush=True)
    return json.loads(path.read_text())


@dataclass(frozen=True)
class _Tensors:
    flat: dict[str, Values]

    def read(self, name: str, start: int, stop: int) -> Values:
        return self.flat[name][start:stop]


@dataclass(frozen=True)
class _PlainTotal:
    vectors: Sequence[bytes]

    def read(self, offset: int, count: int, dtype: np.dtype[np.unsignedinteger]) -> Words:
        total: Words = np.sum([np.frombuffer(each, dtype, count, offset) for each in self.vectors], axis=0, dtype=dtype)
        return total


@dataclass
class _Job:
    """A job whose uploads and downloads are rounded as the plan says.

    Attributes:
        errors: For each round, the L2 norm of the mean's rounding error, relative to that of the exact mean.
        misfits: The rounds in which an update did not fit the compaction.
    """

    errors: list[float] = field(default_factory=list)
    misfits: list[int] = field(default_factory=list)
    changes: events.Changes | None = None
    total_weight: float = 0.0

    def federate(self, plan: Plan, sites: Sequence[Sequence[Item]], scratch: Path) -> torch.nn.Module:
        network = simulation.start(plan, scratch)
        model = scratch / "model"
        write_tensors(model, read_tensors(model), header_with_aliases(tied_parameters(network)))
        named = dict(zip(plan.sites, sites, strict=True))
        for number in range(1, plan.rounds.count + 1):
            before = scratch / "before"
            before.write_bytes(model.read_bytes())
            upload = partial(self._upload, plan, number, TensorFile(before), scratch)
            simulation.train_round(network, plan, named, number, scratch, scratch, upload=upload)
            write_patch(scratch / "patch", TensorFile(before), TensorFile(model), "int8")
            apply_patches(before, [scratch / "patch"], model, "int8")
        return simulation.load_model(network, scratch)

    def _upload(
        self, plan: Plan, number: int, model: TensorFile, scratch: Path, updates: Sequence[Update]
    ) -> list[Update]:
        """Return the updates' mean as the aggregator gets it."""
        layout = model.layout
        if plan.aggregation.is_secure:
            mean = self._masked_mean(plan, number, model, updates)
        else:
            mean = _mean([_in_int8(update, layout, scratch) for update in updates], layout)
        exact = _mean(updates, layout)
        error = sum(np.square(mean[name] - values).sum() for name, values in exact.items())
        self.errors.append(math.sqrt(error / sum(np.square(values).sum() for values in exact.values())))
        return [Update("", _Tensors(mean), 1.0)]

    def _masked_mean(self, plan: Plan, number: int, model: TensorFile, updates: Sequence[Update]) -> dict[str, Values]:
        layout = model.layout
        proposed = propose_encoding(JobState(plan, total_weight=self.total_weight, changes=self.changes), model)
        vector = secagg.UpdateVector(plan, layout, number, proposed.ranges, proposed.compaction)
        # These plans weigh each site by its cases.
        for update in updates:
            if not vector.fits_compaction(update.values, secagg.largest_changes(update.values, layout), update.weight):
                self.misfits.append(number)
                vector = secagg.UpdateVector(plan, layout, number, proposed.ranges)
                break

        sent = []
        for update in updates:
            rounding = Mask(derive(f"{update.site} {number}".encode(), b"rounding"))
            sent.append(b"".join(words.tobytes() for words in vector.encode(update.values, update.weight, rounding)))
        total = cast("Total", _PlainTotal(sent))
        self.total_weight = sum(update.weight for update in updates)
        mean = {spec.name: vector.mean(total, self.total_weight, spec.name, 0, spec.size) for spec in layout.specs}
        peaks = {name: self.total_weight * float(np.abs(values).max()) for name, values in mean.items()}
        self.changes = changes_after(plan, layout, self.changes, peaks, untied=())
        return mean


def _in_int8(update: Update, layout: Layout, scratch: Path) -> Update:
    path = scratch / f"{update.site}.update"
    with path.open("wb") as file:
        write_packed(file, update.values, layout, "int8")
    return Update(update.site, PackedFile(path, layout), update.weight)


def _mean(updates: Sequence[Update], layout: Layout) -> dict[str, Values]:
    total = sum(update.weight for update in updates)
    mean = {spec.name: np.zeros(spec.size, np.float32) for spec in layout.specs}
    for update in updates:
        for name, values in mean.items():
            values += np.float32(update.weight / total) * update.values.read(name, 0, values.size)
    return mean
