"""Reading only a window of a scan gives the crop and the warnings of the whole scan, or no result at all."""

import tracemalloc
from dataclasses import replace

import nibabel
import numpy as np
import pytest
from tests.unit.imaging.classification.factories import classifier_plan

from fedward_imaging.classification.lesion_window import read_window
from fedward_imaging.classification.pictures import crop_of_lesion, pictures_of_scan
from fedward_imaging.damage.faults import Fault
from fedward_imaging.datasets import Case, LesionLabels, Volume
from fedward_imaging.datasets.checking import read_lesion
from fedward_imaging.datasets.inputs import masks_without_scans
from fedward_imaging.training.plausibility import unlike_training

pytestmark = pytest.mark.torch

PLAN = classifier_plan(lesion="tumour", patch=[28, 28, 3], normalization=[{"method": "zscore"}])
LESION = LesionLabels({"organ": frozenset({1}), "tumour": frozenset({2})}, ("tumour",))

# Each change sets a part of the scan or of the mask to a value.
USUAL = {
    "plain": [],
    "padded": [("scan", np.s_[:3, :3], -3024)],
    "spike": [("scan", np.s_[1, 2, 3], 30000)],
    "equal lesions": [("mask", np.s_[:], 0), ("mask", np.s_[:2, -2:, :2], 2), ("mask", np.s_[-2:, :2, -2:], 2)],
}
UNUSUAL = {
    "NaN": [("scan", np.s_[1, 1, 1], np.nan)],
    "infinity": [("scan", np.s_[1, 1, 1], np.inf)],
    "blank border": [("scan", np.s_[:5], 0), ("scan", np.s_[:, -4:], 0)],
    "many spikes": [("scan", np.s_[1:-1:2, 1:-1:3, 1:-1], 30000)],
    "high padding": [("scan", np.s_[:9, :9], 30000)],
    "gap": [("scan", np.s_[:, 11], -1000)],
    "gap in padding": [("scan", np.s_[:, :, 5], -1000), ("scan", np.s_[:9, :9], -3024)],
    "constant": [("scan", np.s_[:], 7)],
    "empty": [("scan", np.s_[:], 0)],
    "no lesion": [("mask", np.s_[:], 0)],
    "inverted": [("mask", np.s_[:], 2), ("mask", np.s_[5:9, 5:9, 5:9], 0)],
    "unnamed label": [("mask", np.s_[:5, :5, :5], 3)],
    "fraction": [("mask", np.s_[0, 0, 0], 0.5)],
}


def save(values, affine, path, random):
    """Save a volume on random axes, and often as scaled integers."""
    axes = np.c_[random.permutation(3), random.choice([-1, 1], 3)]
    image = nibabel.Nifti1Image(values, affine).as_reoriented(axes)
    if np.isfinite(values).all() and random.random() < 0.5:
        image = nibabel.Nifti1Image((image.get_fdata() + 1024).astype(np.int16), image.affine)
        image.header.set_slope_inter(1, -1024)
    if random.random() < 0.2:
        image.header["pixdim"][1:4] = 1
    nibabel.save(image, path)
    return Volume(path)


def case_of(scan, mask, folder):
    for name, values in (("scan", scan), ("mask", mask)):
        nibabel.save(nibabel.Nifti1Image(values, np.eye(4)), folder / f"{name}.nii")
    return Case("case", {"image": Volume(folder / "scan.nii")}, Volume(folder / "mask.nii"), lesion=LESION)


def random_case(folder, seed, changes=(), ending=".nii", shift=0):
    random = np.random.default_rng(seed)
    shape = (80, 70, 50) if seed % 4 == 0 else tuple(random.integers(20, 40, 3))
    scan = random.choice([-1000, 40], shape) + random.normal(0, 30, shape)
    mask = np.zeros(shape, np.float32)
    for value in [1] + [2] * random.integers(1, 4):
        corner = random.integers(-5, shape).clip(0)
        mask[tuple(map(slice, corner, corner + random.integers(1, 12, 3)))] = value
    for name, part, value in changes:
        {"scan": scan, "mask": mask}[name][part] = value
    steps = nibabel.eulerangles.euler2mat(*random.normal(0, 0.1, 3)) * random.choice([0.1, 0.7, 1, 2.5, 20], 3)
    affine = nibabel.affines.from_matvec(steps, random.normal(0, 100, 3))
    image = save(scan.astype(np.float32), affine, folder / f"scan{ending}", random)
    affine[0, 3] += shift
    return Case("case", {"image": image}, save(mask, affine, folder / f"mask{ending}", random), lesion=LESION)


