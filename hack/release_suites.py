"""Run the suites that `.ci/run` leaves out, except those that have passed on the present code.

A suite that passes records its commit. That holds until a path changes on which the suite depends. It depends on every
path that is not listed as unrelated to it, because a missed dependency is worse than a needless repeat.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from hack.releases import ROOT

OUT = Path("out/release-suites")
"""Each suite's log, and the record of its pass."""


@dataclass(frozen=True)
class Suite:
    """A target of the Makefile. In its patterns, `*` also matches a slash.

    Attributes:
        tests: Its test files. No file imports a test file, so the others cannot affect it.
        unrelated: Further paths that cannot affect it.
    """

    target: str
    tests: tuple[str, ...]
    unrelated: tuple[str, ...] = ()

    def depends_on(self, path: str) -> bool:
        if matches(path, (*READ_BY_NO_SUITE, *self.unrelated)):
            return False
        for pattern, target in READ_BY_ONE_SUITE.items():
            if fnmatchcase(path, pattern):
                return self.target == target
        if path.startswith("tests/") and Path(path).match("test_*.py"):
            return matches(path, self.tests)
        return True


READ_BY_NO_SUITE = (
    ".ci/*",
    ".github/*",
    "CITATION.cff",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "bench/README.md",
    "tests/README.md",
    "tests/times.csv",
)
READ_BY_ONE_SUITE = {"tests/e2e/tutorial.py": "tutorial", "tests/installs.py": "installs", "tests/studies/*": "studies"}
# The README is no part of this, because the wheel and the images contain it.
MANUAL = ("docs/*", "mkdocs.yml")
HISTORY = ("ADVISORIES.md", "CHANGELOG.md")
CHARTS = ("charts/*",)
# Only a program that uses one of these frameworks imports them.
ADAPTERS = ("node_image/fedward/lightning.py", "node_image/fedward/transformers.py")

E2E_TESTS = ("tests/e2e/*",)
CLUSTER_TESTS = ("tests/cluster/*",)
FRAMEWORK_TESTS = ("tests/process/test_framework*.py",)
DECLARATION_TESTS = ("tests/unit/imaging/datasets/test_damaged_declarations.py",)
OTHER_SUITES_TESTS = (
    *("tests/e2e/test_*.py", "tests/cluster/test_*.py"),
    *FRAMEWORK_TESTS,
    *DECLARATION_TESTS,
)

LANES = (
    # Containers take most of the processors' time from an API server beside them, so the cluster tests follow them.
    (
        Suite("e2e-thorough", E2E_TESTS, ADAPTERS),
        Suite("tutorial", (), ADAPTERS),
        Suite("upgrade", ("tests/e2e/test_upgrade.py",), ADAPTERS),
        Suite("cluster-thorough", CLUSTER_TESTS, ADAPTERS),
    ),
    (
        Suite("extended-thorough", ("tests/*",), (*OTHER_SUITES_TESTS, *HISTORY)),
        Suite("frameworks", FRAMEWORK_TESTS, (*MANUAL, *HISTORY, *CHARTS)),
        Suite("declarations", DECLARATION_TESTS, (*MANUAL, *HISTORY, *CHARTS, *ADAPTERS)),
        Suite("studies", (), (*MANUAL, *HISTORY, *CHARTS)),
        Suite("installs", (), HISTORY),
    ),
)
Lanes = Sequence[Sequence[Suite]]


def matches(path: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(path, pattern) for pattern in patterns)


def git(root: Path, *arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=root, check=True, capture_output=True, text=True).stdout


def changes_since(root: Path, commit: str, suite: Suite) -> list[str]:
    """Return the suite's paths that differ between this commit and the last one, or that are not committed."""
    # A renamed file must count under both of its names.
    diff = ("diff", "--name-only", "--no-renames", "-z")
    listed = git(root, *diff, commit, "HEAD", "--")
    listed += git(root, *diff, "HEAD", "--")
    listed += git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return sorted({path for path in listed.split("\0") if path and suite.depends_on(path)})


