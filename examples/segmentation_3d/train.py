# Segment an organ in 3D with MONAI; uses what the interface offers besides the five lines.
#
#   python examples/made_up_data.py volumes data/volumes
#   fedward run examples/segmentation_3d/train.py --site north=data/volumes/north --site south=data/volumes/south \
#     --set 'training.optimizer={lr: 0.01, schedule: cosine}' --set evaluation.metric=dice
#
# Task09_Spleen of the Medical Segmentation Decathlon has the same layout: http://medicaldecathlon.com

import json

import torch
from monai.data import CacheDataset, DataLoader
from monai.inferers import sliding_window_inference
from monai.losses import DiceCELoss
from monai.metrics import DiceMetric
from monai.networks.nets import UNet
from monai.transforms import (
    Compose,
    EnsureChannelFirstd,
    LoadImaged,
    Orientationd,
    RandCropByPosNegLabeld,
    ScaleIntensityRanged,
)
from monai.utils import set_determinism

import fedward

PATCH = (32, 32, 16)
DEVICE = torch.device("cuda" if torch.cuda.is_available() else "cpu")


def load_cases(folder):
    """Return the training and the validation cases of a Decathlon dataset, with full paths."""
    listed = json.loads((folder / "dataset.json").read_text())["training"]
    cases = [{name: str(folder / path) for name, path in case.items()} for case in listed]
    held_out = max(1, len(cases) // 5)
    return cases[held_out:], cases[:held_out]


@torch.no_grad()
def evaluate(model, loader):
    """Return the mean Dice over the cases."""
    dice = DiceMetric(include_background=False, num_classes=2)
    model.eval()
    for batch in loader:
        predicted = sliding_window_inference(batch["image"].to(DEVICE), PATCH, 4, model)
        dice(predicted.argmax(1, keepdim=True), batch["label"].to(DEVICE))
    return dice.aggregate().item()


def train(model, loader, task):
    """Train for the task's epochs, from a new optimiser."""
    loss_function = DiceCELoss(to_onehot_y=True, softmax=True)
    optimizer = torch.optim.AdamW(model.parameters(), lr=task.learning_rate)
    model.train()
    for epoch in range(task.epochs):
        for batch in loader:
            if task.stopped:
                return
            optimizer.zero_grad()
            loss = loss_function(model(batch["image"].to(DEVICE)), batch["label"].to(DEVICE))
            (loss + task.proximal_term(model)).backward()
            optimizer.step()
        task.progress((epoch + 1) / task.epochs, loss=loss.item(), cases=len(loader.dataset))


def main():
    """Train a U-Net in every round of the federation."""
    model = UNet(3, 1, 2, channels=(8, 16, 32), strides=(2, 2), norm="instance").to(DEVICE)
    federation = fedward.connect(model)
    training_cases, validation_cases = load_cases(federation.data)
    federation.training_cases, federation.validation_cases = len(training_cases), len(validation_cases)

    read = [
        LoadImaged(("image", "label")),
        EnsureChannelFirstd(("image", "label")),
        Orientationd(("image", "label"), "RAS"),
        ScaleIntensityRanged("image", -100, 240, 0, 1, clip=True),
    ]
    crop = RandCropByPosNegLabeld(("image", "label"), "label", PATCH, num_samples=2)
    training = DataLoader(
        CacheDataset(training_cases, Compose([*read, crop])), batch_size=2, shuffle=True, num_workers=2
    )
    validation = DataLoader(CacheDataset(validation_cases, Compose(read)))

    for task in federation:
        set_determinism(task.seed)
        task.load(model)
        dice = evaluate(model, validation)
        train(model, training, task)
        task.submit(model, samples=len(training_cases), metrics={"dice": dice})


if __name__ == "__main__":
    main()
