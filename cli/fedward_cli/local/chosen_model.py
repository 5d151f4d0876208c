"""Describe the first model of an automatic job, without starting its training program.

A network and a patch that Fedward has chosen together need no trial, which would take longer than the rest of a plan.
"""

from __future__ import annotations

from importlib import import_module

from fedward.models import arrays_of, check_first, tied_parameters
from fedward.tensor_roles import roles_of
from fedward_cli.errors import InputError
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.traffic import FirstModel
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import Layout, TensorSpec
from fedward_protocol.tied_tensors import header_with_aliases


def is_chosen(job: JobFile, plan: Plan) -> bool:
    """Return whether the configuration rules have chosen the job's patch and all settings of its network."""
    network = plan.model.network
    if job.configuration is None or network is None:
        return False
    chosen = {each.field for each in job.configuration.choices}
    settings = {"model.network.name", *(f"model.network.args.{name}" for name in network.args)}
    if network.pretrained:
        settings.add("model.network.pretrained")
    return "training.patch" in chosen and ("model.network" in chosen or settings <= chosen)


def describe_chosen_model(job: JobFile, plan: Plan) -> FirstModel:
    """Build the model in this process, and return its tensors' shapes and roles.

    Raises:
        InputError: another setting of the job does not fit the model.
    """
    task = plan.model.built_in_task
    module = task.untrained if task and task.untrained else plan.model.program_module
    try:
        model = import_module(module).untrained_model(plan)
        arrays = arrays_of(model)
        check_first(arrays, plan.model.local, plan.model.trainable or ())
    except RefusedError as refused:
        raise InputError(f"{job.path}: spec.model: {refused.detail}") from refused
    roles = roles_of(model)
    specs = [TensorSpec(name, "F32", values.shape) for name, values in arrays.items()]
    layout = Layout.of(specs, header_with_aliases(tied_parameters(model)))
    return FirstModel(layout, frozenset(roles["frozen"]), frozenset(roles["tied"]))
