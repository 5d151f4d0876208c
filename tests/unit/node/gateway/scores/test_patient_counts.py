"""The numbers of patients that leave a gateway, and what they reveal about one patient."""

import itertools

import numpy as np
import pandas as pd
import pytest
from tests.unit.node.factories import SITE
from tests.unit.node.scoring import divided_job, new_job

from fedward_node.gateway.scores.patient_counts import ReleasedCounts
from fedward_node.trainer.programs.patient_counts import CountedCase, count_patients
from fedward_protocol.datasets.patient_counts import PatientCounts, count_messages, read_counts
from fedward_protocol.job_token import Budget, EvaluationLimits
from fedward_protocol.plan import FedAvg, GaussianNoise, Target
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb

SEXES = {"sex": ("female", "male")}
LISTED = EvaluationLimits(subgroups=("Sex",))
BENIGN, MALIGNANT, FEMALE, MALE = range(4)


def counts(**splits):
    """Return counts by split, given its patients followed by those of each row."""
    return {
        Split(split): PatientCounts(patients=patients, by_row=dict(enumerate(rows)))
        for split, (patients, *rows) in splits.items()
    }


async def leaving(site, given, **token):
    """Return the counts that the hub receives."""
    job = pb.JobRef(uid=site.plan.job.uid, attempt=1)
    call = await site.connect(site.hello(job=job, patients=count_messages(given)), **token)
    hello = await site.hub.receive("hello")
    call.cancel()
    return read_counts(hello.patients, site.plan)


def test_the_trainer_counts_as_pandas_does(site):
    divided_job(site, SEXES, classifies=True)
    random = np.random.default_rng(0)
    scans = pd.DataFrame({"patient": random.integers(60, size=100), "diagnosis": random.integers(2, size=100)})
    scans["split"] = np.array(["training", "validation", "test"])[scans.patient % 3]
    scans["sex"] = np.array(["female", "male", "", "female"])[scans.patient % 4]
    cases = [CountedCase(str(row.Index), str(row.patient), row.split, [row.diagnosis]) for row in scans.itertuples()]
    groups = {"sex": {str(case): sex for case, sex in scans.sex.items() if sex}}

    found = count_patients(cases, groups, site.plan)

    for split, own in scans.groupby("split"):
        by_class, by_sex = (own.groupby(column).patient.nunique() for column in ("diagnosis", "sex"))
        assert found[split].patients == own.patient.nunique()
        assert list(found[split].by_row.values()) == [*by_class, by_sex["female"], by_sex["male"]]


def test_a_patient_has_a_finding_in_any_scan_but_a_subgroup_only_in_all(site):
    divided_job(site, SEXES)
    cases = [CountedCase(name, name[0], Split.TEST, [finding]) for name, finding in (("a1", 0), ("a2", 1), ("b1", 0))]
    groups = {"sex": {"a1": "female", "a2": "male", "b1": "male"}}
    (found,) = count_patients(cases, groups, site.plan).values()
    by_row = {0: 1, 1: 1, FEMALE: 0, MALE: 1} | dict.fromkeys(range(4, 7), 0)  # the last are the regions of BraTS
    assert found == PatientCounts(patients=2, by_row=by_row, unscored={MALE: 1})


def labelled_job(site):
    """Give a site a job with two labels, and return the counts of patients of whom one has both."""
    new_job(site, classifies=False, regions={name: (name,) for name in ("bleeding", "infarct")})
    site.plan = site.plan.model_copy(
        update={"evaluation": site.plan.evaluation.model_copy(update={"subgroups": SEXES})}
    )
    scans = [(patient, ["bleeding"]) for patient in "aabcdef"] + [(patient, ["infarct"]) for patient in "fghijkl"]
    scans += [(patient, []) for patient in "amnopqr"]
    cases = [CountedCase(str(at), who, Split.TRAINING, [len(own)], own) for at, (who, own) in enumerate(scans)]
    return count_patients(cases, {}, site.plan)


async def test_a_segmentation_counts_its_patients_by_label_after_the_rows_of_release_0_13(site):
    given = labelled_job(site)
    assert await leaving(site, given, min_cases=1, evaluation=LISTED) == counts(training=(18, 6, 12, 0, 0, 6, 7))


async def test_min_cases_keeps_the_labels_at_the_site_because_they_would_count_the_patients_with_both(site):
    given = labelled_job(site)
    _, with_finding, _, _, bleeding, infarct = given[Split.TRAINING].by_row.values()
    assert bleeding + infarct - with_finding == 1
    assert await leaving(site, given, min_cases=5, evaluation=LISTED) == counts(training=(18, 6, 12, 0, 0))


