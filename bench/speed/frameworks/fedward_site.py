"""Fedward's training program."""

import workload

import fedward

model = workload.initial_model()
for task in fedward.connect(model):
    task.load(model)
    task.submit(workload.train(model) if task.trains else model, samples=10)
