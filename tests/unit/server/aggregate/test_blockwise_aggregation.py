"""The driver over real files: bit-identical whatever the order and the blocks, atomic, and bounded in memory."""

import numpy as np
import pytest
from tests.unit.memory import peak_memory
from tests.unit.server.aggregate.conftest import ALL_RULES

from fedward_protocol.files import digest_file
from fedward_protocol.plan import FedAdam, FedAvg, FedAvgM, FedYogi, Krum, NormClippedMean
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import TensorFile, read_tensors, write_tensors
from fedward_server import aggregation
from fedward_server.aggregation import Update, aggregate, initial_moments

SHAPES = {"conv.weight": (40, 7, 31), "norm.running_var": (40,), "norm.scale": (), "empty": (0, 3)}
SITES = ("east", "north", "port", "south", "west")


def tensors(seed, scale=1.0):
    random = np.random.default_rng(seed)
    drawn = {name: (random.standard_normal(shape) * scale).astype(np.float32) for name, shape in SHAPES.items()}
    if not seed:  # the model, whose variances are positive
        drawn["norm.running_var"] = 1 + np.abs(drawn["norm.running_var"])
    return drawn


def moment_paths(rule, folder):
    return [folder / f"moment{number}" for number in range(len(initial_moments(rule)))]


class Round:
    """Files of one round: a model, an update a site, and where the results go."""

    def __init__(self, path, sites=SITES):
        self.path = path
        write_tensors(path / "model", tensors(0))
        for seed, site in enumerate(sites, start=1):
            write_tensors(path / site, tensors(seed, 0.01))
        self.model = TensorFile(path / "model")
        self.contributions = [
            Update(site, TensorFile(path / site), weight) for weight, site in enumerate(sites, start=3)
        ]

    def close(self, rule, contributions=None, moments=()):
        given = self.contributions if contributions is None else contributions
        before = [TensorFile(path) for path in moments]
        return aggregate(rule, given, self.model, before, self.path / "next", moment_paths(rule, self.path))

    @property
    def next(self):
        return (self.path / "next").read_bytes()


@pytest.fixture
def a_round(tmp_path):
    return Round(tmp_path)


def test_the_next_model_is_the_model_plus_the_weighted_mean_of_updates(a_round):
    aggregated = a_round.close(FedAvg())
    assert aggregated.model == digest_file(a_round.path / "next")
    assert aggregated.shares == pytest.approx(dict(zip(SITES, np.arange(3, 8) / 25, strict=True)))
    model, result = tensors(0), read_tensors(a_round.path / "next")
    for name in SHAPES:
        mean = sum(share * read_tensors(a_round.path / site)[name] for site, share in aggregated.shares.items())
        assert result[name].shape == SHAPES[name]
        np.testing.assert_allclose(result[name], model[name] + mean, rtol=1e-6, atol=1e-6)


@pytest.mark.parametrize("rule", ALL_RULES, ids=lambda rule: rule.algorithm)
def test_repetition_and_order_of_updates_do_not_change_the_result(rule, a_round):
    first, written = a_round.close(rule), a_round.next
    assert a_round.close(rule) == first
    assert a_round.close(rule, a_round.contributions[::-1]) == first
    assert a_round.close(rule, a_round.contributions[2:] + a_round.contributions[:2]) == first
    assert a_round.next == written


@pytest.mark.parametrize("rule", ALL_RULES, ids=lambda rule: rule.algorithm)
def test_the_block_size_does_not_change_the_result(rule, a_round, monkeypatch):
    whole = a_round.close(rule)
    monkeypatch.setattr(aggregation, "LARGEST_BLOCK", 37)  # cuts the weights and the variances unevenly
    monkeypatch.setattr(aggregation, "SMALLEST_BLOCK", 1)
    if isinstance(rule, NormClippedMean):  # its norm is a float64 sum whose last bits may depend on the blocks
        assert a_round.close(rule).shares == whole.shares
    else:
        assert a_round.close(rule) == whole


