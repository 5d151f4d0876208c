# Tabular data: a logistic regression on Fed-Heart-Disease, as in FLamby (Ogier du Terrail et al., NeurIPS 2022).
# Download the four files processed.*.data of UCI's Heart Disease (doi:10.24432/C52P4X, CC BY 4.0) into data/heart.
# Each site reads only the file with its name.
#
#   fedward run examples/heart_disease/train.py --site cleveland=data/heart --site hungarian=data/heart \
#     --site switzerland=data/heart --site va=data/heart --rounds 15 --set training.localSteps=100
#
# The split is FLamby's, and its test patients are reported as the validation. Set no evaluation.metric, or they would
# select the model. In a study of your own, use federation.split(), which also follows the hospital's opt-outs.

import argparse

import numpy as np
import torch
from sklearn.model_selection import train_test_split
from torch import nn
from torch.nn.functional import binary_cross_entropy_with_logits
from torch.nn.utils import parameters_to_vector

import fedward

BATCH = 4
COLUMNS = 14
FEATURES = 13
TRAINING_SHARE = 0.66
NUMBERS = [0, 1, 3, 4, 5, 7, 8, 9]
CHEST_PAIN, RESTING_ECG, DIAGNOSIS = 2, 6, 13

parser = argparse.ArgumentParser()
parser.add_argument("--lr", type=float, default=0.001, help="the sites' learning rate")
parser.add_argument(
    "--scaffold", action="store_true", help="correct the drift; needs --set 'model.local=[own_control]'"
)
options = parser.parse_args()


def read_cell(text):
    return np.nan if text.strip() == "?" else float(text)


def read_table(file):
    """Return the features (patients, 13) and the diagnoses (patients,) of the rows that have all their values."""
    # np.genfromtxt would take any unreadable cell for a missing value, and drop that patient.
    table = np.loadtxt(file, delimiter=",", comments=None, quotechar='"', encoding="utf-8-sig", converters=read_cell)
    if table.shape[1:] != (COLUMNS,):
        raise ValueError(f"{file} is not a table of {COLUMNS} columns; download UCI's file again")
    table = table[~np.isnan(table[:, [*NUMBERS, CHEST_PAIN, RESTING_ECG, DIAGNOSIS]]).any(axis=1)]
    # The categories are fixed, because a site's own would give the columns another meaning at each site.
    indicators = [table[:, [CHEST_PAIN]] == [2, 3, 4], table[:, [RESTING_ECG]] == [1, 2]]
    features = np.hstack([table[:, NUMBERS], *indicators])
    return torch.tensor(features).float(), torch.tensor(table[:, DIAGNOSIS] > 0).float()


def split_rows(diagnoses):
    """Return the positions of the training patients and of the test patients."""
    ill = int(diagnoses.sum())
    strata = diagnoses.numpy() if min(ill, len(diagnoses) - ill) > 2 else None
    shares = {"train_size": TRAINING_SHARE, "test_size": 1 - TRAINING_SHARE}
    return train_test_split(np.arange(len(diagnoses)), **shares, random_state=43, stratify=strata)


def standardise(features, training):
    """Scale by the site's own training patients. A constant column, such as Switzerland's cholesterol, becomes 0."""
    spread = features[training].std(0)
    return (features - features[training].mean(0)) / torch.where(spread > 1e-6, spread, 1)


def batches(count):
    while True:
        yield from torch.randperm(count).split(BATCH)


def train(task, model, features, diagnoses):
    optimizer = torch.optim.SGD(model.parameters(), options.lr)
    start = parameters_to_vector(model.parameters()).detach()
    correction = model.control - model.own_control if options.scaffold else torch.zeros_like(start)
    steps = task.steps or task.epochs * len(torch.arange(len(features)).split(BATCH))
    for _, batch in zip(range(steps), batches(len(features)), strict=False):
        loss = binary_cross_entropy_with_logits(model(features[batch])[:, 0], diagnoses[batch])
        loss = loss + task.proximal_term(model) + correction @ parameters_to_vector(model.parameters())
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
    if options.scaffold:  # as in examples/scaffold
        moved = start - parameters_to_vector(model.parameters()).detach()
        model.own_control[:] = moved / (steps * options.lr) - correction
        model.control[:] = model.own_control


@torch.no_grad()
def evaluate(model, features, diagnoses, rows):
    names = [str(row) for row in rows]
    return fedward.classification(model(features[rows])[:, 0].sigmoid(), diagnoses[rows], cases=names, patients=names)


torch.manual_seed(fedward.job().plan["seed"])
model = nn.Linear(FEATURES, 1)
if options.scaffold:
    model.register_buffer("control", torch.zeros(FEATURES + 1))
    model.register_buffer("own_control", torch.zeros(FEATURES + 1))
federation = fedward.connect(model)
features, diagnoses = read_table(federation.data / f"processed.{federation.site}.data")
training, test = split_rows(diagnoses)
features = standardise(features, training)
federation.training_cases = len(training)
federation.validation_cases = len(test)
for task in federation:
    task.load(model)
    scores = evaluate(model, features, diagnoses, test)
    if task.trains:
        torch.manual_seed(task.seed)
        train(task, model, features[training], diagnoses[training])
    task.submit(model, samples=len(training), metrics=scores)
