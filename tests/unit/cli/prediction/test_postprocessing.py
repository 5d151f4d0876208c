"""A model's votes on its largest component decide alike in its score, in `fedward predict` and in its bundle."""

import numpy as np
import pytest
from skimage.measure import label
from tests.unit.cli import runs
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.monai_bundles import plain_monai
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.report import write_report
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES, read_tensors, write_tensors

pytestmark = pytest.mark.torch

RESNET = {"name": "ResNetUNet", "args": {"mirror_axis": 0}}
MOBILENET = {"name": "MobileNetUNet", "args": {"mirror_axis": 0}}
UNET = {"name": "UNet", "args": {"channels": [8, 8], "strides": [2], "num_res_units": 1}}


def write_lesions(root, second_is_lesion):
    """The validation cases have a second bright spot, which the network will mark."""
    truth = np.zeros((32, 32, 5), np.uint8)
    truth[4:16, 6:18, 1:4] = 1
    bright = truth.copy()
    bright[21:29, 21:29, 1:4] = 1
    affine = np.diag([1.0, 1.0, 4.0, 1.0])
    for case, labels in {"a": bright, **dict.fromkeys("bc", bright if second_is_lesion else truth)}.items():
        image = 100.0 + 100 * bright + np.random.default_rng(ord(case)).normal(0, 5, truth.shape)
        folders.save(root / f"imagesTr/{case}_0000.nii.gz", image.astype(np.float32), affine)
        folders.save(root / f"labelsTr/{case}.nii.gz", labels, affine)
    models.declare(root, ["MR"], {"lesion": 1})
    (root / "split.json").write_text('{"training": ["a"], "validation": ["b", "c"]}')
    return root


@pytest.mark.parametrize(
    ("network", "depth", "activation", "second_is_lesion"),
    [
        pytest.param(RESNET, 1, "softmax", False, marks=pytest.mark.thorough),
        pytest.param(MOBILENET, 1, "softmax", False, marks=pytest.mark.thorough),
        (UNET, 4, "sigmoid", False),
        (UNET, 4, "softmax", True),
    ],
)
def test_validation_decides_and_all_predictions_follow(network, depth, activation, second_is_lesion, tmp_path):
    data = write_lesions(tmp_path / "data", second_is_lesion)
    training = {"patch": [32, 32, depth], "spacing": [1, 1, 2 if depth == 1 else 4], "activation": activation}
    training |= {"localSteps": 40, "batchSize": 2, "optimizer": {"lr": 0.02}, "loss": "DiceCE", "mirror": [0]}
    plan = folders.a_plan(
        model={"network": network},
        data={"dataset": "lesions", "modalities": ["MR"], "regions": {"lesion": ["lesion"]}},
        training=training | {"largestComponent": ["lesion"]},
    )
    tasks = [{"evaluates": False}, {"steps": 1, "learning_rate": 1e-6}, {"trains": False}]
    *_, before, after = agent.run(plan, data, agent.create_model(plan, tmp_path), tmp_path / "s", tasks)
    run = models.deliver(tmp_path / "run", plan, tmp_path / "s/2.safetensors")
    scan = data / "imagesTr/b_0000.nii.gz"

    assert models.predict(run, data / "imagesTr", "--out", tmp_path / "out") == 0

    found = models.voxels(tmp_path / "out/b.nii.gz")
    assert label(found).max() == (2 if second_is_lesion else 1)
    truth = models.voxels(data / "labelsTr/b.nii.gz") == 1
    score = sum(models.dice(models.voxels(tmp_path / f"out/{case}.nii.gz") == 1, truth) for case in "bc")
    assert after["metrics"]["dice"] == [pytest.approx(score), 2]
    assert second_is_lesion or before["metrics"]["dice"][0] < score - 0.1
    assert np.array_equal(models.voxels(plain_monai(run / "bundle", [scan])).squeeze(), found)
    write_report(runs.write(run, runs.result()))
    assert ("largestComponent applies only" in (run / "model-card.md").read_text()) == second_is_lesion


def test_a_private_job_keeps_the_largest_component_whatever_its_validation_patients_show(tmp_path):
    data = write_lesions(tmp_path / "data", second_is_lesion=True)
    training = {"patch": [32, 32, 4], "spacing": [1, 1, 4], "localSteps": 1, "batchSize": 1}
    training |= {"largestComponent": ["lesion"], "differentialPrivacy": {"noiseMultiplier": 1}}
    plan = folders.a_plan(
        model={"network": UNET},
        data={"dataset": "lesions", "modalities": ["MR"], "regions": {"lesion": ["lesion"]}},
        training=training,
    )
    first = agent.create_model(plan, tmp_path)
    agent.run(plan, data, first, tmp_path / "s", [{}])
    update = tmp_path / "s/1.safetensors"

    assert read_tensors(update)[LARGEST_COMPONENT_VOTES] == read_tensors(first)[LARGEST_COMPONENT_VOTES]
    run = models.deliver(tmp_path / "run", plan, update)
    write_report(runs.write(run, runs.result()))
    assert "largest connected component of lesion, as the job has asked" in (run / "model-card.md").read_text()


