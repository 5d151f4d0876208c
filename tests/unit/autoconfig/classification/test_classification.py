"""The rules of the classification task, and the jobs that the hub refuses."""

from contextlib import nullcontext

import numpy as np
import pytest
from tests.unit.autoconfig.classification.factories import MOBILENET, hospital, plan_for
from tests.unit.autoconfig.factories import named, site
from tests.unit.operator.site.conftest import policy

from fedward_autoconfig.classification.targets import is_only_alphabetical, show_target
from fedward_cli.errors import InputError
from fedward_cli.local.request import Request
from fedward_cli.study.review import review
from fedward_cli.study.subject import Subject
from fedward_operator.api.job import Resources
from fedward_operator.hub.planning import UnresolvableError
from fedward_operator.hub.statistics import SharedData
from fedward_operator.hub.substitutes import check_substitutes
from fedward_operator.site.admission import violates_privacy
from fedward_protocol.classifier import architecture_of, scored_classes
from fedward_protocol.plan import Target
from fedward_protocol.prediction_checks import sends_profiles
from fedward_protocol.pretrained import MOBILENET_V3


@pytest.mark.parametrize(
    "expected",
    [
        ("benign", "malignant"),
        ("normal", "abnormal"),
        ("NORMAL", "COVID"),
        ("no finding", "effusion"),
        ("low grade", "high grade"),
        ("non-melanoma", "melanoma"),
        ("HER2-", "HER2+"),
        ("other", "cancer"),
        ("unmethylated", "methylated"),
        ("Uninfected", "Parasitized"),
        ("notumor", "glioma"),
        ("nopneumonia", "pneumonia"),
        ("normal", "nodule"),
        ("stable", "unstable"),
        ("nein", "ja"),
        ("0", "1"),
        ("-1", "1"),
        ("grade 2", "grade 10"),
        ("cyst", "normal", "tumour"),
    ],
)
def test_of_two_classes_the_finding_is_the_second(expected):
    assert plan_for(hospital(*reversed(expected))).data.targets[0].classes == expected


@pytest.mark.parametrize(
    ("classes", "listed", "is_guessed"),
    [
        (("melanoma", "nevus"), None, True),
        (("AD", "CN"), None, True),
        (("AD", "CN"), ["CN", "AD"], False),
        (("benign", "malignant"), None, False),
        (("grade 1", "grade 2"), None, False),
        (("0", "1"), None, False),
    ],
)
def test_only_the_job_or_the_names_settle_the_positive_class(classes, listed, is_guessed):
    (target,) = plan_for(hospital(*classes), data={"targets": [{"name": "diagnosis", "classes": listed}]}).data.targets
    assert is_only_alphabetical(*target.classes) == is_guessed
    assert ("(positive)" in show_target(target)) != is_guessed


@pytest.mark.parametrize(("every", "patience"), [(1, 40), (7, 6), (20, 2), (70, 2)])
def test_patience_lasts_for_two_penalties_however_often_the_head_is_evaluated(every, patience):
    rounds = plan_for(hospital(), evaluation={"every": every}).rounds
    assert (rounds.count, rounds.patience) == (140, patience)


def test_patience_that_ends_before_the_first_step_of_a_head_is_refused():
    with pytest.raises(UnresolvableError, match="would run out before"):
        plan_for(hospital(), evaluation={"every": 1}, rounds={"patience": 2})


def test_grey_beside_colour_pictures_get_no_warning_once_the_job_reads_all_as_grey():
    sites = named([hospital(), hospital(channels=("red", "green", "blue"))])
    shared = SharedData(sites)
    chosen = plan_for(*sites.values()).data.modalities

    assert shared.summary(targets=["diagnosis"], channels=chosen) == ""
    assert "ChannelsDiffer" in shared.summary(targets=["diagnosis"], channels=["ct"])


