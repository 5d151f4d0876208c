"""Write a classifier's bundle, and scans for it to classify."""

import runpy
import sys

import numpy as np
from PIL import Image
from tests.unit.cli import trained_models as models
from tests.unit.imaging.classification.factories import (
    DIAGNOSIS,
    SHAPE,
    classifier_plan,
    mobilenet_plan,
    published_backbone,
)
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_protocol.classifier import scored_classes
from fedward_protocol.plan import Normalization
from fedward_protocol.tensors import read_tensors, write_tensors

SEVERAL_WINDOWS = Normalization(
    method="window", further_windows=[{"lower": -160, "upper": 240}, {"lower": 0, "upper": 100}]
)
"""The scaling of a channel that is named CTA."""


def write_scans(folder, *, is_volume):
    folder.mkdir()
    if is_volume:
        models.save(folder / "volume.nii.gz", models.draw()[0], models.AFFINE)
        return
    colours = Image.fromarray(np.random.default_rng(0).integers(0, 256, (20, 26, 3), np.uint8))
    for mode in ("L", "RGB", "P"):
        colours.convert(mode).save(folder / f"{mode}.png")


def untrained_bundle(
    channels, patch, trained_blocks, tmp_path, lesion=None, decision_weights=None, class_level=None, **args
):
    if not trained_blocks:
        published_backbone()
    if isinstance(trained_blocks, str):
        plan = mobilenet_plan((DIAGNOSIS, SHAPE), channels, patch=patch)
    else:
        plan = classifier_plan(
            (DIAGNOSIS, SHAPE), channels, args={"trained_blocks": trained_blocks, **args}, patch=patch, lesion=lesion
        )
    if "CTA" in channels:
        scalings = tuple(SEVERAL_WINDOWS if name == "CTA" else Normalization(method="zscore") for name in channels)
        plan = plan.model_copy(update={"training": plan.training.model_copy(update={"normalization": scalings})})
    rule = {"decision_weights": decision_weights, "class_level": class_level}
    plan = plan.model_copy(update={"data": plan.data.model_copy(update=rule)})
    tensors = read_tensors(agent.create_model(plan, tmp_path))
    head = tensors["head.weight"]  # a new one is zero, which would hide any difference
    tensors["head.weight"] = (
        np.random.default_rng(0).normal(0, 0.02 if trained_blocks else 0.001, head.shape).astype("f")
    )
    if isinstance(trained_blocks, str):  # as the noise of a privacy filter leaves it
        tensors["backbone.bn1.running_var"] = np.r_[-1, tensors["backbone.bn1.running_var"][1:]].astype("f")
        tensors["backbone.bn1.weight"] = np.r_[0, tensors["backbone.bn1.weight"][1:]].astype("f")
    folder = Folder(tmp_path / "run")
    folder.make()
    write_tensors(folder.model, tensors)
    write_classifier_bundle(folder, plan, {scored_classes(plan.data.targets)[0].key: 0.01})
    return folder.bundle


def exported_classifier(bundle, monkeypatch):
    for module in bundle.glob("*.py"):  # so that they are forgotten after the test
        monkeypatch.setitem(sys.modules, module.stem, None)
        monkeypatch.delitem(sys.modules, module.stem)
    return runpy.run_path(str(bundle / "classify.py"))["Classifier"]()
