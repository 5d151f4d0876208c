"""Keep a program's own checkpoint from one round to the next."""

from __future__ import annotations

import mmap
import shutil
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from fedward.models import leading_bytes

_FOLDER = "fedward-checkpoints"
_HOLDS_WEIGHTS = "holds-weights"
_SOUGHT_TENSORS = 8
_SOUGHT_VALUES = 16
SCHEDULE_FOLLOWS_JOB = "schedule-follows-job"
"""The name of an empty file in the state folder of a program whose schedule adapts to added rounds."""


def has_checkpoints(state: Path) -> bool:
    """Return whether a program has kept a checkpoint in its state folder."""
    return any((state / _FOLDER).glob("round-*"))


class Checkpoints:
    """Manages the checkpoints that a training program saves in its state folder, during one round.

    A checkpoint is a file or a folder, as the program chooses.

    Attributes:
        draft: Where the program saves this round's checkpoint. Later rounds find it only after `keep` was called.
    """

    def __init__(self, state: Path, round_number: int) -> None:
        self._folder = state.absolute() / _FOLDER
        self._round = round_number
        self._kept = self._folder / f"round-{round_number:06}"
        self.draft = self._folder / "draft"
        self._folder.mkdir(exist_ok=True)

    def previous(self) -> Path | None:
        """Return the latest checkpoint of an earlier round, so that a repeated round starts as it did before."""
        earlier = self._earlier()
        if not earlier and self._round > 1:
            message = f"this site has no checkpoint in round {self._round}, so optimiser and schedule start again"
            warnings.warn(message, stacklevel=4)
        return earlier[-1] if earlier else None

    def discard(self) -> None:
        """Delete the unfinished checkpoint that an interrupted round may have left."""
        _delete(self.draft)

    def keep(self) -> None:
        """Keep what the program has saved at `self.draft` as this round's checkpoint.

        Of the earlier checkpoints, only the latest stays, because it is needed again if this round is repeated.
        """
        if not self.draft.exists():
            return
        _delete(self._kept)
        self.draft.rename(self._kept)
        for old in self._earlier()[:-1]:
            _delete(old)

    def note_weights(self, trained: Mapping[str, Any]) -> None:
        """Record whether the draft holds the model's `trained` tensors, and not just an optimiser or a schedule.

        It is searched for their bytes, which PyTorch, safetensors, NumPy and HDF5 store as they are. Compressed or
        converted values are not found.
        """
        # The values of a bias have the same order in every memory format.
        names = sorted(name for name in trained if trained[name].ndim == 1) or sorted(trained)
        sought = names[:: 1 + len(names) // _SOUGHT_TENSORS]
        samples = [leading_bytes(trained[name], _SOUGHT_VALUES) for name in sought]
        samples = [sample for sample in samples if any(sample)]  # an optimiser's state has zeros too
        files = [path for path in (self.draft, *self.draft.rglob("*")) if path.is_file() and path.stat().st_size]
        # One match proves nothing: a scalar can occur by chance, and a control variate is saved on purpose.
        if samples and all(any(_contains(file, sample) for file in files) for sample in samples):
            (self._folder / _HOLDS_WEIGHTS).touch()

    def may_restore_weights(self) -> bool:
        """Return whether there is a checkpoint to resume from, in which the program saves its weights."""
        return bool(self._earlier()) and (self._folder / _HOLDS_WEIGHTS).exists()

    def _earlier(self) -> list[Path]:
        return sorted(path for path in self._folder.glob("round-*") if path < self._kept)


def _contains(file: Path, sample: bytes) -> bool:
    with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ) as content:
        return content.find(sample) >= 0


def _delete(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)
