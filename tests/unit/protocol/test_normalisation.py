"""Any model's normalisation statistics stay valid, count in no norm, and stay at the sites with FedBN."""

import numpy as np
import pytest

import fedward
from fedward.exchange import Exchange
from fedward.job_file import Job
from fedward.job_state import VARIABLE
from fedward_node.gateway.updates.filters import filter_update
from fedward_protocol.encodings.updates import open_update
from fedward_protocol.plan import FedAvg, FedAvgM, Krum, Model, NormClip, NormClippedMean
from fedward_protocol.tensors import Layout, TensorFile, read_tensors, write_tensors
from fedward_server.aggregation import Update, aggregate, initial_moments

RESNET = ("bn1", "layer2.0.bn1", "layer2.0.downsample.1")


def arrays(tensors):
    return {name: np.array(values, np.float32) for name, values in tensors.items()}


def aggregated(folder, rule, model, updates, weights):
    write_tensors(folder / "model", arrays(model))
    given = []
    for number, (update, weight) in enumerate(zip(updates, weights, strict=True)):
        write_tensors(folder / str(number), arrays(update))
        given.append(Update(str(number), TensorFile(folder / str(number)), weight))
    moments = [folder / f"moment{number}" for number in range(len(initial_moments(rule)))]
    aggregate(rule, given, TensorFile(folder / "model"), (), folder / "next", moments)
    return {name: values.tolist() for name, values in read_tensors(folder / "next").items()}


def test_a_variance_keeps_its_value_under_noise_and_is_zero_after_rounding(tmp_path):
    model = {"n.running_var": [1, 1, 1, -1], "n.running_mean": [1]}
    update = {"n.running_var": [-0.5, -3, -1.0001, 0], "n.running_mean": [-3]}
    after = aggregated(tmp_path, FedAvg(), model, [update], [1])
    assert after == {"n.running_var": [0.5, 1, 0, 0], "n.running_mean": [-2]}


@pytest.mark.parametrize("name", ["bn.moving_variance", "batch_normalization/moving_variance", "bn/moving_variance:0"])
def test_a_server_optimiser_only_averages_the_statistics_of_keras(tmp_path, name):
    mean = name.replace("variance", "mean")
    rule = FedAvgM(algorithm="FedAvgM", server_learning_rate=4)
    model = {name: [1, 1], mean: [1], "kernel": [1]}
    after = aggregated(tmp_path, rule, model, [{name: [-0.5, -3], mean: [-0.5], "kernel": [-0.5]}], [1])
    assert after == {name: [0.5, 1], mean: [0.5], "kernel": [-1]}


def test_clipping_measures_only_the_weights_and_no_site_sets_the_statistics(tmp_path):
    names = ("weight", "n.running_mean", "scan_profile")
    rows = ([[1], [100], [4]], [[1], [200], [8]], [[20], [1e9], [2]])
    updates = [dict(zip(names, row, strict=True)) for row in rows]
    rule = NormClippedMean(algorithm="NormClippedMean", max_norm=2)
    after = aggregated(tmp_path, rule, dict.fromkeys(names, (0,)), updates, [1, 1, 2])
    assert after == {"weight": [1.5], "n.running_mean": [200], "scan_profile": [4]}


def test_krum_chooses_by_the_weights_and_no_site_sets_the_statistics(tmp_path):
    # The faulty update has the most typical statistics, and the most typical update has faulty ones.
    rows = ([[1], [100]], [[2], [1e6]], [[3], [-1000]], [[5], [1000]], [[-50], [200]])
    updates = [dict(zip(("weight", "n.running_mean"), row, strict=True)) for row in rows]
    model = {"weight": [0], "n.running_mean": [0]}
    after = aggregated(tmp_path, Krum(algorithm="Krum", byzantine=1), model, updates, [1] * 5)
    assert after == {"weight": [2], "n.running_mean": [200]}


