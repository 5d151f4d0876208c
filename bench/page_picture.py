"""Draw the top of an HTML page for the manual: `python -m bench.page_picture PAGE.html HEIGHT FILE.svg`.

It needs `chromium` and Poppler's `pdftocairo`. Use only pages of the first tutorial, whose pictures are made up, so
that the repository contains no scan.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

WIDTH = 900


def draw(page: Path, height: int, out: Path) -> None:
    """Print a page on sheets of `height` pixels, and convert the first sheet."""
    style = f"@page {{ size: {WIDTH}px {height}px; margin: 0 }} * {{ print-color-adjust: exact }}"
    as_on_screen = page.read_text(encoding="utf-8").replace("@media print", "@media not all")
    with tempfile.TemporaryDirectory() as folder:
        copy = Path(folder, "page.html")
        printed = Path(folder, "page.pdf")
        copy.write_text(f"{as_on_screen}<style>{style}</style>", encoding="utf-8")
        browser = ["chromium", "--headless", "--disable-background-networking", f"--user-data-dir={folder}"]
        if os.geteuid() == 0:
            browser.append("--no-sandbox")  # Chromium has no sandbox for root
        subprocess.run([*browser, "--no-pdf-header-footer", f"--print-to-pdf={printed}", copy.as_uri()], check=True)
        subprocess.run(["pdftocairo", "-svg", "-l", "1", printed, out], check=True)


if __name__ == "__main__":
    draw(Path(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3]))
