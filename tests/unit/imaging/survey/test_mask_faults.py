"""Masks that do not fit their scans are found without a model."""

import numpy as np
import pytest
from scipy import ndimage
from tests.unit.imaging.ct_slices import disc, head
from tests.unit.imaging.survey.sites import ball, ct, describe, save

from fedward_imaging.hounsfield import scale_of
from fedward_imaging.survey import survey
from fedward_imaging.survey.edges import Edges, better_fit, measure_edges

CASES = tuple(f"{number:02}" for number in range(12))


def warnings_of(root, cases=("03",), *, mask=None, scan=None, channel="CT", labels=None):
    """Spoil the masks or the scans of some cases."""
    for case in CASES:
        image = ct(case, ball(case)) + (0 if channel == "CT" else 1000)
        save(root / f"imagesTr/{case}_0000.nii", scan(image) if scan and case in cases else image)
        save(root / f"labelsTr/{case}.nii", mask(case) if mask and case in cases else ball(case))
    describe(root, channel_names={0: channel}, labels=labels or {"ball": 1})
    return {each.code: each for each in survey(root).notices}


def outline(case):
    return ball(case) - ndimage.binary_erosion(ball(case), ndimage.generate_binary_structure(2, 1)[..., None])


IS_ODD = np.arange(24) % 2 > 0


@pytest.mark.parametrize(
    ("fault", "code"),
    [
        ({"mask": lambda case: ball(case)[..., ::-1], "channel": "T2"}, "LabelIntensityUnusual"),
        ({"scan": lambda image: np.where(image > 90, image + 500, image)}, "LabelIntensityUnusual"),
        ({"scan": lambda image: np.where(np.arange(24) > 15, -1000, image)}, "LabelOnBlank"),
        ({"mask": lambda case: ball(case) * IS_ODD}, "SlicesSkipped"),
        ({"mask": outline}, "OutlinesUnfilled"),
    ],
)
def test_the_spoiled_case_is_named_with_its_fault(tmp_path, fault, code):
    assert {each.code: each.cases for each in warnings_of(tmp_path, **fault).values()} == {code: ("03",)}


@pytest.mark.parametrize(
    "sound",
    [
        {"scan": lambda image: image * 50, "channel": "T2"},
        {"mask": lambda case: np.where(IS_ODD, ball(case), 2), "labels": {"ball": 1, "ignore": 2}},
        {"mask": lambda case: ball(case) + outline(case), "labels": {"ball": 1, "wall": 2}},
    ],
    ids=["MRI of another scale", "slices marked as undrawn", "a wall around a label"],
)
def test_what_only_resembles_a_fault_gets_no_warning(tmp_path, sound):
    assert warnings_of(tmp_path, **sound) == {}


@pytest.mark.parametrize(
    ("mask", "cause"),
    [
        (lambda case: ball(int(case) + 1), "next case"),
        (lambda case: ball(case)[..., ::-1], "foot-head"),
        (lambda case: ball(case).swapaxes(0, 1), "rows and columns"),
    ],
)
def test_a_fault_of_all_masks_is_named_with_its_cause(tmp_path, mask, cause):
    assert cause in warnings_of(tmp_path, CASES, mask=mask)["MasksMisplaced"].message


@pytest.mark.parametrize("shift", [0, 1])
@pytest.mark.parametrize("contrast", [0, 30])
def test_masks_of_lesions_in_a_skull_are_misplaced_only_if_other_scans_show_them(contrast, shift):
    random = np.random.default_rng(2)
    edges = []
    for _ in range(100):
        (x, y), radius = random.uniform(38, 58, 2), random.uniform(22, 32)
        angle, far = random.uniform(0, 2 * np.pi), random.uniform(0, radius - 14)
        lesion = disc(x + far * np.cos(angle), y + far * np.sin(angle), random.uniform(4, 9))
        image = (head(x, y, radius) + contrast * lesion).astype(np.float32)[None, ..., None]
        edges.append(measure_edges(image, [scale_of(image)], lesion[..., None]))
    paired = [Edges(each.scan, edges[number - shift].labels) for number, each in enumerate(edges)]

    assert bool(better_fit(paired, [str(number) for number in range(100)])) == bool(contrast and shift)


def test_a_sequence_that_is_a_copy_of_another_is_named(tmp_path):
    for case in CASES[:4]:
        for channel in (0, 1):
            noise = case if case == "03" else f"{case} {channel}"
            save(tmp_path / f"imagesTr/{case}_000{channel}.nii", ct(noise, ball(case)) + 1000)
        save(tmp_path / f"labelsTr/{case}.nii", ball(case))
    describe(tmp_path, channel_names=["T1", "FLAIR"], labels={"ball": 1})
    assert [(each.code, each.cases) for each in survey(tmp_path).notices] == [("ChannelCopied", ("03",))]
