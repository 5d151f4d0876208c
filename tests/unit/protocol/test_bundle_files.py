"""Reading the files of a MONAI bundle."""

import pytest

from fedward_protocol.bundle import read_bundle
from fedward_protocol.reasons import RefusedError


@pytest.mark.parametrize("depth", [33, 50_000])
def test_json_that_is_nested_too_deeply_is_refused(tmp_path, depth):
    (tmp_path / "configs").mkdir()
    (tmp_path / "configs/train.json").write_text("[" * depth + "]" * depth)
    with pytest.raises(RefusedError, match="limit of 32 levels"):
        read_bundle(tmp_path)
