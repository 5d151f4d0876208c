"""The figures of a study with two labels and several scans for each patient, from trainer to report."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import recall_score, roc_auc_score
from tests.unit.cli.report.scored_runs import MODEL, ended, read_csv, released, texts
from tests.unit.node.drawn_lines import CLEAR, ILL, MARKED, scored

import fedward
from fedward_cli.report.scoreboard import scoreboard
from fedward_cli.report.screening import scan_answers
from fedward_cli.report.subgroups import subgroup_sections
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.subgroups import ExactSubgroups
from fedward_node.trainer.evaluations import Evaluations, presence_gains
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Plan
from fedward_protocol.scores.marked_sizes import choose_smallest_sizes
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

LABELS = ("bleeding", "infarct")
SMALLEST = {"bleeding": 5, "infarct": 2}
JOB = {
    "model": {"network": {}},
    "data": {"dataset": "scans", "testFraction": 0.2, "regions": {name: [name] for name in LABELS}},
    "evaluation": {"metric": "dice", "subgroups": {"sex": ["female", "male"]}},
    "sendsCountsAndSizes": True,
}
PLAN = Plan.model_validate(
    JOB
    | {
        "job": {"name": "study", "namespace": "research", "uid": "00000000"},
        "federation": "fedward.test",
        "sites": ["north"],
        "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 1},
    }
)


def case_scores(bleeding, infarct, patients=None):
    single = scored(patients, bleeding=bleeding, infarct=infarct).single
    sizes = {"bleeding": [size for _, size in bleeding], "infarct": [size for _, size in infarct]}
    predicted = {name: [size > 0 for size in column] for name, column in sizes.items()}
    sexes = {"sex": ["female"] * len(bleeding)}
    # The lines start at the same pixel, so their union is the longer one.
    union = list(map(max, *sizes.values()))
    return replace(single, sizes=sizes, union_sizes=union, predicted=predicted, subgroups=sexes)


def sent(folder, single, smallest=None):
    result = SimpleNamespace(metrics=dict(fedward.Scores(single)), evaluate_s=1, scores=single)
    return Evaluations(folder / "trainer", PLAN).summarise(MODEL, result, is_test=True, thresholds=smallest)


def at_the_hub(received, min_cases=1):
    leaving = released(received, PLAN, "north", min_cases)
    return {"metrics": leaving.metrics, "summaries": leaving.summaries}


def healthy_of_two_labels():
    """Return 6 patients of each label, and 10 healthy ones of whom 7 are marked."""
    bleeding = ILL + [CLEAR] * 6 + [MARKED] * 4 + [CLEAR] * 6
    infarct = [CLEAR] * 6 + ILL + [CLEAR] * 4 + [MARKED] * 3 + [CLEAR] * 3
    return case_scores(bleeding, infarct)


def random_scans(site, seed):
    random = np.random.default_rng(seed)
    scans = pd.DataFrame({"patient": [f"{site}{number}" for number in random.integers(20, size=36)], "site": site})
    for label in LABELS:
        scans[label] = 10 * (random.random(36) < 0.2)
        scans[f"marked {label}"] = random.integers(1, 16, 36) * (random.random(36) < 0.2 + scans[label] / 20)
    return scans


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    """Return the scans of two hospitals, and the result of their test at a smallest size for each label."""
    out = tmp_path_factory.mktemp("study")
    scans = pd.concat([random_scans("north", 0), random_scans("south", 1)], ignore_index=True)
    tests = {}
    for site, own in scans.groupby("site"):
        lines = (list(zip(own[label].tolist(), own[f"marked {label}"].tolist(), strict=True)) for label in LABELS)
        tests[site] = at_the_hub(sent(out, case_scores(*lines, own.patient.tolist()), SMALLEST))
    return scans, ended(out, {}, tests, thresholds=SMALLEST, **JOB)


def overall(result, label):
    return {score.metric: score for score in result.scores if (score.site, score.label) == ("", label)}


@pytest.mark.parametrize("unit", ["scan", "patient"])
@pytest.mark.parametrize(("label", "parts"), [("bleeding", ["bleeding"]), ("any finding", LABELS)])
def test_the_answers_are_those_of_scikit_learn(study, unit, label, parts):
    scans, result = study
    rows = pd.DataFrame(
        {
            "is_ill": scans[list(parts)].any(axis=1),
            "mark": scans[[f"marked {part}" for part in parts]].max(axis=1),
            "is_positive": np.any([scans[f"marked {part}"] >= SMALLEST[part] for part in parts], axis=0),
        }
    )
    if unit == "patient":
        rows = rows.groupby(scans.patient).max()

    found = overall(result, label)

    assert found[f"{unit}_auc"].value == pytest.approx(roc_auc_score(rows.is_ill, rows.mark), abs=1e-3)
    assert found[f"{unit}_sensitivity"].value == pytest.approx(recall_score(rows.is_ill, rows.is_positive))
    assert found[f"{unit}_specificity"].value == pytest.approx(recall_score(~rows.is_ill, ~rows.is_positive))


def test_the_reports_false_positive_rate_is_that_of_the_healthy_scans(study):
    scans, result = study
    healthy = scans[~scans[list(LABELS)].any(axis=1)]
    is_marked = healthy.filter(like="marked").any(axis=1)
    rate = scoreboard(result)[0].get("", "false_alarms")
    assert (rate.value, rate.cases) == (pytest.approx(is_marked.groupby(healthy.patient).mean().mean()), len(healthy))


@pytest.mark.parametrize(("label", "parts"), [("infarct", ["infarct"]), ("", LABELS)])
def test_the_distance_is_that_of_the_found_structures_beside_the_number_missed(study, label, parts):
    scans, result = study

    def distance(marked):
        return np.percentile(np.maximum(0, np.arange(1, max(10, marked) + 1) - min(10, marked)), 95)

    marks = pd.DataFrame({part: scans[f"marked {part}"].where(scans[part] > 0) for part in parts})
    distances = marks.where(marks > 0).map(distance, na_action="ignore").mean(axis=1)
    (board,) = scoreboard(result)
    found = board.get("", "found_hd95", label)

    assert found.value == pytest.approx(distances.groupby(scans.patient).mean().mean())
    assert board.cell(found).endswith(f" {(marks == 0).sum().sum()} of {marks.count().sum()} missed")
    assert board.get("", "hd95", label).value > 10 * found.value
    assert board.name("hd95").startswith("penalised")


def test_no_ill_patient_counts_as_healthy(tmp_path):
    ended(tmp_path, {}, {"north": at_the_hub(sent(tmp_path, healthy_of_two_labels()))}, **JOB)
    for text in texts(tmp_path):
        assert "7 of 10 patients without a structure" in text
        assert "22 patients without" not in text
        assert "any finding" in text


@pytest.mark.parametrize("min_cases", [1, 5])
def test_the_first_table_counts_the_patients_of_each_label(tmp_path, min_cases):
    ended(tmp_path, {}, {"north": at_the_hub(sent(tmp_path, healthy_of_two_labels()), min_cases)}, **JOB)
    rows = read_csv(tmp_path / "tables/patients.csv")
    assert {row["value"]: row["patients"] for row in rows if row["column"] == "label"} == dict.fromkeys(LABELS, "6")


def test_subgroups_and_gains_have_the_rate_of_the_healthy_too(tmp_path):
    single = healthy_of_two_labels()
    received = sent(tmp_path, single)
    leaving = released(received, PLAN, "north", 1)
    limits = EvaluationLimits(subgroups=("sex",))
    allowance = Allowance.of(PLAN, "north", min_cases=1, required_filters=(), limits=limits, exports=())
    ExactSubgroups(tmp_path).add(leaving, received.summaries.cases, allowance, PLAN)
    alone = case_scores(ILL + [CLEAR] * 16, [MARKED] * 6 + ILL + [CLEAR] * 10)
    leaving.summaries.MergeFrom(Summaries(presence=presence_gains(single, alone)).message())

    result = ended(tmp_path, {}, {"north": {"metrics": leaving.metrics, "summaries": leaving.summaries}}, **JOB)

    (section,) = subgroup_sections(result)
    assert "12 with a structure, 10 without" in section.table.rows[0]
    (board,) = scoreboard(result)
    assert board.false_positive_gain(board.gains()[0]).value == pytest.approx(0.7)


@pytest.mark.parametrize(("traits", "counted", "right"), [([], "patients", 2), (["PatientsUndeclared"], "scans", 42)])
def test_a_patient_is_positive_if_one_scan_is(tmp_path, traits, counted, right):
    bleeding = [*ILL[:2], CLEAR, CLEAR] * 8 + [MARKED, CLEAR, CLEAR, CLEAR] * 6 + [CLEAR] * 8
    single = case_scores(bleeding, [CLEAR] * 64, [scan // 4 for scan in range(64)])
    statuses = [pb.SiteStatus(name="north", traits=traits)]

    result = ended(tmp_path, {}, {"north": at_the_hub(sent(tmp_path, single))}, statuses=statuses, **JOB)

    (answers,) = scan_answers(result, [])
    assert answers.counted == counted
    assert answers.overall.rows[0][-1].endswith(f" {right} of {right + 6}")


def test_a_site_of_release_0_13_gives_no_rate_of_the_healthy_unless_all_its_patients_are(tmp_path):
    tests = {
        "north": at_the_hub(sent(tmp_path, healthy_of_two_labels())),
        "controls": at_the_hub(sent(tmp_path, case_scores([MARKED] + [CLEAR] * 3, [CLEAR] * 4))),
    }
    for test in tests.values():
        for sums in (test["summaries"].presence, test["summaries"].marked_sizes):
            for name in [name for name in sums if name.startswith(("_", "found", "missed")) or "__" in name]:
                del sums[name]

    result = ended(tmp_path, {}, tests, **JOB)
    stored = result.model_copy(update={"scores": [each for each in result.scores if each.label != "any finding"]})

    for (board,) in (scoreboard(result), scoreboard(stored)):
        rates = [board.get(site, "false_alarms") for site in ("", "north", "controls")]
        assert [rate and rate.value for rate in rates] == [None, None, 0.25]
        assert board.get("", "false_alarms", "bleeding").value == pytest.approx(5 / 20)
    assert scan_answers(result, [])[0].counted == "scans"


def test_patients_are_counted_again_at_a_later_size_but_the_union_keeps_only_its_auc(tmp_path):
    tests = {"north": at_the_hub(sent(tmp_path, healthy_of_two_labels()))}
    result = ended(tmp_path, {}, tests, thresholds=SMALLEST, **JOB)
    assert overall(result, "bleeding")["patient_sensitivity"].value == pytest.approx(5 / 6)
    assert set(overall(result, "any finding")) == {"false_alarms", "scan_auc", "patient_auc"}


def test_only_the_scans_of_single_labels_choose_a_smallest_size(tmp_path):
    sizes = Summaries.read(sent(tmp_path, healthy_of_two_labels()).summaries).marked_sizes
    assert set(choose_smallest_sizes([sizes])) == set(LABELS)


def test_min_cases_keeps_the_cells_at_the_site_whose_differences_describe_one_patient(tmp_path):
    # One patient has only an infarct, one bleeding is missed, and one healthy patient has a second scan.
    bleeding = [*ILL, (10, 0), CLEAR] + [CLEAR] * 9
    infarct = [*ILL, ILL[0], ILL[1]] + [CLEAR] * 9
    received = sent(tmp_path, case_scores(bleeding, infarct, [*range(16), 15]))

    exact = Summaries.read(at_the_hub(received)["summaries"])
    protected = Summaries.read(at_the_hub(received, min_cases=5)["summaries"])

    sizes = {name: each.histogram for name, each in exact.marked_sizes.items()}
    assert sizes["_any"].positive.patients - sizes["bleeding"].positive.patients == 1
    assert sizes["bleeding"].negative.cases - sizes["_patients.bleeding"].negative.cases == 1
    assert exact.presence["false_alarms_bleeding"].patients - exact.presence["false_alarms__any"].patients == 1
    assert exact.presence["hd95_present_bleeding"].patients - exact.presence["found_hd95_bleeding"].patients == 1
    assert set(protected.marked_sizes) == set(LABELS)
    assert not protected.presence
