"""A researcher's segmentation in plain PyTorch."""

import networks
import torch

import fedward


def read(cases):
    scans = [case.read() for case in cases]
    images = torch.stack([networks.as_input(scan.image[..., 0]) for scan in scans])
    return images, torch.stack([torch.as_tensor(scan.mask[..., 0]) for scan in scans])


@torch.no_grad()
def score(model, cases):
    """Return each case's Dice, as the mean over the labels that it has."""
    if not cases:
        return {}
    images, masks = read(cases)
    predicted = model.eval()(images).argmax(1)
    dice = []
    for value in (1, 2):
        found, drawn = predicted == value, masks == value
        overlap = 2 * (found & drawn).sum((1, 2)) / (found.sum((1, 2)) + drawn.sum((1, 2)))
        dice.append(torch.where(drawn.any(2).any(1), overlap, torch.nan))
    names = [case.name for case in cases]
    return fedward.per_case({"dice": torch.stack(dice).nanmean(0)}, cases=names, patients=names)


def main():
    model = networks.segmenter()
    federation = fedward.connect(model)
    cases = federation.cases()
    images, masks = read(cases.training or cases.test)  # an external site never trains
    for task in federation:
        task.load(model)
        if task.tests:
            task.submit_test(score(model, cases.test))
            continue
        metrics = score(model, cases.validation) if task.evaluates else {}
        torch.manual_seed(task.seed)
        optimizer = torch.optim.Adam(model.train().parameters(), 0.03)
        for _ in range(task.steps):
            batch = torch.randperm(len(images))[:8]
            networks.record_training(cases.training[position].name for position in batch)
            optimizer.zero_grad()
            (networks.segmentation_loss(model(images[batch]), masks[batch]) + task.proximal_term(model)).backward()
            optimizer.step()
        task.submit(model, samples=len(images), metrics=metrics)


if __name__ == "__main__":
    main()
