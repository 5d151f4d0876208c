"""No default assumes that a structure's side does not matter, or that a scan has only one lesion."""

import numpy as np
import pytest
from PIL import Image
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site
from tests.unit.imaging.survey import sites

from fedward_autoconfig.segmentation.sides import mirrored_axes
from fedward_autoconfig.spec.capabilities import Capabilities
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.datasets.statistics import LabelStatistics

SINGLE = site(labels=[LabelStatistics(name="lesion", value=1, cases=50, one_piece=True)])
BY_HAND = {"model": {"network": {}}, "rounds": {"count": 1}}


def shared(root, marked, margin=0):
    """Write a picture with two alike organs for each letter of `marked`, whose mask has the left or the right one."""
    for folder in ("images", "masks"):
        (root / folder).mkdir(parents=True)
    for number, side in enumerate(marked):
        organs = {letter: np.zeros((32, 32 + margin), np.uint8) for letter in "LR"}
        organs["L"][11:21, 4:10] = organs["R"][11:21, 22:28] = 1
        image = np.random.default_rng(number).integers(20, 100, organs["L"].shape) + 90 * sum(organs.values())
        image[:, 32:] = 0
        Image.fromarray(image.astype(np.uint8)).save(root / f"images/P{number}.png")
        Image.fromarray(255 * organs[side]).save(root / f"masks/P{number}.png")
    sites.describe(root, oneCasePerPatient=True)
    return unpack_statistics(pack_statistics(survey(root, Selection(min_cases=USUAL_MIN_CASES)).statistics))


def resolved(statistics=SINGLE, versions=("0.14.0",), **fields):
    spec = job_spec([statistics]) | fields
    metadata = {"name": "job", "namespace": "default", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    job, _ = configured(FederatedJob.model_validate(document), named([statistics]), has_gpu=True, versions=versions)
    return resolve(job, {"north": {}}, None, "example.org", capabilities=Capabilities.of_sites(versions))


def with_axes(axes, patients=50, **changes):
    label = LabelStatistics(name="lesion", value=1, cases=patients, two_sided_axes=axes)
    return site(cases=patients, labels=[label], **changes)


@pytest.mark.parametrize(("marked", "quick", "full"), [("L" * 10, (), (1,)), ("LR" * 5, (0,), (0, 1))])
def test_one_of_two_alike_organs_is_not_mirrored_onto_its_twin(marked, quick, full, tmp_path):
    statistics = shared(tmp_path, marked)
    assert plan_for(statistics, effort="quick", model={"network": {"name": "MobileNetUNet"}}).training.mirror == quick
    assert plan_for(statistics, effort="full").training.mirror == full


def test_the_sides_are_those_of_the_body_and_not_of_a_padded_image(tmp_path):
    (label,) = shared(tmp_path, "R" * 5, margin=18).labels
    assert label.two_sided_axes == (1,)


@pytest.mark.parametrize("others", [1, USUAL_MIN_CASES - 1])
def test_the_statistics_do_not_show_a_few_patients_with_the_label_on_the_other_side(others, tmp_path):
    usual = shared(tmp_path / "usual", "L" * 9)
    assert shared(tmp_path / "unusual", "L" * (9 - others) + "R" * others).labels == usual.labels


def test_neither_the_scans_of_one_patient_nor_a_rare_label_show_a_side(tmp_path):
    left = np.zeros((16, 16, 16), np.uint8)
    left[1:5, 4:12, 4:12] = 1
    with_tumour = left[::-1].copy()
    with_tumour[6:10, 6:10, 6:10] = 2
    sites.site(tmp_path, "abc", left)
    sites.site(tmp_path, ["d1", "d2", "d3"], with_tumour, patientPattern="^(.)")
    organ, tumour = survey(tmp_path, Selection(min_cases=3)).statistics.labels
    assert 0 not in organ.two_sided_axes
    assert tumour.two_sided_axes is None


@pytest.mark.parametrize(
    ("statistics", "mirror"),
    [
        ([with_axes((0, 2))], (0, 2)),
        ([with_axes(None)], ()),
        ([with_axes(None), with_axes((0, 1))], (0, 1)),
        ([with_axes((0, 1, 2)), with_axes((1,))], (1,)),
        ([with_axes((0, 1, 2)), with_axes((), patients=8)], (0, 1, 2)),
        ([with_axes((0, 1, 2), sided_axes=[1])], (0, 2)),
    ],
    ids=["shown", "last release", "one old site", "a large site objects", "a small site cannot", "an ordered pair"],
)
def test_an_axis_is_mirrored_if_a_site_shows_both_sides_and_none_objects(statistics, mirror):
    assert plan_for(*statistics).training.mirror == mirror


def test_only_the_labels_to_learn_count_and_their_names_do_not():
    everywhere = LabelStatistics(name="left-over", value=1, cases=50, two_sided_axes=(0, 1, 2))
    statistics = site(labels=[everywhere, LabelStatistics(name="spleen", value=2, cases=50, two_sided_axes=(1,))])
    assert plan_for(statistics).training.mirror == (1,)
    assert plan_for(statistics, data={"regions": {"rest": ["left-over"]}}).training.mirror == (0, 1, 2)


def test_the_axes_of_a_private_job_depend_on_no_mask():
    training = {"differentialPrivacy": {"noiseMultiplier": 1}}
    plan = plan_for(with_axes((0, 1, 2)), model={"network": {"name": "DynUNet"}}, training=training)
    assert plan.training.mirror == ()


@pytest.mark.parametrize(
    ("fields", "mirror"),
    [
        ({}, ()),
        ({"training": {"mirror": [2]}}, (2,)),
        ({"model": {"network": {"name": "ResNetUNet", "args": {"mirror_axis": 1}}}}, (1,)),
    ],
)
def test_a_job_without_statistics_mirrors_only_what_it_names(fields, mirror):
    assert mirrored_axes(resolved(**BY_HAND | fields)) == mirror


@pytest.mark.parametrize(
    ("fields", "regions", "share"),
    [
        ({}, ("lesion",), 0.5),
        ({"training": {"componentShare": 1}}, ("lesion",), 1),
        (BY_HAND | {"training": {"largestComponent": ["lesion"]}}, ("lesion",), 0.5),
        ({"versions": ["0.13.0"]}, None, None),
        (BY_HAND | {"training": {"largestComponent": ["lesion"]}, "versions": ["0.13.0"]}, ("lesion",), None),
    ],
)
def test_a_new_model_keeps_a_comparable_component_or_all_of_them(fields, regions, share):
    training = resolved(**fields).training
    assert (training.largest_component, training.component_share) == (regions, share)
