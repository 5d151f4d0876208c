"""What a local run's report takes from the trainers' folders, and where that must not appear."""

import csv
import json
import re
import shutil
from types import SimpleNamespace

import numpy as np
import pytest
from tests.unit.cli import runs
from tests.unit.imaging.segmentation.factories import a_plan

import fedward
from fedward.scores import CaseScores
from fedward_cli import api
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.local.continuation import EARLIER
from fedward_cli.local.erasure import SiteFiles
from fedward_cli.records import Network, SiteResult
from fedward_cli.records.result import Segmentation
from fedward_cli.report.comparison import RunComparison
from fedward_cli.report.page import write_report, write_report_without_scans
from fedward_imaging.samples import from_worst_to_best
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.datasets.cohort import Cohort, Member, key_id, pseudonym
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.files import write_file
from fedward_protocol.wire import federation_pb2 as pb

KEY = b"k" * 32
TESTED = ["anna-1", "anna-2", "bert-1", "carl-1", "dora-1"]
TRAINED = ["emil-1", "emil-2", "fred-1"]


def local_run(out, dice=(0.9, 0.7, 0.04, 0.5, np.nan), **fields):
    plan = a_plan()
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"test_fraction": 0.2})})
    result = runs.result(("north",), segmentation=Segmentation(regions=("cyst",))).model_copy(update=fields)
    folder = Folder(out)
    folder.make()
    runs.write(out, result)
    folder.plan.write_bytes(plan.canonical())
    folder.attempt.write_text(json.dumps({"attempt": 1, "data": {"north": str(out.parent / "data")}}))

    scores = CaseScores(TESTED, [case[:4] for case in TESTED], {"dice": list(dice)})
    evaluated = SimpleNamespace(scores=scores, metrics=fedward.Scores(scores), evaluate_s=0)
    model = pb.ModelRef(digest=bytes.fromhex(result.model.digest))
    Evaluations(folder.trainer("north"), plan).summarise(model, evaluated, is_test=True)

    parts = dict.fromkeys(TESTED, "test") | dict.fromkeys(TRAINED, "training")
    members = [Member(pseudonym(KEY, case), pseudonym(KEY, case[:4]), part) for case, part in parts.items()]
    cohort = Cohort(key_id(KEY), tuple(members))
    write_file(key_file(folder), KEY)
    write_file(CohortFolder.of_trainer(folder.trainer("north")).fixed, cohort.to_json())
    CohortStore(folder.gateway("north")).write_cohort(plan.job.uid, cohort)

    mask = np.eye(8)[None]
    (out / "examples").mkdir()
    np.savez(
        out / "examples/north", labels=["case 1"], regions=["cyst"], image_0=mask[0], truth_0=mask, prediction_0=mask
    )
    return out


def dots(page):
    plot = page.read_text("utf-8").partition('class="dots"')[2].partition("</table>")[0]
    return [float(each) for each in re.findall(r'cx="([\d.]+)%"', plot)]


@pytest.mark.parametrize(("cases", "expected"), [(0, []), (1, [0]), (2, [0, 1]), (5, [0, 2, 4]), (32, [0, 15, 31])])
def test_the_examples_are_the_worst_the_median_and_the_best(cases, expected):
    assert [case for _, case in from_worst_to_best(range(cases), 3)] == expected


def test_each_patient_has_a_dot_but_not_in_the_copy_for_others(tmp_path):
    out = local_run(tmp_path / "run")
    assert dots(write_report(out)) == [4, 50, 80]
    assert dots(write_report_without_scans(out)) == []
    assert not [path for path in out.glob("report-files/*") if "0.04" in path.read_text("utf-8")]


def test_an_interrupted_erasure_leaves_no_report_with_the_patient(tmp_path):
    page = write_report(local_run(tmp_path / "run"))
    files = SiteFiles(Folder(page.parent), "north")

    files.copies_of([pseudonym(KEY, "bert")])[0].erase()

    assert not page.exists()


def test_erasing_a_test_patient_removes_their_dot(tmp_path):
    page = write_report(local_run(tmp_path / "run"))
    files = SiteFiles(Folder(page.parent), "north")

    for copy in files.copies_of([pseudonym(KEY, "bert")]):
        copy.erase()

    assert dots(page) == [50, 80]
    assert files.copies_of([pseudonym(KEY, "bert")]) == []


def test_erasing_a_test_patient_removes_the_dots_of_an_archived_report(tmp_path):
    out = local_run(tmp_path / "run")
    write_report(out)
    archive = out / EARLIER / "rounds-6"
    shutil.copytree(out, archive, ignore=shutil.ignore_patterns("examples", "trainers"))
    assert dots(archive / "report.html") == [4, 50, 80]

    for copy in SiteFiles(Folder(out), "north").copies_of([pseudonym(KEY, "bert")]):
        copy.erase()

    assert dots(archive / "report.html") == []


@pytest.mark.parametrize(("traits", "cell"), [((), "()"), (("SlicesUndrawn",), "('SlicesUndrawn',)")])
def test_the_traits_in_the_table_of_sites_have_the_format_of_version_0_9(tmp_path, traits, cell):
    write_report(runs.write(tmp_path, runs.result(sites=runs.site_results(("north",), 6, traits=traits))))
    (row,) = csv.DictReader((tmp_path / "tables/sites.csv").read_text().splitlines())
    assert row["traits"] == cell


def test_the_card_of_a_secure_run_counts_the_training_cases(tmp_path):
    out = local_run(tmp_path / "run", network=Network(is_secure=True), sites=(SiteResult(name="north", rounds=6),))
    write_report(out)
    assert "| north | none reported | 3 cases |" in (out / "model-card.md").read_text("utf-8")


def test_the_csv_files_of_two_runs_have_the_paired_difference(tmp_path):
    better = local_run(tmp_path / "better", dice=(0.9, 0.9, 0.44, 0.6, np.nan))
    RunComparison([local_run(tmp_path / "first"), better]).write(tmp_path)

    _, second = csv.DictReader((tmp_path / "paired.csv").read_text().splitlines())
    assert float(second["difference"]) == pytest.approx(0.2)
    assert "()" not in (tmp_path / "comparison.csv").read_text()


def test_an_evaluation_is_named_after_its_model_and_dataset(tmp_path):
    trained = Folder(local_run(tmp_path / "liver"))
    out = local_run(tmp_path / "out", sites=(SiteResult(name="north", is_external=True),), rounds_planned=0)
    Folder(out).weights.symlink_to(trained.model)

    assert "<title>Evaluation of liver on north<" in write_report(out).read_text("utf-8")
    assert str(api.open_run(out)).splitlines()[0] == "Evaluation of liver on north"
    facts = RunComparison([out, trained.out]).facts().rows
    assert ["model", "liver", "–"] in facts
    assert ["rounds", "–", "6 of 6"] in facts


def test_the_copy_for_mlflow_has_no_dots(tmp_path):
    from fedward_cli.tracking.mlflow_run import _without_scans

    page = write_report(local_run(tmp_path / "run"))
    page.write_text(_without_scans(page.read_text("utf-8")), "utf-8")
    assert dots(page) == []
