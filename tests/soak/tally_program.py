"""A training program whose model is a tally: in each round, each site adds 1 to a cell of its own."""

import numpy as np

import fedward

plan = fedward.job().plan
model = {"tally": np.zeros((plan["rounds"]["count"], len(plan["sites"])), np.float32)}
federation = fedward.connect(model, training_cases=8, validation_cases=5)
for task in federation:
    task.load(model)
    if task.trains:
        model["tally"][task.round - 1, plan["sites"].index(federation.site)] += 1
    task.submit(model, 8, {"total": float(model["tally"].sum())})
