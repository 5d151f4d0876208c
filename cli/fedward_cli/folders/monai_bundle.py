"""The files of a MONAI bundle that loads a trained model: metadata, an inference configuration and a loader.

MONAI Deploy sets neither `bundle_root` nor the working folder, and only adds the bundle to the import path. So the
network, the inferer and the transforms must not need `bundle_root` to read a file.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from importlib import resources
from pathlib import Path
from typing import Any

from fedward_autoconfig.segmentation.sides import prediction_axes
from fedward_cli.folders.bundle_metadata import licence, metadata, notice, saved_values
from fedward_cli.folders.bundle_readme import segmentation_readme
from fedward_cli.folders.bundle_sources import copied_sources
from fedward_imaging.datasets import colour_index, wanted_channels
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.postprocessing import regions_chosen_in
from fedward_imaging.segmentation.preprocessing import preprocessing
from fedward_imaging.segmentation.probe_weights import BACKBONE
from fedward_imaging.segmentation.specification import is_softmax, network_arguments, slice_plane
from fedward_imaging.training.description import DESCRIPTION, describe
from fedward_protocol.bundle import files_by_path
from fedward_protocol.plan import LabelValue, Network, Plan
from fedward_protocol.plan.scaling import repaired_channels
from fedward_protocol.profiles import PROFILES
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES, LEAST_MAJORITY
from fedward_protocol.window_sizes import OVERLAP

_BESIDE_THE_NETWORK = json.dumps([LARGEST_COMPONENT_VOTES, *PROFILES])
"""The tensors of a model that belong to no layer, as a list in Python's syntax."""
_SEGMENTATION = "fedward_imaging.segmentation"
_AS_ONE_SLICE = (
    "$lambda x: monai.data.MetaTensor(x.as_tensor().reshape((*x.shape, 1)[:4]), monai.data.to_affine_nd(3, x.affine), "
    "{'filename_or_obj': x.meta.get('filename_or_obj', 'scan')})"
)
_SLICE_AXIS_LAST = (
    "$lambda x: monai.transforms.Orientation(('ASR', 'RSA', 'RAS')[x.shape[1:].index(1)], labels=None)(x)"
)
"""Turns a sagittal, coronal or axial slice on RAS axes so that its single voxel is on the last axis."""
_TO_RAS: dict[str, Any] = {"_target_": "Orientationd", "keys": "image", "axcodes": "RAS", "labels": None}
_ORIENT_2D = (
    {"_target_": "Lambdad", "keys": "image", "func": _AS_ONE_SLICE},
    {"_target_": "CopyItemsd", "keys": "image", "names": "scan"},
    _TO_RAS,
    {"_target_": "Lambdad", "keys": "image", "func": _SLICE_AXIS_LAST},
)

_OF_NETWORK_DEF = 'network = config.get_parsed_content("network_def")'
_OF_THE_TRAINER = "from bundle_parts import build_network\n\n        network = build_network(config)"
_LOADER = '''"""Loads the trained network; needs MONAI and safetensors.

As a program, `python load.py`, it prints the network and writes models/model.pt, which MONAI's tools read.
From Python, beside a folder named bundle: `from bundle.load import load_network`.
"""

import sys
from pathlib import Path

import torch
from monai.bundle import ConfigParser
from safetensors.torch import load_file

FOLDER = Path(__file__).resolve().parent


def load_network():
    """Build the network and give it the trained weights, ready to predict."""
    config = ConfigParser()
    config.read_config(FOLDER / "configs" / "{config}")
    config["bundle_root"] = str(FOLDER)
    sys.path.insert(0, str(FOLDER))  # the network may be defined by a file of the bundle
    try:
        {build}
    finally:
        sys.path.remove(str(FOLDER))
    weights = load_file(FOLDER / "models" / "model.safetensors")
    for name in {others}:  # they belong to no layer
        weights.pop(name, None)
    network.load_state_dict(network.state_dict() | weights)
    return network.eval()


if __name__ == "__main__":
    trained = load_network()
    print(trained)
    torch.save(trained.cpu().state_dict(), FOLDER / "models" / "model.pt")
'''


