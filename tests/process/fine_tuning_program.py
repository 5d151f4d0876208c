"""A program with a frozen backbone, a head with two names, and a tensor that it unfreezes in round 3.

With the argument --untie, only the name `head` trains.
"""

import sys
from types import SimpleNamespace

import numpy as np

import fedward

HEAD = 20_000


class Module(dict):
    """Names its frozen and tied parameters as a torch module does."""

    def named_parameters(self, **_):
        parameters = {id(values): SimpleNamespace(requires_grad=name != "backbone") for name, values in self.items()}
        return [(name, parameters[id(values)]) for name, values in self.items()]


def initial_model():
    drawn = np.random.default_rng(0)
    sizes = {"backbone": 20 * HEAD, "head": HEAD, "late": HEAD, "own": HEAD}
    model = {name: drawn.standard_normal(size, np.float32) for name, size in sizes.items()}
    return model | {"tied": model["head"]}


def step(site, number):
    return np.random.default_rng([number, *site.encode()]).standard_normal(HEAD, np.float32) / 100


if __name__ == "__main__":
    model = Module(initial_model())
    federation = fedward.connect(model, validation_cases=5)
    if "--untie" in sys.argv:
        model["tied"] = model["head"].copy()
    for task in federation:
        task.load(model)
        for name in ("head", "own", "late") if task.round >= 3 else ("head", "own"):
            model[name] += step(federation.site + name, task.round)
        task.submit(model, 10**8 if "--many" in sys.argv else 100, {"dice": task.round / 10 if task.trains else 1.0})
