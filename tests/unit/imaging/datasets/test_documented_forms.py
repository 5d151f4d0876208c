"""Each form of the manual keeps its table of cases, on whose names stored cohorts and drawn splits depend.

`documented_tables.csv` has what release 0.12.0 reads. Add the rows of a new form, but never change a recorded one.
"""

import csv
from pathlib import Path

import pytest
from tests.unit.imaging.datasets.documented_forms import FORMS

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import case_reader, open_dataset


def table_of(root, targets):
    def relative(volume):
        return " ".join(path.relative_to(root).as_posix() for path in (volume.path, *volume.further))

    dataset = open_dataset(root, Selection.for_check(targets=targets))
    checked = dataset.check(case_reader(dataset.channels))
    rows = []
    for declared, placed in zip(dataset.declared(), checked.cases, strict=True):
        case = placed.case
        masks = {"": case.label} if case.label else case.masks
        rows.append(
            {
                "case": case.name,
                "scans": " ".join(f"{channel}={relative(volume)}" for channel, volume in case.images.items()),
                "masks": " ".join(f"{label}={relative(volume)}" for label, volume in masks.items()),
                "classes": " ".join(f"{target}={name}" for target, name in case.classes.items()),
                "patient": placed.patient,
                "declared": {None: "undecided", "": "unused"}.get(declared.split, declared.split),
                "drawn": placed.split or "unused",
                "exclusion": declared.exclusion.name if declared.exclusion else "",
            }
        )
    return rows


def recorded(form):
    with Path(__file__).with_name("documented_tables.csv").open(newline="") as file:
        return [row for row in csv.DictReader(file) if row.pop("form") == form]


@pytest.mark.parametrize("name", FORMS)
def test_a_documented_form_gives_its_recorded_table(tmp_path, name):
    form = FORMS[name]
    assert table_of(form.write(tmp_path), form.targets) == recorded(name)
