"""A program with the tensors of a vision transformer, whose training adds random numbers.

With `lora` it has the 12 layers of ViT-S, and only adapters of rank 8 change; otherwise one layer, which all changes.
With `tied`, each tensor has two names, as in MONAI's DynUNet.
"""

import sys
from types import SimpleNamespace

import numpy as np

import fedward

WIDTH = 384
RANK = 8
MATRICES = {"query": 1, "key": 1, "value": 1, "out": 1, "up": 4, "down": 4}


class Tied(dict):
    """Names its tied parameters as a torch module does."""

    def named_parameters(self, **_):
        parameters = {id(values): SimpleNamespace(requires_grad=True) for values in self.values()}
        return [(name, parameters[id(values)]) for name, values in self.items()]


def shapes(*, lora: bool) -> dict[str, tuple[int, ...]]:
    found: dict[str, tuple[int, ...]] = {}
    for layer in range(12 if lora else 1):
        for name, factor in MATRICES.items():
            found[f"{layer}.{name}.weight"] = (factor * WIDTH, WIDTH)
            found[f"{layer}.{name}.bias"] = (factor * WIDTH,)
            if lora and name in ("query", "value"):
                found[f"{layer}.{name}.lora_A"] = (RANK, WIDTH)
                found[f"{layer}.{name}.lora_B"] = (WIDTH, RANK)
    return found


def main() -> None:
    lora = "lora" in sys.argv
    drawn = np.random.default_rng(0)
    tensors = {name: drawn.random(shape, np.float32) for name, shape in shapes(lora=lora).items()}
    model = tensors
    if "tied" in sys.argv:
        model = Tied(tensors | {f"alias.{name}": values for name, values in tensors.items()})
    for task in fedward.connect(model, validation_cases=10):
        task.load(model)
        drawn = np.random.default_rng(task.seed)
        for name, values in tensors.items():
            if "lora" in name or not lora:
                values += drawn.standard_normal(values.shape, np.float32) / 100
        task.submit(model, 10, {"score": float(task.round)})


if __name__ == "__main__":
    main()
