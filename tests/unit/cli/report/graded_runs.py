"""Write the finished runs of a classifier with several grades."""

import numpy as np
from scipy.special import softmax
from tests.unit.cli import runs

from fedward_cli.folders.run import Folder
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.records import read_result
from fedward_protocol.plan import Plan

GRADE = {"name": "grade", "classes": ["0", "1", "2", "3", "4"]}


def plan_of(sites, targets, **fields):
    return Plan.model_validate(
        {
            "job": {"name": "study", "namespace": "research", "uid": "00000000-0000-4000-8000-000000000000"},
            "federation": "fedward.test",
            "sites": sorted(sites),
            "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 1},
            "model": {"task": "classification", "network": {"name": "DINOv2"}},
            "data": {"dataset": "scans", "testFraction": 0.2, "targets": targets},
            **fields,
        }
    )


def ended(out, plan, history):
    folder = Folder(out)
    folder.make()
    folder.plan.write_bytes(plan.canonical())
    write_ended_job(folder, 1, runs.STARTED, Ending("Completed", runs.STARTED), history, None)
    return read_result(out)


def draw(random, counts, never, blur=0.7):
    """Return grades, and probabilities that mostly mistake neighbours."""
    grades = np.repeat(np.arange(len(counts)), counts)
    seen = grades + random.normal(0, blur, len(grades))
    logits = -((seen[:, None] - np.arange(len(counts))) ** 2)
    logits[:, list(never)] -= 20
    return grades, softmax(logits, axis=1)