def test_classes_are_those_of_all_sites_in_the_spelling_of_the_largest():
    plan = plan_for(hospital("high_grade", "cyst"), hospital("High grade", "Low grade", cases=90))

    assert plan.data.targets[0].classes == ("cyst", "High grade", "Low grade")
    assert (plan.model.task, plan.model.program_module) == (
        "classification",
        "fedward_node.trainer.programs.classification",
    )


def test_sites_that_share_no_class_stop_until_the_classes_are_listed():
    sites = (hospital("no", "yes"), hospital("0", "1"))
    with pytest.raises(UnresolvableError, match="cellValues"):
        plan_for(*sites)

    listed = {"targets": [{"name": "diagnosis", "classes": ["no", "yes", "0", "1"]}]}
    assert len(plan_for(*sites, data=listed).data.targets[0].classes) == 4


@pytest.mark.parametrize(
    "classes", [[("a", "b"), ("c", "d"), ("b", "c")], [("a", "b", "c"), ("d",)]], ids=["linked", "controls"]
)
def test_sites_may_have_different_classes_if_others_link_them_or_they_have_only_one(classes):
    assert plan_for(*(hospital(*each) for each in classes)).data.targets[0].classes == ("a", "b", "c", "d")


def test_scans_that_are_scaled_by_themselves_are_repaired():
    site = hospital(channels=("t2w",))
    channel = site.channels[0].model_copy(update={"upper": 4000})
    plan = plan_for(site.model_copy(update={"channels": (channel,)}))
    assert plan.training.robust_scaling is True


@pytest.mark.torch
def test_a_faulty_voxel_leaves_the_contrast_of_a_classifiers_input():
    from fedward_imaging.classification.pictures import pictures_of

    plan = plan_for(hospital(channels=("t2w",)), training={"normalization": [{"method": "zscore"}]})
    plan = plan.model_copy(update={"training": plan.training.model_copy(update={"robust_scaling": True})})
    image = np.random.default_rng(0).normal(300, 80, (1, 64, 64, 1)).astype(np.float32)
    clean = pictures_of(image, plan).float().std().item()
    image[0, 30, 30] = 1e6

    assert pictures_of(image, plan).float().std().item() == pytest.approx(clean, rel=0.05)


def test_target_on_the_command_line_makes_a_classification(tmp_path):
    job = Request(None, [f"north={tmp_path}"], targets=["diagnosis", "grade=low, high"]).job().job

    assert (job.metadata.name, job.spec.data.wanted_classes) == (
        "classification",
        {"diagnosis": (), "grade": ("low", "high")},
    )
    with pytest.raises(InputError, match="write it as diagnosis"):
        Request(None, [f"north={tmp_path}"], targets=["grade=high"]).job()


def test_listed_classes_stay_and_need_no_statistics():
    target = {"name": "birads", "classes": ["5", "2"]}

    assert plan_for(hospital(), data={"targets": [target]}).data.targets == (Target(**target),)


def test_classes_that_differ_only_in_other_scripts_are_scored_apart():
    scored = scored_classes([Target(name="x", classes=("良性", "悪性", "正常", "__-1"))])

    assert len({each.key for each in scored}) == 4


def test_more_cases_get_weaker_penalties_each_of_which_is_evaluated_at_its_end():
    small, large = (plan_for(hospital(cases=cases)) for cases in (100, 10_000))

    assert small.training.penalties[0] == 100 * large.training.penalties[0]
    assert small.rounds.count == small.evaluation.every * len(small.training.penalties)
    assert (small.evaluation.metric, small.evaluation.direction) == ("log_loss", "minimize")


def test_a_gpu_fine_tunes_unless_the_job_is_private():
    private = {"differentialPrivacy": {"targetEpsilon": 8}}

    tuned = plan_for(hospital(), has_gpu=True)

    assert not architecture_of(tuned.model).is_frozen
    assert tuned.model.may_change("backbone.vit.blocks.11.norm1.weight")
    assert not tuned.model.may_change("backbone.vit.blocks.1.norm1.weight")
    assert sends_profiles(tuned)
    assert architecture_of(plan_for(hospital(), has_gpu=True, training=private).model).is_frozen


