# The classifier of train.py as a study: a test split by patient, a pooled AUC with its interval,
# and a comparison with training alone.
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/classification/study.py --site north=data/slices/north --site south=data/slices/south \
#     --test-fraction 0.3 --train-alone --set evaluation.metric=auc

import numpy as np
import torch
from PIL import Image
from torch import nn
from torch.utils.data import DataLoader

import fedward

CLASSES = ("healthy", "lesion")


def patient_of(file):
    # 017.png, 017_b.png and 017_2024.png are slices of one patient.
    return file.stem.split("_")[0]


def read_batch(files):
    images = np.stack([np.asarray(Image.open(file), np.float32) / 255 for file in files])
    return torch.from_numpy(images)[:, None], torch.tensor([CLASSES.index(file.parent.name) for file in files])


def train(model, files, optimizer):
    model.train()
    for images, classes in DataLoader(files, batch_size=4, shuffle=True, collate_fn=read_batch):
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(images), classes).backward()
        optimizer.step()


@torch.no_grad()
def evaluate(model, files):
    model.eval()
    probabilities = []
    labels = []
    for images, classes in DataLoader(files, batch_size=16, collate_fn=read_batch):
        probabilities += model(images).softmax(1).tolist()
        labels += classes.tolist()
    return fedward.classification(probabilities, labels, cases=files, patients=map(patient_of, files), classes=CLASSES)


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
    split = federation.split(files, patients=map(patient_of, files))
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-2)
    for task in federation:
        task.load(model)
        if task.tests:
            task.submit_test(evaluate(model, split.test))
            continue
        scores = evaluate(model, split.validation)
        torch.manual_seed(task.seed)
        for _ in range(task.epochs):
            train(model, split.training, optimizer)
        task.submit(model, samples=len(split.training), metrics=scores)


if __name__ == "__main__":
    main()
