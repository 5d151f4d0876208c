"""The lines of the manual that give FedAvg, FedProx and FedBN with an automatic job."""

from fnmatch import fnmatchcase

import pytest
from tests.unit.autoconfig.classification import factories as classification
from tests.unit.autoconfig.factories import plan_for, site

from fedward_autoconfig import ConfigurationError
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.plan.document import NO_WEIGHT_CAP

FEDAVG = {"aggregation": {"algorithm": "FedAvg"}}
FEDPROX = {"training": {"proximal": 0.01}}
FEDBN = {"model": {"local": ["*.bn*"]}}
PICTURES = site((300, 200), channels=("image",))


def differences(plan, other):
    ours, theirs = plan.model_dump(), other.model_dump()
    return {
        f"{section}.{name}"
        for section, fields in ours.items()
        if fields != theirs[section]
        for name in fields.keys() | theirs[section].keys()
        if fields.get(name) != theirs[section].get(name)
    }


@pytest.mark.parametrize("effort", ["quick", "full"])
@pytest.mark.parametrize("sites", [2, 13])
def test_the_three_methods_differ_in_nothing_but_their_definitions(effort, sites):
    default, fedavg, fedprox, fedbn = (
        plan_for(*[PICTURES] * sites, effort=effort, **given) for given in ({}, FEDAVG, FEDPROX, FEDBN)
    )
    assert (default.aggregation.algorithm, fedavg.aggregation.algorithm) == ("FedAvgM", "FedAvg")
    assert fedavg.training.update_rms is None
    assert fedavg.training.weight_cap == (NO_WEIGHT_CAP if fedavg.aggregation.is_secure else None)
    assert differences(fedavg, fedprox) == {"training.proximal"}
    assert differences(fedavg, fedbn) == {"model.local"}


def test_volumes_get_fedbn_with_the_network_that_the_error_names():
    assert differences(plan_for(site(), site(), **FEDAVG), plan_for(site(), site(), **FEDPROX)) == {"training.proximal"}
    with pytest.raises(ConfigurationError, match="norm_name: batch"):
        plan_for(site(), site(), **FEDBN)
    model = {"local": ["*.norm*"], "network": {"name": "DynUNet", "args": {"norm_name": "batch"}}}
    assert plan_for(site(), site(), model=model).aggregation.algorithm == "FedAvg"


@pytest.mark.torch
@pytest.mark.parametrize(
    ("data", "model"),
    [
        (PICTURES, FEDBN["model"]),
        (PICTURES, FEDBN["model"] | {"network": {"name": "ResNetUNet"}}),
        (site(), {"local": ["*.norm*"], "network": {"name": "DynUNet", "args": {"norm_name": "batch"}}}),
    ],
)
def test_fedbn_keeps_all_batch_normalisation_at_the_site_and_nothing_else(data, model):
    from torch import nn

    from fedward_imaging.segmentation.networks import build_network

    plan = plan_for(data, data, effort="quick", model=model)
    network = build_network(plan)
    layers = network.named_modules(remove_duplicate=False)
    norms = [name for name, layer in layers if isinstance(layer, nn.BatchNorm2d | nn.BatchNorm3d)]
    expected = {tensor for tensor in network.state_dict() if any(fnmatchcase(tensor, f"{name}.*") for name in norms)}
    assert set(filter(plan.model.is_local, network.state_dict())) == expected != set()


@pytest.mark.parametrize("model", [{"auto": {"effort": "full"}}, {"network": {"args": {"trained_blocks": 1}}}])
def test_a_classifier_that_is_fine_tuned_takes_fedavg_and_fedprox(model):
    hospitals = [classification.hospital()] * 2
    fedavg, fedprox = (classification.plan_for(*hospitals, model=model, **given) for given in (FEDAVG, FEDPROX))
    assert differences(fedavg, fedprox) == {"training.proximal"}


@pytest.mark.parametrize(("given", "message"), [(FEDPROX, "--effort full"), (FEDBN, "no batch normalisation")])
def test_a_linear_head_takes_neither_fedprox_nor_fedbn(given, message):
    with pytest.raises(UnresolvableError, match=message):
        classification.plan_for(classification.hospital(), **given)
