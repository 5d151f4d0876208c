"""The built-in training program: segment labelled volumes with a network of MONAI's."""

from __future__ import annotations

import difflib
import hashlib
import inspect
import itertools
import logging
import math
import pickle
import secrets
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import numpy as np
import torch
from numpy.typing import NDArray

import fedward
from fedward_imaging.datasets.dataset import Scan, Split, load, patients_of, read_labels, read_scan, region_codes
from fedward_imaging.datasets.layouts import Case, Folder, region_names, wanted_channels
from fedward_imaging.device import prepare_device
from fedward_imaging.evaluation.scores import dice, score
from fedward_imaging.segmentation.preprocessing import OVERLAP, preprocessing
from fedward_node.trainer.programs.dp_sgd import DpSgd, check_layers
from fedward_protocol.files import replacing
from fedward_protocol.plan import Network, Plan, Training, generator, seed_of
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import read_tensors

# MONAI imports every optional package that is installed, which takes more time and memory than the rest (4 instead of
# 11 s of CPU, 590 instead of 920 MB in each trainer). None in sys.modules makes a package look absent.
_UNUSED = (
    "cupy",
    "ignite",
    "matplotlib",
    "mlflow",
    "pandas",
    "requests",
    "scipy.signal",
    "sklearn",
    "tensorboard",
    "tensorboardX",
    "torchvision",
    "transformers",
)
_HIDDEN = [name for name in _UNUSED if name not in sys.modules]
sys.modules.update(dict.fromkeys(_HIDDEN))  # type: ignore[arg-type]
from monai import transforms  # noqa: E402
from monai.data import DataLoader, MetaTensor, list_data_collate, set_track_meta  # noqa: E402
from monai.inferers import SlidingWindowInferer  # noqa: E402
from monai.losses import DiceFocalLoss, DiceLoss  # noqa: E402
from monai.networks import nets  # noqa: E402
from monai.transforms.utils import map_classes_to_indices  # noqa: E402

for _name in _HIDDEN:
    del sys.modules[_name]

# Those that take an image (batch, channels, X, Y, Z) and return a map of logits of the same size for each region.
NETWORKS = (
    "AttentionUnet",
    "BasicUNet",
    "DynUNet",
    "HighResNet",
    "SegResNet",
    "SegResNetDS",
    "SwinUNETR",
    "UNet",
    "UNETR",
    "VNet",
)
SAVE_EVERY_S = 10.0
"""A checkpoint is written after an epoch, but no more often than this."""
_CROP_CENTRES = 10_000
"""Voxels of each label, evenly spaced, among which the centres of crops are drawn."""
_STITCHED_ON_GPU = 2**29
"""Logits; larger predictions are put together in main memory."""

Item: TypeAlias = Callable[[], dict[str, Any]]
"""Returns a prepared case, from memory or from its files.

image: float32 (channels, X, Y, Z); label: uint8 (1, X, Y, Z), the parts of `region_codes`; parts: uint8 (parts,
regions); indices: voxels of each part; spacing: millimetres between voxels.
"""

_log = logging.getLogger(__name__)


def main() -> None:
    """Take part in a job."""
    job = fedward.job()
    plan = Plan.model_validate(job.plan)
    device, threads = prepare_device()
    if not job.folders:
        patients_of([], plan.data.patient_pattern)  # refuses what is no regular expression
        check_network(plan)
    torch.manual_seed(seed_of(plan.seed, "initial model"))
    network = build_network(plan)
    if not job.folders:
        fedward.connect(network)
    cases = load_cases(job.folders, plan, threads)
    federation = fedward.connect(
        network, training_cases=len(cases.training), validation_cases=len(cases.validation), skipped_cases=cases.skipped
    )
    network.to(device)
    private = DpSgd(plan, len(cases.training)) if plan.training.differential_privacy else None
    for task in federation:
        task.load(network)
        checkpoint = Checkpoint(job.state / "round.pt", f"{plan.digest().hex()} {task.round} {_digest(network)}")
        metrics = checkpoint.state.get("metrics")
        if task.evaluates and metrics is None:
            metrics = evaluate(network, cases.validation, plan, task)
            if task.trains and not task.stopped:
                task.check_metrics(metrics)
                checkpoint.save(metrics=metrics)
        if task.trains and not task.stopped:
            train(network, cases.training, plan, task, checkpoint, private)
        if not task.stopped:
            steps = checkpoint.state.get("steps", 0)
            loss = checkpoint.state.get("loss", math.nan) / max(steps, 1)
            privacy_loss = private.privacy_loss(task.round * steps) if private and steps else {}
            task.submit(network, len(cases.training), metrics, steps=steps, loss=loss, **privacy_loss)


