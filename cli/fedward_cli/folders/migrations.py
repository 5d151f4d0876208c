"""Recover what the bundles and models of earlier releases do not record.

A bundle of version 0.1 has no `fedward.json`, and a plan up to 0.10 has no `training.imageSizeRange`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from fedward_cli.errors import InputError
from fedward_cli.records import read_configuration
from fedward_imaging.datasets.regions import BRATS_REGIONS
from fedward_imaging.training.description import Description
from fedward_protocol.datasets.image_sizes import SizeRange, range_around
from fedward_protocol.plan import Data, Model, Network, Plan, Training, metric_name

_SIGNATURE = "trained with federated learning; no scan left its hospital"
_IMPLIED = ("_target_", "spatial_dims", "in_channels", "out_channels")
_PREPROCESSED_SIZE = re.compile(r"\((?:about )?(\d+) × (\d+) (?:pixels|voxels)\)")
"""Versions 0.2 to 0.10 state the median size of a resampled image in this form, in their reason for the patch."""


def read_earlier_bundle(bundle: Path) -> Description:
    """Recover a model's settings from a bundle of version 0.1.

    Such a bundle does not record the labels of a region, so the region's name stands in for them.

    Raises:
        InputError: the built-in task did not write this bundle, or it is damaged.
    """
    foreign = InputError(
        f"{bundle}: is not a bundle of the built-in task, and predict runs no code of bundles; "
        "use its own inference with `python -m monai.bundle run`"
    )
    try:
        metadata = json.loads((bundle / "configs/metadata.json").read_bytes())
        inference = json.loads((bundle / "configs/inference.json").read_bytes())
        if not metadata.get("description", "").endswith(_SIGNATURE) or any(bundle.glob("configs/train.*")):
            raise foreign
        if "fedward" in metadata:
            raise InputError(f"{bundle}: lacks {metadata['fedward']}; copy the whole bundle from its run again")
        return _describe(metadata["network_data_format"], inference)
    except FileNotFoundError:
        raise foreign from None
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        cause = " ".join(f"{type(error).__name__}: {error}".split())
        raise InputError(f"{bundle / 'configs'}: is damaged ({cause:.200}); copy it from its run again") from error


def _describe(formats: dict[str, Any], inference: dict[str, Any]) -> Description:
    definition = inference["network_def"]
    network = Network(
        name=definition["_target_"].removeprefix("monai.networks.nets."),
        args={name: value for name, value in definition.items() if name not in _IMPLIED},
    )
    # Local runs listed the outputs in the job's order, but trainers sorted them, as `region_names` does.
    outputs = _names(formats["outputs"]["pred"])
    regions = None if outputs == tuple(BRATS_REGIONS) else {name: (name,) for name in outputs}
    data = Data(dataset="data", modalities=_names(formats["inputs"]["image"]), regions=regions)
    steps = {step["_target_"]: step for step in inference["preprocessing"]["transforms"]}
    training = Training(patch=inference["inferer"]["roi_size"], spacing=steps.get("Spacingd", {}).get("pixdim"))
    return Description(model=Model(network=network), data=data, training=training)


def _names(tensor: dict[str, Any]) -> tuple[str, ...]:
    names = tensor["channel_def"]
    return tuple(names[index] for index in sorted(names, key=int))


def with_label_names(data: Data, labels: Iterable[str]) -> Data:
    """Return `data` with each region mapped to the dataset's label of the corresponding name.

    A bundle of version 0.1 stores only region names, which it derived from label names. This repeats the derivation on
    `labels` to find the label behind each region.
    """
    derived: dict[str, tuple[str, ...]] = {}
    for label in labels:
        region = metric_name(label)[:28]
        derived[f"{region}_{len(derived) + 1}" if region in derived else region] = (label,)
    if data.regions is None and not derived.keys() >= BRATS_REGIONS.keys():
        return data
    regions = {region: derived.get(region, (region,)) for region in data.regions or BRATS_REGIONS}
    return data.model_copy(update={"regions": regions})


def recover_size_range(plan: Plan, out: Path) -> SizeRange | None:
    """Return the usual sizes for a model that does not resize its 2D images, if its run `out` has recorded one."""
    spacing = plan.training.spacing
    if plan.training.image_size_range or spacing is None or len(spacing) != 2:
        return None
    with suppress(InputError, OSError):  # predictions then say that the size is not known
        stored = read_configuration(out)
        for choice in stored.choices if stored else ():
            if choice.field == "training.patch" and (found := _PREPROCESSED_SIZE.search(choice.reason)):
                return range_around([int(pixels) * step for pixels, step in zip(found.groups(), spacing, strict=True)])
    return None
