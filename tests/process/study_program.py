"""A linear classifier without torch. Each site learns one feature, and the last round ruins the model."""

import numpy as np

import fedward

SITES = ("north", "south", "west", "east")
CASES = 120


def data(site):
    """Return features (cases, 3) and labels. Sites differ in prevalence and offset; each patient has two cases."""
    number = SITES.index(site)
    drawn = np.random.default_rng(number)
    labels = np.repeat(drawn.random(CASES // 2) < 0.65 - 0.1 * number, 2).astype(int)
    return drawn.normal(size=(CASES, 3)) + 0.8 * labels[:, None] + 0.7 * number, labels


def evaluate(model, site, cases):
    features, labels = data(site)
    cases = np.random.default_rng().permutation(cases)
    probabilities = 1 / (1 + np.exp(-features[cases] @ model["weights"]))
    names = [f"secret-{case}" for case in cases]
    return fedward.classification(probabilities, labels[cases], cases=names, patients=cases // 2)


def main():
    model = {"weights": np.zeros(3, np.float32)}
    federation = fedward.connect(model)
    split = federation.split(range(CASES), np.arange(CASES) // 2)
    for task in federation:
        task.load(model)
        if task.tests:
            task.submit_test(evaluate(model, federation.site, split.test))
            continue
        scores = evaluate(model, federation.site, split.validation)
        model["weights"][SITES.index(federation.site)] += -2 if task.round == task.rounds else 1
        task.submit(model, len(split.training), scores)


if __name__ == "__main__":
    main()
