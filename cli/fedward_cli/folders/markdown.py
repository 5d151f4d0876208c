"""Put names from datasets into the Markdown files of a run, such as the model card and the bundle's README."""

from __future__ import annotations

import re


def escape_markdown(text: str) -> str:
    """Return text on one line that Markdown shows as it is."""
    return re.sub(r"[\\`*\[\]<>|&]|\b_|_\b", r"\\\g<0>", " ".join(text.split()))
