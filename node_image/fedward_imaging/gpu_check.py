"""Run a convolution on each GPU. `python -m fedward_imaging.gpu_check FILE` writes the result as JSON."""

from __future__ import annotations

import json
import sys
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import torch

from fedward_imaging.training.device import free_gpu_memory, half_precision


def examine() -> dict[str, Any]:
    """Return the versions of torch and CUDA, the GPUs, and the `problem` that keeps them from training, if any."""
    gpus: list[dict[str, Any]] = []

    def check_all() -> None:
        for device in _devices():
            gpus.append(_describe(device))
            convolve(device)

    problem = _failure_of(check_all)
    return {"torch": torch.__version__, "cuda": torch.version.cuda, "gpus": gpus, "problem": problem}


def problem_of(device: torch.device) -> str | None:
    """Return why a device fails the check, or None if it passes."""
    return _failure_of(lambda: convolve(device))


def usable_memory() -> list[int]:
    """Return the free bytes of each CUDA device. One that fails the check has 0."""
    return [0 if problem_of(device) else free_gpu_memory(device) for device in _cuda_devices()]


def describe_cards() -> list[dict[str, Any]]:
    """Return the model and the precision of each CUDA device. The entry of one that fails the check is empty."""
    return [{} if problem_of(device) else _describe(device) for device in _cuda_devices()]


def _cuda_devices() -> list[torch.device]:
    count = torch.cuda.device_count() if torch.cuda.is_available() else 0
    return [torch.device("cuda", index) for index in range(count)]


def _failure_of(check: Callable[[], None]) -> str | None:
    # torch reports an old driver or an unsupported card only in a warning.
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            check()
        except Exception as error:  # noqa: BLE001 - drivers raise anything
            causes = [str(error).strip().partition("\n")[0], *(str(each.message) for each in caught)]
            return " ".join("; ".join(causes).split()) or type(error).__name__
    return None


def convolve(device: torch.device) -> None:
    """Run a 3D convolution forwards and backwards, in the precision of training.

    Raises:
        RuntimeError: it fails, or its result is wrong.
    """
    image = torch.ones(1, 8, 6, 6, 6, device=device)
    weights = torch.ones(8, 8, 3, 3, 3, device=device, requires_grad=True)
    half = half_precision(device)
    with torch.autocast(device.type, half, enabled=half is not None):
        output = torch.nn.functional.conv3d(image, weights).float()
    (gradient,) = torch.autograd.grad(output.sum(), weights)
    # An output sums 8 × 3³ ones, and a weight contributes to 4³ outputs.
    for found, expected in ((output, 8 * 3**3), (gradient, 4**3)):
        if not torch.allclose(found, torch.full_like(found, expected), rtol=0.02):
            raise RuntimeError("a convolution gave a wrong result")


def _devices() -> list[torch.device]:
    if torch.xpu.is_available():  # a script in an image of its own may use Intel's GPUs
        return [torch.device("xpu", index) for index in range(torch.xpu.device_count())]
    torch.cuda.init()  # type: ignore[no-untyped-call]  # raises the cause, which is_available() hides
    return [torch.device("cuda", index) for index in range(torch.cuda.device_count())]


def _describe(device: torch.device) -> dict[str, Any]:
    properties = torch.get_device_module(device).get_device_properties(device)
    precision = half_precision(device) or torch.float32
    return {
        "card": properties.name,
        "memoryGiB": round(properties.total_memory / 2**30, 1),
        "precision": str(precision).removeprefix("torch."),
    }


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(json.dumps(examine()), encoding="utf-8")
