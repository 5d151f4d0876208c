"""A hollow ball keeps its place and its millilitres in every format. Other libraries read all results."""

from pathlib import Path

import highdicom
import nibabel
import numpy as np
import pydicom
import pytest
import SimpleITK
from hack.dicom_files import decimals, write_series
from nibabel.affines import apply_affine, from_matvec
from scipy.spatial.transform import Rotation
from skimage.measure import points_in_poly
from tests.unit.cli.trained_models import deliver, predict, table, voxels
from tests.unit.node.trainer.brats_folders import a_plan

pytestmark = pytest.mark.torch

INNER_MM = 10
OUTER_MM = 17
MILLILITRES = 4 / 3 * np.pi * (OUTER_MM**3 - INNER_MM**3) / 1000
FIELD_MM = 48
TO_RAS = np.diag([-1, -1, 1, 1])
ENDINGS = ("nii.gz", "nrrd", "mha")


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return threshold_model(tmp_path_factory.mktemp("threshold"))


def threshold_model(folder, **training):
    """Return a model that marks where the mean of its channels exceeds 500. Its first channel is the coarse one."""
    from monai.networks.nets import UNet
    from safetensors.torch import save_file

    args = {"channels": [4, 4], "strides": [1], "num_res_units": 1, "norm": "batch"}
    args |= {"kernel_size": 1, "up_kernel_size": 1}
    weights = {name: each for name, each in UNet(3, 2, 1, **args).state_dict().items() if each.is_floating_point()}
    for name, each in weights.items():
        each.fill_(name.endswith(("running_var", "N.weight", "A.weight")))
    weights["model.0.conv.unit0.conv.weight"][0] = 1
    weights["model.2.0.conv.weight"][0] = 50
    window = {"method": "window", "lower": 0, "upper": 1000, "mean": 500, "std": 100}
    plan = a_plan(
        model={"network": {"name": "UNet", "args": args}},
        data={"dataset": "balls", "modalities": ["adc", "t2w"], "regions": {"wall": ["wall"]}},
        training={"patch": [48, 48, 48], "activation": "sigmoid", "normalization": [window] * 2, **training},
    )
    save_file(weights, folder / "weights")
    return deliver(folder / "model", plan, folder / "weights")


def depth_in_wall(points, centre):
    radius = np.linalg.norm(points - centre, axis=-1)
    return np.minimum(radius - INNER_MM, OUTER_MM - radius)


