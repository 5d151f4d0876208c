"""A plugin for pytest that selects the tests of a stage, and compares their CPU time with the stage's budget.

`times.csv` records what each file costs on the reference machine, a 2 GHz Xeon with both cores busy. It decides which
unit tests are too slow for `make test`. `python -m tests.stages` records the last run of each stage; see `make times`.
"""

import csv
import re
import statistics
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.timing import CPU_PROPERTY

BUDGETS = {"test": 345, "process": 1750, "extended": 920}
"""The CPU seconds that each stage's tests may take on the reference machine. A budget never rises."""
QUICK_SHARE = 0.9
"""The share of its budget that a recording fills in `make test`. The rest is room for new tests."""
RECORD = Path("tests/times.csv")
LAST_RUNS = Path(".pytest_cache/stages")

_COMPARABLE_S = 0.5
"""The time of a cheaper file is too noisy to compare two machines by."""
_LISTED_FILES = 5
_ONLY_PROCESSES = re.compile(r"^pytestmark = .*mark\.process\b", re.MULTILINE)


@dataclass(frozen=True, order=True)
class Group:
    """The tests of one kind in one file. They share fixtures, so they always run in the same stage."""

    file: str
    kind: str


@dataclass(frozen=True)
class Cost:
    tests: int
    seconds: float


def read_costs(path):
    if not path.exists():
        return {}
    with path.open(newline="") as file:
        rows = list(csv.DictReader(file))
    return {Group(row["file"], row["kind"]): Cost(int(row["tests"]), float(row["seconds"])) for row in rows}


def write_costs(path, costs):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(["file", "kind", "tests", "seconds"])
        for group, cost in sorted(costs.items()):
            writer.writerow([group.file, group.kind, cost.tests, f"{cost.seconds:.2f}"])


def total_seconds(costs):
    return sum(cost.seconds for cost in costs.values())


def find_slow_files(recorded):
    """Return the files whose unit tests do not fit into `make test`, which takes the cheapest tests first."""
    room = QUICK_SHARE * BUDGETS["test"]
    room -= sum(cost.seconds for group, cost in recorded.items() if group.kind == "smoke")
    units = {group.file: cost for group, cost in recorded.items() if group.kind == "unit"}
    slow = set()
    for file in sorted(units, key=lambda file: units[file].seconds / units[file].tests):
        room -= units[file].seconds
        if room < 0:
            slow.add(file)
    return slow


def kind_of(markers):
    """Return the kind of a test with these markers; None if it belongs to none of the stages."""
    if any(name in markers for name in ("thorough", "cluster", "e2e")):
        return None
    return next((name for name in ("extended", "smoke", "process") if name in markers), "unit")


def stage_of(group, slow_files):
    if group.kind == "unit":
        return "process" if group.file in slow_files else "test"
    return "test" if group.kind == "smoke" else group.kind


def on_reference_machine(measured, recorded):
    """Convert costs to those of the reference machine.

    Most files have not changed since they were recorded, so their median ratio is the ratio of the two machines.
    """
    ratios = []
    for group, cost in measured.items():
        if group in recorded and recorded[group].seconds >= _COMPARABLE_S and cost.seconds > 0:
            ratios.append(cost.seconds / recorded[group].seconds)
    slowness = statistics.median(ratios) if ratios else 1
    return {group: Cost(cost.tests, cost.seconds / slowness) for group, cost in measured.items()}


def pytest_addoption(parser):
    parser.addoption("--stage", choices=BUDGETS, help="run only the tests of this stage")
    parser.addoption("--budget", action="store_true", help="compare the CPU time of the whole stage with its budget")


def pytest_configure(config):
    stage = config.getoption("stage")
    if stage is None:
        return
    recorded = read_costs(config.rootpath / RECORD)
    config.pluginmanager.register(Selection(stage, find_slow_files(recorded)))
    if config.getoption("budget") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Budget(stage, recorded, config.rootpath / LAST_RUNS / f"{stage}.csv"))


class Selection:
    """Deselects the tests of other stages. A file that is not yet recorded counts as quick."""

    def __init__(self, stage, slow_files):
        self._stage = stage
        self._slow_files = slow_files

    def pytest_ignore_collect(self, collection_path, config):
        """Pass over a file whose text shows that it has no test of this stage, because importing it takes long."""
        if not collection_path.match("test_*.py"):
            return None
        text = collection_path.read_text(encoding="utf-8")
        kinds = set(re.findall(r"mark\.(extended|smoke|process)\b", text))
        if not _ONLY_PROCESSES.search(text):
            kinds.add("unit")
        file = collection_path.relative_to(config.rootpath).as_posix()
        if self._stage in {stage_of(Group(file, kind), self._slow_files) for kind in kinds}:
            return None  # False would overrule --ignore
        return True

    def pytest_collection_modifyitems(self, config, items):
        selected, others = [], []
        for item in items:
            kind = kind_of({marker.name for marker in item.iter_markers()})
            group = Group(item.nodeid.partition("::")[0], kind)
            if stage_of(group, self._slow_files) == self._stage:
                item.user_properties.append(("kind", kind))
                selected.append(item)
            else:
                others.append(item)
        config.hook.pytest_deselected(items=others)
        items[:] = selected


class Budget:
    """Adds up a stage's CPU time. It fails no run, because machines are noisy."""

    def __init__(self, stage, recorded, last_run):
        self._stage = stage
        self._recorded = recorded
        self._last_run = last_run
        self._tests = Counter()
        self._seconds = Counter()

    def pytest_runtest_logreport(self, report):
        properties = dict(report.user_properties)
        if CPU_PROPERTY in properties:
            group = Group(report.nodeid.partition("::")[0], properties["kind"])
            self._tests[group] += 1
            self._seconds[group] += properties[CPU_PROPERTY]

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter, exitstatus):
        self._last_run.unlink(missing_ok=True)
        if exitstatus not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
            return  # the time of an interrupted stage would look like a saving
        measured = {group: Cost(count, self._seconds[group]) for group, count in self._tests.items()}
        costs = on_reference_machine(measured, self._recorded)
        write_costs(self._last_run, costs)
        total, budget = total_seconds(costs), BUDGETS[self._stage]
        terminalreporter.write_line(
            f"make {self._stage}: the tests take {total:.0f} of their budget of {budget} CPU seconds "
            f"on the reference machine ({total_seconds(measured):.0f} here)."
        )
        if total > budget:
            self._list_growth(terminalreporter, costs)

    def _list_growth(self, terminalreporter, costs):
        growth = Counter()
        for group, cost in costs.items():
            growth[group.file] += cost.seconds - self._recorded.get(group, Cost(0, 0)).seconds
        terminalreporter.write_line("That is over the budget, so make tests cheaper. These files have grown most:")
        for file, seconds in growth.most_common(_LISTED_FILES):
            if seconds > 0:
                terminalreporter.write_line(f"{seconds:+8.1f}  {file}")


def record():
    """Replace the record by the last run of each stage, and print what the stages take from now on."""
    costs = {}
    for stage in BUDGETS:
        last_run = LAST_RUNS / f"{stage}.csv"
        if not last_run.exists():
            sys.exit(f"The stage {stage} has not run to its end in this checkout. Run `make times`.")
        costs |= read_costs(last_run)
    write_costs(RECORD, costs)
    slow_files = find_slow_files(costs)
    for stage, budget in BUDGETS.items():
        seconds = sum(cost.seconds for group, cost in costs.items() if stage_of(group, slow_files) == stage)
        sys.stdout.write(f"make {stage}: recorded {seconds:.0f} of its budget of {budget} CPU seconds.\n")


if __name__ == "__main__":
    record()