def has_real_data() -> bool:
    folder = os.environ.get("FEDWARD_TEST_DATA", "")
    return bool(folder) and Path(folder).is_dir()


def record_of(root: Path, suite: Suite) -> Path:
    return root / OUT / f"{suite.target}.json"


def reason_to_run(root: Path, suite: Suite) -> str | None:
    """Return why the suite must run, or None if it has passed on the present code."""
    if not record_of(root, suite).exists():
        return "has not passed"
    record = json.loads(record_of(root, suite).read_text())
    if has_real_data() and not record["had_real_data"]:
        return "has passed only without FEDWARD_TEST_DATA"
    try:
        changed = changes_since(root, record["commit"], suite)
    except subprocess.CalledProcessError:
        return f"has passed on {record['commit']:.9}, which Git no longer has"
    if changed:
        more = f" and {len(changed) - 1} more" if len(changed) > 1 else ""
        return f"has passed on {record['commit']:.9}, before a change of {changed[0]}{more}"
    return None


def run_lane(root: Path, suites: Sequence[Suite]) -> None:
    """Make the targets that must run in order, also after a failure."""
    # With these, make could ignore a failure, pytest could leave tests out, and studies of earlier code would count.
    unsafe = ("MAKEFLAGS", "PYTEST_ADDOPTS", "FEDWARD_TEST_STUDIES")
    environment = {name: value for name, value in os.environ.items() if name not in unsafe}
    # A suite that lacks a prerequisite fails, and is not reported as passed.
    environment["FEDWARD_TEST_STRICT"] = "1"
    for suite in suites:
        if reason_to_run(root, suite) is None:
            continue
        commit = git(root, "rev-parse", "HEAD").strip()
        # Some tests clone the checkout, and would miss an uncommitted change.
        if uncommitted := changes_since(root, commit, suite):
            say(f"make {suite.target} cannot start, because {uncommitted[0]} is not committed.")
            continue

        log = OUT / f"{suite.target}.log"
        say(f"make {suite.target} has started, and writes {log}.")
        record_of(root, suite).unlink(missing_ok=True)
        started = time.monotonic()
        with (root / log).open("w") as output:
            command = ["make", "--no-print-directory", suite.target]
            code = subprocess.call(
                command, cwd=root, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        minutes = round((time.monotonic() - started) / 60)

        if code == -signal.SIGINT:
            return
        if code != 0:
            say(f"make {suite.target} has FAILED after {minutes} min.")
        elif changed := changes_since(root, commit, suite):
            say(f"make {suite.target} does not count, because {changed[0]} has changed while it ran.")
        else:
            say(f"make {suite.target} has passed in {minutes} min.")
            record = {"commit": commit, "minutes": minutes, "had_real_data": has_real_data()}
            record_of(root, suite).write_text(json.dumps(record))


def run(root: Path, lanes: Lanes) -> None:
    (root / OUT).mkdir(parents=True, exist_ok=True)
    # After an interrupt this waits for the lanes, in which pytest stops its containers.
    with ThreadPoolExecutor(len(lanes)) as pool:
        for lane in [pool.submit(run_lane, root, suites) for suites in lanes]:
            lane.result()


def report(root: Path, lanes: Lanes) -> bool:
    """Print the state of each suite, and return whether all have passed on the present code."""
    have_all_passed = True
    for suites in lanes:
        for suite in suites:
            if reason := reason_to_run(root, suite):
                say(f"MUST RUN  make {suite.target} {reason}")
                have_all_passed = False
                continue
            record = json.loads(record_of(root, suite).read_text())
            data = "" if record["had_real_data"] else ", without real data"
            say(f"passed    make {suite.target} on {record['commit']:.9} in {record['minutes']} min{data}")
    say("Every suite has passed on the present code." if have_all_passed else "The present code cannot be released.")
    return have_all_passed


def say(line: str) -> None:
    print(f"{line}\n", end="", flush=True)  # noqa: T201 - one write, because the lanes print side by side


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--status", action="store_true", help="run nothing, and only print which suites must run")
    if not parser.parse_args().status:
        run(ROOT, LANES)
    sys.exit(0 if report(ROOT, LANES) else 1)
