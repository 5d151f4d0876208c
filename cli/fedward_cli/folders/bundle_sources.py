"""Copy modules of Fedward into a delivered bundle, where they lie side by side."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import resources


def copied_sources(modules: Sequence[str]) -> dict[str, str]:
    """Return the source code of these modules by file name, changed so that the files work side by side in one folder.

    Where one of them imports another, `from package.module import` becomes `from module import`.
    """
    sources = {}
    for module in modules:
        package, _, name = module.rpartition(".")
        text = (resources.files(package) / f"{name}.py").read_text(encoding="utf-8")
        for other in modules:
            text = text.replace(f"from {other} import", f"from {other.rpartition('.')[2]} import")
        sources[f"{name}.py"] = text
    return sources
