"""The clinical scores of a test against MONAI, SimpleITK and the distances between voxels."""

from types import SimpleNamespace

import nibabel
import numpy as np
import pytest
import SimpleITK
import torch
from monai.metrics import compute_confusion_matrix_metric, get_confusion_matrix
from scipy.ndimage import gaussian_filter
from scipy.sparse.csgraph import connected_components
from scipy.spatial.distance import cdist
from tests.unit.imaging.segmentation.factories import a_plan, constant_network, two_organs, write_dataset

from fedward_imaging.segmentation.cases import drawn_regions, load_cases, unit_traits
from fedward_imaging.segmentation.clinical_scores import scores_of_case, scores_of_region
from fedward_imaging.segmentation.inference import segment_without_postprocessing
from fedward_imaging.segmentation.lesion_detection import lesion_margin
from fedward_imaging.segmentation.mask_pair import MaskPair
from fedward_imaging.segmentation.validation import score_cases, score_segmentation
from fedward_protocol.scores.clinical import CLINICAL, clinical_measure


def pieces(mask):
    image = SimpleITK.GetImageFromArray(mask.astype(np.uint8))
    components = SimpleITK.ConnectedComponentImageFilter()
    components.FullyConnectedOn()
    numbered = SimpleITK.GetArrayFromImage(components.Execute(image))
    return [set(np.flatnonzero(numbered == number)) for number in range(1, numbered.max() + 1)]


def distances(one, other, margin):
    """Return the distances between two masks' voxels, where 1 is the margin along each axis."""
    scale = np.add(margin, 0.5)
    return cdist(np.argwhere(one) / scale, np.argwhere(other) / scale, "chebyshev")


def joined(mask, margin):
    """Number each voxel's lesion without any dilation: voxels belong together if their margins touch."""
    return connected_components(distances(mask, mask, 2 * np.array(margin) + 1) < 1)[1]


def lesion_scores(truth, prediction, margin):
    is_near = distances(truth, prediction, margin) < 1
    hits = set(np.flatnonzero(prediction)[is_near.any(axis=0)])
    false_voxels = np.zeros_like(prediction)
    for piece in pieces(prediction):
        false_voxels.flat[list(piece)] = piece.isdisjoint(hits)
    scores = {"false_lesions": len(set(joined(false_voxels, margin)))}
    if truth.any():
        lesions = joined(truth, margin)
        scores["lesion_sensitivity"] = len(set(lesions[is_near.any(axis=1)])) / len(set(lesions))
    return scores


@pytest.mark.parametrize(
    ("shape", "margin"), [((40, 36, 8), (2, 2, 0)), ((30, 30, 30), (1, 1, 1)), ((120, 100, 1), (3, 3, 3))]
)
@pytest.mark.parametrize("empty", [[], [0], [1], [0, 1]])
def test_the_scores_of_a_region_are_those_of_other_libraries(shape, margin, empty):
    one, other = (gaussian_filter(noise, 0.7) for noise in np.random.default_rng(0).normal(size=(2, *shape)))
    masks = np.stack([one > 2.6 * one.std(), one + other > 3.6 * one.std()])
    masks[empty] = False
    truth, prediction = masks
    matrix = get_confusion_matrix(*(torch.from_numpy(mask)[None, None].float() for mask in (prediction, truth)))
    expected = {name: compute_confusion_matrix_metric(name, matrix).item() for name in ("sensitivity", "precision")}
    expected |= lesion_scores(truth, prediction, margin)
    if truth.any():
        expected["abs_relative_volume_error"] = abs(prediction.sum() / truth.sum() - 1)

    found = scores_of_region(MaskPair(truth, prediction, margin))

    assert found == pytest.approx({name: value for name, value in expected.items() if not np.isnan(value)})


@pytest.mark.parametrize(
    ("spacing", "label", "prediction", "found", "false"),
    [
        (1, "####......#.", "####........", 1, 0),
        (1, "####.......#", "####........", 0.5, 0),
        (1, "#########...", "##.##.##...#", 1, 0),
        (1, "####........", "####...#.#.#", 1, 1),
        (0.1, "####.......#", "####........", 0.5, 0),
        (2.0000001, "####....#...", "####........", 1, 0),
        (15, "####.#......", "####...#.#..", 0.5, 2),
    ],
)
def test_nearby_fragments_are_one_lesion_and_a_separate_voxel_is_another(spacing, label, prediction, found, false):
    masks = (np.array([[list(line)]]) == "#" for line in (label, prediction))
    scores = scores_of_region(MaskPair(*masks, lesion_margin((1, 1, spacing))))
    assert (scores["lesion_sensitivity"], scores["false_lesions"]) == (found, false)


