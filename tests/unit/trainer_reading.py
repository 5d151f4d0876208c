"""Hold the check and the trainer to one reading, on every classified dataset that a test opens.

A check is given a column's name. The plan then lists the classes that it has found, and makes a target of each finding,
and the trainer reads the folder again with those. A conftest.py that imports the fixture applies it to all its tests.
"""

import pytest

from fedward_imaging.datasets.discovery import classified
from fedward_protocol.datasets.classes import ABSENT, PRESENT
from fedward_protocol.reasons import RefusedError


def _planned(folder, asked):
    def classes(target):
        if target in folder.findings:
            return ABSENT, PRESENT
        return tuple(sorted({case.classes[target] for case in folder.cases if target in case.classes}))

    return {target: asked.get(target) or classes(target) for target in folder.targets}


def _reading(folder):
    return [(case.name, case.files, case.classes, case.patient, case.split, case.fault) for case in folder.cases]


@pytest.fixture(autouse=True)
def trainer_reads_like_check(monkeypatch):
    """Repeat each successful reading with the plan's targets. The reader itself runs unchanged."""
    find = classified.find_with_targets

    def find_twice(root, targets, *arguments, **options):
        checked = find(root, targets, *arguments, **options)
        if targets and checked.has_classes and (planned := _planned(checked, targets)) != targets:
            try:
                trained = find(root, planned, *arguments, **options)
            except RefusedError as error:  # which the caller must not take for the check's own refusal
                pytest.fail(f"the check passes, but the trainer fails: {error}")
            if _reading(trained) != _reading(checked):
                pytest.fail(f"the trainer reads {_reading(trained)}, but the check {_reading(checked)}")
        return checked

    monkeypatch.setattr(classified, "find_with_targets", find_twice)
