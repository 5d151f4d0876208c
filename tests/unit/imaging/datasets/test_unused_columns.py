"""Columns of labels.csv that seem to give patients or a split, but are not named for that."""

import pytest
from tests.unit.imaging.datasets.classified_sites import site
from tests.unit.imaging.datasets.found import find_classified

from fedward_imaging.datasets.splits.suspects import find_suspects, suspect_notices
from fedward_protocol.plan import Data
from fedward_protocol.splits import Split

PEOPLE = ["Meier", "Meier", "Khan", "Khan"]
SIDES = ["train", "train", "val", "val"]


@pytest.mark.parametrize(
    ("columns", "codes"),
    [
        ({"PatientName": PEOPLE}, ["SamePatientSuspected"]),
        ({"case_id": PEOPLE}, ["SamePatientSuspected"]),
        ({"Pseudonym": PEOPLE}, ["SamePatientSuspected"]),
        ({"case_id": list("wxyz")}, []),
        ({"PatientName": PEOPLE, "patient": list("wwxx")}, []),
        ({"Set": SIDES}, []),
        ({"fold": list("0011")}, ["SplitNotApplied"]),
        ({"fold": list("0011"), "split": SIDES}, []),
    ],
)
def test_such_a_column_gets_a_warning_that_does_not_quote_the_table(tmp_path, columns, codes):
    folder = find_classified(site(tmp_path, diagnosis=list("abab"), **columns), {"diagnosis": ()})
    suspects = find_suspects(folder, Data(dataset="site"), may_use_classes=True)
    notices = [*folder.notices, *suspect_notices(folder, suspects, [Split.TRAINING] * 4)]

    assert [each.code for each in notices] == codes
    assert not any(word in each.message + each.remedy for each in notices for word in ("PatientName", "Meier"))
