"""Preprocess a site's cases for training and evaluation."""

from __future__ import annotations

import itertools
import math
import secrets
import zlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias, cast

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_autoconfig.footprint import is_tiled, segmentation_footprint, target_spacing
from fedward_imaging.boxes import BLOCK_VOXELS, blocks_of
from fedward_imaging.datasets import CaseTable, Selection
from fedward_imaging.datasets.checking import Scan, without_contacts
from fedward_imaging.datasets.job_cases import JobCases, Listed, cases_of_job
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.regions import (
    check_labels,
    check_no_label_is_lost,
    region_codes,
    region_names,
    undrawn_regions,
    used_labels,
)
from fedward_imaging.segmentation.preparation import Origin, prepare
from fedward_imaging.segmentation.scores import is_in_pixels
from fedward_imaging.segmentation.specification import is_softmax, volume_patch
from fedward_imaging.segmentation.tiles import TiledVolume, tile_arrays
from fedward_imaging.training.cache import Cache
from fedward_imaging.training.case_files import Arrays
from fedward_imaging.training.prepared_cases import CaseReader, PreparedCases
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import HELD_OUT_SPLITS

INSIDE = 1
UNKNOWN = 2
"""Marks voxels that may or may not lie in a region: they are to be ignored, or the site has not drawn it."""
_CROP_CENTRES = 10_000
"""The most voxels that are stored, evenly spaced, as candidate crop centres for each value of a case's label map."""

Item: TypeAlias = Callable[[], dict[str, Any]]
"""A function that returns a preprocessed case as a dictionary, from the cache or from the case's files.

"image" is float32 (channels, X, Y, Z). "label" is (1, X, Y, Z), and holds row numbers of "parts". That table, uint8
(rows, regions), says whether such a voxel is outside a region (0), inside it (1) or unknown (2). "indices" has a sample
of the voxels of each row.

"spacing" is the voxel size in millimetres, "origin" the scan's own grid, and "truth" the compressed label map on that
grid. "absent" has the positions of the channels that the case lacks. "dice_only" is set for a case without a mask in a
dataset whose masks have undrawn slices.
"""


def load_cases(
    folders: Sequence[Path],
    plan: Plan,
    threads: int,
    cache_folder: Path | Cache | None = None,
    *,
    is_external: bool = False,
    min_cases: int = 0,
    site: str | None = None,
) -> JobCases[Item]:
    """Check and preprocess the cases of all folders; each folder is divided by itself.

    With differential privacy, a training item is a patient: it returns any of the patient's cases.

    Raises:
        RefusedError: a dataset cannot be used.
    """
    prepared = PreparedCases(
        plan, cache_folder, segmentation_footprint, partial(_prepare, plan), partial(_wrap, plan), len(folders)
    )
    check = partial(_check_labels, plan=plan, site=site)
    selection = Selection.for_job(plan, is_external=is_external, min_cases=min_cases)
    splits = [cases_of_job(prepared.load(open_dataset(root, selection), threads, check)) for root in folders]
    prepared.warn_of_uncached()
    used = [item for split in splits for item in split.training + split.validation]
    if overlap := next((item.overlap for item in used if item.overlap), None):
        detail = f"the regions {' and '.join(overlap)} overlap; set training.activation to sigmoid"
        raise RefusedError(Reason.LABEL_CONVENTION, detail)
    is_private = plan.training.differential_privacy is not None
    return JobCases(
        [item for split in splits for item in (_by_patient(split) if is_private else split.training)],
        [item for split in splits for item in split.validation],
        sum(split.skipped for split in splits),
        test=[item for split in splits for item in split.test],
        names={held: [name for split in splits for name in split.names.get(held, ())] for held in HELD_OUT_SPLITS},
        listed=[cast("Listed[Item]", each) for split in splits for each in split.listed],
        set_aside=sum(split.set_aside for split in splits),
        skipped_patients=sum(split.skipped_patients for split in splits),
        set_aside_patients=sum(split.set_aside_patients for split in splits),
    )


def _check_labels(table: CaseTable, plan: Plan, site: str | None) -> None:
    if site in (plan.data.check_labels_at or ()):
        check_no_label_is_lost(table, plan.data)
        # Otherwise one patient's overlapping masks would stop the site, and no noise covers that.
        if plan.training.differential_privacy and is_softmax(plan) and table.overlapping and plan.data.region_names[1:]:
            detail = "the dataset's labels can overlap; set training.activation to sigmoid"
            raise RefusedError(Reason.LABEL_CONVENTION, detail)
    check_labels(table, plan.data)


