"""Restore the samples that contain local runs."""

import json
from datetime import UTC, datetime

from tests.stored import frozen

_FILES_WITH_PATHS = (
    "**/run/attempt.json",
    "**/cohort/data",
    "**/fedward-pool.json",
    "**/.copied-from.json",
    "out/sites.json",
)


def restore(kind, name, folder):
    """Restore a sample as if it had been written in `folder`, and return the folder of its results."""
    frozen.restore(kind, name, folder)
    frozen.relocate(kind, name.removesuffix("-stopped"), folder, *_FILES_WITH_PATHS)
    return folder / "out"


def keep_data_unchanged(out):
    """Date the finished runs in a folder after their restored data, because some record only times and no digest."""
    for path in out.rglob("result.json"):
        now = datetime.now(UTC).isoformat()
        path.write_text(json.dumps(json.loads(path.read_text("utf-8")) | {"startedAt": now, "finishedAt": now}))


def stored_result(out):
    """Return `result.json` without today's reader."""
    return json.loads((out / "result.json").read_text("utf-8"))
