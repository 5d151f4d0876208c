"""The data check and a prediction find the same damage, and a structure that may go on is marked as partial."""

import numpy as np
import pytest
from tests.unit.imaging.mri_scans import mri_plan, spoilt, tissue
from tests.unit.imaging.survey.sites import describe, save

from fedward_imaging.damage.faults import Fault
from fedward_imaging.damage.missing_slices import FieldOfView
from fedward_imaging.datasets import Volume
from fedward_imaging.datasets.checking import numbers_of
from fedward_imaging.io.reading import read_file
from fedward_imaging.survey import survey
from fedward_imaging.training.plausibility import unlike_training
from fedward_protocol.reasons import RefusedError


def ball(centre, radius):
    return radius > np.linalg.norm(np.indices(tissue().shape).T - centre, axis=-1).T


LESION = ball((20, 20, 10), 4)


def notices_of(root, scan):
    for case, image in {"sound": tissue()[::-1], "odd": scan}.items():
        save(root / f"imagesTr/{case}_0000.nii", image)
        save(root / f"labelsTr/{case}.nii", LESION.astype(np.uint8))
    describe(root, channel_names={0: "T1"}, labels={"lesion": 1})
    return {each.code: each for each in survey(root).notices}


@pytest.mark.parametrize(
    ("place", "value", "code", "fault", "is_repaired"),
    [
        (np.s_[..., 3], 0, "SlicesBlank", Fault.GAP, False),
        (np.s_[:, 30:33], 50, "SlicesBlank", Fault.GAP, False),
        (np.s_[:6], -2000, "ValuesExtreme", Fault.PADDING, True),
        (np.s_[0, 0, 0], 32767, "ValuesExtreme", Fault.SPIKES, True),
        (np.s_[1::6, 1::6, 1::5], 32767, "ValuesExtreme", Fault.MANY_SPIKES, False),
        (np.s_[1::3, 1::3, 1::3], 32767, "ValuesExtreme", Fault.MANY_SPIKES, False),
        (np.s_[..., 3], 50 * tissue()[..., 3], "ValuesExtreme", Fault.MANY_SPIKES, False),
        (np.s_[..., 3], 1e-9 * tissue()[..., 3], "SlicesBlank", Fault.GAP, False),
    ],
)
def test_check_and_prediction_name_the_same_damage(place, value, code, fault, is_repaired, tmp_path):
    scan = spoilt(place, value)

    notice = notices_of(tmp_path, scan)[code]
    (note,) = unlike_training(scan[None], None, mri_plan())

    assert notice.cases == ("odd",)
    assert fault in notice.message
    assert fault in note.message
    assert unlike_training(scan[None], None, mri_plan(robustScaling=True)) == ([] if is_repaired else [note])


HEAD = tissue() * ball((20, 20, 10), 9.05)


@pytest.mark.parametrize(
    ("channels", "mask", "partial"),
    [
        ([tissue()], LESION, ""),
        ([tissue()[..., 10:11]], LESION[..., 10:11], ""),
        ([tissue()[..., :11]], LESION[..., :11], "edge"),
        ([tissue()[19:]], LESION[19:], "edge"),
        ([tissue(), spoilt(np.s_[..., 14:], 0)], LESION, "blank"),
        ([spoilt(np.s_[..., 15:], 0)], LESION, ""),
        ([spoilt(np.s_[..., 11:], 0)], spoilt(np.s_[..., 10:], False, LESION), "blank"),
        ([spoilt(np.s_[:3], -3024, spoilt(np.s_[..., 11:], -1024))], LESION, "blank"),
        ([spoilt(np.s_[:, :3], -3024, HEAD)], ball((25, 20, 10), 4.05), ""),
        ([np.float32(HEAD > 0) + LESION], LESION, ""),
        ([HEAD], ball((25, 20, 10), 4.05), ""),
        ([spoilt(np.s_[28:], 0, HEAD)], ball((25, 20, 10), 4.05), "blank"),
    ],
)
def test_a_structure_is_partial_where_the_scan_breaks_off(channels, mask, partial):
    assert FieldOfView(np.stack(channels)).cuts(mask) == partial


def test_a_tiny_object_on_a_blank_background_is_no_mask(tmp_path):
    assert "MaskSuspected" not in notices_of(tmp_path, tissue() * ball((20, 20, 10), 2))


@pytest.mark.parametrize(
    ("background", "remedy"),
    [(np.nan, "replace NaN"), (-1, "negative"), (-1024, "intercept"), (0.4, "nearest"), (70000, "number them")],
)
def test_a_mask_with_impossible_values_gets_the_remedy_for_them(background, remedy, tmp_path):
    path = tmp_path / "mask.nii"
    save(path, np.where(LESION, 1, background).astype(np.float32))
    with pytest.raises(RefusedError, match=remedy):
        numbers_of(read_file(path), Volume(path))
