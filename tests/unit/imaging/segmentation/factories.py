"""Small datasets with two organs, and plans for them."""

import json

import numpy as np
import pytest
from tests.unit.node.trainer import brats_folders as folders

from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.reasons import RefusedError


def published(weights):
    """Return the file of pretrained weights, or skip the test."""
    try:
        return find_weights(weights)
    except RefusedError as refused:
        pytest.skip(f"needs pretrained weights: {refused.detail}")


def a_plan(labels=("liver", "spleen"), evaluation=None, **training):
    return folders.a_plan(
        model={"network": {"name": "UNet", "args": {"channels": [8, 8], "strides": [2], "num_res_units": 1}}},
        data={"dataset": "organs", "modalities": ["MR"], "regions": {name: [name] for name in labels}},
        training={"patch": [16, 16, 16], "loss": "DiceCE", "optimizer": {"lr": 0.03}} | training,
        evaluation=evaluation or {},
    )


def probe_plan(rounds=1, labels=("liver", "spleen"), **training):
    return folders.a_plan(
        model={"network": {"name": "DINOv2Probe", "pretrained": "facebook/dinov2-small"}},
        data={"dataset": "organs", "modalities": ["MR"], "regions": {name: [name] for name in labels}},
        training={"patch": [32, 32, 1], "loss": "DiceCE"} | training,
        rounds={"count": rounds, "quorum": 1, "deadlineS": 60, "graceS": 0},
    )


def two_organs(shape=(16, 16, 16)):
    labels = np.zeros(shape, np.uint8)
    labels[2:7, 4:12, :12] = 1
    labels[9:14, 4:12, :12] = 2
    return labels


def write_dataset(folder, labels, names=("liver", "spleen"), cases=3, **declared):
    """Write cases in which label n has the intensity 100 (n + 1)."""
    for number in range(cases):
        noise = np.random.default_rng(number).normal(size=labels.shape)
        folders.save(folder / f"imagesTr/case{number}_0000.nii.gz", 100.0 * (labels + 1) + noise)
        folders.save(folder / f"labelsTr/case{number}.nii.gz", labels)
    values = {name: value for value, name in enumerate(("background", *names))}
    (folder / "dataset.json").write_text(json.dumps({"channel_names": {"0": "MR"}, "labels": values, **declared}))
    return folder


def constant_network(*logits):
    import torch

    network = torch.nn.Conv3d(1, len(logits), 1)
    network.weight.data.zero_()
    network.bias.data = torch.tensor(logits, dtype=torch.float32)
    return network
