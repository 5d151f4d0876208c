"""A check, a run and a comparison warn of each cause once, and show facts about classes in a table."""

import json
import re
from dataclasses import replace

import pytest
from tests.unit.cli import runs
from tests.unit.cli.report.shown_findings import MIRRORED, POOR, shown
from tests.unit.imaging.datasets.classified_sites import site

from fedward_cli.data.check import check_folders
from fedward_cli.data.text import check_text
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.class_findings import across_sites
from fedward_cli.jobs.findings import with_details
from fedward_cli.local.compare.run_warnings import warnings_of_runs
from fedward_cli.local.data_review import review_findings
from fedward_cli.local.request import Request
from fedward_cli.records import WARNINGS, Mean, Problem, Score, Warnings, read_result, write_record
from fedward_cli.report import write_report
from fedward_cli.report.paired.scores import PairedScores, Trained
from fedward_cli.terminal.view import Lines, View
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Data


@pytest.mark.parametrize(
    ("north", "south", "codes"),
    [
        pytest.param("ab" * 5, "ab" * 5, [], id="enough together"),
        pytest.param("ab" * 10, "aa", [], id="one site lacks a class"),
        pytest.param("ab" * 5, "ab" * 4 + "a", ["ClassTiny"], id="rare in all"),
        pytest.param("abb" * 5, "acc" * 5, ["ClassesDiffer"], id="perhaps two names for one class"),
    ],
)
def test_the_check_warns_of_classes_only_if_all_sites_together_have_a_problem(tmp_path, north, south, codes):
    folders = [site(tmp_path / "north", grade=north), site(tmp_path / "south", grade=south)]

    report = check_folders(folders, Data(dataset="x"), targets={"grade": ()})

    assert [each.code for each in report.causes()] == codes
    assert check_text(report).count("\n  warning ") == len(codes)
    assert report.class_table().rows[0] == ["a", str(north.count("a")), str(south.count("a"))]
    assert "ClassTiny" in [each["code"] for each in json.loads(report.json())["datasets"][1]["warnings"]]


@pytest.mark.parametrize(
    ("south", "named", "external"),
    [
        pytest.param("aabb" + "c" * 10, (), ["south"], id="only at an external site"),
        pytest.param("aabbc", ("a", "b", "c"), [], id="one patient of a class that the job names"),
    ],
)
def test_a_class_that_cannot_be_learnt_gets_a_warning(tmp_path, south, named, external):
    wanted = {"grade": named}
    grades = {"north": "ab" * 10, "south": south}
    surveys = {
        name: survey(site(tmp_path / name, grade=own), Selection(targets=wanted, min_cases=1))
        for name, own in grades.items()
    }
    (found,) = map(with_details, across_sites([], surveys, wanted, external))
    assert found.splitlines()[0] == "ClassTiny: classes have fewer than 10 patients to learn from across all sites: c"


def reviewed(folder, south, *overrides):
    """Return the warnings before a training, and the findings that are shown after it."""
    sites = [f"{name}={site(folder / name, grade=own)}" for name, own in (("north", "ab" * 10), ("south", south))]
    job = configure_job(Request(None, sites, targets=["grade"], overrides=overrides).job(), print)
    said = []
    review_findings(folder, job, job.plan(), job.site_data, Lines(said.append))
    return said, shown(folder, runs.result())


def test_a_report_has_a_table_of_classes_and_the_result_keeps_their_codes(tmp_path):
    assert reviewed(tmp_path, "aaaab") == ([], {})
    assert "| a | 10 | 4 |\n| b | 10 | – |" in (tmp_path / "model-card.md").read_text("utf-8")
    assert 'id="classes"' in (tmp_path / "report.html").read_text("utf-8")
    assert {each.code for each in read_result(tmp_path).findings} == {"ClassTiny", "ClassesDiffer", "LabelNameWithheld"}


def test_a_class_of_one_patient_in_all_stops_the_job_but_is_not_named(tmp_path):
    with pytest.raises(InputError, match="classes") as raised:
        reviewed(tmp_path, [*"aabb", "lovelace"])
    assert "lovelace" not in str(raised.value)


def test_a_private_run_stores_no_counts_of_classes(tmp_path):
    _, found = reviewed(tmp_path, "aaaabb", "training.differentialPrivacy.targetEpsilon=8")
    assert "classes" not in json.loads((tmp_path / WARNINGS).read_text())
    assert found["ClassTiny"].severity == "note"


def empty_masks(*names):
    return [Finding(code="LabelMapEmpty", sites=(name,), message="empty", remedy="Draw.") for name in names]


def classifier_job(folder, *overrides):
    sites = [f"{name}={site(folder / name, grade='ab' * 10)}" for name in ("north", "south")]
    return Request(None, sites, targets=["grade"], overrides=overrides).job()


def classifier(folder, *overrides):
    return configure_job(classifier_job(folder, *overrides), print)


def test_making_up_a_test_keeps_the_warnings_about_the_data_that_have_trained_the_model(tmp_path):
    write_record(tmp_path / WARNINGS, Warnings(warnings=empty_masks("north", "south")))
    repaired = classifier(tmp_path)
    review_findings(tmp_path, repaired, repaired.plan(), repaired.site_data, View(), only={"south"})
    stored = Warnings.model_validate_json((tmp_path / WARNINGS).read_text())
    assert [each.sites for each in stored.warnings if each.code == "LabelMapEmpty"] == [("north",)]
    assert list(stored.classes) == ["south"]


