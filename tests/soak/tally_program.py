"""A training program whose model is a tally: in each round, each site adds 1 to a cell of its own."""

import numpy as np

import fedward

CASES = (8, 10, 12, 16)
"""The training cases of each site, which are its weight."""

if __name__ == "__main__":
    plan = fedward.job().plan
    model = {"tally": np.zeros((plan["rounds"]["count"], len(plan["sites"])), np.float32)}
    federation = fedward.connect(model, validation_cases=5)
    number = plan["sites"].index(federation.site)
    federation.training_cases = CASES[number]
    for task in federation:
        task.load(model)
        if task.trains:
            model["tally"][task.round - 1, number] += 1
        task.submit(model, CASES[number], {"total": float(model["tally"].sum())})
