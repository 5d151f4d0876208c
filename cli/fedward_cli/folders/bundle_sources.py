"""Copy modules of Fedward into a delivered bundle, where they lie side by side."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import resources


def copied_sources(modules: Sequence[str]) -> dict[str, str]:
    """Return the texts of these modules by file name, with their imports of each other shortened."""
    sources = {}
    for module in modules:
        package, _, name = module.rpartition(".")
        text = (resources.files(package) / f"{name}.py").read_text(encoding="utf-8")
        for other in modules:
            text = text.replace(f"from {other} import", f"from {other.rpartition('.')[2]} import")
        sources[f"{name}.py"] = text
    return sources
