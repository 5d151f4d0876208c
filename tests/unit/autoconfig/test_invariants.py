"""A setting changes only itself. Each test plans a seeded study and a neighbour of it, as the hub does."""

import math
import random
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import pairwise, product

import pytest
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.autoconfig.factories import job_spec, named, site
from tests.unit.autoconfig.segmentation.factories import lesion

from fedward_autoconfig.duration import site_work
from fedward_autoconfig.spec.draft import Draft
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.cautions import lost_network
from fedward_operator.hub.planning import configured, given_fields, resolve

PRIVATE = {"training.differentialPrivacy.targetEpsilon": 8}
TARGET = {"data.targets": [{"name": "diagnosis"}]}
SCANS = {
    "pictures": site((256, 208), labels=[lesion()]),
    "thick slices": site((128, 128, 20), (1.5, 1.5, 6)),
    "large volumes": site((128, 128, 96), (2, 2, 2.5)),
    "small volumes": site((35, 50, 35)),
    "classes": hospital(),
}


@dataclass(frozen=True)
class Study:
    scans: str
    sizes: tuple[int, ...]
    effort: str = "quick"
    settings: dict = field(default_factory=dict)

    def given(self, settings):
        return replace(self, settings=self.settings | settings)

    @cached_property
    def configuration(self):
        sites = [SCANS[self.scans].model_copy(update={"cases": size, "patients": size}) for size in self.sizes]
        draft = Draft(job_spec(sites), self.effort)
        for path, value in (self.settings | {"model.auto": {"effort": self.effort}}).items():
            draft.overwrite(path, value, "")
        metadata = {"name": "job", "namespace": "default", "uid": "0123456789"}
        job = FederatedJob(api_version="fedward.io/v1alpha1", kind="FederatedJob", metadata=metadata, spec=draft.spec)
        return configured(job, named(sites), has_gpu=False)

    @cached_property
    def plan(self):
        return resolve(self.configuration[0], {name: {} for name in named(self.sizes)}, None, "example.org")

    @property
    def losses(self):
        return " ".join(each.loss for each in self.configuration[1]).strip()

    def changed_by(self, settings):
        before, after = (dict(leaves(each.plan.model_dump(by_alias=True))) for each in (self, self.given(settings)))
        return {path for path in before.keys() | after.keys() if before.get(path) != after.get(path)}


def leaves(section, prefix=""):
    for name, value in section.items():
        yield from leaves(value, f"{prefix}{name}.") if isinstance(value, dict) else [(prefix + name, value)]


def studies():
    draw = random.Random(0)
    jobs = [(scans, TARGET if scans == "classes" else {}) for scans in SCANS]
    jobs += [("thick slices", PRIVATE), ("small volumes", PRIVATE), ("classes", TARGET | PRIVATE)]
    jobs += [("classes", TARGET | {"model.network.name": "MobileNetV3"})]
    for (scans, settings), effort in product(jobs, ("quick", "full")):
        usual = math.log(draw.choice([15, 40, 100]))
        sizes = tuple(max(5, round(draw.lognormvariate(usual, 0.8))) for _ in range(draw.randint(4, 9)))
        yield Study(scans, sizes, effort, settings)


STUDIES = list(studies())
SVT = Study("thick slices", (30, 20, 10), settings={"privacy.filters": [{"name": "svt"}]})


@pytest.mark.parametrize("study", [*STUDIES, SVT])
def test_a_field_with_the_plans_own_value_changes_nothing(study):
    for choice in study.configuration[1]:
        if choice.value != "MobileNetUNet" and "[" not in choice.field:  # a named U-Net starts from random weights
            assert not study.changed_by({choice.field: choice.value}), choice.field


@pytest.mark.parametrize("study", STUDIES)
def test_a_saved_job_and_another_order_of_the_sites_give_the_same_plan(study):
    saved = given_fields(study.configuration[0].spec)
    del saved["sites"]
    assert not study.changed_by(saved)
    assert replace(study, sizes=study.sizes[::-1]).plan == study.plan
    assert not study.losses


@pytest.mark.parametrize("study", STUDIES)
def test_defaults_and_limits_change_only_themselves(study):
    settings = {"rounds.deadline": "1000h", "rounds.quorum": "75%", "seed": 7}
    assert study.changed_by(settings) == {"rounds.deadlineS", "rounds.quorum", "seed"}


@pytest.mark.parametrize("study", STUDIES)
def test_a_protection_without_noise_keeps_the_training(study):
    of_masks = {"aggregation.secure", "training.weightCap"}
    assert study.changed_by({"aggregation.secure": False}) == of_masks
    # A fine-tuned classifier lists the statistics for the checks among the tensors that travel.
    of_checks = {"training.predictionChecks", "training.coarseProfile", "model.trainable"}
    # A filter can leave a head uncalibrated, so the validation patients choose its threshold.
    of_threshold = {"data.positiveShares.diagnosis"}
    changed = study.changed_by({"privacy.filters": [{"name": "normClip", "maxNorm": 10}]})
    assert changed - of_checks - of_threshold == {"privacy.filters"}


