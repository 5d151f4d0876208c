"""The plan's table of sites agrees with what their trainers draw and their gateways release."""

import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from random import Random

import pytest
from tests.unit.autoconfig import factories
from tests.unit.imaging.datasets import classified_sites

import fedward
from fedward.cases import by_split
from fedward.job_file import Job
from fedward.splits import place
from fedward_autoconfig.small_sites import SiteSize
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_node.gateway.calls.relay import check_training_size
from fedward_node.gateway.limits import egress
from fedward_node.gateway.scores.evaluations import release
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_node.trainer.evaluations import Evaluations
from fedward_node.trainer.program import Result
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve
from fedward_operator.hub.withheld_scores import Outlook, shared_sizes, with_earlier_splits
from fedward_protocol.datasets.statistics import LabelStatistics
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError
from fedward_protocol.wire import federation_pb2 as pb

CLASSIFIER = {"targets": [{"name": "diagnosis"}], "testFraction": 0.2}


def with_tumours(patients):
    return factories.site(cases=patients, labels=[LabelStatistics(name="tumour", value=1, cases=patients)])


def with_diagnoses(patients, malignant):
    classes = [{"name": "benign", "cases": patients - malignant}, {"name": "malignant", "cases": malignant}]
    return factories.site((64, 64), cases=patients, labels=(), targets=[{"name": "diagnosis", "classes": classes}])


def plan_at_hub(sites, min_cases, earlier=None, **given):
    metadata = {"name": "job", "namespace": "default", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata}
    job = FederatedJob.model_validate(document | {"spec": factories.job_spec(sites, **given)})
    statistics = factories.named(sites)
    sizes = with_earlier_splits(shared_sizes(statistics, factories.named(min_cases)), earlier)
    job, _ = configured(job, statistics, has_gpu=False, earlier=earlier, sizes=sizes)
    plan = resolve(job, {name: {} for name in statistics}, None, "example.org")
    return plan, Outlook(plan, sizes)


def run_site(folder, plan, name, patients, min_cases, malignant=0, split=None):
    """Split and score a site's patients, and return the splits that its gateway lets contribute."""
    now = datetime.now(UTC)
    token = JobToken(
        token_id="1",
        federation=plan.federation,
        job=plan.job,
        attempt=1,
        site=name,
        dataset=plan.data.dataset,
        plan_digest=plan.digest().hex(),
        aggregator="unused:1",
        aggregator_name="unused",
        not_before=now,
        expires=now + timedelta(days=1),
        min_cases=min_cases,
    )
    job = Job(plan.model_dump(mode="json", by_alias=True), name, (), folder, min_cases=min_cases)
    cases = list(range(patients))
    split = split or by_split(cases, place(cases, [f"{name}{number}" for number in cases], job).splits)
    try:
        check_training_size(token, len(split.training), Cohorts(folder, audit=None))
    except RefusedError:
        return set()
    contributed = {"training"} if split.training else set()
    for part, group in (("validation", split.validation), ("test", split.test)):
        if not group:
            continue
        values = [0.3 + number / 997 for number in group]
        if plan.data.targets:
            labels = [int(number < malignant) for number in group]
            scores = fedward.classification(values, labels, cases=group, patients=group, classes=["malignant"])
        else:
            scores = fedward.per_case({"dice": values}, cases=group, patients=group)
        result = Result(0, dict(scores), scores=scores.single)
        received = Evaluations(folder, plan).summarise(pb.ModelRef(digest=bytes(32)), result, is_test=part == "test")
        leaving = egress.evaluation(received, min_cases)
        release(received, leaving, token, plan, len(group), min_cases)
        if leaving.metrics:
            contributed.add(part)
    return contributed


@pytest.mark.parametrize("seed", range(30))
def test_the_table_equals_what_the_gateways_release(tmp_path, seed):
    random = Random(seed)
    min_cases = [random.choice([5, 10]), *random.choices([0, 2, 3, 5, 10], k=3)]
    patients = [max(least, 1) + random.randrange(random.choice([8, 45])) for least in min_cases]
    fold = {"fold": {"number": random.randint(1, 4), "count": 4}}
    test = random.choice([{}, fold, *({"testFraction": share} for share in (0.1, 0.2, 0.4))])
    fitting = random.choice([{}, {}, {"fitSplit": False}])
    plan, outlook = plan_at_hub(
        list(map(with_tumours, patients)),
        min_cases,
        data={"validationFraction": random.choice([0.1, 0.2, 0.4]), **test, **fitting},
        evaluation=random.choice([{}, {"externalSites": ["west"]}]),
        seed=seed,
    )

    able = 0
    for row, count, least in zip(outlook.rows(), patients, min_cases, strict=True):
        name = row.pop("site")
        assert row.pop("caveat")
        row.pop("missing", None)
        contributed = run_site(tmp_path, plan, name, count, least)
        able += "training" in contributed
        assert {split for split, answer in row.items() if answer == "yes"} == contributed
        for split, answer in row.items():
            if lack := re.fullmatch(r"no: lacks (\d+) patients?", answer):
                assert split in run_site(tmp_path, plan, name, count + int(lack[1]), least)
                assert split not in run_site(tmp_path, plan, name, count + int(lack[1]) - 1, least)
            else:
                assert answer in ("yes", "-")
    assert bool(outlook.missed_quorum()) == (able < plan.rounds.quorum)


