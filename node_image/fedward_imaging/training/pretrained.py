"""Find pretrained weights in a folder, or download them once. This module needs no torch.

`python -m fedward_imaging.training.pretrained DIR` copies all of them into a folder, for machines without a network.
"""

from __future__ import annotations

import hashlib
import os
import queue
import shutil
import sys
import threading
from contextlib import suppress
from pathlib import Path

from fedward_protocol.pretrained import PRETRAINED, PretrainedWeights
from fedward_protocol.reasons import Reason, RefusedError

VARIABLE = "FEDWARD_PRETRAINED"
"""Environment variable with the folder that has the weights; nothing is downloaded if it is set."""
TESTED_MODEL = "FEDWARD_TESTED_MODEL"
"""Environment variable in which a local evaluation gives its trainers the path of the model's own weights file."""
_FILE = "model.safetensors"
_REMEDY = f"run `python -m {__spec__.name} DIR` on a machine with internet access, copy DIR, and set {VARIABLE}=DIR"


def find_weights(weights: PretrainedWeights, *, may_download: bool = True) -> Path:
    """Return the file of the weights, after checking its digest. A damaged download is repeated once.

    Raises:
        RefusedError: NETWORK_INVALID if the file cannot be had, or has other content.
    """
    folder = os.environ.get(VARIABLE)
    path = Path(folder, weights.name, _FILE) if folder else _download(weights, only_cached=not may_download)
    if _is_intact(path, weights):
        return path
    if may_download and not folder:
        with suppress(RefusedError):  # the damage is the cause to report
            path = _download(weights, only_cached=False, again=True)
        if _is_intact(path, weights):
            return path
    # Hugging Face's cache has only a link under this name, and would restore it if it were deleted.
    cause = f"{path.resolve()} is not the published {weights.name}, because its SHA-256 differs"
    raise RefusedError(Reason.NETWORK_INVALID, f"{cause}; delete it, and {_REMEDY}")


def _is_intact(path: Path, weights: PretrainedWeights) -> bool:
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        detail = f"the pretrained weights {path} cannot be read ({error.strerror}); {_REMEDY}"
        raise RefusedError(Reason.NETWORK_INVALID, detail) from error
    return digest == weights.sha256


def models_at_hand(model: Path | None) -> list[Path]:
    """Return the weights files that may bring a frozen backbone along: `model`, and that of a local evaluation."""
    return [Path(path) for path in (model, os.environ.get(TESTED_MODEL)) if path]


def find_copy(weights: PretrainedWeights, name: str, model: Path | None) -> Path:
    """Return the path of pretrained weights, preferring a copy called `name` beside the `model` file or in its bundle.

    Without such a copy, the published file is looked up or downloaded.
    """
    copies = (path.parent / place / name for path in models_at_hand(model) for place in (".", "bundle/models"))
    return next(filter(Path.is_file, copies), None) or find_weights(weights)


def _download(weights: PretrainedWeights, *, only_cached: bool, again: bool = False) -> Path:
    """Return the file in the Hugging Face cache. With a pinned revision, a cached file takes no request."""
    failure = f"the pretrained weights {weights.name} cannot be downloaded"
    try:
        from huggingface_hub import hf_hub_download, try_to_load_from_cache

        # `hf_hub_download` can send a request for its telemetry even if it needs no download.
        cached = try_to_load_from_cache(weights.name, _FILE, revision=weights.revision)
        if isinstance(cached, str) and not again:
            return Path(cached)
        problem = None if only_cached else _connection_problem(weights)
        if not only_cached and problem is None:
            return Path(hf_hub_download(weights.name, _FILE, revision=weights.revision, force_download=again))
    except Exception as error:  # the errors of its HTTP client differ between versions
        raise RefusedError(Reason.NETWORK_INVALID, f"{failure} ({type(error).__name__}); {_REMEDY}") from error
    raise RefusedError(Reason.NETWORK_INVALID, f"{failure} ({problem or 'only the cache may be used'}); {_REMEDY}")


def _connection_problem(weights: PretrainedWeights) -> str | None:
    """Send one request for the weights to Hugging Face, and return why it got no answer; None if it got one.

    This fails quickly behind a firewall that drops packets, where a download would retry for minutes.
    """
    from huggingface_hub import constants, get_hf_file_metadata, hf_hub_url
    from huggingface_hub.errors import HfHubHTTPError

    seconds = constants.HF_HUB_ETAG_TIMEOUT
    outcome: queue.SimpleQueue[str | None] = queue.SimpleQueue()

    def request() -> None:
        try:
            with suppress(HfHubHTTPError):  # the server has answered, and the download retries if it is only busy
                get_hf_file_metadata(hf_hub_url(weights.name, _FILE, revision=weights.revision), timeout=seconds)
            outcome.put(None)
        except Exception as error:  # noqa: BLE001 - the errors of its HTTP client differ between versions
            outcome.put(type(error).__name__)

    # The client's own timeout starts anew for each of the server's addresses, and does not cover DNS.
    threading.Thread(target=request, daemon=True).start()
    try:
        return outcome.get(timeout=seconds)
    except queue.Empty:
        return f"no answer within the {seconds} s of HF_HUB_ETAG_TIMEOUT"


def copy_weights(folder: Path) -> None:
    """Copy all pretrained weights that Fedward uses into a folder, for the variable FEDWARD_PRETRAINED to point to.

    Raises:
        RefusedError: NETWORK_INVALID if a file cannot be found or downloaded, or has the wrong digest.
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
