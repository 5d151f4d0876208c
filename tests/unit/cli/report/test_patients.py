"""The table of patients by split, hospital, class and subgroup."""

import pytest
from bs4 import BeautifulSoup
from tests.unit.cli.report.scored_runs import MODEL, classified, ended, per_case, predictions, read_csv, texts
from tests.unit.protocol.job_tokens import job_token

from fedward_cli.folders.run import Folder
from fedward_cli.report import write_report
from fedward_node.gateway.scores.patient_counts import ReleasedCounts
from fedward_protocol.datasets.patient_counts import PatientCounts, count_messages
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb

JOB = {
    "model": {"task": "classification", "network": {"name": "DINOv2"}},
    "data": {"dataset": "scans", "testFraction": 0.2, "targets": [{"name": "diagnosis", "classes": ["0", "1"]}]},
    "evaluation": {"subgroups": {"age": ["20-29", "=30"]}},
    "sendsCountsAndSizes": True,
}


def counts(**splits):
    """Return counts by split, given its patients followed by those of each class and age; None is withheld."""
    found = {}
    for split, (patients, *rows) in splits.items():
        by_row = {row: count for row, count in enumerate(rows) if count is not None}
        found[Split(split)] = PatientCounts(patients=patients, by_row=by_row)
    return found


def report(out, sent, **settings):
    """Write the report of sites that have sent these counts, and have 6 positive and 14 negative test patients."""
    statuses = [pb.SiteStatus(name=name, patients=count_messages(own)) for name, own in sent.items()]
    test = classified(*predictions(6, 14, 0))
    test["metrics"] = {"log_loss": pb.MeanMetric(sum=15, count=20)}
    test["summaries"].moments["log_loss"].CopyFrom(pb.Moments(patients=20, cases=20, sum=15, squares=15, cubes=15))
    ended(out, {}, dict.fromkeys(sent, test), MODEL.digest, statuses, **(JOB | settings))


def table_of(out, position=0):
    page = BeautifulSoup((out / "report.html").read_text("utf-8"), "html.parser")
    table = page.select("#patients table")[position]
    header, *rows = ([cell.text for cell in row.select("th, td")] for row in table.select("tr"))
    return {row[0]: dict(zip(header[1:], row[1:], strict=True)) for row in rows}


def column_of(out, split):
    return {name: row[split] for name, row in table_of(out).items()}


def test_the_hospitals_counts_are_added_up(tmp_path):
    north = counts(training=(60, 45, 15, 30, 30), test=(20, 14, 6, 10, 10))
    south = counts(training=(20, 5, 15, 4, 8), test=(20, 14, 6, 20, 0))
    report(tmp_path, {"north": north, "south": south})

    assert column_of(tmp_path, "training") == {
        "patients": "80",
        "diagnosis: 0": "50 (62.5%)",
        "diagnosis: 1": "30 (37.5%)",
        "age: 20-29": "34 (42.5%)",
        "age: =30": "38 (47.5%)",
        "age: other or unknown": "8 (10.0%)",
    }
    assert table_of(tmp_path, 1)["south, age: 20-29"]["test"] == "20 (100.0%)"
    rows = [list(row.values()) for row in read_csv(tmp_path / "tables/patients.csv")]
    assert ["training", "south", "subgroup", "age", "'=30", "8"] in rows
    assert all("50 (62.5%)" in text.replace("\\", "") for text in texts(tmp_path)[1:])


def test_a_withheld_number_is_unknown_and_not_zero(tmp_path):
    north = counts(training=(60, 45, 15, None, None))
    south = counts(training=(20, None, None, None, None))
    report(tmp_path, {"north": north, "south": south})

    shown = column_of(tmp_path, "training")
    assert (shown["patients"], shown["diagnosis: 1"], shown["age: 20-29"]) == ("80", "at least 15", "–")
    rows = read_csv(tmp_path / "tables/patients.csv")
    assert [row["kind"] for row in rows if (row["site"], row["split"]) == ("south", "training")] == ["all"]


def test_a_site_without_counts_gives_those_of_its_scores(tmp_path):
    report(tmp_path, {"new": counts(training=(60, 45, 15, 30, 30), test=(20, 14, 6, 10, 10)), "old": {}})

    shown = column_of(tmp_path, "test")
    assert (shown["patients"], shown["diagnosis: 0"], shown["diagnosis: 1"]) == ("40", "28 (70.0%)", "12 (30.0%)")
    assert shown["age: 20-29"] == "at least 10"
    assert column_of(tmp_path, "training")["patients"] == "at least 60"


@pytest.mark.parametrize(("of_everyone", "expected"), [({}, "at least 20"), ({"false_lesions": [0, 1, 0, 2]}, "24")])
def test_a_dice_does_not_count_a_tests_patients(tmp_path, of_everyone, expected):
    """It leaves out the healthy patients whom the model has not marked."""
    statuses = [pb.SiteStatus(name="new", patients=count_messages(counts(test=(20,)))), pb.SiteStatus(name="old")]
    tests = dict.fromkeys(("new", "old"), per_case(dice=[0.5, 0.6, 0.7], **of_everyone))
    data = {"dataset": "scans", "testFraction": 0.2, "regions": {"cyst": ["cyst"]}}
    ended(tmp_path, {}, tests, MODEL.digest, statuses, model={"network": {}}, data=data)
    assert column_of(tmp_path, "test")["patients"] == expected


def test_only_a_local_run_has_the_training_patients_that_secure_aggregation_hides(tmp_path):
    own = counts(training=(60, 45, 15, 30, 30), test=(20, 14, 6, 10, 10))
    sent = {site: {Split.TEST: own[Split.TEST]} for site in ("east", "north", "south")}
    rounds = {"count": 1, "quorum": 3, "deadlineS": 60, "graceS": 1}
    report(tmp_path, sent, aggregation={"algorithm": "FedAvg", "secure": True}, rounds=rounds)
    assert set(column_of(tmp_path, "training").values()) == {"–"}
    assert all("With secure aggregation, the numbers of training" in text for text in texts(tmp_path)[1:])

    folder = Folder(tmp_path)
    plan = folder.read_plan()
    for site in sent:
        token = job_token(site=site, job=plan.job, budget=None)
        ReleasedCounts(folder.gateway(site)).release(own, token, plan)
    write_report(tmp_path)

    shown = column_of(tmp_path, "training")
    assert (shown["patients"], shown["diagnosis: 1"], shown["age: 20-29"]) == ("180", "45 (25.0%)", "–")
