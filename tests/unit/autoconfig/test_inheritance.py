"""What a job takes from the model that it starts from."""

import pytest
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.autoconfig.earlier_models import PICTURES, SCORES, TARGETS, VOLUMES, planned, trained, without
from tests.unit.autoconfig.factories import channel, plan_for, site

from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.datasets.statistics import LabelStatistics

EXPLICIT = {"auto": None, "network": {}}

OTHER_VOLUMES = site((200, 200, 20), (0.7, 0.7, 5), channels=(channel("ct", lower=-90, upper=600),))
SLICES = site((128, 20, 128), (1, 5, 1))
OTHER_SLICES = site((256, 256, 20), (0.5, 0.5, 4))
OTHER_PICTURES = site((200, 400), channels=("red", "green", "blue"))
COLOUR_HOSPITAL = hospital(channels=("red", "green", "blue"))


def test_a_model_of_brain_tumours_keeps_its_regions_whether_they_are_nested_or_not():
    labels = ["edema", "non-enhancing tumor", "enhancing tumour"]
    task01 = site(labels=labels)
    for data in (None, {"regions": {f"part{number}": [name] for number, name in enumerate(labels)}}):
        earlier = trained(task01, data=data)
        assert planned(task01, earlier)[0].data == earlier.plan.data


def preparation(plan):
    training = {"normalization", "spacing", "resize", "picture_size", "patch", "activation", "largest_component"}
    return plan.model_dump(include={"model": {"task", "network"}, "data": True, "training": training})


@pytest.mark.parametrize("rounds", [0, 20])
@pytest.mark.parametrize("model", [None, EXPLICIT])
@pytest.mark.parametrize(
    ("first", "second"), [(VOLUMES, OTHER_VOLUMES), (SLICES, OTHER_SLICES), (PICTURES, OTHER_PICTURES)]
)
def test_a_segmentation_keeps_its_preparation_on_data_that_would_give_another(first, second, model, rounds):
    earlier = trained(first)

    plan, warnings = planned(second, earlier, model, rounds={"count": rounds})

    assert preparation(plan) == preparation(earlier.plan) != preparation(planned(second)[0])
    assert warnings == []


def test_a_model_keeps_its_picture_size_unless_the_job_turns_resizing_off():
    earlier = trained(PICTURES, training={"pictureSize": [300, 200]})

    kept, _ = planned(OTHER_PICTURES, earlier)
    changed, warnings = planned(OTHER_PICTURES, earlier, training={"resize": False})

    assert (kept.training.resized_shape, changed.training.picture_size) == ((300, 200), None)
    assert "training.pictureSize" in " ".join(warnings)


def test_a_picture_size_replaces_the_spacing_of_a_model():
    plan, _ = planned(PICTURES, trained(PICTURES, training={"resize": False}), training={"pictureSize": [300, 200]})

    assert (plan.training.resized_shape, plan.training.spacing) == ((300, 200), None)


def test_what_a_model_did_without_is_not_added():
    network = {"name": "ResNetUNet"}
    data = {"modalities": ["ct"], "regions": {"liver": ["liver"]}}
    earlier = trained(VOLUMES, model=EXPLICIT | {"network": network}, data=data, rounds={"count": 1})

    plan, warnings = planned(site((200, 20, 200), (0.7, 5, 0.7), channels=("ct",)), earlier, rounds=SCORES)

    assert (plan.training.spacing, plan.training.activation, plan.model.network.args) == (None, "sigmoid", {})
    assert (plan.training.normalization[0].mean, warnings) == (-1000, [])


@pytest.mark.parametrize(("thresholds", "kept"), [({"malignant": 0.3}, 0.3), ({}, 0.5)])
def test_a_classifier_keeps_its_threshold_until_it_is_trained_on(thresholds, kept):
    earlier = trained(hospital(), thresholds, data=TARGETS, training={"patch": [56, 42]})

    scoring, warnings = planned(COLOUR_HOSPITAL, earlier, rounds=SCORES)
    training, _ = planned(COLOUR_HOSPITAL, earlier)

    assert (scoring.data.targets[0].threshold, scoring.data.modalities, warnings) == (kept, ("image",), [])
    without_share = earlier.plan.data.model_copy(update={"positive_shares": None})
    assert preparation(training) == preparation(earlier.plan.model_copy(update={"data": without_share}))


def test_a_private_head_is_scored_as_one():
    earlier = trained(hospital(), {}, data=TARGETS, training={"differentialPrivacy": {"targetEpsilon": 8}})
    training = planned(hospital(), earlier, rounds=SCORES)[0].training
    private = earlier.plan.training.differential_privacy.model_copy(update={"centering_rounds": None})
    assert (training.differential_privacy, training.penalties) == (private, None)


@pytest.mark.parametrize(
    ("given", "warning"),
    [
        ({"training": {"spacing": [2, 2, 2]}}, "training.spacing is [2.0, 2.0, 2.0], but model.initial has [1"),
        ({"training": {"normalization": [{"method": "zscore"}]}}, "training.normalization of ct is zscore, but"),
        ({"training": {"largestComponent": []}}, 'training.largestComponent is none, but model.initial has ["liver"]'),
        ({"training": {"activation": "sigmoid"}}, "training.activation is sigmoid, but model.initial has softmax"),
        ({"model": {"network": {"args": {"act_name": "relu"}}}}, "model.network.args.act_name is relu, but"),
    ],
)
def test_a_setting_that_contradicts_the_model_wins_with_a_warning(given, warning):
    _, (found,) = planned(VOLUMES, trained(VOLUMES), rounds=SCORES, **given)
    assert found.startswith(warning)
    assert found.endswith("so the scores are not those of that model")


