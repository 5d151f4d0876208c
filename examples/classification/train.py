# Classify 2D slices: a plain PyTorch script with a few lines for Fedward.
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/classification/train.py --site north=data/slices/north --site south=data/slices/south

import numpy as np
import torch
from PIL import Image
from torch import nn
from torch.utils.data import DataLoader, Dataset

import fedward

CLASSES = ("healthy", "lesion")


class Slices(Dataset):
    def __init__(self, files):
        self.files = files

    def __len__(self):
        return len(self.files)

    def __getitem__(self, index):
        file = self.files[index]
        image = np.asarray(Image.open(file), np.float32) / 255
        return torch.from_numpy(image)[None], CLASSES.index(file.parent.name)


def train(model, loader, optimizer):
    model.train()
    for images, classes in loader:
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(images), classes).backward()
        optimizer.step()


@torch.no_grad()
def evaluate(model, loader):
    model.eval()
    correct = sum((model(images).argmax(1) == classes).sum().item() for images, classes in loader)
    return correct / len(loader.dataset)


def main():
    model = nn.Sequential(
        nn.Conv2d(1, 8, 3, padding=1),
        nn.BatchNorm2d(8),
        nn.ReLU(),
        nn.MaxPool2d(4),
        nn.Conv2d(8, 16, 3, padding=1),
        nn.ReLU(),
        nn.AdaptiveMaxPool2d(1),
        nn.Flatten(),
        nn.Linear(16, len(CLASSES)),
    )
    federation = fedward.connect(model)
    files = sorted(federation.data.glob("*/*.png"))
    split = federation.split(files, patients=[file.stem for file in files])
    training_files, validation_files = split.training, split.validation
    training = DataLoader(Slices(training_files), batch_size=4, shuffle=True, num_workers=2, persistent_workers=True)
    validation = DataLoader(Slices(validation_files), batch_size=4, num_workers=2, persistent_workers=True)
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-2)
    for task in federation:
        task.load(model)
        accuracy = evaluate(model, validation)
        for _ in range(task.epochs):
            train(model, training, optimizer)
        task.submit(model, samples=len(training.dataset), metrics={"accuracy": accuracy})


if __name__ == "__main__":
    main()
