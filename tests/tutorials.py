"""Run the commands of a page as they are printed."""

import os
import re
import subprocess
import sys
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[1]


def text(page, heading=None):
    """Return a tutorial, or another page by its path below `docs`; with `heading`, only that section."""
    whole = (ROOT / "docs" / (page if "/" in page else f"tutorials/{page}")).read_text(encoding="utf-8")
    return whole if heading is None else sections(whole)[heading]


def sections(markdown):
    """Return the text from each heading to the next one of any level, by heading."""
    found, heading, is_code = {}, "", False
    for line in markdown.splitlines(keepends=True):
        if line.lstrip().startswith("```"):
            is_code = not is_code
        elif not is_code and re.match("#+ ", line):
            heading = line.lstrip("#").strip()
        found[heading] = found.get(heading, "") + line
    return found


def commands(page, heading=None):
    """Return the lines after a `$` prompt, each with its continuation lines."""
    return re.findall(r"^ *\$ ((?:.*\\\n)*.*)", text(page, heading), re.MULTILINE)


def blocks(language, page, heading=None):
    """Return the texts of the blocks of code in a language."""
    return re.findall(rf"^```{language}\n(.*?)^```", text(page, heading), re.MULTILINE | re.DOTALL)


def yaml_blocks(page, heading=None):
    return blocks("yaml", page, heading)


def add_values(file, *blocks):
    """Add blocks of YAML to a values file as its owner would, section by section, and return its values."""

    def merged(old, new):
        if isinstance(old, dict) and isinstance(new, dict):
            return old | {name: merged(old.get(name), value) for name, value in new.items()}
        return new

    values = yaml.safe_load(file.read_text())
    for block in blocks:
        values = merged(values, yaml.safe_load(block))
    file.write_text(yaml.safe_dump(values))
    return values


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