def build_network(plan: Plan) -> torch.nn.Module:
    """Build the job's network with random weights.

    Its spatial_dims, in_channels, out_channels and img_size follow from the job if `args` leaves them out.

    Raises:
        RefusedError: NETWORK_INVALID, with a suggestion for a misspelt name.
    """
    network = plan.model.network or Network()
    if network.name not in NETWORKS:
        detail = f"model.network.name is {network.name!r}{_nearest(network.name, NETWORKS)}"
        raise RefusedError(Reason.NETWORK_INVALID, detail)
    architecture = getattr(nets, network.name)
    known = inspect.signature(architecture).parameters
    if unknown := [name for name in network.args if name not in known]:
        detail = f"model.network.args of {network.name} has {unknown[0]!r}{_nearest(unknown[0], list(known))}"
        raise RefusedError(Reason.NETWORK_INVALID, detail)
    implied: dict[str, Any] = {
        "spatial_dims": 3,
        "in_channels": len(wanted_channels(plan.data)),
        "out_channels": len(region_names(plan.data)),
        "img_size": plan.training.patch,
    }
    arguments = {name: value for name, value in implied.items() if name in known} | network.args
    try:
        built: torch.nn.Module = architecture(**arguments)
    except Exception as error:
        raise RefusedError(Reason.NETWORK_INVALID, f"model.network.args of {network.name}: {error}") from error
    if plan.training.differential_privacy:
        check_layers(built)
    return built


def check_network(plan: Plan) -> None:
    """Check that the network can be trained on `training.patch`, without computing anything.

    Raises:
        RefusedError: NETWORK_INVALID, with sizes that the network can take.
    """
    problem = _try_patch(plan, plan.training.patch)
    if problem is None:
        return
    detail = f"{(plan.model.network or Network()).name} cannot be trained on a patch of {plan.training.patch} voxels"
    for multiple in (8, 16, 32, 64):
        sizes = [max(1, round(length / multiple)) * multiple for length in plan.training.patch]
        if _try_patch(plan, sizes) is None:
            detail += f"; multiples of {multiple} work, such as training.patch: {sizes}"
            raise RefusedError(Reason.NETWORK_INVALID, detail)
    raise RefusedError(Reason.NETWORK_INVALID, f"{detail}: {problem}")


def _try_patch(plan: Plan, patch: Sequence[int]) -> str | None:
    """Return what is wrong with a patch size; None if it works."""
    training = plan.training.model_copy(update={"patch": tuple(patch)})
    network = build_network(plan.model_copy(update={"training": training})).to("meta")
    wanted = (training.batch_size, len(region_names(plan.data)), *patch)
    try:
        output = network(torch.empty(training.batch_size, len(plan.data.modalities), *patch, device="meta"))
    except NotImplementedError:
        return None  # an operation without a rule for shapes; the first training step will show
    except Exception as error:  # noqa: BLE001 - networks raise anything
        return str(error)
    shape = tuple(output.shape) if isinstance(output, torch.Tensor) else f"a {type(output).__name__}"
    return None if shape == wanted else f"its output is {shape} instead of {wanted}"


def _nearest(name: str, known: Sequence[str]) -> str:
    near = difflib.get_close_matches(name, known, n=1, cutoff=0.5)
    return f"; did you mean {near[0]!r}?" if near else f"; known are {', '.join(known)}"


def load_cases(folders: Sequence[Path], plan: Plan, threads: int) -> Split[Item]:
    """Check and prepare the cases of all folders; each folder is divided by itself.

    With differential privacy, a training item is a patient: it returns any of the patient's cases.

    Raises:
        RefusedError: a data set cannot be used.
    """
    splits = [load(folder, plan.data, plan.seed, partial(_preparation, plan), threads) for folder in folders]
    training = [split.training for split in splits]
    if plan.training.differential_privacy:
        training = [_by_patient(cases, plan.data.patient_pattern) for cases in training]
    return Split(
        [item for cases in training for _, item in cases],
        [item for split in splits for _, item in split.validation],
        sum(split.skipped for split in splits),
    )


def _by_patient(cases: Sequence[tuple[str, Item]], pattern: str | None) -> list[tuple[str, Item]]:
    items: dict[str, list[Item]] = {}
    for patient, (_, item) in zip(patients_of([name for name, _ in cases], pattern), cases, strict=True):
        items.setdefault(patient, []).append(item)
    return [(patient, lambda own=own: secrets.choice(own)()) for patient, own in items.items()]  # type: ignore[misc]


