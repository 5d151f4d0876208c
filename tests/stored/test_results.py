"""The results of a run of any release are reported with the figures that it computed."""

import json

import pytest
from tests.process.in_process import fedward
from tests.stored import frozen, runs
from tests.unit.cli.report.scored_runs import read_csv, texts

from fedward_cli.folders.run import Folder
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.privacy.spent import update_loss
from fedward_cli.records import read_baselines, read_closed, read_result, scores_of
from fedward_cli.report import write_report
from fedward_cli.report.findings import findings_of
from fedward_cli.report.label_check import write_page
from fedward_cli.runs import Run
from fedward_node.gateway.scores.group_sizes import check_group_sizes
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.label_check.findings import findings_path
from fedward_server.export import reading

RUNS = frozen.samples("run")
FINISHED = [name for name in RUNS if not name.endswith("-stopped")]


def figures(rows):
    keys = ("split", "site", "metric", "label", "statistic")
    return {tuple(row[key] for key in keys): float(row["value"]) for row in rows if row["value"] not in ("", None)}


@pytest.mark.parametrize("release", RUNS)
def test_a_run_is_reported_with_its_own_figures(release, tmp_path):
    out = runs.restore("run", release, tmp_path)
    stored = runs.stored_result(out)

    fedward("report", out)

    result = read_result(out)
    assert (result.state, result.rounds_done) == (stored["state"], len(read_closed(out)))
    assert result.metrics == stored["metrics"]
    assert result.sites[0].spent_epsilon == stored["sites"][0]["spentEpsilon"] > 0
    loss = stored["sites"][0].get("updateLoss") or {"epsilon": stored["sites"][0]["spentEpsilon"]}
    assert update_loss(result.sites[0]).epsilon == loss["epsilon"]
    assert result.plan_digest == Folder(out).read_plan().digest().hex()
    if release in FINISHED:
        reported = figures(read_csv(out / "tables/scores.csv"))
        then = figures(stored.get("scores", ())) or {("validation", "", "dice", "", "mean"): stored["metrics"]["dice"]}
        assert {key: reported[key] for key in then} == pytest.approx(then)
        assert figures(stored.get("subgroups", ())).items() <= figures(map(dict, result.subgroups)).items()
        assert {each.subgroup for each in result.subgroups} == {
            each["subgroup"] for each in stored.get("subgroups", ())
        }


@pytest.mark.parametrize("release", ["0.2.0", "0.5.0", "0.8.0", "0.12.0"])
def test_a_stored_test_can_still_be_sent_under_min_cases(release, tmp_path):
    folder = Folder(runs.restore("run", release, tmp_path))
    (stored,) = folder.trainer("north").glob("*/tests/*.pb")

    test = Evaluations(folder.trainer("north"), folder.read_plan()).test(bytes.fromhex(stored.stem))

    check_group_sizes(test.summaries, min_cases=5)
    dice = test.summaries.moments["dice"]
    then = figures(runs.stored_result(folder.out)["scores"])
    assert dice.sum / dice.patients == pytest.approx(then["test", "north", "dice", "", "mean"])
    assert test.summaries.group_sizes["dice"].patients <= dice.patients


@pytest.mark.parametrize("release", ["0.11.0", "0.12.0"])
def test_a_model_keeps_the_record_of_its_sites(release, tmp_path):
    sites = read_result(runs.restore("run", release, tmp_path)).model.sites
    assert (sites.trained, sites.missing, sites.scored) == (("north",), {}, ("north",))


@pytest.mark.parametrize(("release", "name"), [("0.2.0", "mixed Dice"), ("0.9.0", "Dice"), ("0.12.0", "Dice")])
def test_a_stored_dice_is_called_mixed_unless_its_counts_rule_out_false_positives(release, name, tmp_path):
    out = runs.restore("run", release, tmp_path)
    write_report(out)
    assert texts(out)[0].split(maxsplit=1)[1].startswith(name)


def test_the_baselines_of_a_run_are_reported(tmp_path):
    out = runs.restore("run", "0.1.0", tmp_path)
    stored = json.loads((out / "baselines.json").read_text())["local"]["north"]["sites"]["north"]["dice"]

    fedward("report", out)

    alone = read_baselines(out).local["north"].sites["north"]["dice"]
    assert (alone.sum, alone.count) == (stored["sum"], stored["count"])
    assert "hospital trained alone federated all data pooled mean of hospitals 1.00 1.00 1.00" in texts(out)[1]


