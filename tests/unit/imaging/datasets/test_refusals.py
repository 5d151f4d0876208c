"""A refusal has its cause and its remedy as fields."""

import numpy as np
import pytest
from PIL import Image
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


@pytest.mark.parametrize(("scans", "masks"), [("images", "masks"), ("imagesTr", "labelsTr")])
@pytest.mark.parametrize("has_mask", [False, True])
@pytest.mark.parametrize("has_description", [False, True])
def test_an_empty_folder_of_scans_is_named(tmp_path, scans, masks, has_mask, has_description):
    (tmp_path / scans).mkdir()
    (tmp_path / masks).mkdir()
    if has_mask:
        Image.fromarray(np.eye(8, dtype="u1")).save(tmp_path / masks / "case.png")
    if has_description:
        (tmp_path / "dataset.json").write_text('{"labels": {"background": 0, "lesion": 1}}')

    (problem,) = check_folders([tmp_path], Data(dataset="site")).surveys[tmp_path].problems

    assert f"{scans}/ is empty" in problem.message


@pytest.mark.parametrize("key", ["patients", "setAside", "undrawn", "maskNames", "patientColumn", "modality"])
def test_an_invalid_field_is_named_without_its_content(tmp_path, key):
    with pytest.raises(RefusedError, match=f'must give "{key}" as') as refused:
        parse_description(tmp_path, {key: {"Jane Doe": [["Jane Doe"]]}})

    assert "Jane" not in str(refused.value)