def _preparation(plan: Plan, folder: Folder) -> Callable[[Case, Scan], tuple[str, Item]]:
    """Return what prepares a folder's cases and keeps the job's share of them in memory.

    CacheDataset would read every case a second time, because it cannot leave out those that prove to be damaged.
    """
    codes, parts = region_codes(folder.labels, plan.data)
    steps = preprocessing(plan, has_label=True)
    transform = transforms.Compose([getattr(transforms, name)(**options) for name, options in steps])
    cached = itertools.count()

    def prepare(scan: Scan) -> dict[str, Any]:
        label, affine = codes[scan.labels][None], torch.from_numpy(scan.affine)
        data: dict[str, Any] = transform(
            {
                "image": MetaTensor(scan.image, affine=affine),
                "label": MetaTensor(label, affine=affine),
                # Labels outside the brain are rare and have to count in the metrics.
                "foreground": scan.image.any(axis=0, keepdims=True) | (label > 0),
            }
        )
        label = data["label"].as_tensor().to(torch.uint8)
        return {
            "image": data["image"].as_tensor().contiguous(),
            "label": label.contiguous(),
            "parts": torch.from_numpy(parts),
            "indices": map_classes_to_indices(label, len(parts), max_samples_per_class=_CROP_CENTRES),
            "spacing": data["image"].pixdim.tolist(),
        }

    def keep(case: Case, scan: Scan) -> tuple[str, Item]:
        if next(cached) < plan.training.cache_rate * len(folder.cases):
            item = prepare(scan)
            return case.name, lambda: item
        return case.name, lambda: prepare(read_scan(case, wanted_channels(plan.data), *read_labels(case)))

    return keep


class Examples(torch.utils.data.Dataset[tuple[torch.Tensor, torch.Tensor]]):
    """Random crops. An index is a case and a seed, so that an example does not depend on the process that draws it."""

    def __init__(self, cases: Sequence[Item], patch: Sequence[int]) -> None:
        keys = ("image", "label")
        augmentation = [
            transforms.RandCropByLabelClassesd(
                keys, "label", patch, indices_key="indices", allow_smaller=True, warn=False, num_classes=1
            ),
            transforms.SpatialPadd(keys, patch),
            *(transforms.RandFlipd(keys, prob=0.5, spatial_axis=axis) for axis in range(3)),
            transforms.RandScaleIntensityd("image", factors=0.1, prob=1.0, channel_wise=True),
            transforms.RandShiftIntensityd("image", offsets=0.1, prob=1.0, channel_wise=True),
        ]
        self._cases, self._transform = cases, transforms.Compose(augmentation)

    def __getitem__(self, index: tuple[int, int]) -> tuple[torch.Tensor, torch.Tensor]:
        """Return an image (channels, *patch) and its regions (regions, *patch), float32."""
        case, seed = index
        item = self._cases[case]()
        self._transform.set_random_state(seed % 2**32)
        set_track_meta(False)  # keeping metadata takes longer than the transforms themselves
        try:
            (example,) = self._transform(item)
        finally:
            set_track_meta(True)
        regions = example["parts"][example["label"][0].long()].movedim(-1, 0)
        return example["image"], regions.float()


def _batches(cases: int, size: int, seed: int) -> Iterator[list[tuple[int, int]]]:
    """Yield batches of indices without end, each case once in an epoch."""
    for epoch in itertools.count():
        order = generator(seed, "order", epoch).permutation(cases).tolist()
        for start in range(0, cases, size):
            yield [(case, seed_of(seed, "example", epoch, case)) for case in order[start : start + size]]


class Checkpoint:
    """The state of a round, from which a killed program continues; a state of anything else is not used.

    Args:
        path: the file.
        key: identifies job, round and model.
    """

    def __init__(self, path: Path, key: str) -> None:
        self._path = path
        self.state: dict[str, Any] = {"key": key}
        try:
            state = torch.load(path, map_location="cpu", weights_only=True, mmap=True)
            if state["key"] == key:
                self.state = state
        except FileNotFoundError:
            pass
        except (OSError, EOFError, RuntimeError, ValueError, KeyError, pickle.UnpicklingError) as error:
            _log.warning("the checkpoint cannot be read, the round starts again: %s", error)

    def save(self, **state: Any) -> None:
        """Add to the state and write it atomically."""
        self.state |= state
        with replacing(self._path) as file:
            torch.save(self.state, file)


