"""Pictures, the backbone, its stored features, and fine-tuning."""

from pathlib import Path

import numpy as np
import pytest
from hack.dicom_files import write_series
from PIL import Image
from tests.unit.imaging.classification.factories import classifier_plan, published_backbone
from tests.unit.imaging.classification.fine_tuning import a_task, fine_tuning_plan, volumes_with_a_finding

from fedward_cli.prediction.dicom_inputs import find_dicom
from fedward_cli.prediction.dicom_results import as_files
from fedward_imaging.classification.logistic import UNKNOWN, log_losses
from fedward_imaging.datasets import Case, CaseTable, Snapshot, Volume
from fedward_imaging.datasets.checking import read_case, read_images
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

EIGHT_BITS = [{"method": "window", "lower": 0, "upper": 255}]


def test_the_backbone_computes_what_the_published_model_does():
    import torch

    from fedward_imaging.classification.backbone import Backbone

    backbone = Backbone((56, 42), 12).eval()
    backbone.load_published(published_backbone())
    picture = (np.sin(np.arange(3 * 42 * 56) / 7) / 2 + 0.5).astype(np.float32).reshape(1, 3, 42, 56)

    features = backbone.describe(torch.from_numpy(picture))[0]

    from_transformers = [0.6275, 0.6335, 1.7518, -0.2546, -0.5642, 0.8867]
    assert features[::128].tolist() == pytest.approx(from_transformers, abs=2e-3)


def test_multi_level_features_are_those_of_shallower_backbones():
    import torch

    from fedward_imaging.classification.backbone import Backbone

    backbone = Backbone((56, 112), 7, multi_level=True).eval()
    pictures = torch.rand(2, 3, 112, 56, generator=torch.Generator().manual_seed(0))
    inputs = (pictures - torch.tensor([[[0.485]], [[0.456]], [[0.406]]])) / torch.tensor(
        [[[0.229]], [[0.224]], [[0.225]]]
    )
    for name, values in backbone.named_parameters():
        if name.endswith("gamma"):  # a new block hardly changes its input
            torch.nn.init.ones_(values)

    features = backbone.describe(pictures)

    for level, depth in reversed(list(enumerate((1, 3, 5, 7)))):
        backbone.vit.blocks = backbone.vit.blocks[:depth]
        tokens = backbone.vit.forward_features(inputs)
        grid = tokens[:, 1:].reshape(2, 8, 4, -1)
        expected = torch.stack([tokens[:, 0], grid.mean(dim=(1, 2)), grid[:, 2:6, 1:3].mean(dim=(1, 2))], dim=1)
        assert torch.allclose(features.reshape(2, 4, 3, -1)[:, level], expected, atol=1e-4)


@pytest.mark.parametrize("factor", [1, 16, 1 / 255], ids=["8 bits", "12 bits", "0 to 1"])
def test_a_picture_arrives_upright_and_visible_whatever_its_depth(factor):
    from fedward_imaging.classification.pictures import pictures_of

    shown = np.linspace(0, 255, 14 * 28, dtype=np.float32).reshape(14, 28)

    pictures = pictures_of(
        (shown.T * factor)[None, :, :, None], classifier_plan(patch=[28, 14], normalization=EIGHT_BITS)
    )

    assert np.allclose(pictures[0, 0], shown / 255, atol=1e-3)


@pytest.mark.parametrize(
    "orientation",
    [[1, 0, 0, 0, 1, 0], [1, 0, 0, 0, 0, -1], [0, 1, 0, 0, 0, -1]],
    ids=["axial", "coronal", "sagittal"],
)
def test_a_slice_in_dicom_arrives_like_a_png_of_it(orientation, tmp_path):
    from fedward_imaging.classification.pictures import pictures_of_scan

    plan = classifier_plan(patch=[28, 14], normalization=EIGHT_BITS)
    shown = np.random.default_rng(0).integers(0, 256, (14, 28), np.uint8)
    Image.fromarray(shown).save(tmp_path / "slice.png")
    write_series(tmp_path / "export", shown.T, modality="MR", ImageOrientationPatient=orientation)
    ((_, series),) = find_dicom([tmp_path / "export"], plan, None).cases

    for case in (Case("slice", {"image": Volume(tmp_path / "slice.png")}, None), as_files(series, tmp_path)[0]):
        in_training = read_case(
            CaseTable(Snapshot(Path()), "table", (case,), ("image",), {}, targets=("diagnosis",)), case, ["image"]
        )
        for scan in (in_training, read_images(case, ["image"])):
            assert np.allclose(pictures_of_scan(scan, plan)[0, 0], shown / 255, atol=1e-3)


def test_a_volume_gives_evenly_spaced_slices_of_its_part_that_shows_anything():
    from fedward_imaging.classification.pictures import pictures_of

    volume = np.zeros((1, 30, 14, 14), np.float32)
    volume[0, 10:22, :, 13] = np.arange(10, 22)[:, None]
    plan = classifier_plan(patch=[14, 14, 4], args={"slice_axis": 0}, normalization=EIGHT_BITS)

    pictures = pictures_of(volume, plan)

    assert (pictures[:, 0, 0, 0] * 255).round().tolist() == [11, 14, 17, 20], "the head is at the top"
    with pytest.raises(RefusedError, match="a scan is a volume, but the model is for 2D images"):
        pictures_of(volume, classifier_plan())


def test_both_kinds_of_training_have_the_same_loss():
    import torch

    from fedward_imaging.classification.fine_tuning import cross_entropy

    logits = np.array([[2.0, 0, 0, 0], [0, 1, 1, 1]])
    classes = np.array([[0, UNKNOWN], [1, 2]])
    expected = [np.log(1 + np.e**2), np.log(2) + np.log(3)]

    assert log_losses(logits, classes, [1, 3]) == pytest.approx(expected)
    assert cross_entropy(torch.tensor(logits), torch.tensor(classes), [1, 3]).item() == pytest.approx(np.mean(expected))


def test_fine_tuning_finds_the_one_slice_that_matters_and_changes_only_the_last_blocks():
    import torch

    from fedward_imaging.classification.fine_tuning import fine_tune
    from fedward_imaging.classification.inference import network_logits
    from fedward_imaging.classification.network import Network

    plan = fine_tuning_plan()
    torch.manual_seed(0)
    network = Network(plan)
    before = {name: values.clone() for name, values in network.state_dict().items()}
    examples = volumes_with_a_finding(24)

    fine_tune(network, examples[:16], plan, a_task(12))

    logits = [network_logits(network, example.kept())[0] for example in examples[16:]]
    assert max(logits[::2]) < min(logits[1::2])
    changed = [name for name, values in network.state_dict().items() if not torch.equal(values, before[name])]
    trained = ("backbone.vit.blocks.1.", "backbone.vit.norm.", "attention.", "head.")
    assert {prefix for prefix in trained for name in changed if name.startswith(prefix)} == set(trained)
    assert all(name.startswith(trained) for name in changed)
