"""When a plan adds the tests in a secure sum, what follows for the split, and the forecast without a sum."""

import pytest
from tests.unit.autoconfig import factories
from tests.unit.autoconfig.study_sizes import hospital
from tests.unit.operator.hub.planned_jobs import FEDERATION, job

from fedward_autoconfig.spec.capabilities import Capabilities
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator.hub.masking import Trainers
from fedward_operator.hub.planning import configured, resolve
from fedward_operator.hub.summing import Unsummed, why_unsummed
from fedward_operator.hub.withheld_scores import Outlook, shared_sizes
from fedward_protocol.datasets.statistics import LabelStatistics
from fedward_protocol.plan import Plan
from fedward_protocol.splits import Split, draw

IMAGE = f"trainer@sha256:{'0' * 64}"
FOLD = {"testFraction": None, "fold": {"number": 1, "count": 5}}
CLASSIFIER = {"targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]}
RARE = hospital(100, benign=90, malignant=10)
HOSPITALS = Trainers()


def planned(nsites=3, trainers=HOSPITALS, version="0.14.0", data=None, earlier=None, **spec):
    """Return a job's plan, and why it sums no tests."""
    names = [f"site-{number}" for number in range(nsites)]
    data = {"dataset": "data", "testFraction": 0.2, **(data or {})}
    model = {"network": {}}
    if "targets" in data:
        model["network"]["name"] = "MobileNetV3"
        spec["training"] = {"patch": [224, 224]}
    if earlier:
        model["initial"] = {"job": "first"}
    wanted = job(names, **{"model": model, "data": data} | spec)
    wanted, _ = configured(wanted, {}, has_gpu=False, versions=[version], earlier=earlier and EarlierModel(earlier))
    capabilities = Capabilities.of_sites([version])
    ancestors = earlier.lineage if earlier else ()
    labels = {name: {} for name in names}
    plan = resolve(wanted, labels, None, FEDERATION, earlier and "a" * 64, ancestors, trainers, capabilities)
    return Plan.parse(plan.canonical()), why_unsummed(wanted.spec, names, trainers, capabilities)


def outlook_of(sites, **arguments):
    plan, causes = planned(len(sites), **arguments)
    statistics = dict(zip(plan.sites, sites, strict=True))
    return Outlook(plan, shared_sizes(statistics, dict.fromkeys(plan.sites, 5)), causes)


def warnings_of_test(outlook):
    return [each for each in outlook.warnings() if "test" in each.message]


@pytest.mark.parametrize(
    ("arguments", "causes"),
    [
        ({}, []),
        ({"data": CLASSIFIER}, []),
        ({"version": ""}, []),
        ({"nsites": 4, "evaluation": {"externalSites": ["site-0"]}}, []),
        ({"evaluation": {"subgroups": {"sex": ["female", "male"]}}}, []),
        ({"nsites": 2}, [Unsummed.FEW_SITES]),
        ({"evaluation": {"externalSites": ["site-0"]}}, [Unsummed.FEW_SITES]),
        ({"aggregation": {"secure": False}}, [Unsummed.UNMASKED]),
        ({"aggregation": {"algorithm": "Median"}}, [Unsummed.UNMASKED]),
        ({"data": {"testFraction": None}}, [Unsummed.NO_TEST]),
        ({"data": FOLD}, [Unsummed.FOLDS]),
        ({"evaluation": {"noise": {"epsilon": 3}}}, [Unsummed.NOISE]),
        ({"image": IMAGE}, [Unsummed.OWN_IMAGE]),
        ({"image": IMAGE, "model": {"script": {}}}, [Unsummed.PROGRAM, Unsummed.OWN_IMAGE]),
        ({"version": "0.13.0"}, [Unsummed.OLD_SITE]),
        ({"trainers": Trainers(release_small_groups=True)}, [Unsummed.NO_MIN_CASES]),
    ],
    ids=str,
)
def test_a_plan_sums_the_tests_unless_something_prevents_it(arguments, causes):
    plan, found = planned(**arguments)
    assert list(found) == causes
    assert (b"sumsTests" in plan.canonical()) == (not causes)


@pytest.mark.parametrize(
    ("arguments", "is_small"),
    [
        ({"data": CLASSIFIER}, True),
        ({"data": CLASSIFIER, "nsites": 2}, False),
        ({"data": CLASSIFIER | {"smallTest": False}}, False),
        ({"data": CLASSIFIER | {"fitSplit": False}}, False),
        ({}, False),
    ],
    ids=str,
)
def test_a_classifier_with_a_sum_gets_a_small_test(arguments, is_small):
    assert (b"smallTest" in planned(**arguments)[0].canonical()) == is_small


@pytest.mark.parametrize("sums_first", [False, True])
def test_a_continued_job_draws_the_test_as_the_earlier_one_did(sums_first):
    plain = {"aggregation": {"secure": False}}
    first, _ = planned(data=CLASSIFIER, **{} if sums_first else plain)
    second, _ = planned(data=CLASSIFIER, earlier=first, **plain if sums_first else {})
    assert second.sums_tests != first.sums_tests
    assert bool(second.data.small_test) == sums_first


def test_the_totals_of_all_folds_would_show_a_small_sites_diagnoses():
    ill = [20, 31, 2]
    shared = [count for count in ill if count >= 5]  # as in the sites' statistics
    patients = [f"patient-{number}" for number in range(60)]
    plans = [planned(data=FOLD | {"fold": {"number": number, "count": 5}})[0] for number in range(1, 6)]
    totals = []
    for plan in plans:
        splits = draw(patients, [Split.UNDECIDED] * 60, set(patients), plan.data.draw_settings(plan.split_seed))
        totals.append(sum(splits[:count].count(Split.TEST) for count in ill))

    assert sum(totals) - sum(shared) == 2
    with pytest.raises(ValueError, match="no folds"):
        Plan.parse(plans[0].model_copy(update={"sums_tests": True}).canonical())


def test_with_a_sum_no_test_figure_is_forecast_to_be_missing():
    outlook = outlook_of([RARE] * 3, data=CLASSIFIER)
    assert [(row["test"], row.get("missing")) for row in outlook.rows()] == [("yes", None)] * 3
    assert not warnings_of_test(outlook)


@pytest.mark.parametrize(
    ("nsites", "arguments", "remedy"),
    [
        (2, {}, "three or more hospitals"),
        (3, {"aggregation": {"secure": False}}, "secure aggregation"),
        (3, {"data": CLASSIFIER | FOLD}, "instead of folds"),
        (3, {"image": IMAGE}, "no own image"),
        (3, {"version": "0.13.0"}, "upgrade"),
    ],
)
def test_without_a_sum_the_plan_names_the_missing_figures_and_what_brings_them(nsites, arguments, remedy):
    sites = [RARE, *[hospital(900, benign=500, malignant=400)] * (nsites - 1)]
    outlook = outlook_of(sites, **{"data": CLASSIFIER} | arguments)
    (warning,) = warnings_of_test(outlook)
    assert "the AUC of malignant" in warning.message
    assert remedy in warning.remedy
    assert all(remedy in row["missing"] for row in outlook.rows())


def test_a_sum_is_not_expected_if_too_few_sites_have_a_test():
    outlook = outlook_of([RARE, RARE, hospital(10, benign=5, malignant=5)], data=CLASSIFIER)
    assert [outlook.answer(f"site-{number}", Split.TEST).verdict for number in range(3)] == ["unlikely"] * 2 + ["no"]
    assert "at 3 training sites" in warnings_of_test(outlook)[0].remedy


@pytest.mark.parametrize("is_drawn", [True, False])
def test_a_rare_region_is_summed_only_if_three_sites_draw_it(is_drawn):
    liver = LabelStatistics(name="liver", value=1, cases=100)
    tumour = LabelStatistics(name="tumour", value=2, cases=10)
    third = tumour if is_drawn else LabelStatistics(name="tumour", value=2, drawn=False)
    sites = [factories.site(cases=100, labels=[liver, each]) for each in (tumour, tumour, third)]
    outlook = outlook_of(sites, data={"regions": {"liver": ["liver"], "tumour": ["tumour"]}})
    assert outlook.answer("site-0", Split.TEST).rare_regions == (() if is_drawn else ("tumour",))