def train(
    network: torch.nn.Module,
    cases: Sequence[Item],
    plan: Plan,
    task: fedward.Task,
    checkpoint: Checkpoint,
    private: DpSgd | None = None,
) -> None:
    """Train for a round, or until the task is stopped. On a CPU a rerun gives the same weights to the bit.

    `checkpoint.state` then has the number of optimiser steps and the sum of their losses. With differential privacy,
    a rerun differs, and the losses are NaN, because they would leave without noise.

    Raises:
        RefusedError: TRAINING_FAILED if the loss is no longer finite.
    """
    training, state = plan.training, checkpoint.state
    device = next(network.parameters()).device
    # Half precision pays on a GPU only; float16, used if bfloat16 is missing, needs its gradients scaled.
    has_bfloat16 = device.type == "cuda" and torch.cuda.is_bf16_supported()
    half = torch.bfloat16 if has_bfloat16 else torch.float16
    has_amp = training.amp and device.type == "cuda" and (has_bfloat16 or private is None)
    scaler = torch.amp.GradScaler(device.type, enabled=has_amp and half == torch.float16)
    optimizer, loss_function = _optimizer(network, training, task.learning_rate), _loss(training.loss)
    if "network" in state:
        network.load_state_dict(state["network"])
        optimizer.load_state_dict(state["optimizer"])
        scaler.load_state_dict(state["scaler"])
    epoch = math.ceil(len(cases) / training.batch_size)
    done, total, loss_sum = state.get("steps", 0), task.steps or task.epochs * epoch, state.get("loss", 0.0)
    batches = private.batches() if private else _batches(len(cases), training.batch_size, task.seed)
    batches = itertools.islice(batches, done, total)
    seed = secrets.randbits(63) if private else task.seed
    collate = list if private else list_data_collate
    workers = min(4, torch.get_num_threads()) if device.type == "cuda" else 0

    def compute_loss(images: torch.Tensor, regions: torch.Tensor) -> torch.Tensor:
        with torch.autocast(device.type, half, enabled=has_amp):
            logits = network(images.to(device))
        regions = regions.to(device)
        ignored = regions > 1  # correct without a gradient, they do not change the loss
        # The loss sums over a whole crop, which float16 cannot hold.
        loss: torch.Tensor = loss_function(logits.float().masked_fill(ignored, -30), regions.masked_fill(ignored, 0))
        loss = loss + task.proximal_term(network)
        if not math.isfinite(value := float(loss.detach())):
            detail = f"the loss became {value}; lower training.optimizer.lr, or set training.amp to false"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        return loss

    network.train()
    saved = time.monotonic()
    for batch in DataLoader(Examples(cases, training.patch), workers, batch_sampler=batches, collate_fn=collate):
        if task.stopped:
            return
        if done % epoch == 0:
            torch.manual_seed(seed_of(seed, "network", done))
        optimizer.zero_grad(set_to_none=True)
        value = math.nan
        if private:
            losses = (compute_loss(image[None], regions[None]) for image, regions in batch)
            private.set_gradient(list(network.parameters()), losses)
        else:
            loss = compute_loss(*batch)
            value = float(loss.detach())
            scaler.scale(loss).backward()  # type: ignore[no-untyped-call]
        scaler.step(optimizer)
        scaler.update()
        done, loss_sum = done + 1, loss_sum + value
        task.progress(done / total, loss=value, cases=training.batch_size if private else len(batch[0]))
        if done % epoch == 0 and done < total and time.monotonic() - saved >= SAVE_EVERY_S:
            checkpoint.save(
                steps=done,
                loss=loss_sum,
                network=network.state_dict(),
                optimizer=optimizer.state_dict(),
                scaler=scaler.state_dict(),
            )
            saved = time.monotonic()
    state.update(steps=done, loss=loss_sum)


def _loss(name: str) -> Callable[[torch.Tensor, torch.Tensor], torch.Tensor]:
    """Return a loss on logits and regions (batch, regions, X, Y, Z): Dice plus a voxelwise term."""
    if name == "DiceFocal":
        focal: Callable[..., torch.Tensor] = DiceFocalLoss(sigmoid=True, squared_pred=True, batch=True)
        return focal
    overlap = DiceLoss(sigmoid=True, squared_pred=True, batch=True)
    # The cross-entropy of MONAI's DiceCELoss lets regions compete for a voxel, and ours overlap.
    voxelwise = torch.nn.BCEWithLogitsLoss()
    return lambda logits, regions: overlap(logits, regions) + voxelwise(logits, regions)


def _optimizer(network: torch.nn.Module, training: Training, learning_rate: float) -> torch.optim.Optimizer:
    """Return an optimiser without history: local momentum is reset each round (Li et al., 2019)."""
    options: dict[str, Any] = {"lr": learning_rate, "weight_decay": training.optimizer.weight_decay}
    if training.optimizer.name == "SGD":
        options |= {"momentum": 0.9, "nesterov": True}
    optimizer: torch.optim.Optimizer = getattr(torch.optim, training.optimizer.name)(network.parameters(), **options)
    return optimizer


