"""The state from which a killed round continues."""

from __future__ import annotations

import copy
import logging
import pickle
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import torch

from fedward_protocol.files import replacing

_log = logging.getLogger(__name__)


class Checkpoint:
    """A file with a round's training state, from which the program continues after it was killed.

    A stored state is ignored if it was saved under another `key`.

    Args:
        path: the file.
        key: identifies job, round and model.
        last_key: the key with which this process has last used the file. If it differs, the file is not even read.
    """

    def __init__(self, path: Path, key: str, last_key: str | None = None) -> None:
        self._path = path
        self._writing: Future[None] | None = None
        self.state: dict[str, Any] = {"key": key}
        if last_key not in (None, key):
            return
        try:
            state = torch.load(path, map_location="cpu", weights_only=True, mmap=True)
            if state["key"] == key:
                self.state = state
        except FileNotFoundError:
            pass
        except (OSError, EOFError, RuntimeError, ValueError, KeyError, pickle.UnpicklingError) as error:
            _log.warning("the checkpoint cannot be read, the round starts again: %s", error)

    def save(self, **state: Any) -> None:
        """Merge the keyword arguments into the state, and write the checkpoint atomically."""
        self.wait()
        self.state |= state
        self._write(self.state)

    def save_in_background(self, **state: Any) -> None:
        """Merge a copy of the keyword arguments into the state, and write the checkpoint in a background thread.

        Training may go on meanwhile. Call `wait` at the end of the round.
        """
        self.wait()
        for name in state:  # so that two copies are never held at once
            self.state.pop(name, None)
        self.state |= _copy_to_cpu(state)
        thread = ThreadPoolExecutor(1)
        self._writing = thread.submit(self._write, dict(self.state))
        thread.shutdown(wait=False)

    def wait(self) -> None:
        """Wait until the state is on disk, and raise the error that prevented it, if any."""
        writing = self._writing
        self._writing = None
        if writing is not None:
            writing.result()

    def _write(self, state: dict[str, Any]) -> None:
        with replacing(self._path) as file:
            torch.save(state, file)


def _copy_to_cpu(state: dict[str, Any]) -> dict[str, Any]:
    """Return a deep copy that takes no memory of a GPU. A tensor with several names is copied once."""
    by_place: dict[object, torch.Tensor] = {}
    by_identity = {}
    for tensor in _tensors(state):
        place = (tensor.device, tensor.data_ptr(), tensor.dtype, tensor.shape, tensor.stride())
        if place not in by_place:
            by_place[place] = tensor.detach().to("cpu", copy=True)
        by_identity[id(tensor)] = by_place[place]
    return copy.deepcopy(state, by_identity)


def _tensors(value: object) -> Iterator[torch.Tensor]:
    if isinstance(value, torch.Tensor):
        yield value
    elif isinstance(value, dict | list | tuple):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _tensors(each)
