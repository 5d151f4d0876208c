"""Runs at the start of each interpreter that has pretend GPUs, and adapts two modules when they are imported."""

import os
import runpy
import sys
from importlib import import_module
from importlib.machinery import PathFinder


def adapt_torch(torch):
    torch.cuda._lazy_call(lambda: import_module("pretend_kernels").install())
    torch.cuda._device_count_nvml = lambda: -1  # it would count the machine's real cards
    torch.distributed.Backend.default_device_backend_map["cuda"] = "gloo"  # NCCL launches its own kernels


def show_a_driver(machine):
    machine._DRIVERS = (os.devnull,)  # only root could create /dev/nvidiactl


AFTER_IMPORT = {"torch": adapt_torch, "fedward_cli.jobs.machine": show_a_driver}


class AdaptingFinder:
    @staticmethod
    def find_spec(name, path=None, target=None):
        if name not in AFTER_IMPORT or not (spec := PathFinder.find_spec(name, path)):
            return None
        execute = spec.loader.exec_module

        def execute_and_adapt(module):
            execute(module)
            AFTER_IMPORT[name](module)

        spec.loader.exec_module = execute_and_adapt
        return spec


sys.meta_path.insert(0, AdaptingFinder)
# Python runs only the first file of this name, and the tests have their own.
if hidden := PathFinder.find_spec("sitecustomize", [each for each in sys.path if "pretend_gpu/startup" not in each]):
    runpy.run_path(hidden.origin)
