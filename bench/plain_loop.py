"""A plain MONAI loop with the settings of an automatic plan of quick effort, on pooled data. It uses no Fedward."""

from __future__ import annotations

import json
import math
import sys
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
import torch
from monai import transforms
from monai.data import CacheDataset, DataLoader, MetaTensor
from monai.inferers import sliding_window_inference
from monai.losses import DiceCELoss
from monai.metrics import compute_dice, compute_hausdorff_distance
from monai.networks import one_hot
from monai.networks.nets import DynUNet
from monai.utils import set_determinism

KEYS = ("image", "label")


def main(command: str, folder: Path) -> None:
    task = json.loads((folder / "pooled.json").read_text())
    plan = task["plan"]
    set_determinism(plan["seed"])
    channels = {"in_channels": len(plan["data"]["modalities"]), "out_channels": len(plan["data"]["regions"]) + 1}
    network = DynUNet(**{"spatial_dims": 3} | channels | plan["model"]["network"]["args"])
    if command == "train":
        train(network, task, folder / "pooled.pt")
    else:
        network.load_state_dict(torch.load(folder / "pooled.pt"))
        write_predictions(network, task, folder / "pooled")


def preparation(training: dict[str, Any]) -> list[Any]:
    first = training["normalization"][0]
    scale: Any = transforms.NormalizeIntensityd("image", nonzero=first["method"] == "nonzero", channel_wise=True)
    if first["method"] == "window":
        window = np.array([first["lower"], first["upper"]])
        scale = transforms.ScaleIntensityRanged("image", *window, *(window - first["mean"]) / first["std"], clip=True)
    return [
        transforms.LoadImaged(KEYS, ensure_channel_first=True),
        transforms.Orientationd(KEYS, "RAS", labels=None),
        scale,
        transforms.Spacingd(KEYS, training["spacing"], mode=("bilinear", "nearest")),
    ]


def train(network: DynUNet, task: dict[str, Any], best_model: Path) -> None:
    plan = task["plan"]
    training = plan["training"]
    rounds = plan["rounds"]["count"]
    intensity = training["augmentation"]["intensity"]
    foreground = training["foregroundFraction"]
    steps = [
        *preparation(training),
        transforms.SpatialPadd(KEYS, training["patch"]),
        transforms.RandCropByPosNegLabeld(KEYS, "label", training["patch"], pos=foreground, neg=1 - foreground),
        transforms.RandScaleIntensityd("image", intensity, prob=1.0),
        transforms.RandShiftIntensityd("image", intensity, prob=1.0),
    ]
    cases = CacheDataset(task["training"], transforms.Compose(steps), progress=False)
    held_out = CacheDataset(task["validation"], transforms.Compose(preparation(training)), progress=False)
    samples = training["localEpochs"] * len(cases)
    if training["localSteps"]:
        samples = training["localSteps"] * training["batchSize"] * len(plan["sites"])
    sampler = torch.utils.data.RandomSampler(cases, num_samples=samples)
    batches = DataLoader(cases, batch_size=training["batchSize"], sampler=sampler)
    settings = training["optimizer"]
    optimizer = torch.optim.AdamW(network.parameters(), settings["lr"], weight_decay=settings["weightDecay"])
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, rounds)
    loss_function = DiceCELoss(include_background=False, to_onehot_y=True, softmax=True, batch=True)
    best = -math.inf
    processor = Path("/proc/cpuinfo")
    is_mixed = bool(training.get("cpuAmp")) and processor.exists() and "avx512_bf16" in processor.read_text()
    if is_mixed:
        network.to(memory_format=torch.channels_last_3d)
    for number in range(1, rounds + 1):
        network.train()
        for batch in batches:
            optimizer.zero_grad()
            with torch.autocast("cpu", torch.bfloat16, enabled=is_mixed):
                logits = network(batch["image"].as_tensor())
            loss_function(logits.float(), batch["label"].as_tensor()).backward()
            optimizer.step()
        schedule.step()
        if number % plan["evaluation"]["every"] == 0 or number == rounds:
            dice, distance = np.nanmean([score(network, case, training["patch"]) for case in held_out], axis=0)
            print(f"pooled, round {number}: dice {dice:.4f}, hd95 {distance:.2f}", flush=True)
            if dice > best:
                best = dice
                torch.save(network.state_dict(), best_model)


@torch.no_grad()
def infer(network: DynUNet, image: MetaTensor, patch: list[int]) -> torch.Tensor:
    return sliding_window_inference(image.as_tensor()[None], patch, 8, network.eval(), overlap=0.5, mode="gaussian")


def score(network: DynUNet, case: dict[str, Any], patch: list[int]) -> tuple[float, float]:
    logits = infer(network, case["image"], patch)
    found = one_hot(logits.argmax(dim=1, keepdim=True), logits.shape[1])
    truth = one_hot(case["label"].as_tensor()[None], logits.shape[1])
    dice = compute_dice(found, truth, include_background=False)
    return float(dice.nanmean()), float(compute_hausdorff_distance(found, truth, percentile=95).nanmean())


def write_predictions(network: DynUNet, task: dict[str, Any], out: Path) -> None:
    training = task["plan"]["training"]
    out.mkdir()
    for files in task["test"]:
        image = transforms.Compose(preparation(training))(files)["image"]
        probabilities = MetaTensor(infer(network, image, training["patch"])[0].softmax(dim=0), affine=image.affine)
        scan = nibabel.load(files["image"])
        back = transforms.SpatialResample()(probabilities, torch.from_numpy(scan.affine), scan.shape[:3])
        labels = back.argmax(dim=0).numpy().astype(np.uint8)
        nibabel.save(nibabel.Nifti1Image(labels, scan.affine), out / f"{files['name']}.nii.gz")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
