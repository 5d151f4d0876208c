"""The state from which a killed round continues."""

from __future__ import annotations

import logging
import pickle
from pathlib import Path
from typing import Any

import torch

from fedward_protocol.files import replacing

_log = logging.getLogger(__name__)


class Checkpoint:
    """The state of a round, from which a killed program continues; a state of anything else is not used.

    Args:
        path: the file.
        key: identifies job, round and model.
    """

    def __init__(self, path: Path, key: str) -> None:
        self._path = path
        self.state: dict[str, Any] = {"key": key}
        try:
            state = torch.load(path, map_location="cpu", weights_only=True, mmap=True)
            if state["key"] == key:
                self.state = state
        except FileNotFoundError:
            pass
        except (OSError, EOFError, RuntimeError, ValueError, KeyError, pickle.UnpicklingError) as error:
            _log.warning("the checkpoint cannot be read, the round starts again: %s", error)

    def save(self, **state: Any) -> None:
        """Add to the state and write it atomically."""
        self.state |= state
        with replacing(self._path) as file:
            torch.save(self.state, file)