def test_a_secure_sum_counts_all_cases_of_a_large_site():
    assert Study("pictures", (5000, 1700, 300)).plan.weight_cap is None


@pytest.mark.parametrize(
    "setting",
    [
        {"aggregation.serverMomentum": 0.3},
        {"aggregation.serverLearningRate": 1.2},
        {"aggregation.weightExponent": 0.7},
        {"model.network.args.logit_scale": 2},
        {"training.optimizer.lr": 0.01},
    ],
)
def test_another_value_replaces_only_itself(setting):
    assert Study("thick slices", (70, 27, 18, 6)).changed_by(setting) == set(setting)


@pytest.mark.parametrize("others", [(30,) * 4, (16, 18, 27, 10, 6, 3, 6, 11)])
def test_one_more_patient_changes_no_step_by_over_a_tenth(others):
    def factors(size):
        plan = Study("pictures", (size, *others)).plan
        rule = plan.aggregation
        server = rule.server_learning_rate / (1 - rule.server_momentum)
        return plan.training.optimizer.lr, plan.model.network.args.get("logit_scale", 1), server, rule.weight_of(2)

    for before, after in pairwise(map(factors, range(28, 62))):
        assert after == pytest.approx(before, rel=0.1)


@pytest.mark.parametrize("scans", ["pictures", "small volumes"])
def test_one_more_site_never_lowers_the_momentum(scans):
    momenta = [Study(scans, (40,) * count).plan.aggregation.server_momentum for count in range(2, 17)]
    assert momenta == sorted(momenta)


@pytest.mark.parametrize(
    ("base", "setting", "network", "is_named"),
    [
        ({}, {"training.patch": [256, 256, 1]}, "MobileNetUNet", False),
        ({}, {"model.trainable": ["decoder.*", "head.*"]}, "MobileNetUNet", False),
        ({}, {"model.network.pretrained": "timm/resnet18.a1_in1k"}, "ResNetUNet", False),
        ({}, {"training.patch": [64, 64, 16]}, "DynUNet", True),
        ({}, {"training.patch": [72, 72, 1]}, "DynUNet", True),
        ({}, {"training.spacing": [2, 2, 2]}, "DynUNet", True),
        ({}, {"model.local": ["output_block.*"]}, "DynUNet", True),
        ({}, {"model.network.args.filters": [8, 16, 32]}, "DynUNet", True),
        ({}, {"model.network": {"args": {"init_filters": 16}}}, "SegResNet", True),
        (PRIVATE, {"training.patch": [96, 96, 1]}, "DINOv2Probe", False),
        (PRIVATE, {"training.batchSize": 4}, "DINOv2Probe", True),
        (PRIVATE, {"training.optimizer.lr": 0.001}, "DINOv2Probe", True),
        (PRIVATE, {"rounds.count": 5}, "DINOv2Probe", True),
        (PRIVATE, {"training.localSteps": 5}, "DynUNet", True),
    ],
)
def test_a_field_keeps_the_recipe_or_the_plan_names_it_with_the_loss(base, setting, network, is_named):
    study = Study("thick slices", (40, 30, 20), settings=base | setting)
    (path,) = setting
    assert (study.plan.model.network.name, path in study.losses) == (network, is_named)
    assert bool(lost_network(study.configuration[1])) == is_named


@pytest.mark.parametrize(("bound", "is_named"), [(1, True), (30, False)])
def test_a_probes_plan_names_a_clip_that_its_noise_exceeds(bound, is_named):
    study = Study("thick slices", (20,) * 9, settings=PRIVATE)
    clipped = study.given({"privacy.filters": [{"name": "normClip", "maxNorm": bound}]})
    assert ("normClip" in "".join(lost_network(clipped.configuration[1]))) == is_named


@pytest.mark.parametrize(
    "setting", [{"model.local": ["head.*"]}, {"privacy.filters": [{"name": "exclude", "tensors": ["head.*"]}]}]
)
def test_a_private_job_does_not_train_only_the_tensors_that_it_withholds(setting):
    assert not Study("pictures", (40, 30, 20), settings=PRIVATE | setting).plan.model.trainable


@pytest.mark.parametrize("base", [{}, PRIVATE, PRIVATE | {"model.network.name": "DINOv2Probe"}])
@pytest.mark.parametrize(("side", "is_cut"), [(32, True), (128, False)])
def test_a_tiny_patch_is_cut_from_images_that_are_still_resized(base, side, is_cut):
    study = Study("pictures", (40, 30, 20), settings=base | {"training.patch": [side, side]})
    assert study.plan.training.resize
    assert (min(study.plan.training.resized_shape) > 2 * side) == is_cut


def test_a_probes_deadline_and_duration_grow_with_its_patch():
    usual = Study("pictures", (1000, 300, 200), settings=PRIVATE)
    large = usual.given({"training.patch": [512, 512]})
    pictures = SCANS["pictures"].model_copy(update={"cases": 400})
    assert large.plan.rounds.deadline_s >= 8 * usual.plan.rounds.deadline_s
    assert site_work(large.plan, pictures).cpu_s >= 8 * site_work(usual.plan, pictures).cpu_s
