"""A program whose model counts how often each patient was trained on. Its score is the share of trained patients.

A patient is a file `patients/NUMBER.txt`. Round 2 waits while the data folder has a file `pause`.
"""

import sys
import time

import numpy as np

import fedward

MOST_PATIENTS = 300


def add_patients(data, numbers):
    (data / "patients").mkdir(parents=True, exist_ok=True)
    for number in numbers:
        (data / f"patients/{number}.txt").touch()


def score(model, cases):
    trained = [float(model["trained"][int(case.stem)] != 0) for case in cases]
    names = [case.stem for case in cases]
    return fedward.per_case({"trained": trained}, cases=names, patients=names)


def main():
    model = {"trained": np.zeros(MOST_PATIENTS, np.float32)}
    federation = fedward.connect(model)
    cases = sorted(federation.data.glob("patients/*.txt"))
    split = federation.split(cases, [f"patient-{case.stem}" for case in cases])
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
