"""A training program whose test hangs while the site's folder has a file named `hang`."""

import signal

import numpy as np

import fedward

model = {"w": np.zeros(3, np.float32)}
federation = fedward.connect(model, training_cases=8, validation_cases=5)
federation.test_cases = 5
for task in federation:
    task.load(model)
    scores = fedward.per_case({"dice": [0.5, 0.75, 0.5, 0.75, 0.625]}, cases=list("abcde"), patients=list("abcde"))
    if not task.tests:
        model["w"] += 1
        task.submit(model, 8, scores)
        continue
    if (federation.data / "hang").exists():
        signal.pause()
    task.submit_test(scores)
