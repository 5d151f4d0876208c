"""How well a model's statistics tell the scans that trained it from other scans of the same hospitals.

`python -m bench membership SOURCE` takes the folder above the public data sets. Each row is the mean AUC over random
draws of the patients. An attacker has the scan in question, and with "references" further scans of those hospitals.
"""

from __future__ import annotations

import csv
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import nibabel
import numpy as np
import torch
from PIL import Image
from scipy import special, stats
from torch.nn import functional

from bench import Row
from fedward.weights import read_weights
from fedward_imaging.classification import exact_fit, head
from fedward_imaging.classification.backbone import Backbone
from fedward_imaging.doubts.encoder_file import find_encoder
from fedward_imaging.doubts.features import ScanFeatures
from fedward_imaging.doubts.profile import Profile, site_profile
from fedward_imaging.segmentation.mobilenet_unet import MobileNetUNet
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.pretrained import DINOV2_SMALL

THIRTEEN_SITES = (24, 11, 7, 7, 6, 5, 5, 5, 4, 4, 3, 3, 3)
SIDE = 112
PENALTIES = (10, 3, 1, 0.3)
ROUNDS = 20 * len(PENALTIES)

Attacks = Iterator[tuple[str, np.ndarray]]
"""The name of each attack, and its score of every scan, which is higher for a likely member."""


def rows(source: str = "") -> Iterator[Row]:
    if not Path(source, "breast-ultrasound").is_dir():
        sys.exit("name the folder above the public data sets: python -m bench membership SOURCE")
    pictures, classes = read_ultrasound(Path(source, "breast-ultrasound"))
    describe = ScanFeatures(find_encoder())
    features = np.stack([describe(each[None]) for each in pictures])
    for sizes in ([3], [11], [15], [24], [60], THIRTEEN_SITES, [60] * 3):
        yield from measure("ultrasound", partial(on_profiles, features), len(features), sizes, draws=20)
    features = np.stack([describe(each) for each in read_brains(Path(source, "brain-tumour"))])
    for sizes in ([3], [15], [24]):
        yield from measure("brain", partial(on_profiles, features), len(features), sizes, draws=20)

    yield from of_other_statistics(pictures, classes)


def of_other_statistics(pictures: torch.Tensor, classes: np.ndarray) -> Iterator[Row]:
    """Measure a linear head and batch normalisation, on smaller pictures than a job would use."""
    pictures = functional.avg_pool2d(pictures, 2)
    backbone = Backbone(pictures.shape[2:], depth=12).eval()
    backbone.load_published(find_weights(DINOV2_SMALL))
    features = backbone.describe(pictures).numpy()
    for sizes in ([24], [180]):
        yield from measure("linear head", partial(on_head, features, classes), len(features), sizes, draws=3)
    for sizes in ([24], [180]):
        yield from measure("encoder", partial(on_batch_norm, pictures), len(pictures), sizes, draws=1)


