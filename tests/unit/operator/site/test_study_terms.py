"""Which jobs belong to the study of an approved job."""

import json
from typing import get_args, get_origin

import pytest
from pydantic import BaseModel
from tests.unit.autoconfig import factories
from tests.unit.autoconfig.classification import factories as classifiers
from tests.unit.operator.site.conftest import plan_for, resource, site_job

from fedward_cli.study.differences import compare
from fedward_cli.study.subject import Subject
from fedward_operator import naming
from fedward_operator.api.job import Resources, SiteJobSpec
from fedward_operator.site.studies import uncovered_fields
from fedward_operator.site.study_terms import MAY_VARY_IN_REQUEST, fields_outside, study_digest
from fedward_operator.site.views import view_site_job
from fedward_protocol.plan import GaussianNoise, Plan, Study
from fedward_protocol.plan.effects import EFFECTS
from fedward_protocol.privacy.changes import MAY_BE_OFF, MAY_VARY

NOISE = {"name": "gaussianNoise", "maxNorm": 1, "multiplier": 10}
SECURE = {"aggregation.secure": True}
SUMMABLE = SECURE | {"data.testFraction": 0.2}
PRIVATE = "training.differentialPrivacy"
BASE = {"sites": ["east", "north", "south", "west"], "rounds.quorum": 4, "study.purpose": "To outline tumours."}
NOISY = {f"{PRIVATE}.targetEpsilon": 3, f"{PRIVATE}.sharedNoise": {}, "evaluation.noise.epsilon": 3}

OTHER_VALUES = {
    "federation": "other.example.org",
    "job.namespace": "other",
    "sites": ["east", "north", "south", "yonder"],
    "ancestors": [{"job": {"name": "a", "namespace": "b", "uid": "12345678"}, "sites": []}],
    "model.task": "classification",
    "model.bundle": {"files": {}},
    "model.script": {},
    "model.initial": "a" * 64,
    "model.local": ["head.*"],
    "data.dataset": "other",
    "data.format": "nnunet",
    "data.fitSplit": True,
    "data.smallTest": True,
    "data.modalities": ["t1c"],
    "data.regions": {"liver": ["liver"]},
    "data.targets": [{"name": "hiv"}],
    "data.lesion": "metastasis",
    "data.classLevel": "patient",
    "data.patientPattern": "(.*)",
    "data.validationFraction": 0.205,
    "data.testFraction": 0.1,
    "data.fold": {"number": 1, "count": 5},
    "data.splitSeed": 1,
    "data.unreadableCases": "stop",
    "rounds.quorum": 3,
    "aggregation.secure": True,
    "privacy.filters": [NOISE],
    f"{PRIVATE}.targetEpsilon": 4,
    f"{PRIVATE}.noiseMultiplier": 1,
    f"{PRIVATE}.delta": 0.1,
    f"{PRIVATE}.sharedNoise.colludingSites": 2,
    "training.initialOutputs": ["liver"],
    "training.initialChannels": ["ct"],
    "training.initialTargets": [{"name": "grade", "classes": ["low", "high"]}],
    "training.largestComponent": ["wt"],
    "training.predictionChecks": True,
    "training.coarseProfile": True,
    "sendsCountsAndSizes": True,
    "sumsTests": True,
    "training.penalties": [1],
    "evaluation.maxMetrics": 100,
    "evaluation.externalSites": ["west"],
    "evaluation.trainAlone": True,
    "evaluation.noise.epsilon": 4,
    "evaluation.noise.delta": 1e-4,
    "evaluation.subgroups": {"sex": ["female"]},
    **{f"study.{field.alias}": "other" for field in Study.model_fields.values()},
}
"""Another value for each field that a study fixes. A new field belongs here, unless its row lets it vary."""


def plan_with(settings):
    document = json.loads(plan_for().canonical())
    for path, value in json.loads(json.dumps(BASE | settings)).items():
        *sections, name = path.split(".")
        section = document
        for each in sections:
            section = section.setdefault(each, {})
        section[name] = value
    return Plan.model_validate(document)


def view(plan, labels=None, **request):
    return view_site_job(resource("brain", site_job(plan, **request), labels=labels))


def outside(approved, changes, *more, **options):
    return fields_outside(view(plan_with(approved | changes)), view(plan_with(approved)), *more, **options)


def marked_in_review(approved, changes):
    before = SiteJobSpec.model_validate(view(plan_with(approved)).spec)
    subject = Subject(plan_with(approved | changes), "north", None, None, Resources(), "", approved_before=(before,))
    return compare(subject).weakenings


def paths_of(annotation, prefix="", whole=OTHER_VALUES):
    """Yield the path of each section and field of a schema. A list counts as one field."""
    if get_origin(annotation) in (tuple, dict):
        return
    for each in get_args(annotation):
        yield from paths_of(each, prefix, whole)
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        for name, field in annotation.model_fields.items():
            path = prefix + (field.alias or name)
            yield path
            if path not in whole:
                yield from paths_of(field.annotation, f"{path}.", whole)


