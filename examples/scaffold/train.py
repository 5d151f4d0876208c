# SCAFFOLD (Karimireddy et al., 2020, https://arxiv.org/abs/1910.06378) beside FedAvg, without any change at the hub.
# The two sites' losses pull one weight towards 0 and towards 1. Their sum is least at 0.8, which only SCAFFOLD finds.
# The program reads no data.
#
#   python examples/made_up_data.py slices data/slices
#   fedward run examples/scaffold/train.py --site north=data/slices/north --site south=data/slices/south \
#     --rounds 15 --set 'model.local=[own_control]'

import numpy as np

import fedward

STEPS = 10
RATE = 0.1

# The hub averages the sites' control variates like any other tensor. Each site also keeps its own.
model = {name: np.zeros(1, np.float32) for name in ("fedavg", "scaffold", "control", "own_control")}
federation = fedward.connect(model)
federation.validation_cases = 10  # made up, like the losses; a real program counts the cases behind its metrics
curvature, optimum = (1, 0) if federation.site == "north" else (4, 1)


def gradient(weight):
    return curvature * (weight - optimum)


for task in federation:
    task.load(model)
    metrics = {name: model[name].item() for name in ("fedavg", "scaffold")}
    start = model["scaffold"].copy()
    correction = model["control"] - model["own_control"]
    for _ in range(STEPS):
        model["fedavg"] -= RATE * gradient(model["fedavg"])
        model["scaffold"] -= RATE * (gradient(model["scaffold"]) + correction)
    model["own_control"][:] = (start - model["scaffold"]) / (STEPS * RATE) - correction
    model["control"][:] = model["own_control"]
    task.submit(model, samples=1, metrics=metrics)