@pytest.mark.parametrize("kind", [*USUAL, *UNUSUAL])
def test_a_window_gives_the_crop_and_the_warnings_of_the_whole_scan(tmp_path, kind):
    for seed in range(40 if kind == "plain" else 5):
        case = random_case(tmp_path, seed, (USUAL | UNUSUAL)[kind])
        found = read_window(case, PLAN)
        if found is None and kind in UNUSUAL:
            continue
        window, warnings = found
        whole = read_lesion(case, ["image"])
        assert np.array_equal(crop_of_lesion(window, PLAN), crop_of_lesion(whole, PLAN))
        assert pictures_of_scan(window, PLAN).equal(pictures_of_scan(whole, PLAN))
        assert window.findings == whole.findings
        assert warnings == unlike_training(whole.image, None, PLAN, crop_of_lesion(whole, PLAN))


@pytest.mark.parametrize(
    ("part", "value", "expected", "is_streamed"),
    [
        (np.s_[:20, :20], -3024, [], True),
        (np.s_[:20, :20], -2000, [], True),
        (np.s_[5, 5, 5], 30000, [], True),
        (np.s_[:, :, 5], -1000, [], True),
        (np.s_[:30, :30], -3024, [Fault.PADDING], True),
        (np.s_[28, 28, 28], 30000, [Fault.SPIKES], True),
        (np.s_[:, :, 36:50], -1000, [Fault.GAP], False),
        (np.s_[:, :, 36:], -1000, [], False),
        (np.s_[20:45, 20:45, 20:45], -3024, ["blank in and around"], False),
    ],
)
def test_a_ct_gets_a_warning_only_for_damage_that_reaches_the_crop(tmp_path, part, value, expected, is_streamed):
    random = np.random.default_rng(0)
    scan = random.choice([-1000, 40], (60, 60, 60)) + random.normal(0, 30, (60, 60, 60))
    scan[part] = value
    mask = np.zeros(scan.shape, np.uint8)
    mask[30:36, 30:36, 30:36] = 2
    case = case_of(scan, mask, tmp_path)

    whole = read_lesion(case, ["image"])
    warnings = unlike_training(whole.image, None, PLAN, crop_of_lesion(whole, PLAN))

    assert all(words in warning.message for words, warning in zip(expected, warnings, strict=True))
    found = read_window(case, PLAN)
    assert (found and found[1]) == (warnings if is_streamed else None)


def test_gas_beside_a_lesion_in_soft_tissue_is_no_damage(tmp_path):
    scan = np.random.default_rng(0).normal(40, 10, (60, 60, 60))
    scan[:15] -= 1040
    scan[24:30, 24:30, 24:36] = -1000
    mask = np.zeros(scan.shape, np.uint8)
    mask[30:36, 30:36, 30:36] = 2
    assert read_window(case_of(scan, mask, tmp_path), PLAN)[1] == []


@pytest.mark.parametrize(
    ("channel", "scaling", "count"),
    [("adc", {"method": "zscore"}, 1), ("ct", {"method": "window", "lower": -1000, "upper": 400}, 0)],
)
def test_the_unit_of_a_streamed_ct_is_checked(tmp_path, channel, scaling, count):
    plan = classifier_plan(channels=[channel], lesion="tumour", patch=[28, 28, 3], normalization=[scaling])
    case = random_case(tmp_path, 4)
    _, warnings = read_window(replace(case, images={channel: case.images["image"]}), plan)
    assert len(warnings) == count


def test_a_mask_that_lies_elsewhere_gives_no_window(tmp_path):
    assert read_window(random_case(tmp_path, 1, shift=30), PLAN) is None


@pytest.mark.parametrize("name", ["scan", "mask"])
@pytest.mark.parametrize(("ending", "tail"), [(".nii", b""), (".nii.gz", b""), (".nii.gz", bytes(8))])
def test_a_file_with_a_damaged_end_gives_no_window(tmp_path, name, ending, tail):
    case = random_case(tmp_path, 1, ending=ending)
    assert read_window(case, PLAN)
    file = tmp_path / f"{name}{ending}"
    file.write_bytes(file.read_bytes()[:-8] + tail)
    assert read_window(case, PLAN) is None


def test_memory_does_not_grow_with_the_number_of_slices(tmp_path):
    case = random_case(tmp_path, 1)
    read_window(case, PLAN)  # imports SciPy
    peaks = []
    for slices in (40, 400):
        scan = np.random.default_rng(0).integers(-1000, 100, (128, 128, slices), np.int16)
        mask = np.zeros(scan.shape, np.uint8)
        mask[:9, :9, :9] = mask[-1, -1, -1] = 2
        case = case_of(scan, mask, tmp_path)
        tracemalloc.start()
        try:
            assert masks_without_scans(tmp_path, [case], [], {}).labels == {"foreground": {2}}
            assert read_window(case, PLAN)
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    assert peaks[1] < 1.1 * peaks[0]
