"""Notice when a dataset's opt-outs change while a training program runs."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from fedward_protocol.datasets.opt_outs import Line, OptOuts, read_opt_outs

_SHARE_OF_SEARCHING = 0.02
"""The share of time spent searching the whole dataset for opt-out lists.

A large tree takes seconds, so only the top folder and the known lists are read before every task.
"""


class OptOutWatcher:
    """Reads the opt-out lists of the datasets in `folders` again and again.

    Attributes:
        lines: the lines of all lists at the last reading.
    """

    def __init__(self, *folders: Path) -> None:
        self.lines: tuple[Line, ...] = ()
        self._found = dict.fromkeys(folders, OptOuts())
        self._next_search = 0.0

    async def has_changed(self) -> bool:
        """Read the lists, and return whether they differ from the last reading.

        Raises:
            RefusedError: the opt-outs cannot be read.
        """
        self._found = await asyncio.to_thread(self._read)
        lines = tuple(line for found in self._found.values() for line in found.lines)
        if lines == self.lines:
            return False
        self.lines = lines
        return True

    def _read(self) -> dict[Path, OptOuts]:
        started = time.monotonic()
        if started < self._next_search:
            return {folder: read_opt_outs(folder, known=before.files) for folder, before in self._found.items()}
        found = {folder: read_opt_outs(folder) for folder in self._found}
        self._next_search = started + (time.monotonic() - started) / _SHARE_OF_SEARCHING
        return found
