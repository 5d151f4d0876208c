"""An automatic job at unequal sites gives the same model with and without secure aggregation, and ends briefly."""

import numpy as np
import pytest
from safetensors.numpy import load_file
from tests.process.in_process import fedward
from tests.unit.cli.scans import write_site
from tests.unit.imaging.classification.factories import published_backbone, write_pictures
from tests.unit.imaging.segmentation.factories import published

from fedward_cli.folders.run import Folder
from fedward_protocol.pretrained import MOBILENET_V3

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

SIZES = {"east": 5, "north": 8, "south": 20}
# Adam and Muon normalise their steps, and would enlarge the rounding errors of gradients that are nearly zero.
MOMENTUM = (
    "aggregation={serverMomentum: 0.6, weightExponent: 0.5}",
    "training.optimizer={name: SGD, lr: 0.001}",
    "training.localSteps=1",
    "rounds.count=2",
)
FINE_TUNING = (*MOMENTUM, "model.network.args.trained_blocks=1")
EXACT_HEAD = ("rounds.count=6", "training.penalties=[1]")


def check_short_summary(printed):
    _progress, summary = printed.split("\n\n", 1)
    assert summary.startswith("Validation "), printed
    assert len(summary.splitlines()) < 20, printed


def check_same_model(folder, settings, *options, tolerance=1e-4):
    sites = [f"--site={site}={folder / site}" for site in SIZES]
    models = []
    for secure in ("false", "true"):
        out = folder / secure
        changes = [f"--set={each}" for each in (*settings, f"aggregation.secure={secure}")]
        printed = fedward("run", *sites, *options, *changes, f"--out={out}")
        check_short_summary(printed)
        mentions_of_privacy = [line for line in printed.splitlines() if "updates" in line or "noise" in line]
        assert len(mentions_of_privacy) == (1 if secure == "true" else 0), printed
        last_round = Folder(out).read_plan().rounds.count
        models.append(load_file(out / f"run/aggregator/models/{last_round:05}.safetensors"))
    plain, masked = models
    assert any((masked[name] != values).any() for name, values in plain.items())
    for name, values in plain.items():
        if not name.startswith("solver."):  # no final model has these
            limit = 5e-6 if name.endswith(".running_var") else tolerance
            np.testing.assert_allclose(masked[name], values, atol=limit, err_msg=name)


@pytest.mark.usefixtures("segmentation_server")
def test_a_segmentation(tmp_path):
    published(MOBILENET_V3)
    for site, count in SIZES.items():
        write_site(tmp_path / site, [f"{site}{number}" for number in range(count)])
    network = f"model.network={{name: MobileNetUNet, pretrained: {MOBILENET_V3.name}}}"

    check_same_model(tmp_path, (*MOMENTUM, network, "training.patch=[32, 32, 1]"))


@pytest.mark.usefixtures("classification_server")
@pytest.mark.parametrize(
    "settings", [pytest.param(FINE_TUNING, marks=pytest.mark.thorough), EXACT_HEAD], ids=["fine-tuning", "exact head"]
)
def test_a_classifier(tmp_path, settings):
    published_backbone()
    for number, (site, count) in enumerate(SIZES.items()):
        write_pictures(tmp_path / site, 100 * number, 2 * count)
    small = ("training.patch=[28, 28]", "model.network.args.depth=1")

    # An exact head divides by the features' deviations, and those of this small backbone are close to their rounding.
    tolerance = 5e-4 if settings is EXACT_HEAD else 1e-4
    check_same_model(tmp_path, (*settings, *small), "--target=diagnosis", tolerance=tolerance)
