"""A program whose model shows each site's share in each round. Files beside the data folders steer it.

`SITE.json` has a site's cases, steps and learning rate. In round N it pauses while there is a file `pause-SITE-N`, and
its update explodes if there is a file `explode-SITE-N`.
"""

import json
import time

import numpy as np

import fedward

MARK = 0.01
"""What a site adds to its own cell of the tensor `shares`."""
SIZE = 2048

if __name__ == "__main__":
    job = fedward.job()
    sites = job.plan["sites"]
    model = {
        "weights": np.random.default_rng(0).standard_normal(SIZE, np.float32) / 100,
        "shares": np.zeros((job.plan["rounds"]["count"], len(sites)), np.float32),
    }
    federation = fedward.connect(model)
    folder = job.folders[0].parent
    site = federation.site
    own = {"cases": 20, "steps": 10, "rate": 0.2} | json.loads((folder / f"{site}.json").read_text())
    number = sites.index(site)
    optimum = np.random.default_rng(1 + number).standard_normal(SIZE, np.float32) / 10
    for task in federation:
        task.load(model)
        if task.trains:
            while (folder / f"pause-{site}-{task.round}").exists() and not task.stopped:
                time.sleep(0.05)
            factor = 1e4 if (folder / f"explode-{site}-{task.round}").exists() else 1
            model["weights"] += factor * own["rate"] * (optimum - model["weights"])
            model["shares"][task.round - 1, number] += MARK
        task.submit(model, own["cases"], steps=own["steps"])
