"""Find pretrained weights in a folder, or download them once. This module needs no torch.

`python -m fedward_imaging.training.pretrained DIR` copies all of them into a folder, for machines without a network.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
from pathlib import Path

from fedward_protocol.pretrained import PRETRAINED, PretrainedWeights
from fedward_protocol.reasons import Reason, RefusedError

VARIABLE = "FEDWARD_PRETRAINED"
"""Environment variable with the folder that has the weights; nothing is downloaded if it is set."""
_FILE = "model.safetensors"
_REMEDY = f"run `python -m {__spec__.name} DIR` on a machine with internet access, copy DIR, and set {VARIABLE}=DIR"


def find_weights(weights: PretrainedWeights) -> Path:
    """Return the file of the weights, after checking its digest.

    Raises:
        RefusedError: NETWORK_INVALID if the file cannot be had, or has other content.
    """
    folder = os.environ.get(VARIABLE)
    path = Path(folder, weights.name, _FILE) if folder else _download(weights)
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        detail = f"the pretrained weights {path} cannot be read ({error.strerror}); {_REMEDY}"
        raise RefusedError(Reason.NETWORK_INVALID, detail) from error
    if digest != weights.sha256:
        detail = f"{path} is not the published {weights.name}, because its SHA-256 differs; delete it, and {_REMEDY}"
        raise RefusedError(Reason.NETWORK_INVALID, detail)
    return path


def _download(weights: PretrainedWeights) -> Path:
    """Return the file in the Hugging Face cache. With a pinned revision, a cached file takes no request."""
    try:
        from huggingface_hub import hf_hub_download

        return Path(hf_hub_download(weights.name, _FILE, revision=weights.revision))
    except Exception as error:  # the errors of its HTTP client differ between versions
        detail = f"the pretrained weights {weights.name} cannot be downloaded ({type(error).__name__}); {_REMEDY}"
        raise RefusedError(Reason.NETWORK_INVALID, detail) from error


def copy_weights(folder: Path) -> None:
    """Copy all pretrained weights into a folder that `VARIABLE` can name.

    Raises:
        RefusedError: as `find_weights`.
    """
    for weights in PRETRAINED.values():
        source = find_weights(weights)
        target = folder / weights.name / _FILE
        target.parent.mkdir(parents=True, exist_ok=True)
        if not (target.exists() and target.samefile(source)):
            shutil.copyfile(source, target)
        target.with_name("NOTICE").write_text(f"{weights.credit()}\n", encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(f"usage: python -m {__spec__.name} DIR")
    try:
        copy_weights(Path(sys.argv[1]))
    except RefusedError as refused:
        sys.exit(refused.detail)
