# The classifier of train.py with differential privacy (DP-SGD) from Opacus. On a cluster, add Opacus to your image.
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/classification/private.py --site north=data/slices/north \
#     --set training.differentialPrivacy.noiseMultiplier=1
#
# The job states the noise, so that hospitals can check the ε, and so that a run can be continued with more rounds.
# Opacus protects one item of the dataset. The reported ε holds for a patient only if each patient is one item.

import torch
from opacus import PrivacyEngine
from opacus.accountants import RDPAccountant
from torch import nn
from torch.utils.data import DataLoader
from train import CLASSES, Slices, evaluate, train

import fedward

PRIVACY = fedward.job().plan["training"].get("differentialPrivacy") or {}
NOISE_MULTIPLIER = PRIVACY.get("noiseMultiplier") or 1.0
DELTA = 1e-5


def epsilon_after(epochs, loader):
    # Computed anew in each round, because a restarted program has no history.
    accountant = RDPAccountant()
    accountant.history = [(NOISE_MULTIPLIER, loader.sample_rate, epochs * len(loader))]
    return accountant.get_epsilon(DELTA)


def main():
    model = nn.Sequential(
        nn.Conv2d(1, 8, 3, padding=1),
        nn.GroupNorm(4, 8),  # batch normalisation would mix patients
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
    training = Slices(split.training)
    validation = DataLoader(Slices(split.validation), batch_size=4)
    private, optimizer, loader = PrivacyEngine().make_private(
        module=model,
        optimizer=torch.optim.AdamW(model.parameters(), lr=1e-2),
        data_loader=DataLoader(training, batch_size=4),
        noise_multiplier=NOISE_MULTIPLIER,
        max_grad_norm=1.0,
    )
    for task in federation:
        task.load(model)
        accuracy = evaluate(model, validation)
        for _ in range(task.epochs):
            train(private, loader, optimizer)
        epsilon = epsilon_after(task.round * task.epochs, loader) if task.trains else 0
        task.submit(model, len(training), {"accuracy": accuracy}, epsilon=epsilon, delta=DELTA)


if __name__ == "__main__":
    main()
