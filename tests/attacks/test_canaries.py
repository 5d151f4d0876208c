"""Audit each ε with canaries: patients whose whole contribution points along a coordinate of their own.

The distance between the coordinates of present and absent canaries, over their deviation, estimates μ (Steinke et al.,
2023). Its lower confidence limit gives an ε that the implementation has at least. The noise is secret and cannot be
seeded, so each limit is six standard errors away: a right implementation fails less than once in a billion runs.
"""

import math

import numpy as np
import pytest
import torch
from scipy import optimize, stats
from tests.attacks.canaries import canary_window
from tests.unit.imaging.classification.factories import classifier_plan
from tests.unit.imaging.segmentation.factories import probe_plan
from tests.unit.node.gateway.updates.secure_rounds import SAMPLES, SHARED, SITES, Round
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_imaging.classification import head
from fedward_imaging.classification.private_fit import PrivateFit
from fedward_imaging.segmentation.dinov2_probe import TOKEN_VALUES, DINOv2Probe
from fedward_imaging.segmentation.probe_fit import ProbeFit
from fedward_node.trainer.programs.dp_sgd import DpSgd
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.linear_head import MEAN, WEIGHT
from fedward_protocol.plan import DifferentialPrivacy, Optimizer, SharedNoise, Training

pytestmark = [pytest.mark.torch, pytest.mark.extended]

CANARIES = 300
COORDINATES = 1200
IMAGES = 3
"""Of each canary."""
HALF_THE_NOISE, BY_IMAGE = "half the noise", "clipping by image"
FAULTS = pytest.mark.parametrize("fault", [None, HALF_THE_NOISE, BY_IMAGE])


def epsilon_of(mu):
    def excess(epsilon):
        return stats.norm.cdf(mu / 2 - epsilon / mu) - math.exp(epsilon) * stats.norm.cdf(-mu / 2 - epsilon / mu) - 1e-5

    return optimize.brentq(excess, 0, 600)


def check_audit(coordinates, claimed_epsilon, fault):
    """The first coordinates are those of the canaries that took part."""
    present, absent = coordinates[:CANARIES], coordinates[CANARIES:]
    mu = (present.mean() - absent.mean()) / absent.std()
    error = math.sqrt(present.var() / absent.var() / len(present) + (1 + mu**2 / 2) / len(absent))
    least_epsilon = epsilon_of(mu - 6 * error)
    assert (least_epsilon > claimed_epsilon) == (fault is not None), f"ε is at least {least_epsilon:.1f}"
    assert epsilon_of(mu + 6 * error) > claimed_epsilon / 2, "the audit is too weak to notice a fault"


def private_fit(plan, fault, canaries=CANARIES, patients=CANARIES):
    """Return a site's fit and its noise. Patients beyond the canaries have no features."""
    owners = list(np.repeat(np.arange(canaries), IMAGES))
    features = np.eye(COORDINATES, dtype=np.float32)[owners]
    names = list(range(len(owners))) if fault == BY_IMAGE else owners
    names += range(-1, -1 - max(0, patients - len(set(names))), -1)
    features = np.vstack([features, np.zeros((len(names) - len(features), COORDINATES), np.float32)])
    noise = PrivateSums(plan)
    fit = PrivateFit(features, np.ones((len(names), 1), int), list(map(str, names)), [1], noise)
    return fit, noise


@FAULTS
def test_the_private_head_keeps_its_epsilon(fault):
    plan = classifier_plan(rounds=5, differentialPrivacy={"targetEpsilon": 8, "maxGradNorm": 1}, optimizer={"lr": 0.1})
    fit, noise = private_fit(plan, fault)
    claimed = noise.privacy_loss(plan.rounds.count)["epsilon"]
    if fault == HALF_THE_NOISE:
        noise.noise_multiplier /= 2

    # The hub sends the first model in each round. Round 1 releases the mean features, each other one a gradient.
    total = np.zeros(COORDINATES)
    for number in range(1, plan.rounds.count + 1):
        tensors = head.first_head(COORDINATES, 1)
        fit.take_round(tensors, number, plan)
        total += tensors[MEAN] / math.sqrt(COORDINATES) + tensors[WEIGHT][0] / plan.training.optimizer.lr

    check_audit(total, claimed, fault)