PATHS = set(paths_of(Plan))
FIELDS = PATHS - {path.rpartition(".")[0] for path in PATHS}


@pytest.mark.parametrize("field", sorted(FIELDS - MAY_VARY))
def test_each_field_of_the_schema_that_is_not_listed_puts_a_job_outside(field):
    approved = {f"{PRIVATE}.noiseMultiplier": {field: 2}, "sumsTests": SUMMABLE}.get(field, NOISY)
    change = {field: OTHER_VALUES[field]}
    assert outside(approved, change, may_protect_more=False) == [field]
    protects_more = field in ("aggregation.secure", "privacy.filters", f"{PRIVATE}.sharedNoise.colludingSites")
    assert outside(approved, change) == ([] if protects_more else [field])
    is_harmless = protects_more or field in ("study.title", "study.contact")
    assert bool(marked_in_review(approved, change)) != is_harmless
    assert study_digest(view(plan_with(approved))) != study_digest(view(plan_with(approved | change)))


def test_a_study_that_0_13_has_approved_keeps_its_digest_and_covers_no_sum_of_the_tests():
    approved = view(plan_with(SUMMABLE))
    assert study_digest(approved) == "55d13b3517c6b7520aaec3551f601b61071f1ba8fec6b59da858def81ee4922e"
    assert uncovered_fields(view(plan_with(SUMMABLE | {"sumsTests": True})), approved) == ["sumsTests"]


def test_a_study_with_a_sum_of_the_tests_covers_a_job_without_one():
    assert outside(SUMMABLE | {"sumsTests": True}, {"sumsTests": False}) == []


def test_each_field_has_a_row_in_the_table_of_effects():
    paths = set(paths_of(Plan, whole=()))
    sections = {path.rpartition(".")[0] for path in paths}
    assert paths - sections - EFFECTS.keys() == set()
    assert EFFECTS.keys() - paths == set()


CLIP = {"name": "normClip", "maxNorm": 5}
SPARSE = {"name": "percentile", "keep": 0.1}
FILTERS = "privacy.filters"


@pytest.mark.parametrize(
    ("approved", "changes", "is_covered"),
    [
        ({}, SECURE, True),
        ({"training.weightCap": 9}, SECURE | {"aggregation.weightExponent": 0.5}, True),
        ({}, {"aggregation.algorithm": "FedAvgM"}, True),
        ({}, {FILTERS: [CLIP]}, True),
        ({FILTERS: [CLIP]}, {FILTERS: [CLIP | {"maxNorm": 1}, SPARSE]}, True),
        ({FILTERS: [CLIP]}, {FILTERS: [CLIP | {"maxNorm": 6}]}, False),
        ({FILTERS: [CLIP, NOISE]}, {FILTERS: [NOISE, CLIP]}, False),
        (SECURE, {FILTERS: [NOISE]}, True),
        (SECURE, {FILTERS: [NOISE | {"multiplier": 1e-9}]}, False),
        (SECURE, {FILTERS: [SPARSE]}, False),
        (SECURE, {FILTERS: [CLIP]}, False),
        ({}, {f"{PRIVATE}.targetEpsilon": 3}, True),
        ({}, {f"{PRIVATE}.targetEpsilon": 100}, False),
        ({"model.task": "classification"}, {f"{PRIVATE}.targetEpsilon": 3}, False),
        ({}, {"evaluation.noise.epsilon": 3}, True),
        ({}, {"evaluation.noise.epsilon": 50}, False),
        (NOISY, {f"{PRIVATE}.targetEpsilon": 1}, True),
        ({"data.testFraction": 0.2}, {"data.testFraction": 0.19}, False),
        ({}, {"data.validationFraction": 0.19}, False),
        ({}, {"seed": 3}, False),
        ({FILTERS: [{"name": "exclude", "tensors": ["*norm*"]}]}, {"model.network.name": "VNet"}, False),
    ],
)
def test_review_and_study_agree_on_what_releases_nothing_further(approved, changes, is_covered):
    assert (outside(approved, changes) == []) == is_covered
    assert (marked_in_review(approved, changes) == []) == is_covered


def test_the_listed_fields_exist():
    assert MAY_VARY | MAY_BE_OFF <= PATHS
    assert set(paths_of(SiteJobSpec)) >= MAY_VARY_IN_REQUEST


def test_a_stored_approval_keeps_its_digest():
    stored = "e08924ca459b7bd3076554de896eafe3a497e2b639ff50ce0796b77b085f27ee"
    assert study_digest(view(plan_with(NOISY | SECURE))) == stored


