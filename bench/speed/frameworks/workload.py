"""The job that every framework runs: each site scales all weights, and the server averages."""

import os
import time
from pathlib import Path

import numpy as np

FOLDER = Path(os.environ["BENCH_FOLDER"])
SITES = int(os.environ["BENCH_SITES"])
MEGABYTES = int(os.environ["BENCH_MEGABYTES"])
ROUNDS = 5 if MEGABYTES < 10 else 4
"""The last one only begins, and the first one warms up."""
STAMPS = FOLDER / "stamps"


def initial_model():
    drawn = np.random.default_rng(0)
    size = MEGABYTES * 1_000_000 // 4 // 20
    model = {f"layer{number:02}": drawn.standard_normal(size, np.float32) for number in range(20)}
    for values in model.values():
        values[0] = 0
    return model


def train(model):
    """Note when this model arrived. Its first weight counts the rounds, which shows that they were aggregated."""
    finished_rounds = round(float(next(iter(model.values()))[0]))
    with STAMPS.open("a") as stamps:
        stamps.write(f"{finished_rounds} {time.monotonic()}\n")
    # A factor gives each weight another change, so that no framework can leave any out.
    trained = {name: values * np.float32(1.01) for name, values in model.items()}
    for values in trained.values():
        values[0] = finished_rounds + 1
    return trained
