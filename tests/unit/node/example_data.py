"""A small hospital with the made-up data of the examples."""

import runpy

import numpy as np
from tests.releases import ROOT


def write_made_up(kind, folder, cases=10):
    """Write `slices`, `ages` or `volumes`, as `examples/made_up_data.py` does."""
    write = runpy.run_path(str(ROOT / "examples/made_up_data.py"))[f"write_{kind}"]
    write(folder, cases, brightness=60, rng=np.random.default_rng(0))
