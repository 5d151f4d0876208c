import json
import math

import numpy as np
import pytest
from tests.unit.imaging.segmentation.mask_scores import hd95, score
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_imaging.segmentation.scores import MISSED_MM, dice
from fedward_node.trainer.main import main
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import read_tensors, write_tensors

pytestmark = pytest.mark.torch

PLAN = folders.a_plan()


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return folders.brats(tmp_path_factory.mktemp("data"), 5)


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return agent.create_model(PLAN, tmp_path_factory.mktemp("model"))


def test_training_lowers_the_loss_and_raises_dice(data, model, tmp_path):
    progress = []
    cases, *rounds = agent.run(PLAN, data, model, tmp_path, [{}, {}, {}, {"trains": False}], progress.append)
    assert cases == {"training": 4, "validation": 1, "skipped": 0, "set_aside": 0, "traits": [], "dataset_patients": {}}
    assert [(each["samples"], each["steps"]) for each in rounds[:3]] == [(4, 12)] * 3
    assert rounds[2]["loss"] < rounds[0]["loss"]
    assert rounds[3]["metrics"]["dice"][0] > rounds[0]["metrics"]["dice"][0] + 0.2
    names = {f"{metric}{region}" for metric in ("dice", "hd95") for region in ("", "_wt", "_tc", "_et")}
    assert set(rounds[0]["metrics"]) == names | {"dice_et_present", "too_large", "too_many_pieces"}
    steps = [each["fraction"] for each in progress if each["stage"] == "train"]
    assert steps == [step / 12 for step in range(1, 13)] * 3
    assert all(each["data_wait"] > 0 and "amp_scale" not in each for each in progress if each["stage"] == "train")


@pytest.fixture(scope="module")
def whole(data, model, tmp_path_factory):
    """The weights and the submission of an uninterrupted round."""
    folder = tmp_path_factory.mktemp("whole")
    submitted = agent.run(PLAN, data, model, folder)[1]
    return (folder / "1.safetensors").read_bytes(), submitted | {"seconds": {}}


def test_an_update_of_a_fixed_size_keeps_its_direction_also_after_a_restart(whole, data, model, tmp_path):
    plan = PLAN.model_copy(update={"training": PLAN.training.model_copy(update={"update_rms": 0.5})})
    with pytest.raises((ConnectionError, RefusedError)):
        agent.run(plan, data, model, tmp_path, react=lambda it: "kill" if it["fraction"] == 0.5 else None)
    agent.run(plan, data, model, tmp_path)
    (tmp_path / "plain").write_bytes(whole[0])

    first, plain, scaled = (
        np.concatenate([values.ravel() for values in read_tensors(path).values()])
        for path in (model, tmp_path / "plain", tmp_path / "1.safetensors")
    )
    change = plain - first
    np.testing.assert_allclose(scaled - first, 0.5 * change / np.sqrt(np.mean(change**2)), atol=1e-5)


@pytest.mark.parametrize("step", [1, 5, 12])
def test_a_program_killed_at_any_step_gives_the_same_weights_after_a_restart(step, whole, data, model, tmp_path):
    counts = {"train": 0, "evaluate": 0}

    def kill(progress):
        counts[progress["stage"]] += 1
        return "kill" if counts["train"] == step else None

    with pytest.raises((ConnectionError, RefusedError)):
        agent.run(PLAN, data, model, tmp_path, react=kill)
    submitted = agent.run(PLAN, data, model, tmp_path, react=kill)[1]
    assert ((tmp_path / "1.safetensors").read_bytes(), submitted | {"seconds": {}}) == whole
    assert counts["evaluate"] == 1, "the metrics were kept"


def test_a_damaged_checkpoint_and_one_of_another_model_are_not_used(whole, data, model, tmp_path):
    other = tmp_path / "other.safetensors"
    write_tensors(other, {name: values + 0.01 for name, values in read_tensors(model).items()})
    agent.run(PLAN, data, other, tmp_path)
    agent.run(PLAN, data, model, tmp_path)
    assert (tmp_path / "1.safetensors").read_bytes() == whole[0]
    (tmp_path / "round.pt").write_bytes(b"PK\x03\x04 cut")
    agent.run(PLAN, data, model, tmp_path)
    assert (tmp_path / "1.safetensors").read_bytes() == whole[0]