def test_channels_in_another_order_keep_their_scaling_and_their_weights():
    both = site(channels=("ct", "pet"))
    plan, warnings = planned(both, trained(both), data={"modalities": ["PET", "CT"]})
    assert [each.method for each in plan.training.normalization] == ["zscore", "window"]
    assert plan.training.initial_channels == ("ct", "pet")
    assert warnings == []


def test_only_a_job_that_trains_brings_weights_to_other_channels_and_labels():
    earlier = trained(VOLUMES)
    kidneys = site(labels=("kidney",))

    plan, warnings = planned(kidneys, earlier)

    assert (plan.data.modalities, list(plan.data.regions)) == (("mri",), ["kidney"])
    unmirrored = earlier.plan.model.network.model_copy(update={"args": {"slice_axis": 2, "logit_scale": 4}})
    assert (plan.model.network, plan.training.largest_component) == (unmirrored, None)
    assert [each.split()[0] for each in warnings] == ["data.modalities", "model.initial"]
    assert "has no weights for kidney" in warnings[1]
    with pytest.raises(UnresolvableError, match="north has no channel ct"):
        planned(kidneys, earlier, rounds=SCORES)


@pytest.mark.parametrize(
    ("labels", "training", "is_mirrored"),
    [
        (("liver", "tumour"), {}, True),
        ([LabelStatistics(name="kidney", value=1, two_sided_axes=[1])], {}, False),
        (("liver", "tumour"), {"mirror": []}, False),
    ],
)
def test_mirroring_is_not_carried_to_labels_that_it_would_swap(labels, training, is_mirrored):
    earlier = EarlierModel(plan_for(OTHER_SLICES, effort="quick"))

    plan, warnings = planned(site((256, 256, 20), (0.5, 0.5, 4), labels=labels), earlier, training=training)

    assert (0 in plan.training.mirror, "mirror_axis" in plan.model.network.args) == (is_mirrored, is_mirrored)
    assert not any("mirror" in each for each in warnings)


@pytest.mark.parametrize("mirrors", [None, True])
def test_a_dynunet_keeps_its_mirrored_prediction_or_the_lack_of_it(mirrors):
    full = {"auto": {"effort": "full"}}
    earlier = trained(VOLUMES, model=full, training={"mirror": [1]})
    if not mirrors:
        earlier = without(earlier, "training", "mirrorPrediction")

    continued, _ = planned(VOLUMES, earlier, full)
    scored, warnings = planned(VOLUMES, earlier, rounds=SCORES)

    assert {plan.training.mirror_prediction for plan in (earlier.plan, continued, scored)} == {mirrors}
    assert scored.training.mirror == ((1,) if mirrors else ())
    assert "training.mirror" not in " ".join(warnings)
    _, warnings = planned(VOLUMES, earlier, rounds=SCORES, training={"mirror": [0]})
    assert ("training.mirror" in " ".join(warnings)) == bool(mirrors)


def test_a_network_for_pictures_can_be_trained_on_slices():
    earlier = trained(PICTURES)
    plan, _ = planned(SLICES, earlier)
    assert (plan.model.network.name, plan.model.network.args["slice_axis"]) == (earlier.plan.model.network.name, 1)
    assert (plan.training.patch[1], plan.training.resize) == (1, None)


def test_weights_of_unknown_preparation_or_without_their_local_layers_get_a_warning():
    _, (unknown,) = planned(VOLUMES, model={"initial": {"job": "gone"}})
    _, (incomplete,) = planned(VOLUMES, trained(VOLUMES, model={"local": ["output_block.*"]}), rounds=SCORES)

    assert unknown.startswith("the preprocessing of model.initial is unknown")
    assert incomplete.startswith("model.initial lacks the trained values of output_block.*")


@pytest.mark.parametrize("model", [None, EXPLICIT])
@pytest.mark.parametrize("count", [0, 20])
def test_a_model_keeps_its_deep_supervision(model, count):
    plan, _ = planned(VOLUMES, EarlierModel(plan_for(VOLUMES), None), model, rounds={"count": count})

    assert plan.model.network.args["deep_supervision"]


def test_the_hub_refuses_an_external_site_that_trained_the_earlier_model():
    with pytest.raises(UnresolvableError, match=r"externalSites: model\.initial was trained on patients of north"):
        planned(VOLUMES, trained(VOLUMES), rounds=SCORES, evaluation={"externalSites": ["north"]})


@pytest.mark.parametrize("fits", [None, True])
def test_a_model_is_scored_with_its_own_windows(fits):
    earlier = trained(SLICES)
    if not fits:
        earlier = without(earlier, "training", "fitWindows")

    plan, _ = planned(SLICES, earlier, rounds=SCORES)

    assert plan.training.fit_windows is earlier.plan.training.fit_windows is fits


def test_a_job_that_drops_the_test_says_what_becomes_of_its_patients():
    earlier = trained(VOLUMES, data={"testFraction": 0.2})
    (warning,) = planned(VOLUMES, earlier)[1]
    assert "data.testFraction: 0.2" in warning
    assert planned(VOLUMES, earlier, data={"testFraction": 0.2})[1] == []


@pytest.mark.parametrize("is_robust", [None, True])
def test_a_model_is_scored_with_its_own_scaling(is_robust):
    earlier = trained(SLICES, training={"normalization": [{"method": "zscore"}]})
    if not is_robust:
        earlier = without(earlier, "training", "robustScaling")

    plan, _ = planned(SLICES, earlier, rounds=SCORES)

    assert plan.training.robust_scaling is earlier.plan.training.robust_scaling is is_robust
