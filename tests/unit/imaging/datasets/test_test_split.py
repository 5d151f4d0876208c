"""Test patients of the built-in task."""

import json

from tests.unit.imaging.datasets.sites import NAMES, nnunet, split_of


def test_whole_patients_move_from_training_to_the_test(tmp_path):
    nnunet(tmp_path, [f"p{patient}_{visit}" for patient in range(10) for visit in "ab"], patientPattern="(p.)")
    before = split_of(tmp_path)
    after = split_of(tmp_path, test_fraction=0.3)
    assert (before.test, before.validation) == ([], after.validation)
    assert sorted(after.training + after.test) == before.training
    assert (len(after.test), len({name[:2] for name in after.test})) == (6, 3)
    assert after.names["test"] == [(name, name[:2]) for name in after.test]


def test_declared_test_cases_are_used_unless_their_patient_selects_the_model(tmp_path):
    nnunet(tmp_path, patients={"case3": "ann", "case4": "ann", "case2": "bob", "case5": "bob"})
    (tmp_path / "split.json").write_text(
        json.dumps({"training": NAMES[:3], "validation": NAMES[3:4], "test": NAMES[4:]})
    )
    split = split_of(tmp_path, test_fraction=0.5)
    assert (split.training, split.validation, split.test) == (["case0", "case1"], ["case3"], ["case5"])