@pytest.mark.parametrize("stage", ["train", "evaluate"])
def test_a_stopped_task_ends_at_the_next_step(stage, data, model, tmp_path):
    seen = []

    def stop(progress):
        seen.append(progress["stage"])
        return "stop" if progress["stage"] == stage else None

    training = {"localEpochs": 1000, "patch": [16, 16, 16]}
    assert agent.run(folders.a_plan(training=training), data, model, tmp_path, react=stop)[1:] == [{"stopped": 1}]
    assert seen.count("train") < 100


@pytest.mark.parametrize(
    ("training", "steps"),
    [
        ({"batchSize": 3, "loss": "DiceCE"}, 2),
        ({"cacheRate": 0.0, "patch": [8, 24, 12]}, 4),
        ({"localSteps": 6, "proximal": 1.0}, 6),
        ({"spacing": [2, 1, 1.5], "optimizer": {"name": "SGD", "lr": 0.01}}, 4),
    ],
)
def test_every_setting_of_training_runs(training, steps, data, model, tmp_path):
    plan = folders.a_plan(training={"localEpochs": 1, "patch": [16, 16, 16]} | training)
    (result,) = agent.run(plan, data, model, tmp_path)[1:]
    assert result["steps"] == steps
    assert math.isfinite(result["loss"])


def test_voxels_that_nnunet_ignores_have_no_effect(tmp_path):
    images, _ = folders.draw(0)
    folders.save(tmp_path / "imagesTr/a_0000.nii.gz", images["t1c"])
    folders.save(tmp_path / "labelsTr/a.nii.gz", np.full(images["t1c"].shape, 2, np.uint8))
    document = {"channel_names": {"0": "CT"}, "labels": {"background": 0, "organ": 1, "ignore": 2}}
    (tmp_path / "dataset.json").write_text(json.dumps(document))
    data = {"dataset": "organ", "modalities": ["CT"], "regions": {"organ": ["organ"]}}
    for loss in ("DiceCE", "DiceFocal"):
        plan = folders.a_plan(data=data, training={"patch": [16] * 3, "loss": loss})
        model = agent.create_model(plan, tmp_path)
        (result,) = agent.run(plan, tmp_path, model, tmp_path / loss)[1:]
        assert result["loss"] == pytest.approx(0, abs=1e-6)
        assert (tmp_path / loss / "1.safetensors").read_bytes() == model.read_bytes()


def test_a_loss_that_is_not_finite_is_refused_with_a_hint(data, model, tmp_path):
    broken = tmp_path / "broken.safetensors"
    write_tensors(broken, {name: values * np.float32(1e38) for name, values in read_tensors(model).items()})
    with pytest.raises(RefusedError, match=r"lower training\.optimizer\.lr") as refused:
        agent.run(PLAN, data, broken, tmp_path)
    assert refused.value.reason is Reason.TRAINING_FAILED


def test_the_first_model_depends_only_on_the_seed(model, tmp_path):
    again, other = (agent.create_model(folders.a_plan(seed=seed), tmp_path).read_bytes() for seed in (0, 1))
    assert again == model.read_bytes() != other