def test_a_hospitals_bound_covers_all_that_leaves_including_statistics(tmp_path):
    write_tensors(tmp_path / "raw", arrays({"weight": [3], "n.running_mean": [4]}))
    layout = Layout.read(tmp_path / "raw")
    filter_update(
        tmp_path / "raw", layout, [NormClip(name="normClip", max_norm=1)], "fp32", tmp_path / "left", bytes(32)
    )
    left = open_update(tmp_path / "left", layout, "fp32")
    assert [left.read(name, 0, 1)[0] for name in ("weight", "n.running_mean")] == pytest.approx([0.6, 0.8])


def exchange_of(folder, settings, number=1):
    job = Job({"model": settings}, "north", (folder,), folder)
    fields = {"model": folder / "model", "output": folder / "out", "round": number, "trains": True, "steps": 0}
    return Exchange(job, fields)


def test_a_stored_negative_variance_is_loaded_as_zero_also_if_it_is_frozen(tmp_path):
    write_tensors(tmp_path / "model", arrays({"n.running_var": [-0.5, 2], "weight": [-1]}))
    exchange = exchange_of(tmp_path, {"local": [], "trainable": ["weight"]})
    model = arrays({"n.running_var": [1, 1], "weight": [0]})
    exchange.load(model)
    assert model["n.running_var"].tolist() == [0, 2]
    model["weight"] += 3
    exchange.write(model)
    assert read_tensors(tmp_path / "out")["weight"].tolist() == [2]


def network(layers):
    names = [f"{layer}.{part}" for layer in layers for part in ("weight", "running_var")]
    return arrays(dict.fromkeys([*names, "conv1.weight", "layer2.0.downsample.0.weight"], (1,)))


@pytest.fixture
def write_first(tmp_path, monkeypatch):
    """Return a function that creates the first model of a job with FedBN, as the hub does."""

    def write(model):
        job = Job({"model": {"local": ["*.bn*"]}}, "hub", (tmp_path,), tmp_path, initial=tmp_path / "model")
        job.write(tmp_path / "job.json")
        fedward.job.cache_clear()
        with pytest.raises(SystemExit):
            fedward.connect(model)

    monkeypatch.setenv(VARIABLE, str(tmp_path / "job.json"))
    yield write
    fedward.job.cache_clear()


def sent_after_training(folder, model):
    exchange = exchange_of(folder, {"local": ["*.bn*"]})
    exchange.load(model)
    for values in model.values():
        values += 1
    exchange.write(model)
    return {name for name, values in read_tensors(folder / "out").items() if values[0] != 1}


@pytest.mark.parametrize("layers", [RESNET, ("1", "features.norm0")])
def test_fedbn_keeps_all_batch_normalisation_at_the_site(tmp_path, write_first, layers):
    model = network(layers)
    write_first(model)
    assert sent_after_training(tmp_path, model) == {"conv1.weight", "layer2.0.downsample.0.weight"}

    restarted = network(layers)
    exchange_of(tmp_path, {"local": ["*.bn*"]}, 2).load(restarted)
    assert [restarted[f"{layer}.weight"][0] for layer in layers] == [2] * len(layers)


def test_the_gateway_keeps_the_layers_of_fedbn_whatever_the_trainer_sends(tmp_path, write_first):
    write_first(network(RESNET))
    layout = Layout.read(tmp_path / "model")
    write_tensors(tmp_path / "raw", network(RESNET))
    filter_update(tmp_path / "raw", layout, [], "fp32", tmp_path / "left", bytes(32), settings=Model(local=("*.bn*",)))
    left = open_update(tmp_path / "left", layout, "fp32")
    assert {name for name in layout.offsets if left.read(name, 0, 1)[0]} == {
        "conv1.weight",
        "layer2.0.downsample.0.weight",
    }


def test_a_job_that_an_earlier_release_has_begun_shares_the_layers_that_it_has_shared(tmp_path):
    write_tensors(tmp_path / "model", network(RESNET))
    assert "bn1.weight" in sent_after_training(tmp_path, network(RESNET))