def measure(
    subject: str,
    attacks: Callable[[list[np.ndarray], np.ndarray], Attacks],
    scans: int,
    sizes: Sequence[int],
    draws: int,
) -> Iterator[Row]:
    """Deal scans to sites. A third of the others are the unused ones, and the rest are the attacker's references."""
    aucs = defaultdict(list)
    for seed in range(draws):
        *sites, others = np.split(np.random.default_rng(seed).permutation(scans), np.cumsum(sizes))
        used = np.concatenate(sites)
        unused, references = np.split(others, [len(others) // 3])
        for name, scores in attacks(sites, references):
            wins = stats.mannwhitneyu(scores[used], scores[unused], method="asymptotic").statistic
            aucs[name].append(wins / (len(used) * len(unused)))
    for name, values in aucs.items():
        yield Row(f"{subject}, {sum(sizes)} patients at {len(sizes)}: {name}", float(np.mean(values)))


def on_profiles(features: np.ndarray, sites: list[np.ndarray], references: np.ndarray) -> Attacks:
    used = features[np.concatenate(sites)]
    yield "exact variances", -np.mean((features - used.mean(axis=0)) ** 2 / used.var(axis=0), axis=1)
    yield from on_mean("exact means", used.mean(axis=0), features, references)
    pooled = np.average([site_profile(features[site]) for site in sites], 0, [len(site) for site in sites])
    if profile := Profile.read(pooled):
        yield "profile", -profile.distances(features)
        yield from on_mean("profile", profile.mean, features, references)


def on_head(features: np.ndarray, classes: np.ndarray, sites: list[np.ndarray], references: np.ndarray) -> Attacks:
    """Fit a head at one site, which gives the same tensors as any division of its patients."""
    used = np.concatenate(sites)
    tensors = exact_fit.first_tensors(features.shape[1], 1)
    fit = exact_fit.ExactFit(features[used], classes[used, None], [1])
    gradients = []
    for number in range(1, ROUNDS + 1):
        fit.take_round(tensors, number, exact_fit.penalty_in(number, ROUNDS, PENALTIES))
        gradients.append(tensors[head.GRADIENT][0].copy())
    inputs = head.inputs_of(features, tensors)
    yield "variances", -np.square(inputs).mean(axis=1)
    yield from on_mean("means", tensors[head.MEAN], head.equal_length(features), references)
    yield "weights", -np.abs(special.expit(head.logits_of(features, tensors)[:, 0]) - classes)
    whitened = whitening(inputs[references])
    for name, sums in (("solver", tensors["solver.changes"][:, 0]), ("all updates", np.stack(gradients))):
        yield name, share_in_span(inputs, sums)
        yield f"{name}, whitened references", share_in_span(inputs @ whitened, sums @ whitened)


@torch.no_grad()
def on_batch_norm(pictures: torch.Tensor, sites: list[np.ndarray], references: np.ndarray) -> Attacks:
    """Let the encoder gather running statistics from whole pictures, without augmentation and without learning."""
    network = MobileNetUNet(spatial_dims=2, in_channels=1, out_channels=1)
    network.load_encoder({name: torch.from_numpy(each) for name, each in read_weights(find_encoder()).items()})
    scaled = functional.layer_norm(pictures, pictures.shape[1:])
    for batch in np.resize(np.concatenate(sites), (60, 8)):
        network.encoder(scaled[batch])
    layers = [each for each in network.encoder.modules() if isinstance(each, torch.nn.BatchNorm2d)]
    seen = defaultdict(list)

    def record(layer: torch.nn.Module, values: torch.Tensor) -> torch.Tensor:
        seen[layer].append(values.mean(dim=(2, 3)) / layer.unit - layer.running_mean)
        mean, variance = layer.running_mean * layer.unit, layer.running_var * layer.unit.square()
        return functional.batch_norm(values, mean, variance, layer.weight, layer.bias)

    for layer in layers:
        layer.forward = partial(record, layer)  # after `eval`, the encoder would not call these layers
    for batch in scaled.split(16):
        network.encoder(batch)
    offsets = torch.cat([torch.cat(seen[each]) / (each.running_var + 1e-9).sqrt() for each in layers], dim=1).numpy()
    yield "running means", -np.square(offsets).mean(axis=1)
    yield from on_mean("running means", np.zeros(offsets.shape[1]), offsets, references)


def on_mean(name: str, mean: np.ndarray, features: np.ndarray, references: np.ndarray) -> Attacks:
    """Score how far a mean has moved from that of the references towards each scan."""
    centre = features[references].mean(axis=0)
    shift, known = mean - centre, features[references] - centre
    yield f"{name}, references", (features - centre) @ shift
    # This multiplies by the inverse of the references' covariance, without a matrix of all pairs of features.
    gram = known @ known.T + ridge(known) * np.eye(len(known))
    yield f"{name}, whitened references", (features - centre) @ (shift - known.T @ np.linalg.solve(gram, known @ shift))


def ridge(references: np.ndarray) -> float:
    return 0.1 * float(np.square(references).sum(axis=0).mean())


def whitening(references: np.ndarray) -> np.ndarray:
    sizes, directions = np.linalg.eigh(references.T @ references)
    return directions / np.sqrt(sizes + ridge(references))


def share_in_span(inputs: np.ndarray, sums: np.ndarray) -> np.ndarray:
    """Return how much of each input lies in the span of gradients, which are weighted sums of the members' inputs."""
    _, sizes, directions = np.linalg.svd(sums.astype(float), full_matrices=False)
    return np.square(inputs @ directions[sizes > 1e-6 * sizes[0]].T).sum(axis=1) / np.square(inputs).sum(axis=1)


def read_ultrasound(folder: Path) -> tuple[torch.Tensor, np.ndarray]:
    """Return the pictures (patients, 1, `SIDE`, `SIDE`) and classes of the hospitals that have one for each patient."""
    pictures, classes = [], []
    for site in (folder / "cairo", folder / "poland"):
        for row in csv.DictReader((site / "labels.csv").read_text().splitlines()):
            pictures.append(np.asarray(Image.open(site / row["image"]).convert("L").resize((SIDE, SIDE))))
            classes.append(int(row["diagnosis"] == "malignant"))
    return torch.from_numpy(np.stack(pictures))[:, None] / 255, np.array(classes)


def read_brains(folder: Path) -> Iterator[torch.Tensor]:
    for first in sorted(folder.glob("*/imagesTr/*_0000.nii.gz")):
        files = sorted(first.parent.glob(first.name.replace("_0000", "_*")))
        yield torch.from_numpy(np.stack([nibabel.load(each).get_fdata() for each in files])).movedim(-1, 0)
