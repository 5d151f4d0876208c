"""Run the commands of a page as they are printed."""

import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def text(page):
    """Return a tutorial, or another page by its path below `docs`."""
    return (ROOT / "docs" / (page if "/" in page else f"tutorials/{page}")).read_text(encoding="utf-8")


def commands(page):
    """Return the lines after a `$` prompt, each with its continuation lines."""
    return re.findall(r"^\$ ((?:.*\\\n)*.*)", text(page), re.MULTILINE)


def run(lines, folder, **variables):
    """Run commands in one shell, which stops at the first failure; return what they printed."""
    environment = os.environ | variables
    environment["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{environment['PATH']}"
    shell = ["bash", "-euxo", "pipefail", "-c", "\n".join(lines)]
    transcript = folder / "transcript.txt"
    with transcript.open("w") as output:
        done = subprocess.run(shell, cwd=folder, env=environment, stdout=output, stderr=subprocess.STDOUT)
    assert done.returncode == 0, transcript.read_text()
    return transcript.read_text()
