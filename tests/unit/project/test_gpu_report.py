"""The report of `make gpu` passes only if tests have run, and names what has not."""

from pathlib import Path

import pytest
from hack.gpu_report import summarise_tests

PASSED = '<testcase name="a" time="2.4"/>'
SKIPPED = '<testcase name="b" time="0"><skipped message="needs a GPU"/></testcase>'
FAILED = f'<testcase name="c[VNet]" time="1"><failure message="OSError: {Path.home()}/x&#10;more"/></testcase>'
BROKEN = '<testcase name="d" time="0"><error message="failed on setup"/></testcase>'


def summary(*cases):
    return summarise_tests(f"<testsuites><testsuite>{''.join(cases)}</testsuite></testsuites>")


@pytest.mark.parametrize(
    ("cases", "has_worked"),
    [([PASSED, SKIPPED], True), ([SKIPPED], False), ([], False), ([PASSED, FAILED], False), ([PASSED, BROKEN], False)],
)
def test_it_takes_a_passed_test_and_no_failed_one(cases, has_worked):
    assert summary(*cases).has_worked == has_worked


def test_each_other_test_has_one_line_without_the_home_folder():
    assert summary(PASSED, SKIPPED, FAILED).lines == [
        "Tests: 1 passed, 1 failed, 1 skipped, in 3 s",
        "  failed c[VNet]: OSError: ~/x",
        "  skipped b: needs a GPU",
    ]