def test_a_false_positive_in_nested_regions_counts_once(tmp_path):
    names = ["oedema", "core"]
    plan = a_plan(names)
    nested = plan.data.model_copy(update={"regions": {"tumour": ("oedema", "core"), "core": ("core",)}})
    plan = plan.model_copy(update={"data": nested})
    healthy = np.zeros_like(two_organs())
    outside_all = np.zeros((1, 2), np.uint8)
    (case,) = load_cases([write_dataset(tmp_path, two_organs(), names)], plan, 1).validation
    found = segment_without_postprocessing(constant_network(5, 5), case()["image"], case()["origin"], plan)

    scores = score_segmentation(found, healthy, outside_all, (1, 1, 1), plan, is_test=True)

    assert [scores[f"false_lesions{region}"] for region in ("", "_tumour", "_core")] == [1, 1, 1]


@pytest.mark.parametrize(("logits", "predicted"), [((5, 5), [True, True]), ((-5, 5), [False, True])])
def test_the_union_of_nested_regions_counts_each_voxel_once(tmp_path, logits, predicted):
    names = ["oedema", "core"]
    plan = a_plan(names)
    nested = plan.data.model_copy(update={"regions": {"tumour": ("oedema", "core"), "core": ("core",)}})
    plan = plan.model_copy(update={"data": nested})
    cases = load_cases([write_dataset(tmp_path, two_organs(), names)], plan, 1).validation
    task = SimpleNamespace(stopped=False, progress=lambda *_, **__: None)

    single = score_cases(constant_network(*logits), cases, [("case", "patient")], plan, task).single

    assert single.union_sizes == single.sizes["tumour"] > [0]
    assert [single.predicted[region][0] for region in ("core", "tumour")] == predicted


def test_a_case_has_the_mean_of_its_regions_shares_and_the_sum_of_their_false_lesions():
    regions = {"a": {"precision": 1, "false_lesions": 1}, "b": {"precision": 0, "false_lesions": 2}, "c": {}}
    found = scores_of_case(regions)
    assert (found["precision"], found["false_lesions"]) == (0.5, 3)


@pytest.mark.parametrize(("regions", "of_all", "of_each"), [(6, 5, 5), (12, 5, 1), (18, 2, 0), (30, 1, 0)])
def test_only_a_test_has_clinical_scores_and_reports_those_that_fit(regions, of_all, of_each, tmp_path):
    names = [f"organ{number:02}" for number in range(regions)]
    plan = a_plan(names)
    cases = load_cases([write_dataset(tmp_path, two_organs(), names)], plan, 1).validation
    task = SimpleNamespace(stopped=False, progress=lambda *_, **__: None)
    arguments = (constant_network(*[5] * regions), cases, [("case", "patient")], plan, task)

    validation = score_cases(*arguments)
    test = score_cases(*arguments, is_test=True)

    assert drawn_regions(cases[0]) == ("organ00", "organ01")
    assert not any(map(clinical_measure, validation.single.values))
    assert test["hd95_organ00"] == validation["hd95_organ00"]
    assert sum(measure in test for measure in CLINICAL) == of_all
    assert sum(f"{measure}_organ00" in test for measure in CLINICAL) == of_each
    assert test.single.values["precision_organ00"] == [np.mean(two_organs() == 1)]


@pytest.mark.parametrize(
    ("spacings", "traits"), [((1, 1), ("DistancesInPixels",)), ((0.5, 2), ("DistancesInMillimetres",)), ((1, 2), ())]
)
def test_a_site_names_the_unit_that_all_its_scored_pictures_share(spacings, traits, tmp_path):
    write_dataset(tmp_path, two_organs((16, 16, 1)), cases=2)
    for number, spacing in enumerate(spacings):
        for path in tmp_path.glob(f"*/case{number}*"):
            values = np.asarray(nibabel.load(path).dataobj)
            nibabel.save(nibabel.Nifti1Image(values, np.diag([spacing, spacing, 1.0, 1.0])), path)
    plan = a_plan(patch=[16, 16])
    assert unit_traits(load_cases([tmp_path], plan, 1, is_external=True), plan) == traits
