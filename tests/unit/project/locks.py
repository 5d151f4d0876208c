"""Read the locked requirements."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
FOLDER = ROOT / "scripts" / "requirements"


def locked(extra):
    """Return the locked version of each package."""
    text = (FOLDER / f"{extra}.txt").read_text()
    return dict(re.findall(r"^([A-Za-z0-9._-]+)==([^ \\]+)", text, re.MULTILINE))
