"""A classifier's numbers of cases do not depend on any patient's class."""

import pytest
from bench.reading import load_checked_examples
from tests.unit.imaging.datasets.classified_sites import site

from fedward_imaging.datasets.checking import check
from fedward_protocol.plan import Data


@pytest.mark.parametrize("targets", [{"diagnosis": ("other", "malignant")}, {"grade": ("low", "high")}])
def test_holding_out_one_more_patient_lowers_a_private_jobs_count_by_one(tmp_path, targets):
    site(tmp_path, diagnosis=["malignant", "benign"] * 6, grade=["high", ""] * 6)

    def read(folder):
        return check(folder, ["image"], lambda case, _: case.name)

    for held_out in range(1, 12):
        data = Data(dataset="data", modalities=("image",), validation_fraction=held_out / 12)
        split = load_checked_examples(tmp_path, data, targets, 0, read, is_external=False, is_private=True)
        assert len(split.training) + len(split.unclassified["training"]) == 12 - held_out
        assert [each.classes for each in split.training + split.validation] == [(1,)] * 6
