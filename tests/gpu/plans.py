"""Build segmentation plans whose results are compared between devices."""

from tests.unit.node.trainer import brats_folders as folders

EVERY_CHANGE = {"probability": 1, "rotation": 30, "scaling": 0.2, "gamma": 0.3, "noise": 0.1}


def with_network(name, plan):
    return folders.a_plan(model={"network": {"name": name}}, data=plan.data, training=plan.training)


def in_single_precision(plan):
    return plan.model_copy(update={"training": plan.training.model_copy(update={"amp": False, "cpu_amp": False})})
