"""A program's federation and a bundle at one site, without a trainer agent."""

import json
import sys

import pytest
from tests.unit.node.factories import SITE, make_plan

from fedward import Federation, Job
from fedward.splits import _enrolment
from fedward_protocol.plan import Data, Model, Script


def job_at(root, code=None, **fields):
    """Return the job of a program that has just started."""
    _enrolment.cache_clear()
    regions = {"spleen": ["spleen"], "liver": ["liver"]}
    data = Data(**{"dataset": "a", "modalities": ["image"], "regions": regions, "test_fraction": 0.2} | fields)
    plan = make_plan().model_copy(update={"model": Model(script=Script(files=code or {})), "data": data})
    return Job(plan.model_dump(mode="json", by_alias=True), SITE, (root,), root.parent, socket="unused")


def federation_at(root, **fields):
    federation = Federation(job_at(root, **fields), 0, 0, 0)
    federation._socket.close()
    return federation


def bundle_lists(root, *arguments, **options):
    """Return the training and the validation cases of `open_bundle`."""
    bundle = open_bundle(root, *arguments, **options)
    return [[case["image"] for case in each.data_loader.dataset.data] for each in (bundle.trainer, bundle.evaluator)]


def open_bundle(root, cases="sorted(glob.glob(@dataset_dir + 'images/*'))", held_out=4, *, has_lists=True):
    """Open a bundle that holds out its last cases.

    Without `has_lists`, the configuration does not show the training list, as with `DecathlonDataset`.
    """
    from fedward_node.trainer.programs.bundle import Bundle

    engine = {"device": "cpu", "network": "@network"}
    config = {
        "imports": ["$import glob", "$import monai"],
        "dataset_dir": ".",
        "cases": f"$[{{'image': each}} for each in {cases}]",
        "network": {"_target_": "torch.nn.Identity"},
        "first": f"$@cases[:-{held_out}]",
        "train": {
            "dataset": {"_target_": "Dataset", "data": "@first"} if has_lists else "$monai.data.Dataset(@first)",
            "loader": {"_target_": "DataLoader", "dataset": "@train#dataset"},
        },
        "loader": {"_target_": "DataLoader", "dataset": {"_target_": "Dataset", "data": f"$@cases[-{held_out}:]"}},
        "trainer": {"_target_": "SupervisedTrainer", "train_data_loader": "@train#loader", **engine}
        | {"max_epochs": 1, "optimizer": None, "loss_function": None},
        "evaluator": {"_target_": "SupervisedEvaluator", "val_data_loader": "@loader", **engine},
        "initialize": ["$@trainer.logger.debug('a statement that builds the dataset')"],
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(root.parent)
        patch.setattr(sys, "path", [*sys.path])
        bundle = Bundle({"train.json": json.dumps(config)}, root.parent / "bundle")
        bundle.open(root, 1, job_at(root, test_fraction=None))
    return bundle
