"""The bundle that a run delivers; how it predicts is tested with the trainer."""

import json
import runpy

import pytest

from fedward_cli.runs.monai_bundle import bundle_files
from fedward_protocol.plan import Bundle, Model, Network

ARGS = {"channels": [4, 8], "strides": [2], "num_res_units": 1, "norm": "instance"}


@pytest.fixture
def plan(documents):
    plan = documents.plan()
    training = plan.training.model_copy(update={"patch": (16, 16, 16)})
    return plan.model_copy(update={"model": Model(network=Network(name="UNet", args=ARGS)), "training": training})


@pytest.fixture
def bundle(plan, tmp_path):
    """The bundle, with a network of random weights in it."""
    from monai.networks.nets import UNet

    network = UNet(spatial_dims=3, in_channels=4, out_channels=3, **ARGS)
    return deliver(plan, network, tmp_path)


def deliver(plan, network, tmp_path):
    """Write a bundle with the floating-point tensors of a network, as they are exchanged."""
    from safetensors.torch import save_file

    for name, text in bundle_files(plan).items():
        path = tmp_path / "bundle" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    weights = tmp_path / "bundle" / "models" / "model.safetensors"
    weights.parent.mkdir()
    save_file({name: each for name, each in network.state_dict().items() if each.is_floating_point()}, weights)
    return tmp_path / "bundle"


@pytest.mark.torch
def test_the_loader_gives_the_trained_network(bundle):
    import torch

    network = runpy.run_path(str(bundle / "load.py"))["load_network"]()

    with torch.no_grad():
        assert network(torch.zeros(1, 4, 16, 16, 16)).shape == (1, 3, 16, 16, 16)
    assert not network.training


@pytest.mark.torch
def test_the_loader_adds_the_integer_buffers_of_a_network(plan, tmp_path):
    import torch
    from monai.networks.nets import SwinUNETR

    small = {"feature_size": 12, "depths": [1] * 4, "num_heads": [1] * 4}
    plan = plan.model_copy(update={"model": Model(network=Network(name="SwinUNETR", args=small))})
    folder = deliver(plan, SwinUNETR(in_channels=4, out_channels=3, **small), tmp_path)
    runpy.run_path(str(folder / "load.py"), run_name="__main__")
    SwinUNETR(in_channels=4, out_channels=3, **small).load_state_dict(torch.load(folder / "models/model.pt"))


def test_channels_are_named_in_the_order_of_the_modalities(plan):
    metadata = json.loads(bundle_files(plan)["configs/metadata.json"])

    formats = metadata["network_data_format"]
    assert list(formats["inputs"]["image"]["channel_def"].values()) == list(plan.data.modalities)
    assert formats["outputs"]["pred"]["channel_def"]["2"] == "et"


def test_a_researchers_bundle_is_delivered_with_a_loader(plan):
    files = {"train.yaml": "a: 1", "losses.py": "x = 1", "networks.unet.py": "y = 2"}

    delivered = bundle_files(plan.model_copy(update={"model": Model(bundle=Bundle(files=files))}))

    assert '"train.yaml"' in delivered.pop("load.py")
    assert delivered == {
        "configs/train.yaml": "a: 1",
        "scripts/losses.py": "x = 1",
        "scripts/networks/unet.py": "y = 2",
    }