def test_a_classifiers_answers_are_as_sure_as_they_sound(tmp_path):
    random = Random(0)
    sites = [(count, round(count * random.uniform(0.1, 0.5))) for count in range(20, 220, 5)]
    plan, outlook = plan_at_hub(
        [with_diagnoses(*each) for each in sites], [5] * len(sites), data=CLASSIFIER, aggregation={"secure": False}
    )
    outcomes = Counter()
    for name, (patients, malignant) in factories.named(sites).items():
        contributed = run_site(tmp_path, plan, name, patients, 5, malignant)
        outcomes.update((outlook.answer(name, split).verdict, split in contributed) for split in ("validation", "test"))

    assert outcomes["yes", True] > outcomes["yes", False] == outcomes["no", True] == 0
    assert outcomes["probably", True] > outcomes["probably", False]
    assert outcomes["unlikely", True] < outcomes["unlikely", False]


def test_a_classifier_holds_out_only_groups_that_are_scored_and_its_table_says_which(tmp_path):
    answers = Counter()
    for seed in range(16):
        random = Random(seed)
        least = random.choice([2, 3, 5])
        patients = random.randint(5 * least, 14 * least)
        malignant = round(patients * random.uniform(0.25, 0.5))
        plan, at_hub = plan_at_hub([with_diagnoses(patients, malignant)], [least], data=CLASSIFIER, seed=seed)
        (name,) = plan.sites
        diagnoses = ["malignant"] * malignant + ["benign"] * (patients - malignant)
        root = classified_sites.site(tmp_path / str(seed) / "scan", diagnosis=diagnoses)
        data = Data.model_validate(plan.data.model_dump(exclude={"modalities"}))
        found = survey(root, Selection(data, seed=seed, min_cases=least, targets=data.wanted_classes))
        parts = [part for _, part in found.cases_used]
        split = by_split(list(range(patients)), parts)

        contributed = run_site(tmp_path, plan, name, patients, least, malignant, split)
        assert contributed == set(parts)
        size = SiteSize(patients, least, found.statistics, found.split, with_small_class=found.with_small_class)
        for part in ("validation", "test"):
            answer = Outlook(plan, {name: size}).answer(name, part)
            assert answer.verdict == ("yes" if part in contributed else "no")
            assert at_hub.answer(name, part).verdict != ("no" if part in contributed else "yes")
            answers[str(answer)] += 1
    assert answers["yes"]
    assert answers["no: too few of a class"]


def test_a_site_that_shares_no_classes_is_promised_no_score():
    plan, _ = plan_at_hub([with_diagnoses(200, 100)], [5], data=CLASSIFIER)
    (name,) = plan.sites
    assert Outlook(plan, {name: SiteSize(200, 5, with_tumours(200))}).answer(name, "test").verdict == "unknown"


def test_a_linear_head_that_nobody_can_validate_is_fitted_like_any_other():
    sites = [with_diagnoses(40, 20)] * 3
    validated, _ = plan_at_hub(sites, [5, 5, 0], data=CLASSIFIER)
    unvalidated, _ = plan_at_hub(sites, [5, 5, 5], data=CLASSIFIER)
    assert len(validated.training.penalties) == 7
    assert unvalidated.training.penalties == validated.training.penalties
    assert unvalidated.rounds == validated.rounds


def test_a_test_that_nobody_may_report_is_the_first_warning():
    _, outlook = plan_at_hub([with_tumours(8)] * 2, [5, 5], data={"testFraction": 0.2})
    assert "without a test result" in outlook.warnings()[0].message
    assert "evaluation.externalSites" in outlook.warnings()[0].remedy


@pytest.mark.parametrize(("min_cases", "is_fitted"), [(5, True), (1, False)])
def test_a_split_is_fitted_if_a_site_has_min_cases(min_cases, is_fitted):
    plan, _ = plan_at_hub([with_tumours(16)], [min_cases])
    assert (b"fitSplit" in plan.canonical()) == is_fitted


