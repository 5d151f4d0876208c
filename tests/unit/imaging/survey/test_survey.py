"""Statistics of a site, its warnings, and the differences between sites."""

import os
from pathlib import Path

import nibabel
import numpy as np
import pytest
from tests.unit.imaging.survey.sites import NAMES, brats, liver, masks, site
from tests.unit.memory import peak_memory

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.views import inspect
from fedward_imaging.hounsfield import scale_of
from fedward_imaging.survey import survey
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.findings import SENTENCES

REAL = Path(os.environ.get("FEDWARD_TEST_DATA", ""))
needs_real_data = pytest.mark.skipif("FEDWARD_TEST_DATA" not in os.environ, reason="set FEDWARD_TEST_DATA")


def pair(axis=0):
    mask = np.zeros((16, 16, 16), np.uint8)
    mask[2:6, 5:11, 5:11] = 1
    mask[10:14, 5:11, 5:11] = 2
    return mask.swapaxes(0, axis)


def warnings(root):
    return [(notice.code, notice.count) for notice in survey(root).notices]


def test_statistics_are_those_that_the_data_was_drawn_from(tmp_path):
    site(tmp_path, spacing=(0.71234, 1, 3), change=lambda image: image * (np.arange(16) >= 2))
    found = survey(tmp_path).statistics
    assert (found.cases, found.spacing, found.extent, found.nonzero_fraction) == (
        6,
        (0.712, 1, 3),
        (11.4, 16, 42),
        0.88,
    )
    [channel] = found.channels
    assert channel.hounsfield
    assert (channel.mean, channel.std) == pytest.approx((140, 10), abs=0.4)
    assert (channel.lower, channel.upper) == pytest.approx((140 - 25.76, 140 + 25.76), abs=1.5)
    assert [(label.name, label.value, label.cases) for label in found.labels] == [("liver", 1, 6), ("tumour", 2, 6)]


def test_intensities_are_rounded_to_the_third_digit_of_their_deviation(tmp_path):
    [channel] = survey(site(tmp_path, change=lambda image: image * 3.21)).statistics.channels
    values = [channel.mean, channel.std, channel.lower, channel.upper]
    assert 10 < channel.std < 100
    assert values == [round(value, 1) for value in values]


def test_threads_copies_and_unusable_cases_do_not_change_the_statistics(tmp_path):
    before = survey(site(tmp_path)).statistics
    site(tmp_path, ["stray"], liver(9), change=lambda image: image * 2)
    for path in list(tmp_path.glob("*/case_0*")):
        path.with_name(f"copied{path.name}").write_bytes(path.read_bytes())
    after = survey(tmp_path, threads=3)
    assert after.statistics == before
    assert after.inspection == inspect(tmp_path)
    assert [(each.code, each.cases) for each in after.problems] == [("LabelConvention", ("stray",))]


def test_no_value_is_taken_over_fewer_patients_than_the_minimum(tmp_path):
    site(tmp_path, ["a", "b"], 0 * liver())
    site(tmp_path, ["c1", "c2", "c3"], pair(), patientPattern="^(.)")
    assert survey(tmp_path, Selection(min_cases=4)).statistics is None
    found = survey(tmp_path, Selection(min_cases=3)).statistics
    assert [label.cases for label in found.labels] == [None, None]
    assert found.sided_axes == ()
    assert found.channels[0].lower == -1000  # of whole scans, instead of one patient's labels


def test_no_count_reveals_the_one_patient_without_a_label_or_with_two_pieces(tmp_path):
    site(tmp_path, ["a", "b", "c"])
    healthy = liver(tumour=1)
    healthy[7:9] = 0
    site(tmp_path, ["d"], healthy)

    def labels(min_cases):
        return [
            (each.cases, each.one_piece) for each in survey(tmp_path, Selection(min_cases=min_cases)).statistics.labels
        ]

    assert labels(1) == [(4, False), (3, True)]
    assert labels(3) == [(4, None), (None, True)]


def test_no_scan_stays_in_memory(tmp_path):
    mask = liver().repeat(8, axis=0).repeat(8, axis=2)
    scan_bytes = 4 * mask.size

    def peak(count):
        names = [f"case_{number}" for number in range(count)]
        # Each run gets its own folder, because a repeated survey reads no scan.
        folders = [site(tmp_path / f"{count}{run}", names, mask) for run in "ab"]
        return peak_memory(lambda: survey(folders.pop()))

    few, many = peak(2), peak(7)
    assert few > scan_bytes
    assert many < few + scan_bytes


@pytest.mark.parametrize("axis", [0, 1, 2])
def test_labels_are_sided_as_long_as_they_keep_their_order(tmp_path, axis):
    assert survey(site(tmp_path, mask=pair(axis))).statistics.sided_axes == (axis,)
    assert survey(site(tmp_path, NAMES[:3], np.flip(pair(axis), axis))).statistics.sided_axes == ()


@pytest.mark.parametrize(
    ("organ", "overlapping", "order"),
    [(liver() == 1, False, ["cyst", "liver"]), (liver() > 0, True, ["liver", "cyst"])],
)
def test_masks_that_overlap_are_painted_from_large_to_small(tmp_path, organ, overlapping, order):
    found = survey(masks(tmp_path, {"liver": organ, "cyst": liver() == 2})).statistics
    assert found.overlapping == overlapping
    assert [label.name for label in found.labels] == order