def label_parts(scan: Scan, table: CaseTable, plan: Plan) -> tuple[NDArray[Any], NDArray[np.uint8]]:
    """Return a scan's labels as a compact map (X, Y, Z) of "parts", and the table (parts, regions) that decodes it.

    A part is a set of voxels that belong to the same regions. The table says whether a part is outside a region (0),
    inside it (1) or unknown (2).
    """
    legend = without_contacts(scan, used_labels(scan.legend, plan.data)) if is_softmax(plan) else scan.legend
    codes, parts = region_codes(legend, plan.data)
    parts = np.where(undrawn_regions(table, plan.data), UNKNOWN, parts).astype(np.uint8)
    codes = codes.astype(np.uint8 if len(parts) <= 256 else np.int32)
    truth = np.empty(scan.labels.shape, codes.dtype)
    for block in blocks_of(truth.shape):  # the order of the axes changes, which is slow for a whole scan at once
        truth[block] = codes[scan.labels[block]]
    return truth, parts


def original_parts(case: dict[str, Any]) -> NDArray[Any]:
    """Return a preprocessed case's label map (X, Y, Z) on the scan's original grid.

    Each value is the index of a row in the table `case["parts"]`, which says which regions the voxel belongs to.
    """
    values = np.frombuffer(zlib.decompress(case["truth"]), case["label"].numpy().dtype)
    return values.reshape(case["origin"].shape)


def open_for_crops(item: Item) -> dict[str, Any]:
    """Return a case as calling it does, but without reading a large scan: "image" and "label" may be `TiledVolume`s."""
    return item.open() if isinstance(item, _Case | _Patient) else item()


def without_image(case: dict[str, Any]) -> dict[str, Any]:
    """Return a case without its image, which would only take memory while a prediction is scored."""
    return {name: value for name, value in case.items() if name != "image"}


def cases_of(item: Item) -> Sequence[Item]:
    """Return the cases behind a training item.

    With differential privacy, these are all cases of one patient. Otherwise the item is a single case.
    """
    return item.cases if isinstance(item, _Patient) else [item]


def drawn_regions(item: Item) -> tuple[str, ...]:
    """Return the regions that a case's label has on the network's grid, without loading the case."""
    return item.drawn if isinstance(item, _Case) else ()


def unit_traits(cases: JobCases[Item], plan: Plan) -> tuple[str, ...]:
    """Return `traits_of_units` for the held-out cases."""
    held_out = (*cases.validation, *cases.test)
    return traits_of_units((item.is_in_pixels for item in held_out if isinstance(item, _Case)), plan)


def traits_of_units(are_in_pixels: Iterable[bool], plan: Plan) -> tuple[str, ...]:
    """Return the trait that names the unit of distances in the scored 2D images; nothing if they differ in it.

    Volumes are always measured in millimetres. With noisy scores, nothing exact about held-out cases may leave.
    """
    if len(plan.training.patch) != 2 or plan.evaluation.noise:
        return ()
    pixels = Trait.DISTANCES_IN_RESIZED_PIXELS if plan.training.resized_shape else Trait.DISTANCES_IN_PIXELS
    units = {pixels.value if is_pixels else Trait.DISTANCES_IN_MILLIMETRES.value for is_pixels in are_in_pixels}
    return tuple(units) if len(units) == 1 else ()


def has_dice_only(scan: Scan, table: CaseTable) -> bool:
    """Return whether a case has no mask, in a dataset whose masks have undrawn slices and so give no distances."""
    return table.skips_slices and scan.slices is None and scan.labels.shape[2] > 1


def loading_bytes(cases: Sequence[Item]) -> int:
    """Return the most memory in bytes that loading one of these cases takes; 0 if all are in the cache."""
    return max((case.nbytes for case in cases if isinstance(case, _Case | _Patient)), default=0)


@dataclass(frozen=True, slots=True)
class _Case:
    """A callable that loads one preprocessed case as a dictionary of tensors and geometry.

    Attributes:
        overlap: two regions that share a voxel although the job uses softmax.
        drawn: the regions that the label has.
        is_in_pixels: whether the spacing in the plane is 1, as in a 2D image that states none.
    """

    reader: CaseReader
    overlap: tuple[str, ...]
    drawn: tuple[str, ...]
    is_in_pixels: bool

    @property
    def nbytes(self) -> int:
        return self.reader.nbytes

    def __call__(self) -> dict[str, Any]:
        return {name: each.read() if isinstance(each, TiledVolume) else each for name, each in self.open().items()}

    def open(self) -> dict[str, Any]:
        arrays = self.reader.read()
        tensors = {
            name: torch.from_numpy(arrays[name]) if name in arrays else TiledVolume(arrays, name)
            for name in ("image", "label", "parts")
        }
        indices = torch.split(torch.from_numpy(arrays["centres"]), arrays["counts"].tolist())
        origin = Origin(
            shape=tuple(arrays["scan_shape"].tolist()),
            spacing=tuple(arrays["scan_spacing"].tolist()),
            box=tuple(slice(start, stop) for start, stop in arrays["box"].tolist()),
            to_prepared=arrays["to_prepared"].copy(),
        )
        geometry = {"spacing": arrays["spacing"].tolist(), "origin": origin}
        absent = tuple(arrays["absent"].tolist())
        scoring = {"truth": arrays["truth"], "dice_only": bool(arrays["dice_only"].any())}
        return {**tensors, **geometry, **scoring, "indices": list(indices), "absent": absent}


