"""The page of a check shows a single CT slice as a radiologist expects it."""

import base64
import io
import re

import numpy as np
import pytest
from PIL import Image
from tests.unit.cli.invoking import data
from tests.unit.imaging.ct_slices import declare_ct, disc, head, save_slice


@pytest.mark.parametrize("is_lps", [False, True])
def test_a_right_frontal_bleeding_stands_out_at_the_top_left(is_lps, tmp_path):
    bleeding = disc(60, 63, 7)
    for number in range(4):
        save_slice(tmp_path / f"site/images/s{number}", head(radius=32 + number) + 35 * bleeding, is_lps=is_lps)
        save_slice(tmp_path / f"site/masks/s{number}", bleeding, is_lps=is_lps)
    declare_ct(tmp_path / "site")

    data("check", tmp_path / "site", f"--html={tmp_path / 'check.html'}")

    code = re.search(r"data:image/jpeg;base64,([\w+/=]+)", (tmp_path / "check.html").read_text("utf-8"))[1]
    picture = Image.open(io.BytesIO(base64.b64decode(code))).convert("L").resize((96, 96))
    top_left, bottom_right = np.asarray(picture)[[32, 63], [35, 60]]
    assert (top_left, bottom_right) == pytest.approx((255 * 0.7, 255 * 0.35), abs=5)