@FAULTS
def test_the_probe_keeps_its_epsilon(fault):
    plan = probe_plan(2, ["lesion"], differentialPrivacy={"targetEpsilon": 8})
    windows = [canary_window(number) for number in range(CANARIES)]
    patients = [[each] for each in windows] * IMAGES if fault == BY_IMAGE else [[each] * IMAGES for each in windows]
    noise = PrivateSums(plan)
    claimed = noise.privacy_loss(plan.rounds.count)["epsilon"]
    if fault == HALF_THE_NOISE:
        noise.noise_multiplier /= 2

    total = np.zeros(TOKEN_VALUES)
    for _ in range(plan.rounds.count):
        network = DINOv2Probe(3, 1, 1)
        ProbeFit(network, patients, plan, noise).take_step(1.0)
        total += network.head.weight.detach().flatten()[:TOKEN_VALUES].numpy()

    check_audit(total, claimed, fault)


@FAULTS
def test_dp_sgd_keeps_its_epsilon(fault):
    steps = 4
    owners = np.repeat(np.arange(CANARIES), IMAGES if fault == BY_IMAGE else 1)
    plan = a_plan(
        training={"batchSize": 256, "localSteps": steps, "differentialPrivacy": {"noiseMultiplier": 1.2}},
        rounds={"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 0},
    )
    claimed = DpSgd(plan, CANARIES).privacy_loss(steps)["epsilon"]
    # With images as its units, a step of the same patients has a larger batch.
    training = plan.training.model_copy(update={"batch_size": 256 * len(owners) // CANARIES})
    private = DpSgd(plan.model_copy(update={"training": training}), len(owners))
    if fault == HALF_THE_NOISE:
        private.noise_multiplier /= 2

    weights = torch.nn.Parameter(torch.zeros(4 * COORDINATES))
    total = np.zeros(len(weights))
    batches = private.batches()
    for _ in range(steps):
        private.set_gradient([weights], (100 * weights[owners[unit]] for unit, _ in next(batches)))
        total += weights.grad.numpy()
        weights.grad = None

    check_audit(total, claimed, fault)


class CanaryRound(Round):
    """The only round of a job whose sites share the noise. South has the canaries."""

    def __init__(self, folder, fault):
        super().__init__(folder, size=COORDINATES)
        private = DifferentialPrivacy(target_epsilon=8, shared_noise=SharedNoise())
        training = Training(weight_cap=1024, optimizer=Optimizer(lr=1), differential_privacy=private)
        self.plan = SHARED.model_copy(update={"training": training})
        self.fault = fault

    def update_of(self, site):
        fit, noise = private_fit(self.plan, self.fault, CANARIES if site == "south" else 0, SAMPLES[site])
        if self.fault == HALF_THE_NOISE:
            noise.noise_multiplier /= 2
        tensors = head.first_head(COORDINATES, 1)
        fit.take_round(tensors, 1, self.plan)
        return {"w": tensors[MEAN], "b": np.zeros((3, 2), "f4")}


@FAULTS
async def test_shared_noise_keeps_its_epsilon_after_one_site_is_lost_and_one_colludes(tmp_path, fault):
    round_ = CanaryRound(tmp_path, fault)
    members = [site for site in SITES if site != "east"]

    total = (await round_.mean(members))["w"] * sum(SAMPLES[site] for site in members)
    unknown = total - SAMPLES["north"] * round_.updates["north"]["w"]

    check_audit(unknown, PrivateSums(round_.plan).privacy_loss(1)["epsilon"], fault)
