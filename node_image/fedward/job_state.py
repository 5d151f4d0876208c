"""Find a job's state folder. Code that reads datasets uses this instead of `Job`, which itself reads datasets."""

from __future__ import annotations

import json
import os
from pathlib import Path

VARIABLE = "FEDWARD_JOB"
"""Environment variable that names the job file, which the trainer agent writes."""


def state_folder() -> Path | None:
    """Return `Job.state` of the job file, or None if no trainer agent has started this program."""
    path = os.environ.get(VARIABLE)
    if path is None:
        return None
    return Path(json.loads(Path(path).read_text())["state"])