@pytest.mark.parametrize(("rounds", "effort", "warns"), [(2, "quick", True), (60, "quick", False), (2, "full", False)])
def test_a_warning_says_when_a_linear_head_gets_more_rounds(tmp_path, rounds, effort, warns):
    job = classifier(tmp_path, f"rounds.count={rounds}", f"model.auto.effort={effort}")
    assert any("60 short rounds" in str(each) for each in job.cautions()) == warns


def test_withheld_scores_are_predicted_only_before_the_run(tmp_path):
    job = classifier_job(tmp_path)
    north = job.policies["north"]
    strict = north.spec.model_copy(update={"privacy": north.spec.privacy.model_copy(update={"min_cases": 3})})
    job = replace(job, policies=job.policies | {"north": north.model_copy(update={"spec": strict})})
    job = configure_job(job, print)
    (warning,) = set(job.cautions()) - set(job.cautions(has_run=True))
    assert re.search(r"north \(.*\) will probably withhold the validation scores", warning.message)


def trained(folder, *names):
    """Return a run with a poor model, empty masks at each site, and mirrored masks at the last."""
    sites = runs.site_results(names[:1], 6, metrics=POOR)
    sites += runs.site_results(names[1:], 6, metrics=POOR, label_check=MIRRORED, is_external="other-sites" in names)
    result = runs.result(sites=sites, segmentation={"regions": ["liver"]})
    write_record(runs.write(folder, result) / WARNINGS, Warnings(warnings=empty_masks(*names)))
    return Trained(folder, result, folder.name)


@pytest.mark.parametrize("checked_by", ["a federated run", "the comparison", "nothing"])
def test_a_comparison_has_each_cause_once_and_names_no_pool(tmp_path, checked_by):
    found = [trained(tmp_path / "alone", "north", "other-sites"), trained(tmp_path / "pooled", "pooled")]
    if checked_by == "a federated run":
        found.append(trained(tmp_path / "federated", "north", "south"))
    checked = empty_masks("north", "south") if checked_by == "the comparison" else None

    lines = list(warnings_of_runs(found, ("north", "south"), ("alone", "pooled"), checked))

    assert sorted(line.split()[-1] for line in lines) == ["[LabelMapEmpty]", "[MasksMirrored]", "[PredictionsTooLarge]"]
    assert ("north, south: Empty. Draw. [LabelMapEmpty]" in lines) == (checked_by != "nothing")
    assert not any("other-sites" in line or "pooled:" in line for line in lines)


def test_a_comparison_only_refers_to_a_data_warning_that_it_has_printed(tmp_path):
    printed = empty_masks("north", "south")

    *others, reminder = warnings_of_runs([trained(tmp_path / "federated", "north", "south")], printed=printed)

    assert sorted(line.split()[-1] for line in others) == ["[MasksMirrored]", "[PredictionsTooLarge]"]
    assert "LabelMapEmpty" in reminder
    assert "Draw." not in reminder


@pytest.mark.parametrize(("nbytes_up", "warns"), [(1000, True), (0, False)])
def test_report_and_card_state_what_the_updates_of_a_linear_head_reveal(tmp_path, nbytes_up, warns):
    folder = Folder(tmp_path / "out")
    folder.make()
    folder.plan.write_bytes(classifier(tmp_path).plan().canonical())
    runs.write(folder.out, runs.result(sites=runs.site_results(runs.SITES, 6, nbytes_up=nbytes_up)))

    for page in (write_report(folder.out), folder.out / "model-card.md"):
        assert ("mean image features of each class" in page.read_text("utf-8")) == warns


def test_a_variant_that_learnt_nothing_is_not_hidden_behind_a_milder_warning(tmp_path):
    sites = runs.site_results(runs.SITES, 6, metrics=dict.fromkeys(("dice", "dice_liver"), Mean(sum=0.6, count=6)))
    result = runs.result(sites=sites, segmentation={"regions": ["liver"]})
    failed = Trained(runs.write(tmp_path / "fedprox", result), result, "fedprox")

    lines = list(warnings_of_runs([trained(tmp_path / "federated", "north"), failed]))

    assert lines[-1].endswith("Found in fedprox. [LabelNotLearnt]")


def test_a_comparison_does_not_blame_the_program_for_a_missing_test(tmp_path):
    missing = Problem(reason="NotEvaluated", detail="the test leaves out east", test="missing")
    result = runs.result(problems=(missing,))
    (warning,) = PairedScores([Trained(runs.write(tmp_path, result), result, "federated")], "federated").warnings
    assert warning.endswith("to run the missing test.")


@pytest.mark.parametrize(("in_second_fold", "warns"), [(("north", "south"), False), (("north",), True)])
def test_a_site_that_another_fold_tests_is_not_called_left_out(tmp_path, in_second_fold, warns):
    left_out = Problem(reason="NotEvaluated", detail="the test leaves out south", test="empty")
    folds = []
    for number, tested in enumerate([("north",), in_second_fold], 1):
        scores = [Score(split="test", site=site, metric="dice", value=0.8) for site in ("", *tested)]
        problems = [] if "south" in tested else [left_out]
        result = runs.result(sites=runs.site_results(("north", "south"), 6), scores=scores, problems=problems)
        folds.append(Trained(runs.write(tmp_path / str(number), result), result, "federated", fold=number))

    assert any("leaves out south" in line for line in warnings_of_runs(folds)) == warns
