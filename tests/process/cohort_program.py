"""A program whose model counts how often each patient was trained on. Its score is the share of trained patients.

A patient is a file `patients/NUMBER.txt`. Round 2 waits while the data folder has a file `pause`.
"""

import sys
import time

import numpy as np

import fedward

MOST_PATIENTS = 300
PREPARED = "prepared-scans.txt"
"""In the program's state folder. It stands for a cache of scans, which only the deletion of the volume removes."""


def add_patients(data, numbers):
    (data / "patients").mkdir(parents=True, exist_ok=True)
    for number in numbers:
        (data / f"patients/{number}.txt").touch()


def score(model, cases):
    trained = [float(model["trained"][int(case.stem)] != 0) for case in cases]
    names = [case.stem for case in cases]
    return fedward.per_case({"trained": trained}, cases=names, patients=[f"patient-{name}" for name in names])


def main():
    model = {"trained": np.zeros(MOST_PATIENTS, np.float32)}
    federation = fedward.connect(model)
    cases = sorted(federation.data.glob("patients/*.txt"))
    split = federation.split(cases, [f"patient-{case.stem}" for case in cases])
    (fedward.job().state / PREPARED).write_text("".join(f"patient-{case.stem}\n" for case in split.training))
    for task in federation:
        task.load(model)
        if task.tests:
            task.submit_test(score(model, split.test))
            continue
        scores = score(model, split.validation)
        if task.round == 2:
            sys.stderr.write("PAUSED\n")
        while task.round == 2 and (federation.data / "pause").exists():
            time.sleep(0.1)
        model["trained"][[int(case.stem) for case in split.training]] += 1
        task.submit(model, len(split.training), scores, steps=1, loss=1.0)


if __name__ == "__main__":
    main()
