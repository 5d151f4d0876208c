"""What a job can count on, given its sites' versions and its own image."""

import re
from importlib.metadata import version
from pathlib import Path

import pytest
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.autoconfig.earlier_models import PICTURES, SCORES, TARGETS, VOLUMES, planned, trained
from tests.unit.autoconfig.factories import job_spec, named

import fedward_autoconfig
from fedward_autoconfig import configure
from fedward_autoconfig.inheritance import inherit
from fedward_autoconfig.spec.capabilities import Capabilities, Capability, Obstacle
from fedward_autoconfig.spec.draft import Draft
from fedward_operator.hub.cautions import cautions
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.plan import Model

IMAGE = "registry.example.org/own:1"
PRIVATE = {"differentialPrivacy": {"targetEpsilon": 3}}
SINCE_0_3 = {"SLICE_NETWORKS", "LARGEST_COMPONENT", "TARGET_STATISTICS", "FEWER_PROCESSES"}
SINCE_0_4 = {"MOBILENET", "BLUR", "THRESHOLD", "PICTURE_SIZE", "MUON", "DEEP_SUPERVISION", "SCORE_NOISE"}
RELEASED = SINCE_0_3 | SINCE_0_4
DEEP_SUPERVISION = {"network": {"name": "DynUNet", "args": {"deep_supervision": True}}}


@pytest.mark.parametrize(
    ("versions", "has_own_image", "present", "missing"),
    [
        ([], False, RELEASED, set()),
        (["0.4.0", "0.10.1", "1.0.0.dev3"], False, RELEASED, set()),
        (["0.4.0", "0.3.9"], False, SINCE_0_3, SINCE_0_4),
        (["0.2.0", "0.4.0"], False, set(), RELEASED),
        (["0.4.0", ""], False, set(), set()),
        (["", "0.3.0"], False, set(), SINCE_0_4),
        (["0.4.0"], True, {"TARGET_STATISTICS", "SCORE_NOISE"}, set()),
        (["0.3.0"], True, {"TARGET_STATISTICS"}, SINCE_0_4 - {"DEEP_SUPERVISION"}),
    ],
)
def test_a_capability_is_present_missing_or_unknown(versions, has_own_image, present, missing):
    found = Capabilities.of_sites(versions, has_own_image=has_own_image)

    assert {name for name in RELEASED if Capability[name] in found} == present
    assert {name for name in RELEASED if found.rules_out(Capability[name])} == missing


def test_a_site_of_this_version_has_every_capability():
    assert Capabilities.of_sites([version("fedward")]).obstacles == ()


@pytest.mark.parametrize("capability", Capability)
def test_a_job_without_settings_needs_no_capability(capability):
    assert not capability.is_needed_by({})


@pytest.mark.parametrize(("statistics", "data"), [(VOLUMES, None), (hospital(), TARGETS)])
@pytest.mark.parametrize(("versions", "epsilon"), [([], 3), (["0.4.0"], 3), (["0.4.0", "0.3.0"], None)])
def test_the_gateways_decide_on_noisy_scores_whatever_the_image(statistics, data, versions, epsilon):
    # With so few rounds, both jobs train the same network.
    given = {"data": data, "training": PRIVATE, "rounds": {"count": 10}}
    own, usual = (
        planned(statistics, None, None, versions, image=each, **given)[0].evaluation for each in (IMAGE, None)
    )

    assert own == usual
    assert (own.noise and own.noise.epsilon) == epsilon


@pytest.mark.parametrize(
    ("versions", "settings", "cause"),
    [
        (["0.4.0", "0.3.0"], {"training": PRIVATE}, "version 0.3"),
        (["0.4.0", ""], {"training": PRIVATE}, "not reported"),
        (["0.4.0"], {"training": PRIVATE}, None),
        (["0.3.0"], {}, None),
        (["0.3.0"], {"training": PRIVATE, "evaluation": {"metric": "hd95"}}, "version 0.3"),
        (["0.3.0"], {"training": PRIVATE, "evaluation": {"metric": "hd95"}}, "set evaluation.metric to dice"),
        (["0.4.0"], {"training": PRIVATE, "evaluation": {"metric": "hd95"}}, "no noise can be added to hd95"),
    ],
)
def test_a_private_job_is_warned_if_a_site_or_its_metric_keeps_the_noise_from_its_scores(versions, settings, cause):
    plan, _ = planned(VOLUMES, None, None, versions, **settings)

    warnings = cautions({"model": {"auto": {}}, "data": {}}, plan, None, capabilities=Capabilities.of_sites(versions))

    assert [cause in each for each in warnings if "without noise" in each] == ([True] if cause else [])