def test_an_evaluation_does_not_claim_to_have_asked_for_the_largest_component(tmp_path):
    plan = folders.a_plan(
        model={"network": UNET},
        data={"dataset": "lesions", "modalities": ["MR"], "regions": {"lesion": ["lesion"]}},
        training={"patch": [32, 32, 4], "spacing": [1, 1, 4], "largestComponent": ["lesion"]},
    )
    voted = tmp_path / "voted.safetensors"
    write_tensors(voted, {LARGEST_COMPONENT_VOTES: np.ones(1, np.float32)})
    evaluation = plan.model_copy(update={"rounds": plan.rounds.model_copy(update={"count": 0})})
    run = models.deliver(tmp_path / "run", evaluation, voted)
    write_report(runs.write(run, runs.result()))
    assert "component of lesion, as in the job that trained it" in (run / "model-card.md").read_text()


@pytest.mark.parametrize(
    ("share", "kept", "activation"), [(0.5, 2, "sigmoid"), (0.5, 2, "softmax"), (None, 1, "softmax")]
)
def test_a_second_lesion_of_comparable_size_stays_in_predictions_and_in_the_bundle(share, kept, activation, tmp_path):
    """The network marks what is bright, which is three lesions with 100 %, 87 % and 13 % of the largest one's size."""
    lesions = np.zeros((3, 32, 32, 4), bool)
    lesions[0, 2:10, 2:10] = lesions[1, 20:28, 20:27] = lesions[2, 2:4, 24:28] = True
    scan = tmp_path / "scan.nii.gz"
    folders.save(scan, (100 + 100 * lesions.any(axis=0)).astype(np.float32), np.eye(4))
    training = {"patch": [32, 32, 4], "activation": activation, "largestComponent": ["lesion"], "componentShare": share}
    plan = folders.a_plan(
        model={"network": {"name": "UNet", "args": UNET["args"] | {"strides": [1], "kernel_size": 1, "norm": None}}},
        data={"dataset": "lesions", "modalities": ["MR"], "regions": {"lesion": ["lesion"]}},
        training=training,
    )
    tensors = read_tensors(agent.create_model(plan, tmp_path))
    for name, values in tensors.items():
        is_kernel = values.ndim == 5
        tensors[name] = np.zeros_like(values)
        if is_kernel:  # each layer passes its last channel on
            tensors[name][(-1, -1, *(side // 2 for side in values.shape[2:]))] = 1
        elif name.endswith(".A.weight"):
            tensors[name][:] = 1
    write_tensors(tmp_path / "model", tensors | {LARGEST_COMPONENT_VOTES: np.ones(1, np.float32)})
    run = models.deliver(tmp_path / "run", plan, tmp_path / "model")

    assert models.predict(run, scan, "--out", tmp_path / "out") == 0

    expected = lesions[:kept].any(axis=0)
    assert np.array_equal(models.voxels(tmp_path / "out/scan.nii.gz"), expected)
    assert np.array_equal(models.voxels(plain_monai(run / "bundle", [scan])).squeeze(), expected)


def test_a_site_votes_on_the_rule_that_its_plan_has():
    from fedward_imaging.segmentation.ballot import Ballot

    ballot = Ballot(models.organ_plan(largestComponent=["spleen"], componentShare=0.5), patients=2)
    truth = np.array([1, 1, 1, 0, 1, 1, 0, 0], bool)
    ballot.add("spleen", truth, np.array([1, 1, 1, 0, 1, 1, 0, 1], bool), np.ones(8, bool))
    assert ballot.gains["spleen"] == pytest.approx(1 - 10 / 11)


def test_the_hub_averages_votes_without_momentum(tmp_path):
    from fedward_protocol.plan import FedAvgM
    from fedward_protocol.tensors import TensorFile
    from fedward_server.aggregation import Update, aggregate

    def file(name, value):
        write_tensors(tmp_path / name, {"largest_component_votes": np.full(1, value, np.float32)})
        return TensorFile(tmp_path / name)

    updates = [Update("north", file("north", 0.1), 3), Update("south", file("south", -0.1), 1)]
    rule = FedAvgM(algorithm="FedAvgM")
    aggregate(rule, updates, file("model", 0), [file("moment", -5)], tmp_path / "next", [tmp_path / "next-moment"])

    assert read_tensors(tmp_path / "next")["largest_component_votes"] == pytest.approx([0.05])


@pytest.mark.parametrize(("patients", "vote"), [(1, 0), (2, 0.1)])
def test_no_vote_is_about_a_single_patient(patients, vote):
    from fedward_imaging.segmentation.ballot import Ballot

    ballot = Ballot(models.organ_plan(largestComponent=["spleen"]), patients)
    ballot.add("spleen", np.array([1, 1, 0, 0], bool), np.array([1, 1, 0, 1], bool), np.ones(4, bool))
    assert ballot.votes() == [vote]


@pytest.mark.parametrize(("with_region", "vote"), [("aabb", 0), ("aabc", 0.1)])
def test_no_vote_is_about_fewer_patients_with_the_region_than_min_cases(with_region, vote):
    from fedward_imaging.segmentation.ballot import Ballot

    ballot = Ballot(models.organ_plan(largestComponent=["spleen"]), patients=20, min_cases=3)
    for ballot.patient in (*with_region, *"xyz"):
        truth = np.array([1, 1, 0, 0], bool) & (ballot.patient in with_region)
        ballot.add("spleen", truth, np.array([1, 1, 0, 1], bool), np.ones(4, bool))
    assert ballot.votes() == [vote]