def test_the_name_of_the_mobilenet_is_enough_to_fine_tune_it():
    plan = plan_for(hospital(), hospital(), hospital(), model=MOBILENET)

    assert (plan.model.network.pretrained, plan.model.trainable) == (MOBILENET_V3.name, None)
    assert (plan.training.optimizer.name, plan.aggregation.algorithm) == ("Muon", "FedAvgM")
    assert (architecture_of(plan.model).is_frozen, plan.training.penalties, sends_profiles(plan)) == (False, None, True)


@pytest.mark.parametrize(
    ("shape", "given", "cause"),
    [
        ((300, 200), {"training": {"differentialPrivacy": {"targetEpsilon": 8}}}, "only a linear head"),
        ((300, 200), {"training": {"penalties": [0.1]}}, "training.penalties"),
        ((300, 200), {"training": {"patch": [16, 16]}}, "at least 32 pixels"),
        ((300, 200), {"model": {"network": {"name": "MobileNetV3", "args": {"depth": 2}}}}, "no arguments"),
        ((64, 64, 30), {}, "only 2D images"),
    ],
)
def test_a_mobilenet_is_refused_for_what_it_cannot_do(shape, given, cause):
    with pytest.raises(UnresolvableError, match=cause):
        plan_for(hospital(shape=shape), **({"model": MOBILENET} | given))


def test_shared_noise_needs_one_setting_and_lets_the_head_move_farther():
    sites = [hospital() for _ in range(4)]

    own = plan_for(*sites, training={"differentialPrivacy": {"targetEpsilon": 3}})
    shared = plan_for(*sites, training={"differentialPrivacy": {"targetEpsilon": 3, "sharedNoise": {}}})

    assert shared.aggregation.is_secure
    assert shared.training.optimizer.lr / own.training.optimizer.lr == pytest.approx(3**0.5, rel=0.05)


def test_sagittal_ct_is_cut_along_its_coarse_axis():
    plan = plan_for(hospital(shape=(30, 256, 256), spacing=(4, 0.6, 0.6), channels=["ct"]))

    assert (architecture_of(plan.model).slice_axis, plan.training.patch) == (0, (224, 224, 24))


@pytest.mark.parametrize(
    ("shape", "filled", "lesion", "patch"),
    [
        ((51, 51, 51), 1, None, (56, 56, 24)),
        ((128, 96, 200), 1, None, (112, 112, 24)),
        ((50, 50, 20), 0.01, None, (224, 224, 24)),
        ((51, 51, 51), 1, "nodule", (112, 112, 3)),
        ((512, 512, 300), 1, "nodule", (112, 112, 3)),
        ((4000, 3000), 1, "mass", (112, 112)),
    ],
)
def test_small_scans_and_lesions_get_small_pictures(shape, filled, lesion, patch):
    scans = hospital(shape=shape).model_copy(update={"nonzero_fraction": filled})
    assert plan_for(scans, data={"lesion": lesion}).training.patch == patch


def test_a_lesion_in_ct_is_not_clipped_to_soft_tissue():
    plan = plan_for(hospital(shape=(512, 512, 300), channels=["ct"]), data={"lesion": "nodule"})
    assert plan.training.normalization[0].method == "zscore"