@pytest.mark.parametrize(
    ("name", "args", "patch", "detail"),
    [
        ("SegResnet", {}, 16, "did you mean 'SegResNet'"),
        ("SegResNet", {"init_filter": 8}, 16, "did you mean 'init_filters'"),
        ("SegResNet", {"init_filters": "many"}, 16, "model.network.args of SegResNet"),
        ("SegResNet", {"init_filters": 8, "out_channels": 4}, 16, "output is"),
        ("SegResNet", {"init_filters": 8}, 20, r"multiples of 8 work, such as training.patch: \[16, 16, 16\]"),
        ("SwinUNETR", {"feature_size": 12}, 48, "multiples of 32 work"),
        ("SwinUNETR", {"feature_size": 12}, 64, None),
        ("UNETR", {"hidden_size": 48, "mlp_dim": 48, "feature_size": 4}, 40, "multiples of 16 work"),
        ("UNETR", {"hidden_size": 48, "mlp_dim": 48, "feature_size": 4}, 32, None),
    ],
)
def test_a_network_is_checked_before_anything_is_trained(name, args, patch, detail):
    from fedward_node.trainer.programs.segmentation import check_network

    plan = folders.a_plan(model={"network": {"name": name, "args": args}}, training={"patch": [patch] * 3})
    if detail is None:
        check_network(plan)
        return
    with pytest.raises(RefusedError, match=detail) as refused:
        check_network(plan)
    assert refused.value.reason is Reason.NETWORK_INVALID


def test_examples_have_slices_with_every_region_and_no_name(data, model, tmp_path):
    out = tmp_path / "examples.npz"
    (tmp_path / "plan.json").write_bytes(PLAN.canonical())
    arguments = ["--plan", str(tmp_path / "plan.json"), "--model", str(model), "--data", str(data), "--out", str(out)]
    assert main(["examples", *arguments]) == 0
    with np.load(out) as written:
        assert (written["labels"].tolist(), written["regions"].tolist()) == (["case 1"], ["wt", "tc", "et"])
        assert written["truth_0"].shape == written["prediction_0"].shape == (3, *written["image_0"].shape)
        assert written["truth_0"].any(axis=(1, 2)).all()
        assert 0 <= written["image_0"].min() < written["image_0"].max() <= 1
    assert b"BraTS-GLI" not in out.read_bytes()


EMPTY = np.zeros((8, 8, 8), bool)


def cube(start, stop):
    mask = EMPTY.copy()
    mask[start:stop, start:stop, start:stop] = True
    return mask


@pytest.mark.parametrize(
    ("truth", "prediction", "overlap", "distance"),
    [
        (EMPTY, EMPTY, 1.0, 0.0),
        (EMPTY, cube(2, 3), 0.0, MISSED_MM),
        (cube(2, 3), EMPTY, 0.0, MISSED_MM),
        (cube(2, 5), cube(2, 5), 1.0, 0.0),
        (cube(1, 2), cube(4, 5), 0.0, math.sqrt(9 + 36 + 81)),
    ],
)
def test_empty_regions_follow_the_challenge(truth, prediction, overlap, distance):
    assert dice(truth, prediction) == overlap
    assert hd95(truth, prediction, (1.0, 2.0, 3.0)) == pytest.approx(distance)


def test_a_case_without_enhancing_tumour_is_left_out_of_dice_et_present():
    masks = np.stack([cube(1, 6), cube(2, 5), cube(3, 4)])
    found = score(("wt", "tc", "et"), np.stack([*masks[:2], EMPTY]), masks, (1, 1, 1))
    assert (found["dice_et"], found["dice"]) == (0, pytest.approx(2 / 3))
    assert "dice_et_present" not in found
    assert score(("wt", "tc", "et"), masks, masks, (1, 1, 1))["dice_et_present"] == 1


@pytest.mark.parametrize("seed", range(3))
def test_both_metrics_agree_with_monai(seed):
    import torch
    from monai.metrics import compute_dice, compute_hausdorff_distance

    random = np.random.default_rng(seed)
    truth, prediction = (random.random((2, 12, 13, 14)) < 0.02) | np.stack(
        [np.pad(cube(1, 6), ((2, 2), (3, 2), (3, 3)))] * 2
    )
    masks = [torch.from_numpy(mask)[None, None].float() for mask in (prediction, truth)]
    assert dice(truth, prediction) == pytest.approx(compute_dice(*masks).item())
    wanted = compute_hausdorff_distance(*masks, include_background=True, percentile=95, spacing=(1.0, 2.0, 1.5)).item()
    assert hd95(truth, prediction, (1.0, 2.0, 1.5)) == pytest.approx(wanted, rel=1e-4)