@pytest.mark.parametrize(
    ("model", "oldest", "is_warned"),
    [
        ({"script": {"files": {"train.py": "pass"}}, "local": ["*.bn*"]}, "0.11.0", True),
        ({"script": {"files": {"train.py": "pass"}}, "local": ["*.bn*"]}, "0.12.0", False),
        ({"script": {"files": {"train.py": "pass"}}, "local": ["head.*"]}, "0.11.0", False),
        ({"network": {"name": "ResNetUNet"}, "local": ["*.bn*"]}, "0.11.0", True),
        ({"network": {"name": "ResNetUNet"}, "local": ["*.bn*", "*.downsample.1.*"]}, "0.11.0", False),
    ],
)
def test_fedbn_is_warned_if_a_site_would_send_some_of_its_layers(model, oldest, is_warned):
    plan = planned(PICTURES)[0].model_copy(update={"model": Model.model_validate(model)})

    warnings = cautions({}, plan, None, capabilities=Capabilities.of_sites(["0.12.0", oldest]))

    assert any("FedBN" in each for each in warnings) == is_warned


@pytest.mark.parametrize("image", [None, IMAGE])
def test_an_own_image_does_not_hide_a_site_that_cannot_read_the_plan(image):
    training = {"pictureSize": [300, 200], "optimizer": {"name": "Muon"}}
    assert planned(PICTURES, versions=["0.4.0"], training=training, image=image)[0].training.picture_size == (300, 200)

    with pytest.raises(UnresolvableError) as refused:
        planned(PICTURES, versions=["0.3.0"], training=training, image=image)

    paths = [finding.path for finding in refused.value.findings]
    assert paths == [("spec", "training", "pictureSize"), ("spec", "training", "optimizer", "name")]


def test_an_own_image_may_bring_deep_supervision_to_an_older_site():
    plan, _ = planned(VOLUMES, None, DEEP_SUPERVISION, ["0.3.0"], image=IMAGE)
    assert plan.model.network.args["deep_supervision"]


def test_an_older_site_runs_a_job_that_turns_newer_settings_off():
    model = {"network": {"name": "DynUNet", "args": {"deep_supervision": False}}}
    plan, _ = planned(VOLUMES, None, model, ["0.3.0"], training={"optimizer": {"name": "SGD"}})
    assert plan.training.optimizer.name == "SGD"


def test_an_obstacle_to_the_mobilenet_leaves_the_other_new_settings():
    capabilities = Capabilities((Obstacle(Capability.MOBILENET, "the weights are away", "fetch them"),))

    made = configure(named([PICTURES]), job_spec([PICTURES]), effort="full", capabilities=capabilities)

    (network,) = (each for each in made.choices if each.field == "model.network.name")
    assert (network.value, made.spec["training"]["augmentation"]["blur"]) == ("ResNetUNet", 1)
    assert "the weights are away" in network.reason


@pytest.mark.parametrize(
    ("versions", "image", "named_cause"),
    [(["0.3.0"], None, "0.3"), (["0.4.0"], IMAGE, "image"), ([""], None, "reported")],
)
def test_a_warning_names_only_the_true_cause(versions, image, named_cause):
    earlier = trained(hospital(), {"malignant": 0.25}, data=TARGETS, versions=["0.10.0"])

    _, (warning,) = planned(hospital(), earlier, None, versions, rounds=SCORES, image=image)

    assert [word for word in ("0.3", "image", "reported") if word in warning] == [named_cause]


@pytest.mark.parametrize(("versions", "image", "is_blamed"), [(["0.2.0"], None, True), (["0.4.0"], IMAGE, False)])
def test_only_an_old_site_is_blamed_for_statistics_without_a_target(versions, image, is_blamed):
    with pytest.raises(UnresolvableError, match="no target grade") as refused:
        planned(hospital(), versions=versions, data={"targets": [{"name": "grade"}]}, image=image)
    assert ("upgrade" in str(refused.value)) == is_blamed


@pytest.mark.parametrize("effort", ["quick", "full"])
@pytest.mark.parametrize(("argument", "release"), [("has_sites_of_0_2", "0.2.0"), ("has_sites_of_0_3", "0.3.0")])
def test_the_released_arguments_stand_for_a_site_of_their_version(argument, release, effort):
    def made(**options):
        return configure(named([PICTURES]), job_spec([PICTURES]), effort=effort, **options)

    draft = Draft({}, effort, **{argument: True})

    assert made(**{argument: True}) == made(capabilities=Capabilities.of_sites([release])) != made()
    assert (draft.has_sites_of_0_2, draft.has_sites_of_0_3) == (release == "0.2.0", True)


@pytest.mark.parametrize(("has_sites_of_0_3", "threshold"), [(False, 0.25), (True, None)])
def test_the_released_argument_of_inherit_leaves_out_the_threshold(has_sites_of_0_3, threshold):
    earlier = trained(hospital(), {"malignant": 0.25}, data=TARGETS)
    spec = inherit(job_spec([hospital()], rounds=SCORES), earlier, has_sites_of_0_3=has_sites_of_0_3).spec
    assert spec["data"]["targets"][0].get("threshold") == threshold


def test_no_rule_asks_for_a_version():
    rules = Path(fedward_autoconfig.__file__).parent.rglob("*.py")
    assert [path.name for path in rules if re.search(r"\.has_sites_of", path.read_text())] == []
