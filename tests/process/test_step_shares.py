"""A site with a share of its steps trains like one with so few steps, and no diagnosis changes their number."""

import numpy as np
import pytest
from safetensors.numpy import load_file
from tests.process.in_process import fedward
from tests.unit.cli.scans import write_site
from tests.unit.imaging.classification.factories import SHAPE, published_backbone, write_pictures
from tests.unit.imaging.segmentation.factories import published

from fedward_cli.folders.run import Folder
from fedward_node.gateway.audit_log.audit import read_records
from fedward_protocol.pretrained import MOBILENET_V3

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

ONE_ROUND = ("rounds.count=1", "aggregation.algorithm=FedAvg", "training.batchSize=2", "training.warmupSteps=2")
SMALL_CLASSIFIER = ("training.patch=[28, 28]", "model.network.args.depth=1", "model.network.args.trained_blocks=1")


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
    check_quarter_of_the_steps(tmp_path, SMALL_CLASSIFIER, "--target=diagnosis")


@pytest.mark.usefixtures("classification_server")
def test_a_classifiers_share_of_the_steps_does_not_reveal_how_many_cases_have_a_class(tmp_path):
    published_backbone()
    write_pictures(tmp_path / "north", 0, 36)
    two_of_three = f"data.targets=[{{name: shape, classes: {SHAPE['classes'][:2]}}}]"
    quarter_of_four_epochs = ("training.localEpochs=4", "training.stepShares={north: 0.25}")
    change_of(tmp_path, "out", (*SMALL_CLASSIFIER, two_of_three, *quarter_of_four_epochs), ["--target=shape"])
    records = read_records(Folder(tmp_path / "out").audit("north"))
    [update] = (each["facts"] for each in records if each["event"] == "update")
    # A fifth of the 36 patients are held out, and an epoch of the other 29 has 15 batches.
    assert (update["samples"], update["steps"]) == (29, 15)