def test_a_job_that_began_without_the_labels_repeats_its_first_counts(site):
    given = labelled_job(site)
    released = ReleasedCounts(site.folder)
    first = released.release(given, site.token(min_cases=5), site.plan)
    assert first
    assert released.release(given, site.token(min_cases=1), site.plan) == first


async def test_the_counts_leave_and_the_audit_log_names_them(site):
    divided_job(site, SEXES, classifies=True)
    given = counts(training=(30, 20, 10, 12, 18), test=(10, 5, 5, 10, 0))
    assert await leaving(site, given, min_cases=5, evaluation=LISTED) == given
    named = [["diagnosis", "benign", 5], ["diagnosis", "malignant", 5], ["sex", "female", 10], ["sex", "male", 0]]
    assert site.audit.of("attend")[0]["patients"]["test"] == {"patients": 10, "counts": named}


async def test_a_column_stays_unless_the_policy_lists_it(site):
    divided_job(site, SEXES, classifies=True)
    assert await leaving(site, counts(test=(20, 10, 10, 10, 10))) == counts(test=(20, 10, 10))


async def test_a_target_does_not_leave_again_as_a_subgroup(site):
    divided_job(site, {"Diagnosis": ("benign", "malignant")}, classifies=True)
    given = counts(training=(40, 20, 20, 20, 20), test=(20, 19, 1, 19, 1))
    found = await leaving(site, given, min_cases=5, evaluation=EvaluationLimits(subgroups=("diagnosis",)))
    assert found == counts(training=(40,), test=(20,))


async def test_rows_and_splits_that_the_plan_lacks_stay(site):
    new_job(site)
    call = await site.connect(
        site.hello(
            job=pb.JobRef(uid=site.plan.job.uid, attempt=1),
            patients={
                "Jane Doe": pb.PatientCounts(patients=9),
                "test": pb.PatientCounts(patients=9, by_row={0: 9, 19610302: 9}, unscored={0: 7}),
            },
        )
    )
    hello = await site.hub.receive("hello")
    call.cancel()
    assert dict(hello.patients) == {"test": pb.PatientCounts(patients=9, by_row={0: 9})}


@pytest.mark.parametrize("rows", [(10, 21, 10, 10), (10, 10, 15, 15)], ids=["class", "subgroups"])
def test_a_split_with_more_patients_in_its_rows_than_in_all_is_ignored(site, rows):
    divided_job(site, SEXES, classifies=True)
    given = counts(training=(20, *rows), test=(20, 10, 10, 5, 15))
    assert read_counts(count_messages(given), site.plan) == {"test": given["test"]}


@pytest.mark.parametrize(
    "policy",
    [
        {"noisy_scores": True},
        {"budget": Budget(epsilon=10)},
        {"required_filters": (GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=1),)},
        {"evaluation": EvaluationLimits(max_epsilon=1)},
        {"evaluation": EvaluationLimits(max_classes=0)},
        {"evaluation": EvaluationLimits(intervals=False)},
    ],
    ids=str,
)
async def test_nothing_leaves_unless_the_policy_allows_exact_results(site, policy):
    new_job(site)
    assert await leaving(site, counts(test=(20, 10, 10)), **policy) == {}


async def test_nothing_leaves_in_a_job_with_noisy_scores(site):
    new_job(site, epsilon=1)
    assert await leaving(site, counts(test=(20, 10, 10))) == {}


async def test_nothing_leaves_in_a_job_whose_review_has_not_listed_the_counts(site):
    new_job(site)
    site.plan = site.plan.model_copy(update={"sends_counts_and_sizes": False})
    assert await leaving(site, counts(test=(20, 10, 10))) == {}