def test_colour_is_used_only_if_every_site_has_it():
    colour = hospital(channels=["red", "green", "blue"])

    assert plan_for(colour, colour).data.modalities == ("red", "green", "blue")
    assert plan_for(colour, hospital()).data.modalities == ("image",)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"data": {"targets": [{"name": "grade"}]}}, "have no target grade .they have: Diagnosis"),
        ({"data": {"targets": [{"name": "a", "classes": ["Yes", "yes"]}]}}, "differ only in their spelling"),
        ({"data": {"targets": None}, "model": {"task": "classification"}}, "name it with --target"),
        ({"data": {"regions": {"liver": ["liver"]}}}, "data.regions: applies to segmentation only"),
        ({"model": {"network": {"name": "ResNetUNet"}}}, "classification uses the network DINOv2"),
        ({"model": {"network": {"args": {"layers": 2}}}}, "model.network.args.layers"),
        ({"model": {"local": ["head.*"]}}, "model.local: a linear head takes one step"),
        ({"training": {"patch": [200, 200]}}, "multiples of 14"),
        ({"training": {"patch": [224, 224, 8]}}, "the sites have 2D images"),
        ({"aggregation": {"algorithm": "FedAdam"}}, "has its own solver"),
        (
            {"rounds": {"count": 2}, "training": {"penalties": [1]}},
            "rounds.count: a linear head takes its first step in round 3",
        ),
        ({"evaluation": {"metric": "dice"}}, "a classifier reports auc"),
        (
            {
                "model": {"network": {"args": {"trained_blocks": 1}}},
                "training": {"differentialPrivacy": {"targetEpsilon": 8}},
            },
            "trains only a linear head",
        ),
    ],
)
def test_a_job_that_cannot_be_followed_is_refused_with_the_field(given, message):
    with pytest.raises(UnresolvableError, match=message):
        plan_for(hospital(), **given)


def test_a_network_for_segmentation_refuses_the_classifiers_weights():
    model = {"network": {"name": "ResNetUNet", "pretrained": "facebook/dinov2-small"}}

    with pytest.raises(
        UnresolvableError, match="facebook/dinov2-small fits only DINOv2 and DINOv2Probe, not ResNetUNet"
    ):
        plan_for(site((128, 128)), data={"targets": None}, model=model)


def test_a_hospitals_review_names_the_classes_and_what_a_linear_head_reveals():
    found = review(Subject(plan_for(hospital()), "north", None, None, Resources(), "waits for your approval"))

    assert "Classes: diagnosis: benign or malignant (positive)" in " ".join(dict(found.facts).values())
    assert any("mean image features of each class" in each for each in found.warnings)


@pytest.mark.parametrize(
    ("rule", "is_refused"),
    [
        ({"name": "gaussianNoise", "maxNorm": 1, "multiplier": 1}, True),
        ({"name": "svt"}, True),
        ({"name": "percentile", "keep": 0.01}, True),
        ({"name": "percentile", "keep": 0.1}, False),
        ({"name": "normClip", "maxNorm": 1}, False),
    ],
)
def test_filters_that_destroy_a_linear_head_are_refused_for_a_new_job(rule, is_refused):
    head, tuned = (plan_for(hospital(), has_gpu=has_gpu, privacy={"filters": [rule]}) for has_gpu in (False, True))
    privacy = policy(privacy={"requiredFilters": [rule], "exactResults": True}).privacy

    def is_rejected(plan, *, is_new=True):
        return any("solver's memory" in each.message for each in violates_privacy(plan, privacy, is_new=is_new))

    with pytest.raises(UnresolvableError, match="solver's memory") if is_refused else nullcontext():
        check_substitutes({}, head, None)
    check_substitutes({}, tuned, None)
    assert is_rejected(plan_for(hospital())) == is_refused
    assert not is_rejected(plan_for(hospital()), is_new=False)
    assert not is_rejected(tuned)


@pytest.mark.parametrize(
    ("shapes", "given", "side"),
    [
        ([(1024, 1024)], {}, 224),
        ([(2048, 2048)], {}, 448),
        ([(3000, 4000)], {}, 672),
        ([(9000, 9000)], {}, 672),
        ([(3000, 4000), (600, 800)], {}, 224),
        ([(3000, 4000)], {"training": {"batchSize": 24}}, 448),
        ([(3000, 4000)], {"model": {"network": {"name": "MobileNetV3"}}}, 672),
        ([(3000, 4000)], {"training": {"penalties": [1]}}, 224),
        ([(3000, 4000)], {"has_gpu": False, "rounds": {"count": 1}}, 224),
    ],
)
def test_large_pictures_keep_more_pixels_at_full_as_far_as_a_batch_fits(shapes, given, side):
    plan = plan_for(*(hospital(shape=shape) for shape in shapes), **{"has_gpu": True} | given)
    assert plan.training.patch == (side, side)
