"""Measure Dice with DP-SGD over ε and the patients per site, against hospitals that train alone without it."""

from __future__ import annotations

import itertools
import random
from collections import defaultdict
from collections.abc import Iterator, Sequence

import numpy as np
import torch
from monai.networks.nets import UNet
from monai.transforms import NormalizeIntensity
from torch.nn.utils import parameters_to_vector, vector_to_parameters

from bench import Row
from fedward_cli.data.phantom import SITES, grow_tumour, scan, warp_atlas
from fedward_imaging.segmentation import losses
from fedward_imaging.segmentation.scores import dice
from fedward_imaging.segmentation.training import shuffled_batches
from fedward_node.trainer.programs.dp_sgd import DpSgd
from fedward_protocol.plan import DifferentialPrivacy, Optimizer, Plan, Rounds, Training

PATIENTS, HELD_OUT, SEEDS, ROUNDS = (20, 320, 1280), 24, 3, 5
Patient = tuple[torch.Tensor, torch.Tensor]  # image (4, 16, 16, 16), whole tumour (1, 16, 16, 16)
Sites = Sequence[Sequence[Patient]]


def rows() -> Iterator[Row]:
    """Yield the mean Dice over the held-out patients of all hospitals ± standard deviation over seeds."""
    sites = [[make_patient(site, each) for each in range(HELD_OUT + max(PATIENTS))] for site in (1, 2, 3, 4)]
    for count in PATIENTS:
        found = defaultdict(list)
        for seed in range(SEEDS):
            training = [random.Random(seed).sample(site[HELD_OUT:], count) for site in sites]
            for name, epsilon in (("ε = 2", 2), ("ε = 8", 8), ("ε = 32", 32), ("no DP", None)):
                found[name].append(np.mean(train_and_score(training, epsilon, seed, sites)))
            alone = np.array([train_and_score([site], None, seed, sites) for site in training])
            found["alone"].append(alone.mean())
            found["alone, own patients"].append(alone.diagonal().mean())
        for name, values in found.items():
            yield Row(f"{count} patients, {name} (± {np.std(values, ddof=1):.3f})", np.mean(values))


def make_patient(site: int, patient: int) -> Patient:
    """Return a patient of `fedward phantom`; every other one has a high-grade tumour."""
    rng = np.random.default_rng([site, patient])
    tissues = warp_atlas(16, rng)
    labels = grow_tumour(tissues, rng, is_high_grade=patient % 2 == 0)
    scans = scan(tissues, labels, SITES[site - 1], np.random.default_rng(site), rng)
    image = NormalizeIntensity(nonzero=True, channel_wise=True)(np.stack(list(scans.values())).astype(np.float32))
    return image.as_tensor(), torch.from_numpy(labels[None] > 0).float()


def train_and_score(sites: Sites, epsilon: float | None, seed: int, tests: Sites) -> list[float]:
    """Train with FedAvg on equally large sites; return the mean Dice over each site's held-out patients."""
    # With DP fewer, larger steps, because a step's noise does not depend on its number of patients.
    batch_size, steps, rate = (32, 8, 0.03) if epsilon else (4, 50, 0.01)
    privacy = DifferentialPrivacy(target_epsilon=epsilon, max_grad_norm=0.1) if epsilon else None
    training = Training(batch_size=batch_size, local_steps=steps, loss="DiceCE", differential_privacy=privacy)
    plan = Plan.model_construct(training=training, rounds=Rounds(count=ROUNDS, quorum=1, deadline_s=60, grace_s=0))
    private = DpSgd(plan, len(sites[0])) if epsilon else None
    batches = [private.batches() if private else shuffled_batches(len(site), batch_size, seed) for site in sites]
    torch.manual_seed(seed)
    network = UNet(spatial_dims=3, in_channels=4, out_channels=1, channels=[8, 16, 16], strides=[1, 2])
    parameters = list(network.parameters())
    model = parameters_to_vector(parameters).detach()

    def compute_loss(site: Sequence[Patient], batch: Sequence[tuple[int, int]]) -> torch.Tensor:
        axes = [axis for axis in (2, 3, 4) if batch[0][1] >> axis & 1]
        images, masks = (torch.stack([site[patient][part] for patient, _ in batch]).flip(axes) for part in (0, 1))
        return losses.compute_loss(network(images), masks, training)

    for number in range(1, ROUNDS + 1):
        updates = []
        for site, drawn in zip(sites, batches, strict=True):
            vector_to_parameters(model.clone(), parameters)
            optimizer = torch.optim.Adam(parameters, Optimizer(lr=rate, schedule="cosine").rate(number, ROUNDS))
            for batch in itertools.islice(drawn, steps):
                optimizer.zero_grad()
                if private:
                    private.set_gradient(parameters, (compute_loss(site, [each]) for each in batch))
                else:
                    compute_loss(site, batch).backward()
                optimizer.step()
            updates.append(parameters_to_vector(parameters).detach())
        model = torch.stack(updates).mean(dim=0)
    vector_to_parameters(model, parameters)
    with torch.inference_mode():
        pairs = [[(mask > 0, network(image[None])[0] > 0) for image, mask in site[:HELD_OUT]] for site in tests]
    return [np.mean([dice(truth.numpy(), found.numpy()) for truth, found in site]) for site in pairs]
