"""What a model's bundle states about itself: the metadata of MONAI's specification, its licence and its notice."""

from __future__ import annotations

from collections.abc import Sequence
from importlib.metadata import PackageNotFoundError, requires, version
from typing import Any

from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.specification import is_softmax, output_names
from fedward_imaging.training.description import DESCRIPTION
from fedward_protocol.plan import LabelValue, Network, Plan
from fedward_protocol.pretrained import PRETRAINED

_SCHEMA = "https://github.com/Project-MONAI/MONAI-extra-test-data/releases/download/0.8.1/meta_schema_20240725.json"
_LICENCE = """\
The weights in models/ come with no licence. Those who trained the model decide on one, within their agreements with
the hospitals. State it here{metadata} in the copy that you pass on.

The configuration and the Python files come from Fedward, under the Apache License, Version 2.0:
https://www.apache.org/licenses/LICENSE-2.0
"""


def metadata(plan: Plan, network: Network, label_values: Sequence[LabelValue] | None = None) -> dict[str, Any]:
    """Return `configs/metadata.json` of a segmentation, with the mandatory keys of MONAI's bundle specification."""
    channels = plan.data.modalities
    image = _tensor(plan, "magnitude", ", ".join(channels), channels)
    prediction = _tensor(plan, "labels" if is_softmax(plan) else "classes", "n/a", output_names(plan))
    formats = {"inputs": {"image": image}, "outputs": {"pred": prediction}}
    if values := saved_values(plan, label_values):
        formats["post_processed_outputs"] = {"pred": _label_map(plan, values)}
    return {
        "schema": _SCHEMA,
        "version": "1.0.0",
        "changelog": {"1.0.0": f"trained by the job {plan.job.name}"},
        "monai_version": _version("monai"),
        "pytorch_version": _version("torch"),
        "numpy_version": _version("numpy"),
        "required_packages_version": {name: _version(name) for name in _required_packages(plan, network)},
        "task": f"segmentation of {', '.join(region_names(plan.data))}",
        "description": f"{network.name} trained with federated learning; no scan left its hospital",
        "authors": f"the participants of the job {plan.job.name}",
        "copyright": "not stated; see LICENSE",
        "fedward": DESCRIPTION,
        "data_type": "nifti",
        "axes": ["batch", "channel", *spatial_axes(plan)],
        "network_data_format": formats,
    }


def saved_values(plan: Plan, label_values: Sequence[LabelValue] | None) -> list[int] | None:
    """Return each output channel's value in a saved label map, or None if no value needs converting."""
    if not (is_softmax(plan) and label_values):
        return None
    by_region = {each.region: each.value for each in label_values}
    values = [0, *(by_region.get(region, 0) for region in region_names(plan.data))]
    return None if values == list(range(len(values))) else values


def _label_map(plan: Plan, values: Sequence[int]) -> dict[str, Any]:
    legend: dict[str, str] = {}
    for value, name in zip(values, output_names(plan), strict=True):
        legend.setdefault(str(value), name)
    return _tensor(plan, "segmentation", "n/a", ["labels"]) | {
        "spatial_shape": ["*", "*", "*"],
        "value_range": [0, max(values)],
        "is_patch_data": False,
        "channel_def": legend,
    }


def spatial_axes(plan: Plan) -> tuple[str, ...]:
    """Return the meaning of each spatial axis of a segmentation network's input and output, in their order."""
    if len(plan.training.patch) == 2:
        return "x: the columns of an image, from left to right", "y: the rows of an image, from top to bottom"
    return "x: towards the patient's right", "y: towards the front (anterior)", "z: towards the head (superior)"


def licence(plan: Plan, *, has_metadata: bool = True) -> str:
    """Return the file LICENSE, which MONAI requires. Fedward can grant no rights to the weights."""
    text = _LICENCE.format(metadata=", and authors and copyright in configs/metadata.json," if has_metadata else "")
    if plan.model.initial:
        return f"{text}\nThe job started from existing weights, whose terms and notices also apply.\n"
    return f"{text}\nNOTICE names the terms of the pretrained weights.\n" if notice(plan) else text


def notice(plan: Plan) -> dict[str, str]:
    """Return `{"NOTICE": text}` if the model is built on pretrained weights, and otherwise an empty dictionary."""
    name = plan.model.network and plan.model.network.pretrained
    return {"NOTICE": f"This model is built on {PRETRAINED[name].credit()}.\n"} if name else {}


def _tensor(plan: Plan, kind: str, modality: str, channels: Sequence[str]) -> dict[str, Any]:
    return {
        "type": "image",
        "format": kind,
        "modality": modality,
        "num_channels": len(channels),
        "spatial_shape": list(plan.training.patch),
        "dtype": "float32",
        "value_range": [],  # neither standardised intensities nor logits have limits
        "is_patch_data": True,
        "channel_def": {str(index): name for index, name in enumerate(channels)},
    }


def _required_packages(plan: Plan, network: Network) -> list[str]:
    """Return what the bundle's inference needs besides MONAI, PyTorch and NumPy."""
    packages = ["nibabel", "pytorch-ignite", "safetensors"]
    if len(plan.training.patch) == 2:
        packages.append("pillow")
    if plan.training.largest_component:
        packages.append("scipy" if plan.training.component_share else "scikit-image")
    return [*packages, *network.row.packages]


def _version(package: str) -> str:
    """Return a package's installed version, or the lowest version that Fedward accepts if it is not installed."""
    try:
        return version(package).partition("+")[0]
    except PackageNotFoundError:
        return lowest_version(package)


def lowest_version(package: str) -> str:
    """Return the lowest version of a package that Fedward's requirements allow."""
    limits = (each.partition(";")[0].strip() for each in requires("fedward") or ())
    own = next(each for each in limits if each.startswith((f"{package}>", f"{package}<")))
    return own.partition(">=")[2].partition(",")[0]
