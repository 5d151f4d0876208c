"""Read the commands that an example lists in its header."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def header_commands(example: str) -> list[str]:
    header = re.sub(r"\\\n# +", "", (ROOT / "examples" / example).read_text())
    return re.findall(r"^#   ((?:python|fedward|nnUNet_results=\S+) .*)$", header, re.MULTILINE)