def with_findings(patients, ill):
    tumour = LabelStatistics(name="tumour", value=1, cases=None if 0 < ill < 5 else ill)
    return factories.site(cases=patients, labels=[tumour])


@pytest.mark.parametrize(
    ("patients", "ill", "given", "is_doubtful"),
    [
        pytest.param(30, 3, {}, True, id="three findings keep the only healthy patients back"),
        pytest.param(30, 15, {}, True, id="both groups are small"),
        pytest.param(30, 3, {"smallestSizes": {"tumour": 1}}, False, id="the size is given"),
        pytest.param(30, 0, {}, False, id="a site has only healthy patients"),
        pytest.param(30, 30, {}, False, id="nobody is healthy"),
        pytest.param(400, 200, {}, False, id="both groups are large"),
    ],
)
def test_a_plan_says_that_a_segmentation_may_get_no_smallest_size(patients, ill, given, is_doubtful):
    _, outlook = plan_at_hub([with_tumours(30), with_findings(patients, ill)], [5, 5], data=given)
    assert any("data.smallestSizes" in each.remedy for each in outlook.warnings()) == is_doubtful


@pytest.mark.parametrize("has_silent_site", [False, True])
@pytest.mark.parametrize("threshold", [None, 0.2])
def test_a_plan_says_that_a_fine_tuned_classifier_may_get_no_threshold(threshold, has_silent_site):
    data = {"targets": [{"name": "diagnosis", "threshold": threshold}]}
    sites = [with_diagnoses(30, 6)] * 2
    # This stands for a plan with explicit settings, because an automatic one would be refused under minCases.
    plan, _ = plan_at_hub(sites, [1, 1], data=data, model={"network": {"name": "MobileNetV3"}})
    sharing = sites[:1] if has_silent_site else sites

    outlook = Outlook(plan, shared_sizes(factories.named(sharing), factories.named([5, 5])))

    assert any("no tuned threshold" in each.message for each in outlook.warnings()) == (threshold is None)


def explicit_plan(model, versions=(), earlier=None):
    metadata = {"name": "job", "namespace": "default", "uid": "0123456789"}
    spec = {"model": model, "data": {"dataset": "data"}, "rounds": {"count": 1}, "sites": {"names": ["north"]}}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    job, _ = configured(FederatedJob.model_validate(document), {}, has_gpu=False, versions=versions, earlier=earlier)
    return resolve(job, {"north": {}}, {"train.py": ""}, "example.org")


@pytest.mark.parametrize(
    "model", [{"script": {"configMap": "code"}}, {"bundle": {"configMap": "code"}}, {"network": {}}]
)
@pytest.mark.parametrize(("version", "is_fitted"), [("0.14.0", True), ("", True), ("0.13.0", False)])
def test_every_new_job_is_fitted_and_a_continued_one_as_the_earlier(model, version, is_fitted):
    first = explicit_plan(model, [version])
    second = explicit_plan(model | {"initial": {"job": "first"}}, ["0.14.0"], EarlierModel(first))
    assert first.data.fits_split == is_fitted
    assert second.data.fits_split == is_fitted


@pytest.mark.parametrize("min_cases", [1, 5])
def test_a_continued_job_draws_as_the_earlier_one_did(min_cases):
    sites = [with_tumours(16)]
    first, _ = plan_at_hub(sites, [min_cases])
    second, _ = plan_at_hub(sites, [5], earlier=EarlierModel(first), model={"initial": {"job": "first"}})
    assert second.data.fit_split == first.data.fit_split


def test_a_continued_job_without_automatic_settings_keeps_the_fitted_split():
    sites = [with_tumours(6)]
    first, _ = plan_at_hub(sites, [5], data={"testFraction": 0.2})
    model = {"auto": None, "network": {}, "initial": {"job": "first"}}
    settings = {"model": model, "data": {"testFraction": 0.2}, "rounds": {"count": 1}}
    second, outlook = plan_at_hub(sites, [5], earlier=EarlierModel(first), **settings)
    assert outlook.missed_quorum() is None
    assert second.data.fits_split


@pytest.mark.parametrize(("earlier_data", "verdict"), [({}, "unlikely"), ({"testFraction": 0.2}, "probably")])
def test_only_a_new_site_of_a_continued_job_is_promised_a_test(earlier_data, verdict):
    first, _ = plan_at_hub([with_tumours(40)], [5], data=earlier_data)
    settings = {"model": {"initial": {"job": "first"}}, "data": {"testFraction": 0.2}}
    second, outlook = plan_at_hub([with_tumours(40)] * 2, [5, 5], earlier=EarlierModel(first), **settings)
    verdicts = {name in first.sites: outlook.answer(name, "test").verdict for name in second.sites}
    assert verdicts == {True: verdict, False: "yes"}
