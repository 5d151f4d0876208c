"""A warning has one type, and its prefix one definition."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
PACKAGES = ("cli", "node_image", "operator", "protocol", "server_image")


def classes_with_a_remedy():
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        text = path.read_text(encoding="utf-8")
        if "\n    remedy: str" not in text:
            continue
        for node in ast.parse(text).body:
            if isinstance(node, ast.ClassDef):
                fields = {ast.unparse(each.target) for each in node.body if isinstance(each, ast.AnnAssign)}
                if "remedy" in fields and fields & {"message", "statement"}:
                    yield node.name


def test_no_further_type_has_a_statement_and_a_remedy():
    # Beside it there are the stored form in result.json, and the label check's verdict, which is sent also if sound.
    assert set(classes_with_a_remedy()) == {"Finding", "LabelJudgement", "Problem"}


def strings_with_the_prefix():
    for path in (path for package in ("cli", "node_image/fedward") for path in (ROOT / package).rglob("*.py")):
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            if re.search(r"""["'](\s|\\n)*warning:|severity}:""", line):
                yield f"{path.relative_to(ROOT)}:{number}"


def test_only_a_finding_writes_the_prefix_of_a_warning():
    assert list(strings_with_the_prefix()) == [], "make a Finding, and print its line()"
