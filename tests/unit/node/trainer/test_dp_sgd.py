"""Differential privacy for patients: the step, its cost, and the built-in program that uses it."""

import math
import secrets
from types import SimpleNamespace

import numpy as np
import pytest
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_protocol.reasons import Reason, RefusedError

pytestmark = pytest.mark.torch

FEATURES = np.array([[3.0, 4.0], [0.3, 0.4], [0.0, 0.5]])


def dp_sgd(patients=3, batch_size=2, rounds=1, steps=1, **settings):
    from fedward_node.trainer.programs.dp_sgd import DpSgd

    training = {"batchSize": batch_size, "localSteps": steps, "differentialPrivacy": settings or {"noiseMultiplier": 1}}
    plan = folders.a_plan(training=training, rounds={"count": rounds, "quorum": 1, "deadlineS": 60, "graceS": 0})
    return DpSgd(plan, patients)


def without_noise(**settings):
    private = dp_sgd(noiseMultiplier=1, **settings)
    private.noise_multiplier = 0
    return private


def gradient(private, features, size=2):
    """Return the gradient for losses w·x, whose own gradients are the features."""
    import torch

    weights = torch.nn.Parameter(torch.zeros(size))
    private.set_gradient([weights], (weights @ torch.tensor(each, dtype=torch.float32) for each in features))
    return weights.grad.numpy()


def test_each_patients_gradient_is_clipped_before_the_sum():
    # Only the first has a norm above 1: (3, 4) / 5. A step has two of three patients on average.
    assert gradient(without_noise(), FEATURES) == pytest.approx(np.array([0.6 + 0.3, 0.8 + 0.4 + 0.5]) / 2, abs=1e-5)


@pytest.mark.parametrize("value", [math.nan, math.inf])
def test_a_gradient_that_is_not_finite_counts_as_zero(value):
    assert gradient(without_noise(), [[value, 1.0], [0.3, 0.4]]) == pytest.approx([0.15, 0.2])


def test_a_model_that_overflows_on_patients_ends_no_round(tmp_path):
    import torch

    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.training import train
    from fedward_imaging.training.checkpoint import Checkpoint
    from fedward_node.trainer.programs.dp_sgd import DpSgd

    plan = a_plan(patch=[8, 8, 8], batchSize=8, differentialPrivacy={"noiseMultiplier": 1})
    cases = load_cases([write_dataset(tmp_path / "data", two_organs())], plan, 1).training
    network = torch.nn.Conv3d(1, 2, 1)
    torch.nn.init.constant_(network.weight, 3e38)
    task = SimpleNamespace(steps=2, epochs=0, learning_rate=0.03, seed=0, stopped=False)
    task.proximal_term = lambda _: 0.0
    task.progress = lambda *_, **__: None
    checkpoint = Checkpoint(tmp_path / "round.pt", "")

    train(network, cases, plan, task, checkpoint, DpSgd(plan, len(cases)))

    assert checkpoint.state["steps"] == 2
    assert all(each.isfinite().all() for each in network.parameters())


def test_without_clipping_and_noise_it_is_the_gradient_of_the_mean_loss():
    private = without_noise(batch_size=3, maxGradNorm=100.0)
    assert gradient(private, FEATURES) == pytest.approx(FEATURES.mean(axis=0), abs=1e-5)


def test_noise_is_added_even_if_no_patient_was_drawn_and_differs_between_runs():
    first, second = (gradient(dp_sgd(noiseMultiplier=3.0, maxGradNorm=0.5), [], 100_000) for _ in range(2))
    assert [first.std(), second.std()] == pytest.approx([3.0 * 0.5 / 2] * 2, rel=0.02)
    assert abs(np.corrcoef(first, second)[0, 1]) < 0.02


def test_each_parameter_and_step_gets_the_next_noise_of_the_secret_key(monkeypatch):
    import torch

    from fedward_node.noise import Random

    monkeypatch.setattr(secrets, "token_bytes", bytes)
    private = dp_sgd(noiseMultiplier=2.0, maxGradNorm=1.0)  # the mean over two patients then has a deviation of 1
    parameters = [torch.nn.Parameter(torch.zeros(shape)) for shape in ((300, 301), (5,), (5,))]
    expected = Random(bytes(32))

    for _ in range(2):
        private.set_gradient(parameters, [])
        for each in parameters:
            assert np.array_equal(each.grad.flatten(), expected.normal(each.numel()).astype(np.float32))


def test_patients_are_drawn_independently():
    batches = dp_sgd(patients=50, batch_size=5).batches()
    drawn = np.zeros((4000, 50))
    for row in drawn:
        row[[patient for patient, _ in next(batches)]] = 1
    assert drawn.mean(axis=0) == pytest.approx(0.1, abs=0.03)
    assert drawn.sum(axis=1).var() == pytest.approx(50 * 0.1 * 0.9, rel=0.15)


