"""How good a study's model must be. That follows from the seeds of its plain study alone.

After a change of the scans or of a task's settings, record them again with `python -m tests.studies.record FOLDER`.
"""

import json
from pathlib import Path

RECORD = Path(__file__).with_name("plain.json")
SEEDS = (0, 1, 2)
_LEAST_MARGIN = 0.1
"""Three seeds can agree by chance."""


def least_quality(study):
    """Return the plain study's worst score, less twice the range of its scores."""
    scores = json.loads(RECORD.read_text())[str(study.plain)]
    return min(scores) - max(_LEAST_MARGIN, 2 * (max(scores) - min(scores)))
