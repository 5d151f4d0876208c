"""The README of a model's bundle: how to load its model, and what the network takes and returns."""

from __future__ import annotations

from collections.abc import Iterable

from fedward_autoconfig.segmentation.sides import prediction_axes
from fedward_cli.folders.bundle_metadata import spatial_axes
from fedward_cli.folders.markdown import escape_markdown
from fedward_imaging.segmentation.specification import is_softmax, output_names
from fedward_protocol.classifier import window_count
from fedward_protocol.plan import Plan

_START = """\
# {name}

A model that was trained with Fedward, for research only. To apply it to scans:

    fedward predict bundle SCANS --out results

The examples assume that this folder is named `bundle`, and lies in the working folder.
"""
_SEGMENTATION = """
## The network alone

    from bundle.load import load_network

    network = load_network()

It takes and returns float32 tensors with these axes:

1. batch
2. channel
{axes}

{layout}

The input channels are {channels}. The outputs are the logits of {outputs}; a {activation} gives their probabilities.
The network was trained on windows of {patch}.

**The network does not preprocess its input.** Crop, scale and resample a scan as `preprocessing` in
`configs/inference.json` does. That file runs the whole prediction with MONAI alone.
{mirroring}"""
_MIRRORING = "Its `inferer` also averages the logits of each window with those of its mirror image.\n"
_PICTURES = """\
**2D images are transposed.** Pillow, OpenCV and NumPy give (rows, columns), or (rows, columns, colours), so pass
`array.T`, and transpose the result again. A slice from NIfTI or DICOM has its two axes in the order and direction of
RAS (right, anterior, superior) instead."""
_VOLUMES = """\
**Volumes lie on RAS axes**, as after nibabel's `as_closest_canonical` or MONAI's `Orientation("RAS")`. An array from
SimpleITK has the reverse order, and mostly other directions."""
_CLASSIFIER = """
## Without Fedward

    pip install -r bundle/requirements.txt

    from bundle.classify import Classifier

    classifier = Classifier()
    classifier.predict("scan.png")

`classifier.network()` is the model as one PyTorch module, as for an export to ONNX. It takes the 2D images of one
scan, which `classifier.pictures("scan.png")` returns: float32 from 0 to 1, with the axes (slice, channel, row,
column). The images are upright, and a 2D scan has one slice. The channels are {channels}.

The module returns the probabilities of the classes, one target after the other:

{targets}

The predicted class need not be the most probable one. To decide as `classifier.predict` does, pass a target's
probabilities to `predicted_class` in `decision.py`, with its threshold and weights from `configs/classifier.json`.
"""
_WINDOWS = """
## The model sees several windows

`classifier.pictures` returns each channel {count} times in a row, once in each window. `scalings` in
`configs/classifier.json` lists them. A channel with fewer windows repeats its first.
"""
_LESION = """
## The model needs masks

It classifies the largest lesion with the label {label}. Add `--masks FOLDER` to `fedward predict`, and
`mask="mask.png"` to `predict` and `pictures`. If your masks have other labels too, add `mask_values=[2]` with the
lesion's value.
"""
_PATIENTS = """
## The model classifies patients

Its scores and its threshold apply to the mean of the logits of all of a patient's scans:

    classifier.predict_patient(classifier.pictures(scan) for scan in ["tile-1.png", "tile-2.png"])

To get the same from `classifier.network()`, average the logarithms of the scans' probabilities, and apply a softmax to
each target.
"""


def segmentation_readme(plan: Plan) -> str:
    """Return the README of a segmentation's bundle."""
    return _START.format(name=plan.job.name) + _SEGMENTATION.format(
        axes="\n".join(f"{number}. {axis}" for number, axis in enumerate(spatial_axes(plan), 3)),
        layout=_PICTURES if len(plan.training.patch) == 2 else _VOLUMES,
        channels=_names(plan.data.modalities),
        outputs=_names(output_names(plan)),
        activation="softmax" if is_softmax(plan) else "sigmoid",
        mirroring=_MIRRORING if prediction_axes(plan) else "",
        patch=" × ".join(map(str, plan.training.patch)),
    )


def classifier_readme(plan: Plan) -> str:
    """Return the README of a classifier's bundle."""
    targets = (
        f"- {escape_markdown(target.name)}: {_names(target.classes or ())}" for target in plan.data.targets or ()
    )
    details = _CLASSIFIER.format(channels=_names(plan.data.modalities), targets="\n".join(targets))
    if (windows := window_count(plan.training)) > 1:
        details += _WINDOWS.format(count=windows)
    if plan.data.classifies_patients:
        details += _PATIENTS
    if plan.data.lesion:
        details += _LESION.format(label=escape_markdown(plan.data.lesion))
    return _START.format(name=plan.job.name) + details


def _names(names: Iterable[str]) -> str:
    return ", ".join(map(escape_markdown, names))
