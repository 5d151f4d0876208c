"""A release suite runs again after a change that can affect it, and only a pass on the present code counts."""

import re
import signal
import subprocess

import pytest
from hack import release_suites
from hack.release_suites import LANES, Suite, git
from tests.releases import ROOT

MAKEFILE = """
.PHONY: code manual
code manual:
\t@echo $@ >>out/made
\t@[ ! -e out/$@.sh ] || sh out/$@.sh
"""
STAND_INS = [
    [Suite("code", ("tests/test_code.py",), unrelated=("docs/*",))],
    [Suite("manual", ("tests/test_manual.py",))],
]
SUITES = {suite.target: suite for lane in LANES for suite in lane}
IMPORT = re.compile(r"^ *from ((?:tests|hack)\S*) import (.*)", re.MULTILINE)


class Checkout:
    """A repository whose two suites note that they have run, and then run their script in `out` if there is one."""

    def __init__(self, root):
        self.root = root
        git(root, "init")
        self.write("Makefile", MAKEFILE)
        self.write(".gitignore", "/out/")
        for path in ("product.py", "docs/page.md", "tests/test_code.py", "tests/test_manual.py"):
            self.write(path, path)
        self.commit()

    def write(self, path, text="changed"):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def commit(self, *options):
        git(self.root, "add", "--all")
        settings = ("-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false")
        git(self.root, *settings, "commit", "--message=Change", *options)

    def run(self, lanes=STAND_INS):
        """Return the suites that have run."""
        self.write("out/made", "")
        release_suites.run(self.root, lanes)
        return sorted((self.root / "out/made").read_text().split())

    def has_passed(self):
        return release_suites.report(self.root, STAND_INS)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    monkeypatch.delenv("FEDWARD_TEST_DATA", raising=False)
    return Checkout(tmp_path)


@pytest.mark.parametrize(
    ("path", "repeated"),
    [
        ("product.py", ["code", "manual"]),
        ("unknown/größe 1.txt", ["code", "manual"]),
        ("tests/factories.py", ["code", "manual"]),
        ("docs/page.md", ["manual"]),
        ("tests/test_code.py", ["code"]),
        ("CONTRIBUTING.md", []),
    ],
)
def test_a_fix_repeats_the_suites_that_it_can_affect(checkout, path, repeated):
    assert not checkout.has_passed()
    assert checkout.run() == ["code", "manual"]
    checkout.write(path)
    checkout.commit()

    assert checkout.has_passed() == (not repeated)
    assert checkout.run() == repeated
    assert checkout.has_passed()


def test_a_file_that_moves_to_an_unrelated_path_repeats_the_suite(checkout):
    checkout.run()
    git(checkout.root, "mv", "product.py", "docs/product.py")
    checkout.commit()

    assert checkout.run() == ["code", "manual"]


@pytest.mark.parametrize("path", ["product.py", "untracked.py"])
def test_an_uncommitted_change_voids_a_pass_and_starts_no_suite(checkout, path, capsys):
    checkout.run()
    checkout.write(path)

    assert not checkout.has_passed()
    assert checkout.run() == []
    assert f"{path} is not committed" in capsys.readouterr().out


def test_only_a_failed_suite_is_repeated_and_its_lane_goes_on(checkout, monkeypatch):
    monkeypatch.setenv("MAKEFLAGS", "--ignore-errors")
    checkout.write("out/code.sh", "exit 1")

    assert checkout.run([STAND_INS[0] + STAND_INS[1]]) == ["code", "manual"]
    assert not checkout.has_passed()
    assert checkout.run() == ["code"]


def test_a_suite_gets_no_studies_that_earlier_code_has_trained(checkout, monkeypatch):
    monkeypatch.setenv("FEDWARD_TEST_STUDIES", "out/studies")
    checkout.write("out/code.sh", 'test -z "$FEDWARD_TEST_STUDIES"')
    checkout.run()

    assert checkout.has_passed()


def test_an_interrupted_suite_ends_its_lane(checkout):
    # If a recipe sent the signal and ended at once, make would sometimes lose that child, and exit with code 2.
    checkout.write("Makefile", "code manual:\n\t$(shell echo $@ >>out/made; kill -INT $$PPID)\n")
    checkout.commit()
    # A test that runs in the background may have inherited that interrupts are ignored.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert checkout.run([STAND_INS[0] + STAND_INS[1]]) == ["code"]
    finally:
        signal.signal(signal.SIGINT, previous)


def test_a_pass_does_not_count_if_the_code_has_changed_meanwhile(checkout):
    checkout.write("out/manual.sh", "echo changed >docs/page.md")
    checkout.run()
    git(checkout.root, "restore", ".")

    assert checkout.run() == ["manual"]


def test_a_pass_outlasts_a_rewritten_commit_until_git_has_dropped_it(checkout):
    checkout.run()
    checkout.commit("--amend", "--message=Reworded")
    assert checkout.has_passed()

    git(checkout.root, "reflog", "expire", "--expire=now", "--all")
    git(checkout.root, "prune")
    assert checkout.run() == ["code", "manual"]


def test_a_pass_without_real_data_is_repeated_with_it(checkout, monkeypatch):
    checkout.run()
    monkeypatch.setenv("FEDWARD_TEST_DATA", str(checkout.root))

    assert checkout.run() == ["code", "manual"]
    assert checkout.run() == []


def files_of(target):
    """Return the test files that the Makefile gives to pytest."""
    command = ["make", "--dry-run", "--old-file=setup", target]
    words = subprocess.check_output(command, cwd=ROOT, text=True).split()
    named = [word for word in words if word.startswith("tests/")] or ["tests"]
    ignored = tuple(word.removeprefix("--ignore=") for word in words if word.startswith("--ignore="))
    files = {word for word in named if word.endswith(".py")}
    for folder in named:
        files.update(path.relative_to(ROOT).as_posix() for path in (ROOT / folder).rglob("test_*.py"))
    return {file for file in files if not file.startswith(ignored)}


def test_every_test_file_is_in_a_suite_that_depends_on_it():
    covered = set()
    for target, suite in SUITES.items():
        files = files_of(target)
        assert [file for file in files if not suite.depends_on(file)] == [], target
        covered |= files

    assert {path.relative_to(ROOT).as_posix() for path in ROOT.glob("tests/**/test_*.py")} - covered == set()


@pytest.mark.parametrize(
    ("path", "target"),
    [("tests/e2e/tutorial.py", "tutorial"), ("tests/installs.py", "installs"), ("tests/studies/plain.json", "studies")],
)
def test_a_file_that_one_suite_reads_repeats_only_that_suite(path, target):
    assert [name for name, suite in SUITES.items() if suite.depends_on(path)] == [target]


@pytest.mark.parametrize("target", [target for target, suite in SUITES.items() if not suite.depends_on("docs/page.md")])
def test_a_suite_that_ignores_the_manual_and_the_charts_imports_no_reader_of_them(target):
    files = list(files_of(target))
    for file in files:  # grows by what they import
        for package, names in IMPORT.findall((ROOT / file).read_text(encoding="utf-8")):
            folder = package.replace(".", "/")
            candidates = [f"{folder}.py", *(f"{folder}/{name}.py" for name in names.split(", "))]
            files += [path for path in candidates if path not in files and (ROOT / path).exists()]

    assert [file for file in files if file.startswith(("tests/tutorials", "tests/charts", "hack/federation"))] == []