def test_the_privacy_loss_of_one_step_with_all_patients_agrees_with_a_published_value():
    one = dp_sgd(batch_size=3, noiseMultiplier=3.730631634)  # Balle & Wang, 2018
    assert one.privacy_loss(1) == {"epsilon": pytest.approx(1.0, abs=0.01), "delta": 1e-5}


@pytest.mark.parametrize(
    ("patients", "batch_size", "noise", "steps", "published"),
    [
        (100, 1, 4.0, 10_000, 1.26),  # Abadi et al., 2016, section 3.2
        # https://github.com/tensorflow/privacy/blob/master/tutorials/README.md: 60 and 10 epochs of MNIST
        (60_000, 256, 1.12, 60 * 234, 2.92),
        (60_000, 256, 1.2, 10 * 234, 1.20),
    ],
)
def test_renyi_accounting_gives_published_values_and_ours_is_tighter(patients, batch_size, noise, steps, published):
    from dp_accounting import GaussianDpEvent, PoissonSampledDpEvent, SelfComposedDpEvent
    from dp_accounting.pld import PLDAccountant
    from dp_accounting.rdp import RdpAccountant

    event = SelfComposedDpEvent(PoissonSampledDpEvent(batch_size / patients, GaussianDpEvent(noise)), steps)
    renyi = RdpAccountant().compose(event)
    # The values were published with the conversion of Mironov, 2017, proposition 3; today's is tighter.
    assert round(min(renyi.rdp + math.log(1e5) / (renyi.orders - 1)), 2) == published
    ours = dp_sgd(patients, batch_size, noiseMultiplier=noise).privacy_loss(steps)["epsilon"]
    assert ours == pytest.approx(PLDAccountant().compose(event).get_epsilon(1e-5), rel=0.02)
    assert ours < renyi.get_epsilon(1e-5) < published


@pytest.mark.parametrize(("patients", "noise", "steps"), [(1000, 3.0, 600_000), (100, 20.0, 250_000)])
def test_long_jobs_cost_what_the_central_limit_theorem_gives(patients, noise, steps):
    from opacus.accountants.analysis.gdp import compute_eps_poisson  # Bu et al., 2020

    limit = compute_eps_poisson(steps=steps, noise_multiplier=noise, sample_rate=1 / patients, delta=1e-5)
    assert limit <= dp_sgd(patients, 1, noiseMultiplier=noise).privacy_loss(steps)["epsilon"] < 1.01 * limit


def test_a_target_is_for_all_rounds_and_takes_more_noise_with_fewer_patients():
    few, many = (dp_sgd(count, 2, rounds=5, steps=4, targetEpsilon=4.0) for count in (8, 80))
    assert few.noise_multiplier > 2 * many.noise_multiplier
    for each in (few, many):
        assert 3.9 < each.privacy_loss(20)["epsilon"] <= 4.0


@pytest.mark.parametrize("name", ["VNet", "HighResNet"])
def test_batch_normalisation_is_refused_by_name(name):
    from fedward_node.trainer.programs.segmentation import check_network

    training = {"patch": [16, 16, 16], "differentialPrivacy": {"noiseMultiplier": 1}}
    with pytest.raises(RefusedError, match=r"BatchNorm3d \(.+\).* set instance or group") as refused:
        check_network(folders.a_plan(model={"network": {"name": name}}, training=training))
    assert refused.value.reason is Reason.NETWORK_INVALID


def test_the_built_in_program_trains_on_patients_resumes_and_reports_what_was_spent(tmp_path):
    data = folders.brats(tmp_path / "data", 4)
    for index in range(4):
        folders.brats_case(data, index, name=f"BraTS-GLI-{index:05}-001")  # each patient's second session
    private = {"noiseMultiplier": 2, "delta": 0.01}
    training = {"localEpochs": 3, "batchSize": 2, "patch": [16, 16, 16], "differentialPrivacy": private}
    plan = folders.a_plan(training=training)
    model, progress = agent.create_model(plan, tmp_path), []

    def kill(report):
        progress.append(report)
        return "kill" if len([each for each in progress if each["stage"] == "train"]) == 5 else None

    with pytest.raises((ConnectionError, RefusedError)):
        agent.run(plan, data, model, tmp_path / "state", react=kill)
    cases, first, second = agent.run(plan, data, model, tmp_path / "state", [{}, {}], progress.append)
    assert cases["training"] == first["samples"] == 3
    assert first["steps"] == second["steps"] == 6
    assert len([each for each in progress if each["stage"] == "train"]) == 5 + 2 + 6, "it resumed after an epoch"
    assert 0 < first["epsilon"] < second["epsilon"]
    assert second["delta"] == 0.01
    losses = [first["loss"], *(each["loss"] for each in progress)]
    assert all(map(math.isnan, losses)), "they would leave without noise"
