"""A refusal has its cause and its remedy as fields."""

import pytest
from tests.unit.imaging.datasets.sites import nnunet

from fedward_cli.data.check import check_folders
from fedward_imaging.datasets import parse_description
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError


def test_a_semicolon_in_a_name_does_not_begin_the_remedy(tmp_path):
    root = nnunet(tmp_path, ["case"], undrawn=["kidney; left"])

    (problem,) = check_folders([root], Data(dataset="site")).surveys[root].problems

    assert "kidney; left" in problem.message
    assert "left" not in problem.remedy
    assert '"labels"' in problem.remedy


@pytest.mark.parametrize("key", ["patients", "setAside", "undrawn", "maskNames", "patientColumn", "modality"])
def test_an_invalid_field_is_named_without_its_content(tmp_path, key):
    with pytest.raises(RefusedError, match=f'must give "{key}" as') as refused:
        parse_description(tmp_path, {key: {"Jane Doe": [["Jane Doe"]]}})

    assert "Jane" not in str(refused.value)