def bundle_files(
    plan: Plan,
    label_values: Sequence[LabelValue] | None = None,
    weights: Path | None = None,
    smallest_sizes: Mapping[str, float] | None = None,
) -> dict[str, str]:
    """Return the bundle's files by path; the weights go to models/model.safetensors.

    A job that brought its own bundle gets that one back, with a loader beside it.

    Args:
        label_values: The dataset's label values, which are used if the plan has no `data.labelValues`.
        weights: The model's file, whose votes decide which regions keep only their largest component. Without it, the
            bundle reads them each time it runs, which fails in MONAI Deploy.
        smallest_sizes: By region, the marked size from which `fedward predict` calls a scan positive.
    """
    if plan.model.bundle is not None:
        files = plan.model.bundle.files
        train = next((name for name in files if name.startswith("train.")), "train.json")
        own = files_by_path(files)
        if re.search(r"""(?<!\w)network_def["']?\s*:""", files.get(train, "")):
            return own | {"load.py": _loader(train)}
        parts = (resources.files("fedward_imaging.training") / "bundle_parts.py").read_text(encoding="utf-8")
        return own | {"load.py": _loader(train, _OF_THE_TRAINER), "bundle_parts.py": parts}
    network = plan.model.network or Network()
    values = plan.data.label_values or label_values
    return {
        **_sources(plan, network),
        **notice(plan),
        "LICENSE": licence(plan),
        "README.md": segmentation_readme(plan),
        DESCRIPTION: _json(describe(plan, values, smallest_sizes).model_dump(mode="json", by_alias=True)),
        "configs/metadata.json": _json(metadata(plan, network, values)),
        "configs/inference.json": _json(_inference(plan, network, values, weights)),
        "load.py": _loader("inference.json"),
    }


def _sources(plan: Plan, network: Network) -> dict[str, str]:
    """Return the Python source files, by name, of the job's network, inferer and transforms if MONAI lacks them."""
    modules = [] if network.row.is_in_monai else [network.row.module]
    if plan.training.fit_windows:
        modules.append(f"{_SEGMENTATION}.fitted_windows")
    if repaired_channels(plan):
        modules.append("fedward_imaging.damage.extreme_values")
    if plan.training.largest_component and plan.training.component_share:
        modules.append("fedward_imaging.components")
    return copied_sources(modules)


def _loader(config: str, build: str = _OF_NETWORK_DEF) -> str:
    return _LOADER.replace("{config}", config).replace("{build}", build).replace("{others}", _BESIDE_THE_NETWORK)


def _inference(
    plan: Plan, network: Network, label_values: Sequence[LabelValue] | None, weights: Path | None
) -> dict[str, Any]:
    """Build `configs/inference.json`, which predicts like the trainer and resamples to the scan's own grid.

    Its entry `cases` is for the user to fill in. Each case is one image file with all channels, or a list with one file
    for each channel.
    """
    crop, *scaling = (_transform(name, options) for name, options in preprocessing(plan))
    is_2d = len(plan.training.patch) == 2
    cropping = [crop] if is_2d else [_TO_RAS, crop]
    return {
        "bundle_root": ".",
        "output_dir": "$@bundle_root + '/eval'",
        "cases": [],
        "device": "$torch.device('cuda' if torch.cuda.is_available() else 'cpu')",
        "imports": ["$import os", "$import pkgutil", "$import torch", "$from safetensors.torch import load_file"],
        "network_def": _constructor(plan, network) | network_arguments(plan),
        "network": "$@network_def.to(@device)",
        **_trained(plan),
        **_single_pieces(plan, weights),
        "weights": "$@network.load_state_dict(@network.state_dict() | @trained)",
        "cropping": {"_target_": "Compose", "transforms": [step | {"keys": ["image", "cropped"]} for step in cropping]},
        "preprocessing": {
            "_target_": "Compose",
            "transforms": [
                *_loading(plan),
                *(_ORIENT_2D if is_2d else ()),
                *_repairing(plan),
                # The copy keeps the grid before resampling, and the record of how to undo the cropping.
                {"_target_": "CopyItemsd", "keys": "image", "names": "cropped"},
                "@cropping",
                *scaling,
            ],
        },
        "dataset": {
            "_target_": "Dataset",
            "data": "$[{'image': each} for each in @cases]",
            "transform": "@preprocessing",
        },
        "dataloader": {"_target_": "DataLoader", "dataset": "@dataset", "batch_size": 1},
        "windows": _inferer(plan),
        # MONAI Deploy names these two arguments, and adds every other preprocessed tensor.
        "inferer": f"$lambda inputs, network, **others: @windows(inputs, {_window_predictor(plan)})",
        **_postprocessing_entries(plan, saved_values(plan, label_values)),
        "evaluator": {
            "_target_": "SupervisedEvaluator",
            "device": "@device",
            "val_data_loader": "@dataloader",
            "network": "@network",
            "inferer": "@inferer",
            "postprocessing": "@postprocessing",
        },
        "run": ["$@weights", "$@evaluator.run()"],
    }