@dataclass(frozen=True, slots=True)
class _Patient:
    """A training example that stands for one patient: each call loads one of the patient's cases at random."""

    cases: Sequence[_Case]

    @property
    def nbytes(self) -> int:
        return loading_bytes(self.cases)

    def __call__(self) -> dict[str, Any]:
        return secrets.choice(self.cases)()

    def open(self) -> dict[str, Any]:
        return secrets.choice(self.cases).open()


def _by_patient(split: JobCases[_Case]) -> Sequence[Item]:
    items: dict[str, list[_Case]] = {}
    for patient, item in zip(split.patients, split.training, strict=True):
        items.setdefault(patient, []).append(item)
    return [_Patient(own) for own in items.values()]


def _prepare(plan: Plan, table: CaseTable, scan: Scan) -> Arrays:
    truth, parts = label_parts(scan, table, plan)
    prepared = prepare(scan.image, scan.affine, plan, _for_resampling(truth, scan, plan))
    assert prepared.label is not None
    label = np.ascontiguousarray(prepared.label.numpy(), truth.dtype)
    centres, _ = spread_voxels(label.ravel(), len(parts))
    origin = prepared.origin
    return {
        **_stored("image", prepared.image.numpy(), plan),
        "absent": np.array(prepared.absent, np.intp),
        # The drawn cases have no distances, so a mean would be that of the false findings in healthy scans alone.
        "dice_only": np.array([has_dice_only(scan, table)]),
        **_stored("label", label, plan),
        "parts": parts,
        "centres": np.concatenate(centres),
        "counts": np.array([len(each) for each in centres]),
        "truth": np.frombuffer(zlib.compress(truth.data, level=1), np.uint8),
        "spacing": np.array(prepared.spacing),
        "scan_shape": np.array(origin.shape),
        "scan_spacing": np.array(origin.spacing),
        "box": np.array([(side.start, side.stop) for side in origin.box]),
        "to_prepared": origin.to_prepared,
    }


def _stored(name: str, volume: NDArray[Any], plan: Plan) -> Arrays:
    """Return a volume's arrays for the cache. A case outside the cache gets the same, so that its voxels are equal."""
    return tile_arrays(name, volume, volume_patch(plan)) if is_tiled(volume[0].size, plan) else {name: volume}


def _for_resampling(truth: NDArray[Any], scan: Scan, plan: Plan) -> NDArray[Any]:
    """Thicken the labelled slices of a sparsely labelled scan to the slice spacing of the network's grid.

    Otherwise resampling could miss all of them.
    """
    if scan.slices is None or not plan.training.spacing:
        return truth
    own = float(np.linalg.norm(scan.affine[:3, scan.slices.axis]))
    coarsening = (target_spacing(plan)[scan.slices.axis] or own) / own
    return scan.slices.filled(truth, reach=math.floor(coarsening + 0.5) // 2)


def _wrap(plan: Plan, reader: CaseReader, arrays: Arrays) -> _Case:
    present = arrays["parts"][arrays["counts"] > 0]
    drawn = tuple(itertools.compress(region_names(plan.data), np.any(present == INSIDE, axis=0)))
    lacks_spacing = is_in_pixels(arrays["scan_spacing"].tolist())
    for part in present if is_softmax(plan) else ():
        names = tuple(itertools.compress(region_names(plan.data), part == INSIDE))
        if len(names) > 1:
            return _Case(reader, names[:2], drawn, lacks_spacing)
    return _Case(reader, (), drawn, lacks_spacing)


def spread_voxels(label: NDArray[Any], parts: int) -> tuple[list[NDArray[np.intp]], NDArray[np.intp]]:
    """Return evenly spaced voxel indices for each value of a flattened label map, and each value's number of voxels.

    `parts` is the number of values. Keeping all indices would take 8 bytes per voxel.
    """
    chunks = [label[start : start + BLOCK_VOXELS] for start in range(0, len(label), BLOCK_VOXELS)]
    counts = np.array([np.bincount(chunk, minlength=parts) for chunk in chunks])
    before = counts.cumsum(axis=0) - counts
    centres = []
    for part, total in enumerate(counts.sum(axis=0).tolist()):
        ranks = np.linspace(0, total - 1, min(total, _CROP_CENTRES)).round().astype(np.intp)
        found = [np.empty(0, np.intp)]
        for number, own in enumerate(np.split(ranks, np.searchsorted(ranks, before[1:, part]))):
            if len(own):
                voxels = np.flatnonzero(chunks[number] == part)
                found.append(number * BLOCK_VOXELS + voxels[own - before[number, part]])
        centres.append(np.concatenate(found))
    return centres, counts.sum(axis=0)