async def test_secure_aggregation_hides_the_training_patients(site):
    new_job(site)
    rounds = site.plan.rounds.model_copy(update={"quorum": 3})
    secure = {"aggregation": FedAvg(secure=True), "sites": (SITE, "south", "west"), "rounds": rounds}
    site.plan = site.plan.model_copy(update=secure)
    assert await leaving(site, counts(training=(30, 20, 10), test=(20, 10, 10))) == counts(test=(20, 10, 10))


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        pytest.param({"test": (4, 2, 2)}, {}, id="a small split"),
        pytest.param({"test": (20, 19, 1)}, {"test": (20,)}, id="the total minus the other class"),
        pytest.param({"test": (21, 10, 10)}, {"test": (21, None, 10)}, id="one patient without a class"),
        pytest.param({"test": (19, 10, 10)}, {"test": (19, None, 10)}, id="one patient with two classes"),
        pytest.param(
            {"training": (40, 20, 20), "test": (20, 19, 1)},
            {"training": (40,), "test": (20,)},
            id="the dataset's statistics minus the other split",
        ),
    ],
)
async def test_one_patient_does_not_follow_by_subtraction(site, given, expected):
    new_job(site)
    found = await leaving(site, counts(**given), min_cases=5)
    assert {split: each.patients for split, each in found.items()} == {split: own[0] for split, own in expected.items()}
    for split, (_, *rows) in expected.items():
        assert found[split].by_row == {row: count for row, count in enumerate(rows) if count}


def test_no_sum_of_released_classes_leaves_a_small_group(site, tmp_path):
    new_job(site)
    grades = Target(name="grade", classes=("low", "middle", "high"))
    plan = site.plan.model_copy(update={"data": site.plan.data.model_copy(update={"targets": (grades,)})})
    released = 0
    for number, (*sizes, unknown) in enumerate(itertools.product((0, 1, 3, 8), (0, 2, 3), (1, 3, 8), (0, 1, 3))):
        total = sum(sizes) + unknown
        gateway = ReleasedCounts(tmp_path / str(number))
        found = gateway.release(counts(test=(total, *sizes)), site.token(min_cases=3), plan)
        known = list(found["test"].by_row.values()) if found else []
        released += len(known)
        for size in range(1, len(known) + 1):
            for subset in itertools.combinations(known, size):
                assert {sum(subset), total - sum(subset)}.isdisjoint({1, 2})
    assert released > 100


@pytest.mark.parametrize("healthy", [1, 6])
async def test_a_subgroups_count_does_not_show_its_only_unmarked_test_patient(site, healthy):
    """Its Dice counts the ill and the marked ones, and the total minus the men would be the women."""
    divided_job(site, SEXES)
    patients = [("female", 1)] * (10 - healthy) + [("female", 0)] * healthy + [("male", 1)] * 10 + [("male", 0)] * 10
    cases = [CountedCase(str(at), str(at), Split.TEST, [finding]) for at, (_, finding) in enumerate(patients)]
    given = count_patients(cases, {"sex": {str(at): sex for at, (sex, _) in enumerate(patients)}}, site.plan)
    found = await leaving(site, given, min_cases=5, evaluation=LISTED)
    assert found == {"test": PatientCounts(patients=30)}


async def test_the_findings_of_held_out_patients_stay_under_min_cases(site):
    """A Dice also counts the healthy patients with a false positive, who may be few."""
    new_job(site, classifies=False)
    found = await leaving(site, counts(training=(40, 20, 20), test=(20, 10, 10)), min_cases=5)
    assert found == counts(training=(40, 20, 20), test=(20,))


@pytest.mark.parametrize(("healthy", "leaves"), [(0, True), (1, False), (4, False), (5, True)])
async def test_the_size_of_a_test_does_not_show_its_few_healthy_patients(site, healthy, leaves):
    """Its scores count only the 12 ill ones."""
    new_job(site, classifies=False)
    found = await leaving(site, counts(training=(40, 20, 20), test=(12 + healthy, healthy, 12)), min_cases=5)
    assert set(found) == ({"training", "test"} if leaves else {"training"})


async def test_a_job_repeats_its_counts_but_shows_no_withdrawal(site):
    new_job(site)
    before = counts(training=(40, 22, 18))
    assert await leaving(site, before) == before
    await site.restart()
    assert await leaving(site, before) == before
    assert await leaving(site, counts(training=(39, 22, 17))) == {}


@pytest.mark.parametrize(
    ("later", "leaves"),
    [
        pytest.param({"training": (39, 22, 17)}, False, id="one has left"),
        pytest.param({"training": (40, 23, 17)}, False, id="one is corrected"),
        pytest.param({"training": (30, 16, 14), "test": (10, 6, 4)}, True, id="another split"),
        pytest.param({"training": (45, 25, 20)}, True, id="five more"),
    ],
)
async def test_a_later_job_shows_no_single_patients_change(site, later, leaves):
    new_job(site)
    await leaving(site, counts(training=(40, 22, 18)))
    new_job(site)
    assert await leaving(site, counts(**later)) == (counts(**later) if leaves else {})
