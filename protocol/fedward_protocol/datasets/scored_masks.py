"""The file that names the masks which a site's trainer scores in a local evaluation."""

from __future__ import annotations

from pathlib import Path

from fedward_protocol.files import write_file
from fedward_protocol.plan.base import Frozen
from fedward_protocol.reasons import Reason, RefusedError

_FILE = "masks.json"


class ScoredMasks(Frozen):
    """A folder of masks, and the `case_key` of each case to score, so that no patient's name is stored."""

    folder: Path
    cases: frozenset[str]

    def write(self, state: Path) -> None:
        """Write the file into the folder of the trainer's program."""
        state.mkdir(parents=True, exist_ok=True)
        write_file(state / _FILE, self.model_dump_json())

    @classmethod
    def read(cls, state: Path) -> ScoredMasks:
        """Read the file. Raise RefusedError (NETWORK_INVALID) if there is none, as in a job on a cluster."""
        if not (state / _FILE).exists():
            raise RefusedError(Reason.NETWORK_INVALID, "only `fedward evaluate` can score a folder of masks")
        return cls.model_validate_json((state / _FILE).read_bytes())
