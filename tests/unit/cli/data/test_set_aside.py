"""What `fedward data check` says about the cases that a person has set aside."""

import json

import numpy as np
import pytest
from PIL import Image

from fedward_cli.data.check import check_folders
from fedward_cli.data.text import check_text
from fedward_protocol.plan import Data


@pytest.mark.parametrize("deleted", [[], ["scan99"]])
def test_the_check_counts_them_and_warns_of_a_deleted_case_without_naming_it(tmp_path, deleted):
    for number in range(24):
        path = tmp_path / ("benign", "malignant")[number % 2] / f"scan{number}.png"
        path.parent.mkdir(exist_ok=True)
        Image.fromarray(np.random.default_rng(number).integers(0, 255, (16, 16), np.uint8)).save(path)
    (tmp_path / "dataset.json").write_text(json.dumps({"setAside": ["scan1", *deleted]}))

    text = " ".join(check_text(check_folders([tmp_path], Data(dataset="north"))).split())

    assert "set aside 1 case left out" in text
    assert ("SetAsideUnknown" in text) == bool(deleted)
    assert "scan99" not in text
