"""The bundle that a run writes; how it predicts is tested with the trainer."""

import json
import runpy
import tomllib
from pathlib import Path

import pytest
from tests.unit.autoconfig.factories import job_spec, named, plan_for
from tests.unit.autoconfig.segmentation.factories import PICTURES
from tests.unit.cli.privacy.private_plans import card_of

from fedward_autoconfig import configure
from fedward_cli.folders.bundle_metadata import lowest_version
from fedward_cli.folders.monai_bundle import bundle_files
from fedward_cli.folders.run import Folder
from fedward_protocol.networks.table import NETWORKS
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


@pytest.mark.torch
def test_the_metadata_has_what_monai_requires_and_describes_the_network(bundle):
    from monai.bundle import verify_net_in_out
    from monai.bundle.utils import DEFAULT_METADATA

    metadata = json.loads((bundle / "configs/metadata.json").read_text())

    assert all(metadata[key] for key in ("schema", *DEFAULT_METADATA))
    assert metadata["pytorch_version"] == DEFAULT_METADATA["pytorch_version"]
    # The keys of a tensor, from "MONAI Bundle Specification" in MONAI's documentation.
    keys = {"type", "format", "modality", "num_channels", "spatial_shape", "dtype", "value_range", "is_patch_data"}
    for side in metadata["network_data_format"].values():
        assert all(each.keys() == keys | {"channel_def"} for each in side.values())
    assert "no licence" in (bundle / "LICENSE").read_text()
    verify_net_in_out(
        "network_def", str(bundle / "configs/metadata.json"), str(bundle / "configs/inference.json"), "cpu"
    )


def test_each_package_has_a_version_also_where_it_is_not_installed(plan):
    training = plan.training.model_copy(update={"patch": (32, 32), "largest_component": ("et",)})
    plan = plan.model_copy(update={"model": Model(network=Network(name="UNETR")), "training": training})
    packages = json.loads(bundle_files(plan)["configs/metadata.json"])["required_packages_version"]
    extras = tomllib.loads((Path(__file__).parents[4] / "pyproject.toml").read_text())["project"][
        "optional-dependencies"
    ]
    declared = {each.partition(",")[0] for each in (*extras["node"], *extras["imaging"])}

    assert {"einops", "pillow", "scikit-image"} < packages.keys()
    assert {f"{name}>={lowest_version(name)}" for name in ("monai", "torch", "numpy", *packages)} <= declared


@pytest.mark.parametrize("name", ["ResNetUNet", "MobileNetUNet"])
def test_a_model_from_imagenet_weights_names_their_caveat(plan, name):
    def files(**pretrained):
        return bundle_files(plan.model_copy(update={"model": Model(network=Network(name=name, **pretrained))}))

    written = files(pretrained=NETWORKS[name].weights.name)

    assert all(part in written["NOTICE"] for part in (NETWORKS[name].weights.name, "Apache-2.0", "non-commercial"))
    assert "NOTICE" in written["LICENSE"]
    assert "NOTICE" not in files()


def test_plan_and_model_card_have_that_caveat_too(tmp_path):
    choices = configure(named([PICTURES]), job_spec([PICTURES]), effort="quick", memory_gib=8).choices
    plan = plan_for(PICTURES, effort="quick")
    Folder(tmp_path).plan.parent.mkdir(parents=True)
    Folder(tmp_path).plan.write_bytes(plan.canonical())

    (reason,) = (each.reason for each in choices if each.field == "model.network.pretrained")
    assert "non-commercial" in reason
    assert "non-commercial" in card_of(tmp_path, plan)


def test_a_researchers_bundle_is_written_with_a_loader(plan):
    files = {"train.yaml": "network_def: 1", "losses.py": "x = 1", "networks.unet.py": "y = 2"}

    written = bundle_files(plan.model_copy(update={"model": Model(bundle=Bundle(files=files))}))

    assert '"train.yaml"' in written.pop("load.py")
    assert written == {
        "configs/train.yaml": "network_def: 1",
        "scripts/__init__.py": "",
        "scripts/losses.py": "x = 1",
        "scripts/networks/unet.py": "y = 2",
    }


@pytest.mark.torch
@pytest.mark.parametrize(("name", "size"), [("MobileNetUNet", (48, 16, 3)), ("ResNetUNet", (16, 48))])
def test_monai_exports_a_slice_network_to_torchscript_for_any_size(plan, name, size, tmp_path, monkeypatch):
    import torch
    from monai.bundle import ckpt_export

    from fedward_imaging.segmentation.mobilenet_unet import MobileNetUNet
    from fedward_imaging.segmentation.resnet_unet import ResNetUNet

    network = {"MobileNetUNet": MobileNetUNet, "ResNetUNet": ResNetUNet}[name](len(size), 4, 3, mirror_axis=0).eval()
    training = plan.training.model_copy(update={"patch": (32, 32, 1)[: len(size)]})
    model = Model(network=Network(name=name, args={"mirror_axis": 0}))
    bundle = deliver(plan.model_copy(update={"model": model, "training": training}), network, tmp_path)
    torch.save(network.state_dict(), bundle / "models/model.pt")
    monkeypatch.syspath_prepend(bundle)

    ckpt_export(config_file=str(bundle / "configs/inference.json"), bundle_root=str(bundle))

    images = torch.randn(2, 4, *size)
    with torch.no_grad():
        torch.testing.assert_close(torch.jit.load(bundle / "models/model.ts")(images), network(images))