def test_a_classifier_gets_one_rule_and_marks_what_its_release_estimated(tmp_path):
    frozen.restore("classifier-result", "0.3.0", tmp_path)
    exact, merged = tmp_path / "exact", tmp_path / "merged"
    then = figures(runs.stored_result(exact)["scores"])
    for out in (exact, merged):
        write_report(out)

    reported = figures(read_csv(exact / "tables/scores.csv"))
    assert {"accuracy", "ppv", "auc_within_sites"} <= {key[2] for key in reported}
    kept = {key: value for key, value in then.items() if key[2] != "accuracy"}
    assert {key: reported[key] for key in kept} == pytest.approx(kept)
    sensitivity, specificity, accuracy = (
        reported["test", "", metric, "", "pooled"] for metric in ("sensitivity", "specificity", "accuracy")
    )
    assert accuracy == pytest.approx((51 * sensitivity + 115 * specificity) / 166), "of 51 ill and 115 healthy patients"
    assert not any("≈" in text for text in texts(exact))
    assert all("off by an unknown amount" in text for text in texts(merged))
    marked = {each.metric for each in scores_of(read_result(merged)) if each.error_bound}
    assert marked == {"sensitivity", "specificity", "accuracy", "ppv", "npv"}


def test_a_hub_computes_the_same_noisy_scores_from_the_journal_alone(tmp_path):
    def values(scores):
        return {(each.split, each.metric, each.label, getattr(each, "subgroup", "")): each.value for each in scores}

    folder = Folder(runs.restore("run-of-folders", "0.4.0-noisy", tmp_path))
    result = read_result(folder.out)
    fetched = Folder(tmp_path / "fetched")
    fetched.make()
    fetched.plan.write_bytes(folder.plan.read_bytes())

    with reading(folder.aggregator, folder.read_plan()) as left:
        write_ended_job(fetched, 1, None, Ending("Completed", result.finished_at), left.history, left.model)

    again = read_result(fetched.out)
    assert [each.subgroup for each in result.subgroups] == ["female", "male"]
    assert values(again.scores) == pytest.approx(values(result.scores))
    assert values(again.subgroups) == pytest.approx(values(result.subgroups))


def test_the_check_of_labels_is_shown(tmp_path):
    folder = Folder(runs.restore("label-check", "0.5.0", tmp_path))
    page = write_page(findings_path(folder.trainer("north")), folder.read_plan(), "north", tmp_path)

    assert all(f"north{number}" in page.read_text() for number in range(3))
    assert read_result(folder.out).sites[0].label_check is not None


def test_a_stored_warning_keeps_its_count_and_its_severity(tmp_path):
    out = runs.restore("run", "0.12.0", tmp_path)
    # As 0.12 wrote them. The samples' own data are sound.
    stored = [
        {"code": "LabelMissing", "message": "no mask; 3 cases skipped", "statement": "no mask", "skipped": 3},
        {"code": "StrayPixels", "message": "stray; 2 cases affected", "statement": "stray", "affected": 2},
        {"code": "ClassTiny", "message": "tiny", "statement": "", "needsAction": False},
    ]
    (out / "warnings.json").write_text(json.dumps({"warnings": [each | {"sites": ["north"]} for each in stored]}))

    found = {each.code: (each.severity, each.message) for each in findings_of(Run.open(out))}

    assert [found[each["code"]] for each in stored] == [
        ("warning", "No mask; 3 cases skipped."),
        ("warning", "Stray; 2 cases affected."),
        ("note", "Tiny."),
    ]


@pytest.mark.parametrize(
    ("cause", "test"),
    [
        ("no result arrived before the job ended; repeat the command to run that test", "missing"),
        ("there is no test patient, or fewer than minCases", "empty"),
    ],
)
def test_a_stored_result_still_says_why_it_lacks_a_test(cause, test, tmp_path):
    out = runs.restore("run", "0.12.0", tmp_path)
    problem = {"reason": "NotEvaluated", "detail": f"the test leaves out north: {cause}"}
    (out / "result.json").write_text(json.dumps(runs.stored_result(out) | {"problems": [problem]}))

    assert [each.test for each in read_result(out).problems] == [test]