def published_step(rule, moments, average):
    """The server optimiser as its paper writes it, in float64."""
    if isinstance(rule, FedAvgM):
        moments[0] = rule.server_momentum * moments[0] + average
        return rule.server_learning_rate * moments[0]
    assert isinstance(rule, FedAdam | FedYogi)
    mean, variance = moments
    mean = rule.beta1 * mean + (1 - rule.beta1) * average
    if isinstance(rule, FedAdam):
        variance = rule.beta2 * variance + (1 - rule.beta2) * average**2
    else:
        variance = variance - (1 - rule.beta2) * average**2 * np.sign(variance - average**2)
    moments[:] = mean, variance
    return rule.server_learning_rate * mean / (np.sqrt(variance) + rule.tau)


@pytest.mark.parametrize(
    "rule",
    [
        FedAvgM(algorithm="FedAvgM", server_momentum=0.9, server_learning_rate=0.5),
        FedAdam(algorithm="FedAdam", tau=0.01),
        FedYogi(algorithm="FedYogi", tau=0.01),
    ],
    ids=lambda rule: rule.algorithm,
)
def test_server_optimizers_follow_their_papers_over_three_rounds(rule, a_round):
    model = {name: tensors(0)[name].astype(float) for name in ("conv.weight", "norm.running_var")}
    shares = dict(zip(SITES, np.arange(3, 8) / 25, strict=True))
    mean = {name: sum(w * read_tensors(a_round.path / site)[name] for site, w in shares.items()) for name in model}
    expected = [np.full(SHAPES["conv.weight"], value) for value in initial_moments(rule)]
    kept = []
    for number in range(3):
        a_round.close(rule, moments=kept)
        model["conv.weight"] += published_step(rule, expected, mean["conv.weight"])
        model["norm.running_var"] += mean["norm.running_var"]  # a statistic, not a parameter: only averaged
        kept = [path.rename(path.with_name(f"{path.name}-{number}")) for path in moment_paths(rule, a_round.path)]
        (a_round.path / "next").rename(a_round.path / "model")
        a_round.model = TensorFile(a_round.path / "model")
    for name, values in model.items():
        np.testing.assert_allclose(read_tensors(a_round.path / "model")[name], values, rtol=1e-4, atol=1e-6)


def test_krum_reads_the_whole_update_and_not_one_tensor(a_round):
    far = tensors(1, 0.01)
    far["norm.scale"] = np.array(1e4, np.float32)
    write_tensors(a_round.path / "east", far)
    a_round.contributions[0] = Update("east", TensorFile(a_round.path / "east"), 1)
    assert a_round.close(Krum(algorithm="Krum", byzantine=1, keep=4)).shares["east"] == 0


def test_a_sum_beyond_float32_is_refused_and_leaves_no_file(a_round):
    huge = {name: np.full(shape, 3e38, np.float32) for name, shape in SHAPES.items()}
    for site in ("model", *SITES):
        write_tensors(a_round.path / site, huge)
    again = [Update(site, TensorFile(a_round.path / site), 1) for site in SITES]
    a_round.model = TensorFile(a_round.path / "model")
    with pytest.raises(RefusedError) as refused:
        a_round.close(FedAvgM(algorithm="FedAvgM"), again)
    assert refused.value.reason is Reason.NOT_FINITE
    assert {path.name for path in a_round.path.iterdir()} == {"model", *SITES}


def test_an_update_that_cannot_be_read_leaves_the_last_result_as_it_was(a_round):
    a_round.close(FedAvg())
    written = a_round.next

    class Unreadable:
        def read(self, name, start, stop):
            raise OSError(5, "bad sector")

    with pytest.raises(OSError, match="bad sector"):
        a_round.close(FedAvg(), [*a_round.contributions, Update("zoo", Unreadable(), 1)])
    assert a_round.next == written
    assert not list(a_round.path.glob("*.tmp"))


@pytest.mark.parametrize("rule", ALL_RULES, ids=lambda rule: rule.algorithm)
def test_memory_depends_on_neither_sites_nor_model(rule, tmp_path):
    elements = 1_000_000
    write_tensors(tmp_path / "model", {"w": np.zeros(elements, np.float32)})
    write_tensors(tmp_path / "update", {"w": np.ones(elements, np.float32)})
    model, update = TensorFile(tmp_path / "model"), TensorFile(tmp_path / "update")
    contributions = [Update(f"site-{number:03}", update, 1) for number in range(64)]
    moments = moment_paths(rule, tmp_path)
    limit = 20 << 20  # the updates together are 256 MB
    assert peak_memory(lambda: aggregate(rule, contributions, model, (), tmp_path / "next", moments), limit) < limit