@pytest.mark.parametrize(
    ("channel", "change", "hounsfield", "code"),
    [
        ("CTA", lambda image: np.where(image == -1000, -3024, image), True, None),
        ("CT", lambda image: image.clip(-175, 250), True, None),
        ("CT", lambda image: image + 1024, False, "NotHounsfield"),
        ("CT", lambda image: np.where(image == -1000, -2000, image + 1024), False, "NotHounsfield"),
        ("CT", lambda image: image - 1024, False, "NotHounsfield"),
        ("CT", lambda image: np.where(image == -1000, 0, 1600 - image), False, "NotHounsfield"),
        ("CT", lambda image: image / 500, False, "NotHounsfield"),
        ("venous", lambda image: image, False, "CtNotDeclared"),
        ("T2", lambda image: image.clip(0) * 1e4, False, None),
    ],
)
def test_hounsfield_units_need_both_the_name_and_the_values(tmp_path, channel, change, hounsfield, code):
    found = survey(site(tmp_path, NAMES[:2], channel=channel, change=change), Selection(refuses_misreadings=False))
    assert found.statistics.channels[0].hounsfield == hounsfield
    assert [notice.code for notice in found.notices] == ([code] if code else [])


@pytest.mark.parametrize(
    ("odd", "codes"),
    [
        ({"change": lambda image: image + 1024}, ["NotHounsfield"]),
        ({"change": np.ones_like}, ["ChannelConstant"]),
        ({"spacing": (1, 1, 5)}, []),
        ({"spacing": (0.001,) * 3}, ["SpacingImplausible"]),
        ({"mask": 0 * liver()}, ["LabelMapEmpty"]),
    ],
)
def test_one_odd_case_is_found_and_does_not_move_the_window(tmp_path, odd, codes):
    usual = {"spacing": (1, 1, 1.25)}  # 1 mm at the origin would be a header without geometry
    found = survey(site(site(tmp_path, **usual), ["case_9"], **usual | odd))
    assert [(notice.code, notice.cases) for notice in found.notices] == [(code, ("case_9",)) for code in codes]
    assert found.statistics.channels[0].upper < 170


def test_a_label_in_no_case_is_a_warning_unless_declared_undrawn(tmp_path):
    assert warnings(site(tmp_path, mask=liver(1))) == [("LabelNeverDrawn", 6)]
    assert warnings(site(tmp_path, [], undrawn=["tumour"])) == []


def test_a_header_that_swaps_left_and_right_is_found(tmp_path):
    kidneys = {"mask": pair(), "labels": {"Kidney_L": 1, "Kidney_R": 2}}
    assert warnings(site(tmp_path, **kidneys)) == []
    assert warnings(site(tmp_path, NAMES[:1], spacing=(-1, 1, 1), **kidneys)) == [("SidesSwapped", 1)]


def test_a_name_too_long_for_a_job_is_reported(tmp_path):
    assert warnings(site(tmp_path, labels={"liver": 1, "t" * 65: 2})) == [("StatisticsUnavailable", 6)]


@pytest.mark.parametrize(
    ("south", "code", "text"),
    [
        ({"spacing": (1, 1, 1.25), "labels": {"Liver": 1, "Tumor": 2}}, None, ""),
        ({"mask": liver(1), "undrawn": ["tumour"]}, None, ""),
        ({"mask": liver(1)}, None, ""),
        ({"mask": liver(1), "labels": {"liver": 1}}, "LabelsDiffer", "at south: tumour"),
        ({"labels": {"liver": 2, "tumour": 1}}, None, ""),
        ({"labels": {"liver": [1, 2], "tumour": 2}}, "OverlapDiffers", "overlap at south"),
        ({"spacing": (1, 1, 5)}, None, ""),
        ({"mask": liver()[..., 8:9]}, "DimensionsDiffer", "2D at south"),
        ({"channel": "PET"}, "ChannelsDiffer", "pet at south"),
        ({"change": lambda image: image / 500}, "IntensitiesDiffer", "not at south"),
        ({"change": lambda image: image + np.float32(400) * (liver() > 0)}, "IntensitiesDiffer", "540 HU at south"),
    ],
)
def test_differences_between_sites(tmp_path, south, code, text):
    roots = [site(tmp_path / "south", NAMES[:2], **south), site(tmp_path / "north", NAMES[2:4])]
    found = compare_sites({root.name: survey(root).statistics for root in roots})
    assert [each.code for each in found] == ([code] if code else [])
    assert all(text in each.message and "south" in each.sites for each in found)


def test_releases_of_brats_raise_no_alarm(tmp_path):
    new = survey(brats(tmp_path / "new"))
    old = survey(brats(tmp_path / "old", 4, "_"))
    assert new.notices + old.notices + compare_sites({"new": new.statistics, "old": old.statistics}) == []


@needs_real_data
@pytest.mark.thorough
def test_real_mri_raises_no_alarm():
    found = survey(REAL / "hippocampus")
    assert found.notices + found.problems == []
    assert (found.statistics.cases, found.statistics.sided_axes) == (219, (1,))


@needs_real_data
@pytest.mark.parametrize(("kind", "shift", "fits"), [("ct", 0, True), ("ct", 1024, False), ("mr", 0, False)])
def test_real_scans_are_told_apart_by_their_values(kind, shift, fits):
    values = nibabel.load(REAL / f"ct-organs/example_{kind}_sm.nii.gz").get_fdata(dtype=np.float32)
    assert scale_of(values + shift).fits_ct == fits


def test_every_warning_is_in_the_manual():
    page = (Path(__file__).parents[4] / "docs/reference/troubleshooting.md").read_text(encoding="utf-8")
    assert [code for code in SENTENCES if f"`{code}`" not in page] == []
