"""Build the statistics of large and unequal sites, and count a plan's steps."""

import math

from tests.unit.autoconfig.classification import factories as classification
from tests.unit.autoconfig.factories import site

FETS = (511, 382, 47, 35, 35, 34, 33, 30, 22, 15, 14, 13, 12, 11, 9, 8, 8, 7, 6, 6, 5, 4, 4)
BRAINS = [site((140, 171, 137), cases=count, labels=("a", "b", "c")) for count in FETS]


def steps(plan, sites):
    training = plan.training
    epochs = (math.ceil(0.8 * each.cases / training.batch_size) for each in sites)
    return plan.rounds.count * sum(training.local_steps or training.local_epochs * each for each in epochs)


def hospital(cases, **counts):
    classes = [{"name": name, "cases": count} for name, count in counts.items()]
    targets = [{"name": "Diagnosis", "classes": classes}]
    named = {"targets": targets, "fully_named_targets": ["Diagnosis"]}
    return site((300, 200), cases=cases, labels=(), channels=(classification.PICTURE,), **named)
