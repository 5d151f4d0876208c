import numpy as np
import pytest
from scipy import ndimage
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset
from tests.unit.node.trainer import program_agent as agent

from fedward_protocol.plan import Augmentation, Network, Training
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import read_tensors

pytestmark = pytest.mark.torch


@pytest.mark.parametrize(("shape", "patch"), [((16, 16, 16), [16] * 3), ((16, 16, 1), [16] * 2)])
def test_softmax_learns_two_organs_in_3d_and_2d(shape, patch, tmp_path):
    changes = {"rotation": 10, "scaling": 0.1, "gamma": 0.1, "noise": 0.05}
    plan = a_plan(patch=patch, activation="softmax", localSteps=80, warmupSteps=3, augmentation=changes)
    data = write_dataset(tmp_path / "data", two_organs(shape))
    _, first, last = agent.run(plan, data, agent.create_model(plan, tmp_path), tmp_path, [{}, {"trains": False}])
    assert first["metrics"]["dice"][0] < 0.4
    assert min(last["metrics"]["dice_liver"][0], last["metrics"]["dice_spleen"][0]) > 0.85


@pytest.mark.parametrize(("shape", "patch"), [((16, 16, 16), [16] * 3), ((16, 16, 1), [16] * 2)])
def test_deep_supervision_trains_the_lower_head_and_the_model_predicts_without_it(shape, patch, tmp_path):
    import torch

    from fedward_imaging.segmentation.networks import check_network, load_network

    stages = {"filters": [4] * 3, "kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2]}
    network = Network(name="DynUNet", args=stages | {"deep_supervision": True})
    plan = a_plan(patch=patch, activation="softmax", localSteps=3)
    plan = plan.model_copy(update={"model": plan.model.model_copy(update={"network": network})})
    check_network(plan)
    first = agent.create_model(plan, tmp_path)
    agent.run(plan, write_dataset(tmp_path / "data", two_organs(shape)), first, tmp_path, [{}])

    head = "deep_supervision_heads.0.conv.conv.weight"
    assert (read_tensors(tmp_path / "1.safetensors")[head] != read_tensors(first)[head]).all()
    assert load_network(plan, first)(torch.zeros(1, 1, *patch)).shape == (1, 3, *patch)


def test_a_network_with_deep_supervision_does_not_keep_the_graph_of_a_skipped_step():
    import weakref

    import torch
    from monai.networks.nets import DynUNet

    from fedward_imaging.segmentation.networks import supervised_logits

    network = DynUNet(3, 1, 2, [3] * 3, [1, 2, 2], [2, 2], filters=[2] * 3, deep_supervision=True)
    for _ in range(2):
        stages = supervised_logits(network, torch.zeros(1, 1, 8, 8, 8), a_plan(patch=[8, 8, 8]))
        assert [each.shape[-1] for each in stages] == [8, 4]
        lower = weakref.ref(stages[1])
        del stages
        assert lower() is None


def test_the_loss_with_deep_supervision_is_monais():
    import torch
    from monai.losses import DeepSupervisionLoss, DiceCELoss

    from fedward_imaging.segmentation.losses import supervised_loss

    torch.manual_seed(0)
    stages = [torch.randn(2, 3, *shape) for shape in ((8, 12, 4), (4, 6, 4), (2, 3, 2))]
    labels = torch.randint(3, (2, 1, 8, 12, 4))
    each = DiceCELoss(include_background=False, to_onehot_y=True, softmax=True, batch=True)
    wanted = DeepSupervisionLoss(each, weight_mode="exp")(stages, labels.float()) / (1 + 1 / 2 + 1 / 4)
    regions = torch.cat([labels == 1, labels == 2], dim=1).byte()
    torch.testing.assert_close(supervised_loss(stages, regions, Training(activation="softmax", loss="DiceCE")), wanted)


def test_the_softmax_loss_is_monais():
    import torch
    from monai.losses import DiceCELoss

    from fedward_imaging.segmentation.losses import compute_loss

    torch.manual_seed(0)
    logits = torch.randn(2, 3, 4, 4, 4)
    labels = torch.randint(3, (2, 1, 4, 4, 4))
    regions = torch.cat([labels == 1, labels == 2], dim=1).byte()
    wanted = DiceCELoss(include_background=False, to_onehot_y=True, softmax=True, batch=True)(logits, labels)
    assert compute_loss(logits, regions, Training(activation="softmax", loss="DiceCE")) == pytest.approx(wanted.item())


@pytest.mark.parametrize("block_logits", [10**6, 200])
@pytest.mark.parametrize(
    ("activation", "loss"), [("softmax", "DiceCE"), ("sigmoid", "DiceCE"), ("sigmoid", "DiceFocal")]
)
def test_loss_and_gradient_are_monais_in_blocks_of_any_size(activation, loss, block_logits):
    import torch
    from monai import losses

    from fedward_imaging.segmentation.losses import compute_loss

    torch.manual_seed(0)
    logits = (3 * torch.randn(2, 3, 7, 4, 4)).requires_grad_()
    labels = torch.randint(3, (2, 1, 7, 4, 4))
    truth = torch.cat([labels == 0, labels == 1, labels == 2], dim=1).float()
    options = {"sigmoid": True, "squared_pred": True, "batch": True}
    if activation == "softmax":
        wanted = losses.DiceCELoss(include_background=False, softmax=True, batch=True)(logits, truth)
        truth = truth[:, 1:]
    elif loss == "DiceFocal":
        wanted = losses.DiceFocalLoss(**options)(logits, truth)
    else:
        wanted = losses.DiceLoss(**options)(logits, truth) + torch.nn.BCEWithLogitsLoss()(logits, truth)

    found = compute_loss(logits, truth.byte(), Training(activation=activation, loss=loss), block_logits)

    torch.testing.assert_close(found, wanted)
    torch.testing.assert_close(torch.autograd.grad(found, logits), torch.autograd.grad(wanted, logits))


def test_the_loss_of_resized_pictures_also_counts_each_by_itself():
    import torch
    from monai.losses import DiceCELoss

    from fedward_imaging.segmentation.losses import compute_loss

    logits = torch.randn(3, 2, 16, 16, 1, generator=torch.Generator().manual_seed(0)).requires_grad_()
    truth = torch.zeros(3, 1, 16, 16, 1)
    truth[0, :, :12, :12] = truth[1, :, :2, :2] = 1  # the third picture is empty
    options = {"include_background": False, "softmax": True, "to_onehot_y": True}
    wanted = sum(DiceCELoss(**options, batch=batch)(logits, truth) for batch in (True, False)) / 2

    found = compute_loss(logits, truth.byte(), Training(activation="softmax", loss="DiceCE", resize=True))

    torch.testing.assert_close(found, wanted)
    torch.testing.assert_close(torch.autograd.grad(found, logits), torch.autograd.grad(wanted, logits))
    of_crops = Training(activation="softmax", loss="DiceCE", resize=True, picture_size=(64, 64))
    over_the_batch = DiceCELoss(**options, batch=True)(logits, truth)
    torch.testing.assert_close(compute_loss(logits, truth.byte(), of_crops), over_the_batch)


@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
@pytest.mark.parametrize("loss", ["DiceCE", "DiceFocal"])
def test_an_undrawn_label_gets_no_gradient(activation, loss, tmp_path):
    import torch
    from tests.unit.imaging.segmentation.crops import Crops

    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.losses import compute_loss

    plan = a_plan(activation=activation, loss=loss)
    write_dataset(tmp_path, two_organs() % 2, undrawn=["spleen"])
    crop = Crops(load_cases([tmp_path], plan, 1).training, [16] * 3)[0, 0]
    logits = torch.zeros(1, 3 if activation == "softmax" else 2, 16, 16, 16, requires_grad=True)
    compute_loss(logits, crop.regions()[None], plan.training).backward()
    liver, spleen = logits.grad[0, -2:]
    assert liver.all()
    assert not spleen.any()


@pytest.mark.filterwarnings("ignore:the metric dice_spleen")
def test_a_site_without_the_selecting_region_trains_and_does_not_score_it(tmp_path):
    plan = a_plan(evaluation={"metric": "dice_spleen"}, localSteps=1)
    data = write_dataset(tmp_path / "data", two_organs() % 2, undrawn=["spleen"])
    _, result = agent.run(plan, data, agent.create_model(plan, tmp_path), tmp_path)
    assert set(result["metrics"]) == {"dice", "hd95", "dice_liver", "hd95_liver", "too_large", "too_many_pieces"}


def test_softmax_with_overlapping_regions_is_refused(tmp_path):
    from fedward_imaging.segmentation.cases import load_cases

    plan = a_plan(activation="softmax")
    data = plan.data.model_copy(update={"regions": {"both": ("liver", "spleen"), "liver": ("liver",)}})
    with pytest.raises(RefusedError, match=r"both and liver overlap; set training\.activation"):
        load_cases([write_dataset(tmp_path, two_organs())], plan.model_copy(update={"data": data}), 1)


@pytest.mark.parametrize(
    ("training", "message"),
    [
        ({"spacing": [1, 1]}, "spacing has 2 numbers"),
        ({"patch": [16, 16], "mirror": [2]}, "names axis 2"),
        ({"normalization": [{"method": "zscore"}] * 2}, "one entry for each"),
    ],
)
def test_settings_that_contradict_each_other_are_refused_at_the_hub(training, message, tmp_path):
    with pytest.raises(RefusedError, match=message):
        agent.create_model(a_plan(**training), tmp_path)


@pytest.mark.parametrize(
    ("labels", "training", "axes"),
    [
        (["liver", "spleen"], {}, (0, 1, 2)),
        (["kidney_left", "kidney_right"], {}, (1, 2)),
        (["Anterior", "Posterior"], {}, (0, 2)),
        (["右上叶"], {}, (1,)),
        (["lung_left", "lung_right"], {"patch": [16, 16]}, ()),
        (["kidney_left", "kidney_right"], {"mirror": [0]}, (0,)),
        (["liver"], {"mirror": []}, ()),
    ],
)
def test_a_stored_plan_without_axes_mirrors_as_its_release_did(labels, training, axes):
    from fedward_autoconfig.segmentation.sides import mirrored_axes

    plan = a_plan(**training)
    # A region's name has only Latin letters, but its label can have any.
    data = plan.data.model_copy(update={"regions": {f"region{n}": (label,) for n, label in enumerate(labels)}})
    assert mirrored_axes(plan.model_copy(update={"data": data})) == axes


def test_turned_and_mirrored_crops_keep_image_and_label_together(tmp_path):
    from tests.unit.imaging.segmentation.crops import Crops

    from fedward_imaging.segmentation.cases import load_cases

    plan = a_plan(normalization=[{"method": "window", "mean": 100, "std": 100}])
    cases = load_cases([write_dataset(tmp_path, two_organs((40, 30, 14)))], plan, 1).training
    changes = Augmentation(probability=1, rotation=30, scaling=0.2, intensity=0)
    crops = [Crops(cases, [16] * 3, (0, 1), changes, foreground_fraction=1)[0, seed] for seed in range(8)]
    for crop in crops:
        liver, spleen = crop.regions().numpy()
        assert (liver | spleen).any()
        labels = liver + 2 * spleen
        # At a border the image is interpolated, and the label is not.
        is_within = ndimage.minimum_filter(labels, 3, mode="constant") == ndimage.maximum_filter(labels, 3)
        assert labels[is_within].any()
        assert np.abs(crop.image[0].numpy() - labels)[is_within].mean() < 0.02
    assert len({crop.label.numpy().tobytes() for crop in crops}) == 8


def test_more_than_255_labels_stay_apart(tmp_path):
    from tests.unit.imaging.segmentation.crops import Crops

    from fedward_imaging.segmentation.cases import load_cases

    names = [f"part{number:03}" for number in range(1, 301)]
    labels = (np.arange(8**3, dtype=np.int16) % 301).reshape(8, 8, 8)
    cases = load_cases([write_dataset(tmp_path, labels, names)], a_plan(names, activation="softmax"), 1)
    regions = Crops(cases.training, [8] * 3, mirror=())[0, 0].regions().numpy()
    assert np.array_equal(regions, [labels == value for value in range(1, 301)])
