"""Import MONAI without the optional packages that the built-in task does not use."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

_UNUSED = (
    "cupy",
    "cv2",
    "huggingface_hub",
    "ignite",
    "matplotlib",
    "mlflow",
    "pandas",
    "requests",
    "scipy.signal",
    "sklearn",
    "tensorboard",
    "tensorboardX",
    "torchvision",
    "transformers",
)


@contextmanager
def without_optional_packages() -> Iterator[None]:
    """Make MONAI's optional packages look absent.

    MONAI imports every one that is installed, which takes more time and memory than the rest (11 instead of 4 s of CPU,
    920 instead of 590 MB in each trainer).
    """
    hidden = [name for name in _UNUSED if name not in sys.modules]
    sys.modules.update(dict.fromkeys(hidden))  # type: ignore[arg-type]
    try:
        yield
    finally:
        for name in hidden:
            del sys.modules[name]