def _transform(name: str, options: dict[str, Any]) -> dict[str, Any]:
    if name != "Spacingd":
        return {"_target_": name, **options}
    # Spacingd of MONAI 1.6.1 fails on MONAI Label's key image_path, which it takes for a NIfTI file's metadata.
    spacing = {"_target_": "Spacing", "pixdim": options["pixdim"], "mode": options["mode"][0]}
    return {"_target_": "Lambdad", "keys": options["keys"], "func": spacing}


def _repairing(plan: Plan) -> list[dict[str, Any]]:
    """Return the transform of `training.robustScaling`. It precedes the cropping, which then removes the padding."""
    channels = repaired_channels(plan)
    repair = {"_target_": "extreme_values.RepairImage", "channels": channels}
    return [{"_target_": "Lambdad", "keys": "image", "func": repair}] if channels else []


def _loading(plan: Plan) -> list[dict[str, Any]]:
    """Return the transforms that read a scan with the model's channels first. A 2D image may be grey or in colour."""
    load: dict[str, Any] = {"_target_": "LoadImaged", "keys": "image"}
    # A step of its own, because MONAI Deploy removes LoadImaged.
    steps = [load, {"_target_": "EnsureChannelFirstd", "keys": "image"}]
    if len(plan.training.patch) != 2:
        return steps
    colours = [colour_index(name) for name in wanted_channels(plan.data)]
    converted = "x.convert('RGB')"
    if colours == [0, 1, 2]:
        steps.append({"_target_": "Lambdad", "keys": "image", "func": "$lambda x: x[[0, 0, 0]] if len(x) == 1 else x"})
    elif len(colours) == 1 and colours[0] is not None:
        converted += f".getchannel({colours[0]})"
    elif set(colours) == {None}:
        converted += ".convert('F')"
    else:
        return steps
    converter = f"$lambda x: x if len(x.getbands()) == 1 and x.mode != 'P' else {converted}"
    load["reader"] = {"_target_": "PILReader", "converter": converter}
    return steps


def _constructor(plan: Plan, network: Network) -> dict[str, Any]:
    row = network.row
    module = row.module if row.is_in_monai else row.module.rpartition(".")[2]
    if plan.model.is_probe:
        # A given root comes first, because the process may have imported the module from another bundle.
        beside_module = f"os.path.dirname(pkgutil.resolve_name('{module}').__file__)"
        folder = f"@bundle_root if @bundle_root != '.' else {beside_module}"
        return {"_target_": f"{module}.with_encoder", "weights": f"$({folder}) + '/models/{BACKBONE}'"}
    return {"_target_": f"{module}.{network.name}"}


def _inferer(plan: Plan) -> dict[str, Any]:
    patch = list(plan.training.patch)
    if plan.training.fit_windows:
        arguments = {"patch": patch, "plane": slice_plane(plan), "is_softmax": is_softmax(plan)}
        return {"_target_": "fitted_windows.FittedInferer", **arguments}
    kind = {"_target_": "SliceInferer", "spatial_dim": 2} if len(patch) == 2 else {"_target_": "SlidingWindowInferer"}
    return {**kind, "roi_size": patch, "sw_batch_size": 1, "overlap": OVERLAP, "mode": "gaussian"}