def store(name, random, centre, spacing, kind="oblique"):
    """Scan the ball on a random grid, and write it in each format that can hold that grid. Positions are LPS."""
    axes = (
        np.eye(3)[random.permutation(3)] if kind == "flipped" else Rotation.from_quat(random.normal(size=4)).as_matrix()
    )
    steps = axes * spacing * random.choice([-1, 1], 3)
    if "tilted" in kind:
        steps[:, 2] += random.uniform(0.2, 0.4) * steps[:, 1]
    shape = np.ceil(FIELD_MM / spacing).astype(int)
    affine = from_matvec(steps, centre - steps @ (shape - 1) / 2 + random.uniform(-2, 2, 3))
    gaps = np.ones(shape[2])
    if "uneven" in kind:
        gaps[shape[2] // 2 :] = random.choice([1.6, 2])
    planes = np.cumsum(gaps) - 1
    points = apply_affine(affine, np.stack(np.meshgrid(*map(np.arange, shape[:2]), planes, indexing="ij"), axis=-1))
    values = np.rint(np.clip(500 + 100 * depth_in_wall(points, centre), 100, 900)).astype(np.int16)
    write_series(
        "dicom",
        values,
        TO_RAS @ affine,
        "MR",
        SeriesDescription=name,
        StudyInstanceUID="1.2.3",
        FrameOfReferenceUID="1.2.4",
        ImagePositionPatient=lambda index: decimals(points[0, 0, index]),
        SliceThickness=lambda index: decimals(gaps[index] * spacing[2]),
    )
    if kind in ("oblique", "flipped"):
        image = SimpleITK.GetImageFromArray(values.T)
        image.SetSpacing(spacing)
        image.SetDirection((steps / spacing).ravel())
        image.SetOrigin(affine[:3, 3])
        Path("files").mkdir(exist_ok=True)
        for ending in ENDINGS:
            SimpleITK.WriteImage(image, f"files/{ending[:3]}_{name}.{ending}")
    return values.shape


def read_label_map(path):
    """Return the centres of the marked voxels, and the cubic millimetres of each."""
    image = SimpleITK.ReadImage(path)
    affine = from_matvec(np.reshape(image.GetDirection(), (3, 3)) * image.GetSpacing(), image.GetOrigin())
    points = apply_affine(affine, np.argwhere(SimpleITK.GetArrayFromImage(image).T))
    return points, np.full(len(points), np.prod(image.GetSpacing()))


def read_seg(path):
    volume = highdicom.seg.segread(path).get_volume(combine_segments=True)
    points = apply_affine(volume.affine, np.argwhere(volume.array))
    return points, np.full(len(points), np.prod(volume.spacing))


def read_rtstruct(path):
    """Fill each contour by itself, like a reader that does not look for holes."""
    images = [each for each in map(pydicom.dcmread, sorted(Path("dicom").iterdir())) if each.SeriesDescription == "t2w"]
    first = images[0]
    steps = np.reshape(first.ImageOrientationPatient, (2, 3)) * np.array(first.PixelSpacing)[::-1, None]
    origins = np.array([each.ImagePositionPatient for each in images])
    voxel_volumes = np.abs(np.gradient(origins @ np.cross(*steps)))
    pixels = np.argwhere(np.ones((first.Columns, first.Rows)))
    points = []
    volumes = []
    for contour in pydicom.dcmread(path).ROIContourSequence[0].ContourSequence:
        index = [each.SOPInstanceUID for each in images].index(contour.ContourImageSequence[0].ReferencedSOPInstanceUID)
        outline = (np.reshape(contour.ContourData, (-1, 3)) - origins[index]) @ np.linalg.pinv(steps)
        marked = pixels[points_in_poly(pixels, outline)]
        points.extend(marked @ steps + origins[index])
        volumes += [voxel_volumes[index]] * len(marked)
    return np.array(points), np.array(volumes)


def write_rules(*channels):
    Path("rules.yaml").write_text("channels:" + "".join(f"\n  {name}: {{description: {name}}}" for name in channels))
    return "--rules=rules.yaml"


@pytest.mark.parametrize(("seed", "kind"), list(enumerate(["oblique", "flipped", "uneven", "tilted and uneven"])))
def test_every_result_has_the_place_and_the_volume_of_the_object(model, seed, kind):
    random = np.random.default_rng(seed)
    centre = random.uniform(-200, 200, 3)
    spacing = random.uniform(1.1, 1.7, 3)
    store("t2w", random, centre, spacing, kind)
    store("adc", random, centre, random.uniform(2, 3, 3))
    Path("dataset.json").write_text('{"resampleTo": "t2w"}')
    inputs = ["dicom"] if "uneven" in kind else ["dicom", "files"]

    assert predict(model, *inputs, write_rules("adc", "t2w"), "--rtstruct", "--out=out") == 0

    reported = [float(row["volume_ml"]) for row in table(Path("out"))]
    assert len(reported) == (1 if "uneven" in kind else 1 + len(ENDINGS))
    assert reported == pytest.approx([reported[0]] * len(reported), rel=0.002)
    on_grid = [*map(read_label_map, Path("out").glob("*.nii.gz")), read_seg("out/dicom_series1.seg.dcm")]
    for _, volumes in on_grid:
        assert volumes.sum() / 1000 == pytest.approx(reported[0], rel=0.002)
    slack = spacing.max() * (2 if "uneven" in kind else 0.5)
    for points, volumes in [*on_grid, read_rtstruct("out/dicom_series1.rtstruct.dcm")]:
        assert volumes.sum() / 1000 == pytest.approx(MILLILITRES, rel=0.05)
        assert np.linalg.norm(np.average(points, axis=0, weights=volumes) - centre) < slack / 3
        assert depth_in_wall(points, centre).min() > -slack


@pytest.mark.parametrize("order", [("t2w", "adc"), ("adc", "t2w")])
def test_without_a_declaration_the_rules_give_the_grid_and_a_coarse_one_is_reported(model, order, capsys):
    random = np.random.default_rng(0)
    shapes = {name: store(name, random, np.zeros(3), np.full(3, size)) for name, size in (("t2w", 3.0), ("adc", 6.0))}

    assert predict(model, "dicom", write_rules(*order), "--out=out") == 0

    assert voxels("out/dicom_series1.nii.gz").shape == shapes[order[0]]
    assert ('"resampleTo": "t2w"' in capsys.readouterr().err) == (order[0] == "adc")


def test_dicom_without_a_declaration_gives_the_millilitres_of_the_grid_that_the_model_was_trained_on(tmp_path):
    random = np.random.default_rng(0)
    shapes = {name: store(name, random, np.zeros(3), np.full(3, size)) for name, size in (("t2w", 3.0), ("adc", 6.0))}
    Path("files/dataset.json").write_text('{"resampleTo": "t2w"}')
    model = threshold_model(tmp_path, spacing=[2.9, 2.9, 3], patch=[16] * 3)

    assert predict(model, "dicom", *Path("files").glob("nii*"), write_rules("adc", "t2w"), "--out=out") == 0

    first, second = (float(row["volume_ml"]) for row in table(Path("out")))
    assert first == pytest.approx(second, rel=0.002)
    assert voxels("out/dicom_series1.nii.gz").shape == shapes["t2w"]


def test_a_model_with_the_voxels_of_the_coarser_channel_is_reported(tmp_path, capsys):
    random = np.random.default_rng(0)
    for name, size in (("t2w", 3.0), ("adc", 6.0)):
        store(name, random, np.zeros(3), np.full(3, size))
    model = threshold_model(tmp_path, spacing=[6] * 3, patch=[16] * 3)

    assert predict(model, "dicom", write_rules("t2w", "adc"), "--out=out") == 0

    assert '"resampleTo": "adc"' in capsys.readouterr().err


def test_a_voxel_size_that_only_pixdim_has_gives_the_millilitres(model):
    box = np.pad(np.ones((10, 10, 4), np.int16), 2)
    image = nibabel.Nifti1Image(np.stack([100 + 800 * box, 200 + 600 * box], axis=-1), np.eye(4))
    image.header.set_zooms((1.5, 1.5, 10, 1))
    nibabel.save(image, "scan.nii")

    assert predict(model, "scan.nii", "--out=out") == 0

    (row,) = table(Path("out"))
    assert float(row["volume_ml"]) == read_label_map("out/scan.nii.gz")[1].sum() / 1000 == 9
    assert "pixdim" in row["note"]
