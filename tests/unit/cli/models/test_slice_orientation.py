"""A network receives the same slice in the same way, whatever the order in which its file stores the voxels."""

import nibabel
import numpy as np
import pytest
from nibabel.orientations import axcodes2ornt
from PIL import Image
from tests.unit.cli.models.classifier_bundles import exported_classifier
from tests.unit.imaging.classification.factories import classifier_plan
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_imaging.datasets import Case, CaseTable, Snapshot, Volume
from fedward_imaging.datasets.checking import read_case, read_images

pytestmark = pytest.mark.torch

SHOWN = np.random.default_rng(0).integers(0, 256, (14, 28)).astype(np.int16)
"""The rows and columns of a viewer: the patient's right is at the left, and the front at the top."""
SHOWN[0, 0] = 0
WITH_AIR = np.where(SHOWN == 0, -1000, SHOWN).astype(np.int16)
BARE = np.diag([0.5, 0.5, 1, 1])
PLACED = nibabel.affines.from_matvec(BARE[:3, :3], [-7, -3, 20])
CROPPED = nibabel.Nifti1Image(np.zeros((64, 64, 1), np.int16), BARE).slicer[9:37, 5:19].affine
PADDED = nibabel.affines.from_matvec(BARE[:3, :3], [-2, -1, 0])
CENTRED = nibabel.affines.from_matvec(BARE[:3, :3], [-7, -3, 0])
OFF_CENTRE = nibabel.affines.from_matvec(BARE[:3, :3], [7, 3, 20])
CORONAL = PLACED[[0, 2, 1, 3]]
ORDERS = ("RAS", "LPS", "LAS", "RPI", "ARS", "SPL")
SETTINGS = {"args": {"trained_blocks": 1}, "patch": [28, 14]}
SETTINGS |= {"normalization": [{"method": "window", "lower": 0, "upper": 256}]}


def save(path, values, affine, order):
    """Store values (columns, rows) that lie on `affine`, and let NiBabel reorder them."""
    image = nibabel.as_closest_canonical(nibabel.Nifti1Image(values[..., None], affine))
    nibabel.save(image.as_reoriented(nibabel.orientations.ornt_transform(*map(axcodes2ornt, ("RAS", order)))), path)
    return path


def inputs(path, plan):
    """Return the network's input in training, and in prediction."""
    from fedward_imaging.classification.pictures import pictures_of_scan

    case = Case("slice", {"image": Volume(path)}, None)
    table = CaseTable(Snapshot(path.parent), "table", (case,), ("image",), {}, targets=("diagnosis",))
    scans = read_case(table, case, ["image"]), read_images(case, ["image"])
    return [256 * pictures_of_scan(scan, plan)[0, 0].float().numpy() for scan in scans]


def bundle_of(plan, tmp_path, monkeypatch):
    folder = Folder(tmp_path / "run")
    folder.make()
    agent.create_model(plan, tmp_path).rename(folder.model)
    write_classifier_bundle(folder, plan, {})
    return exported_classifier(folder.bundle, monkeypatch)


@pytest.mark.parametrize(
    ("values", "affine"),
    [
        pytest.param(SHOWN.T[::-1, ::-1], PLACED, id="MR"),
        pytest.param(SHOWN.T[::-1, ::-1], OFF_CENTRE, id="MR beside the scanner's origin"),
        pytest.param(SHOWN.T[::-1, ::-1], CENTRED, id="MR through the scanner's origin"),
        pytest.param(SHOWN.T[::-1, ::-1], CORONAL, id="coronal MR"),
        pytest.param(SHOWN.T[::-1, ::-1], np.diag([0.5, 0.5, 4, 1]), id="MR without a position"),
        pytest.param(WITH_AIR.T[::-1, ::-1], BARE, id="CT without a position"),
        pytest.param(SHOWN.T, BARE, id="radiograph"),
        pytest.param(SHOWN.T, CROPPED, id="cropped radiograph"),
        pytest.param(SHOWN.T, PADDED, id="padded radiograph"),
        pytest.param(WITH_AIR.T, np.eye(4), id="converted picture"),
    ],
)
def test_a_classifier_receives_a_slice_as_its_png(values, affine, tmp_path):
    plan = classifier_plan(uprightSlices=True, **SETTINGS)
    Image.fromarray(SHOWN.astype(np.uint8)).save(tmp_path / "slice.png")

    for path in [tmp_path / "slice.png", *(save(tmp_path / f"{each}.nii", values, affine, each) for each in ORDERS)]:
        for found in inputs(path, plan):
            np.testing.assert_allclose(found, SHOWN, atol=0.2, err_msg=path.name)


@pytest.mark.parametrize(("is_upright", "of_ras"), [(True, SHOWN), (None, SHOWN[::-1, ::-1])], ids=["new", "stored"])
def test_a_model_and_its_bundle_keep_the_rule_of_their_plan(is_upright, of_ras, tmp_path, monkeypatch):
    plan = classifier_plan(uprightSlices=is_upright, **SETTINGS)
    classifier = bundle_of(plan, tmp_path, monkeypatch)

    for order, expected in {"RAS": of_ras, "LPS": SHOWN}.items():
        path = save(tmp_path / f"{order}.nii", SHOWN.T[::-1, ::-1], PLACED, order)
        for found in [*inputs(path, plan), 256 * classifier.pictures(path)[0, 0].numpy()]:
            np.testing.assert_allclose(found, expected, atol=0.2, err_msg=order)


@pytest.mark.parametrize(
    ("unit", "spacing", "values"),
    [("meter", [0.0005, 0.0005, 0.004], SHOWN.T[::-1, ::-1]), ("micron", [0.5, 0.5, 4], SHOWN.T)],
    ids=["MR in metres", "microscopy"],
)
def test_a_model_and_its_bundle_judge_a_header_in_millimetres(unit, spacing, values, tmp_path, monkeypatch):
    plan = classifier_plan(uprightSlices=True, **SETTINGS)
    path = tmp_path / "slice.nii"
    image = nibabel.Nifti1Image(values[..., None], np.diag([*spacing, 1]))
    image.header.set_xyzt_units(unit)
    nibabel.save(image, path)

    for found in [*inputs(path, plan), 256 * bundle_of(plan, tmp_path, monkeypatch).pictures(path)[0, 0].numpy()]:
        np.testing.assert_allclose(found, SHOWN, atol=0.2)


def test_a_bundle_crops_a_lesion_alike_in_metres_and_millimetres(tmp_path, monkeypatch):
    plan = classifier_plan(lesion="mass", **SETTINGS | {"patch": [28, 28, 3]})
    classifier = bundle_of(plan, tmp_path, monkeypatch)
    scan = np.random.default_rng(0).integers(0, 256, (24, 24, 24)).astype(np.int16)
    mask = np.pad(np.ones((4, 4, 4), np.uint8), 10)

    found = []
    for unit, size in {"mm": 2, "meter": 0.002}.items():
        for name, values in {"scan.nii": scan, "mask.nii": mask}.items():
            image = nibabel.Nifti1Image(values, np.diag([size, size, size, 1]))
            image.header.set_xyzt_units(unit)
            nibabel.save(image, tmp_path / name)
        found.append(classifier.pictures(tmp_path / "scan.nii", mask=tmp_path / "mask.nii").numpy())

    np.testing.assert_array_equal(*found)