def evaluate(
    network: torch.nn.Module, cases: Sequence[Item], plan: Plan, task: fedward.Task
) -> dict[str, tuple[float, int]]:
    """Return each metric's sum over the cases and their number."""
    sums: dict[str, tuple[float, int]] = {}
    for number, item in enumerate(cases, 1):
        if task.stopped:
            break
        case = item()
        truth, prediction = compare(network, case, plan)
        for name, value in score(region_names(plan.data), truth, prediction, case["spacing"]).items():
            total, count = sums.get(name, (0.0, 0))
            sums[name] = (total + value, count + 1)
        task.progress(number / len(cases), stage="evaluate")
    return sums


def compare(network: torch.nn.Module, case: dict[str, Any], plan: Plan) -> tuple[Any, Any]:
    """Return a prepared case's true and predicted regions (regions, X, Y, Z), without the voxels to ignore."""
    regions = case["parts"][case["label"][0].long()].movedim(-1, 0).numpy()
    return regions == 1, predict(network, case["image"], plan) & (regions < 2)


def predict(network: torch.nn.Module, image: torch.Tensor, plan: Plan) -> Any:
    """Return where each region's probability is above one half (regions, X, Y, Z), for an image (channels, X, Y, Z)."""
    network.eval()
    device = next(network.parameters()).device
    on_gpu = _STITCHED_ON_GPU // len(region_names(plan.data))
    infer = SlidingWindowInferer(plan.training.patch, overlap=OVERLAP, mode="gaussian", cpu_thresh=on_gpu)
    with torch.inference_mode(), torch.autocast(device.type, enabled=plan.training.amp and device.type == "cuda"):
        return (infer(image[None].to(device), network)[0] > 0).cpu().numpy()


def write_examples(plan: Plan, model: Path, data: Path, out: Path, count: int = 3) -> None:
    """Predict the first `count` held-out cases and write an axial slice of each, the one with most of the regions.

    The .npz file has `regions`, their names; `labels`, "case 1" and so on, because a case's own name may be a
    patient's; and for case i:

    image_i: (X, Y), the first channel, 0 to 1.
    truth_i, prediction_i: boolean (regions, X, Y).
    spacing_i: millimetres along X and Y.
    dice_i: of the whole case, mean over regions.

    Raises:
        RefusedError: the data set cannot be used.
    """
    device, threads = prepare_device()
    cases = load_cases([data], plan, threads).validation[:count]
    network = build_network(plan)
    weights = {name: torch.from_numpy(values) for name, values in read_tensors(model).items()}
    network.load_state_dict(weights, strict=False)  # without the counters of batch normalisation
    network.to(device)
    arrays: dict[str, NDArray[np.generic]] = {
        "labels": np.array([f"case {number}" for number in range(1, len(cases) + 1)]),
        "regions": np.array(region_names(plan.data)),
    }
    for index, item in enumerate(cases):
        case = item()
        truth, prediction = compare(network, case, plan)
        level = int(truth.sum(axis=(0, 1, 2)).argmax())
        arrays[f"image_{index}"] = _to_unit(case["image"][0, :, :, level].numpy())
        arrays[f"truth_{index}"], arrays[f"prediction_{index}"] = truth[..., level], prediction[..., level]
        arrays[f"spacing_{index}"] = np.array(case["spacing"][:2])
        arrays[f"dice_{index}"] = np.array(np.mean([dice(*masks) for masks in zip(truth, prediction, strict=True)]))
    with replacing(out) as file:
        np.savez_compressed(file, **arrays)  # type: ignore[arg-type]


def _to_unit(values: NDArray[np.float32]) -> NDArray[np.float32]:
    """Stretch to 0…1 between the 1st and 99th percentile of the non-zero voxels; zeros stay black."""
    inside = values[values != 0]
    if inside.size == 0:
        return np.zeros(values.shape, np.float32)
    low, high = np.percentile(inside, (1, 99))
    stretched = np.clip((values - low) / max(float(high - low), 1e-6), 0, 1)
    return np.where(values != 0, stretched, 0).astype(np.float32)


def _digest(network: torch.nn.Module) -> str:
    digest = hashlib.sha256()
    for tensor in network.state_dict().values():
        digest.update(tensor.cpu().numpy().tobytes())
    return digest.hexdigest()


if __name__ == "__main__":
    main()
