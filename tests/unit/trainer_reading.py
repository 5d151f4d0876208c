"""Hold the check and the trainer to one reading, on every classified dataset that a test opens.

A check is given a column's name. The plan then lists the classes that it has found, and makes a target of each finding,
and the trainer reads the folder again with those. A conftest.py that imports the fixture applies it to all its tests.
"""

import pytest

from fedward_imaging.datasets.finding import classified
from fedward_imaging.datasets.tables.class_spelling import spell_classes
from fedward_protocol.datasets.classes import ABSENT, PRESENT
from fedward_protocol.reasons import RefusedError


def _planned(rows, cases, asked):
    def classes(target):
        if target in rows.tables.listed_in:
            return ABSENT, PRESENT
        return tuple(sorted({case.classes[target] for case in cases if target in case.classes}))

    return {target: asked.get(target) or classes(target) for target in rows.targets}


def _reading(rows):
    cases, _ = spell_classes(rows.cases, rows)
    return cases, [(case.name, case.files, case.classes, case.patient, case.split, case.fault) for case in cases]


@pytest.fixture(autouse=True)
def trainer_reads_like_check(monkeypatch):
    """Repeat each successful reading with the plan's targets. The reader itself runs unchanged."""
    find = classified.find_classes

    def find_twice(snapshot, scans, targets, *arguments):
        rows = find(snapshot, scans, targets, *arguments)
        try:
            cases, checked = _reading(rows)
        except RefusedError:
            return rows  # the check is refused later
        if targets and (planned := _planned(rows, cases, targets)) != targets:
            try:
                _, trained = _reading(find(snapshot, scans, planned, *arguments))
            except RefusedError as error:  # which the caller must not take for the check's own refusal
                pytest.fail(f"the check passes, but the trainer fails: {error}")
            if trained != checked:
                pytest.fail(f"the trainer reads {trained}, but the check {checked}")
        return rows

    monkeypatch.setattr(classified, "find_classes", find_twice)
