"""A site with a share of its steps trains like one with so few steps."""

import numpy as np
import pytest
from safetensors.numpy import load_file
from tests.process.in_process import fedward
from tests.unit.cli.scans import write_site
from tests.unit.imaging.classification.factories import published_backbone, write_pictures
from tests.unit.imaging.segmentation.factories import published

from fedward_protocol.pretrained import MOBILENET_V3

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

ONE_ROUND = ("rounds.count=1", "aggregation.algorithm=FedAvg", "training.batchSize=2", "training.warmupSteps=2")


def change_of(folder, name, settings, options):
    changes = [f"--set={each}" for each in (*ONE_ROUND, *settings)]
    fedward("run", f"--site=north={folder / 'north'}", *options, *changes, f"--out={folder / name}")
    before, after = (load_file(folder / name / f"run/aggregator/models/{number:05}.safetensors") for number in (0, 1))
    return {name: after[name] - before[name] for name in before}


def check_quarter_of_the_steps(folder, settings, *options):
    short = change_of(folder, "short", (*settings, "training.localSteps=12"), options)
    slowed = ("training.localSteps=48", "training.stepShares={north: 0.25}")
    assert max(np.abs(values).max() for values in short.values()) > 1e-4
    np.testing.assert_equal(change_of(folder, "slowed", (*settings, *slowed), options), short)


@pytest.mark.usefixtures("segmentation_server")
def test_a_segmentation_takes_its_share_of_the_steps(tmp_path):
    published(MOBILENET_V3)
    write_site(tmp_path / "north", [f"north{number}" for number in range(6)])
    network = f"model.network={{name: MobileNetUNet, pretrained: {MOBILENET_V3.name}}}"
    check_quarter_of_the_steps(tmp_path, (network, "training.patch=[32, 32, 1]"))


@pytest.mark.thorough
@pytest.mark.usefixtures("classification_server")
def test_a_fine_tuned_classifier_takes_its_share_of_the_steps(tmp_path):
    published_backbone()
    write_pictures(tmp_path / "north", 0, 16)
    settings = ("training.patch=[28, 28]", "model.network.args.depth=1", "model.network.args.trained_blocks=1")
    check_quarter_of_the_steps(tmp_path, settings, "--target=diagnosis")
