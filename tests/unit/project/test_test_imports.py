"""Tests share code through factories, so that a change to one test file cannot break another."""

import ast
import re

import pytest
from tests.releases import ROOT

IMPORT_OF_A_TEST_FILE = re.compile(r"^ *(from|import) (tests\b|\.)[\w., ]*(\([^)]*)?\btest_", re.MULTILINE)


def imports_of_test_files(source):
    """Return these statements, except those in strings, which run with the tests of an earlier release."""
    if not IMPORT_OF_A_TEST_FILE.search(source):
        return []  # Parsing every file would take several seconds.
    imports = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Import | ast.ImportFrom)]
    return [statement for statement in map(ast.unparse, imports) if IMPORT_OF_A_TEST_FILE.search(statement)]


@pytest.mark.parametrize(
    "source",
    [
        "from tests.unit.test_plans import plan",
        "from tests.unit import (\n    factories,\n    test_plans as plans,\n)",
        "from .test_plans import plan",
        "def plan():\n    import tests.unit.test_plans",
    ],
)
def test_each_form_of_import_is_found(source):
    assert len(imports_of_test_files(source)) == 1


@pytest.mark.parametrize("folder", ["bench", "hack", "tests"])
def test_no_module_imports_a_test_file(folder):
    found = {}
    for path in (ROOT / folder).rglob("*.py"):
        if statements := imports_of_test_files(path.read_text(encoding="utf-8")):
            found[str(path.relative_to(ROOT))] = statements

    assert found == {}, "Move the shared code into a module that is named for its topic."