def _window_predictor(plan: Plan) -> str:
    """Return the Python expression of the function that computes a window's logits with `network`."""
    axes = [2 + axis for axis in prediction_axes(plan)]
    return f"lambda x: (network(x) + network(x.flip({axes})).flip({axes})) / 2" if axes else "network"


def _trained(plan: Plan) -> dict[str, str]:
    """Return the config entries that load the network's weights."""
    loaded = "$load_file(@bundle_root + '/models/model.safetensors')"
    if not (plan.training.largest_component or plan.training.prediction_checks):
        return {"trained": loaded}
    trained = f"${{name: each for name, each in @tensors.items() if name not in {_BESIDE_THE_NETWORK}}}"
    return {"tensors": loaded, "trained": trained}


def _single_pieces(plan: Plan, weights: Path | None) -> dict[str, Any]:
    """Return the config entry that lists the outputs that keep only their largest component."""
    if not plan.training.largest_component:
        return {}
    first = 1 if is_softmax(plan) else 0
    regions = plan.training.largest_component if weights is None else regions_chosen_in(weights, plan)
    outputs = [first + region_names(plan.data).index(region) for region in regions]
    if weights is not None:
        return {"single_pieces": outputs}
    votes = f"@tensors[{LARGEST_COMPONENT_VOTES!r}]"
    return {"single_pieces": f"$[output for output, vote in zip({outputs}, {votes}) if vote > {LEAST_MAJORITY}]"}


def _postprocessing_entries(plan: Plan, values: Sequence[int] | None) -> dict[str, Any]:
    """Return the config entries that turn logits into the dataset's `values`, and for MONAI Label into channel numbers.

    MONAI Label names a label map's values by `channel_def`, which the specification keys by channel. It alone reads
    `post_transforms`, and prefers it. MONAI Deploy reads no legend, so its applications rely on the dataset's values.
    """
    entries = {"postprocessing": _postprocessing(plan, values)}
    if values:
        entries["post_transforms"] = _postprocessing(plan, None)
    return {name: {"_target_": "Compose", "transforms": steps} for name, steps in entries.items()}


def _postprocessing(plan: Plan, values: Sequence[int] | None) -> list[dict[str, Any]]:
    """Return the transforms that save a label map for softmax, or a mask for each region for sigmoid."""
    steps: list[dict[str, Any]] = [
        {"_target_": "Activationsd", "softmax" if is_softmax(plan) else "sigmoid": True},
        {"_target_": "ResampleToMatchd", "key_dst": "cropped", "mode": "bilinear", "padding_mode": "border"},
        {"_target_": "AsDiscreted", **({"argmax": True} if is_softmax(plan) else {"threshold": 0.5})},
    ]
    if plan.training.largest_component and (share := plan.training.component_share):
        options = {"outputs": "@single_pieces", "share": share, "is_onehot": not is_softmax(plan)}
        steps.append({"_target_": "Lambdad", "func": {"_target_": "components.KeepMainComponents", **options}})
    elif plan.training.largest_component:
        options = {"applied_labels": "@single_pieces", "is_onehot": not is_softmax(plan)}
        steps.append({"_target_": "KeepLargestConnectedComponentd", **options})
    if values:
        steps.append({"_target_": "MapLabelValued", "orig_labels": list(range(len(values))), "target_labels": values})
    # Not all of the preprocessing: MONAI 1.6.2 would also invert the normalisation, on the prediction.
    steps.append({"_target_": "Invertd", "orig_keys": "cropped", "transform": "@cropping"})
    saving = {"_target_": "SaveImaged", "output_dir": "@output_dir", "resample": False}
    if len(plan.training.patch) == 2:
        saving["squeeze_end_dims"] = False  # MONAI 1.6.1 fails to write a squeezed slice
        steps.append({"_target_": "ResampleToMatchd", "key_dst": "scan", "mode": "nearest"})
    return [step | {"keys": "pred"} for step in (*steps, saving)]


def _json(document: dict[str, Any]) -> str:
    return json.dumps(document, indent=2) + "\n"