@pytest.mark.parametrize(
    ("approved", "changes", "named"),
    [
        ({"data.fold": {"number": 1, "count": 5}}, {"data.fold.number": 2}, ["data.fold.number"]),
        ({}, {"seed": 1}, ["data.splitSeed"]),
        ({}, {"seed": 1, "data.splitSeed": 0}, []),
        ({}, {"rounds.count": 0}, ["rounds.count"]),
        ({"rounds.count": 0}, {"rounds.count": 1}, ["rounds.count"]),
        ({}, {"training.channelDropout": 0.1}, ["training.channelDropout"]),
        ({"training.channelDropout": 0.2}, {"training.channelDropout": 0.1}, []),
        ({"evaluation.trainAlone": True}, {"evaluation.trainAlone": False}, []),
        ({}, {"training.weightCap": 9, "aggregation.weightExponent": 2}, []),
        ({}, {"evaluation.sampleFraction": 0.25, "evaluation.labelCheckCases": 64}, []),
        ({"evaluation.sampleFraction": 0.25}, {"evaluation.sampleFraction": 0.26}, ["evaluation.sampleFraction"]),
        ({"evaluation.sampleFraction": 0.26}, {"evaluation.sampleFraction": 0.25}, ["evaluation.sampleFraction"]),
        ({"evaluation.sampleFraction": 0.26}, {"rounds.count": 50}, []),
        ({"evaluation.labelCheckCases": 16}, {"evaluation.labelCheckCases": 17}, ["evaluation.labelCheckCases"]),
        (SECURE, {"training.weightCap": 9}, ["training.weightCap"]),
        (SECURE, {"training.stepShares": {"north": 0.5}}, ["training.stepShares"]),
        ({}, {"training.stepShares": {"north": 0.5}}, []),
        (SECURE, {"aggregation.weightExponent": 0.5}, ["aggregation.weightExponent"]),
        (SECURE, {"aggregation.weightExponent": 2}, ["aggregation.weightExponent"]),
        (SECURE | {"training.weightCap": 9}, {"aggregation.secure": False}, ["aggregation.secure"]),
        (NOISY, {"rounds.count": 50}, []),
        (NOISY, {PRIVATE: None}, [PRIVATE]),
        (NOISY, {f"{PRIVATE}.sharedNoise": None}, []),
        ({f"{PRIVATE}.noiseMultiplier": 2}, {"training.localSteps": 50}, ["training.localSteps"]),
        ({"privacy.filters": [NOISE]}, {"rounds.count": 50}, ["rounds.count"]),
        ({"model.local": ["head.*"]}, {"model.network.name": "VNet"}, ["model.network.name"]),
    ],
)
def test_a_setting_may_vary_unless_patients_or_protection_depend_on_it(approved, changes, named):
    assert outside(approved, changes) == named


def test_the_noise_that_a_policy_requires_fixes_the_rounds_too():
    assert outside({}, {"rounds.count": 50}, [GaussianNoise(**NOISE)]) == ["rounds.count"]


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"resources": {"gpu": {"count": 2}, "memory": "8Gi"}, "attempt": 2}, []),
        ({"image": "example.org/own:1"}, ["image"]),
        ({"podTemplate": {"priorityClassName": "urgent"}}, ["podTemplate.priorityClassName"]),
        ({"labels": {naming.LABEL_INITIAL_JOB: "earlier"}}, ["model.initial.job"]),
    ],
)
def test_the_request_around_the_plan_counts_too(changes, named):
    assert fields_outside(view(plan_for(), **changes), view(plan_for())) == named


TRIES = [{"rounds": {"count": 7}}, {"seed": 5, "data": {"splitSeed": 0}}, {"training": {"optimizer": {"lr": 0.003}}}]
SIZES = [(50, 50, 50), (3000, 400, 300, 200, 200, 100, 100)]


@pytest.mark.parametrize("sizes", SIZES)
@pytest.mark.parametrize("shape", [(300, 200), (160, 160, 90)])
def test_automatic_tries_of_a_segmentation_are_one_study(shape, sizes):
    sites = [factories.site(shape, cases=cases) for cases in sizes]
    first = {"effort": "quick", "aggregation": {"secure": True}}
    approved = view(factories.plan_for(*sites, **first))
    for changes in (*TRIES, {"effort": "full"}, {"model": {"network": {"name": "DynUNet"}}}):
        assert fields_outside(view(factories.plan_for(*sites, **first | changes)), approved) == [], changes


@pytest.mark.parametrize("sizes", SIZES)
def test_automatic_tries_of_a_classifier_are_one_study_but_a_linear_head_reveals_more(sizes):
    def tried(**changes):
        sites = [classifiers.hospital(cases=cases) for cases in sizes]
        return view(classifiers.plan_for(*sites, aggregation={"secure": True}, **changes))

    full = {"model": {"auto": {"effort": "full"}}}
    for changes in (*TRIES[:2], full):
        assert fields_outside(tried(**changes), tried()) == [], changes
    assert fields_outside(tried(), tried(**full)) == ["training.penalties"]
