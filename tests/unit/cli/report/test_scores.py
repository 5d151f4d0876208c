"""From an aggregator's history to result, summary, report, tables, model card and comparison."""

import csv

import numpy as np
import pytest
from scipy.stats import f_oneway
from sklearn.metrics import recall_score, roc_auc_score
from tests.unit.cli import runs
from tests.unit.cli.report.pages import Page
from tests.unit.cli.report.scored_runs import classified, ended, per_case, predictions, read_csv, texts
from tests.unit.cli.report.summaries import achievements
from tests.unit.imaging.segmentation.mask_scores import score
from typer.testing import CliRunner

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.main import app
from fedward_cli.observation.progress import of_status
from fedward_cli.records import read_result, read_rounds, shown_metric
from fedward_cli.report import write_report
from fedward_cli.report.comparison import RunComparison
from fedward_cli.report.csv_files import write_csv
from fedward_cli.report.data import overall_curve
from fedward_cli.report.findings import write_result
from fedward_cli.report.overview import STEPS_ALONE, by_hospital, comparison_note
from fedward_cli.report.scoreboard import scoreboard
from fedward_cli.report.table import UNKNOWN
from fedward_cli.tracking.points import delivered_points, points_of
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.estimates.noisy import NoisySummary
from fedward_protocol.scores.estimates.noisy_sums import NoisySums, mean_contributions
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb


def plain(**values):
    return {"metrics": {name: pb.MeanMetric(sum=value, count=1) for name, value in values.items()}}


@pytest.mark.parametrize(
    ("facts", "term"),
    [
        ({"test_overlap": "not found"}, "External"),
        ({"test_overlap": "unknown"}, "External"),
        ({"test_overlap": "found"}, "Non-independent test"),
        ({"is_held_out_set": True}, "Held-out test"),
        ({"is_held_out_set": True, "test_overlap": "found"}, "Non-independent test"),
    ],
)
def test_only_unseen_patients_of_another_hospital_are_called_external(tmp_path, facts, term):
    scores = classified(*predictions(9, 30, 0))
    result = ended(tmp_path, {"north": scores}, {"east": scores}, evaluation={"externalSites": ["east"]})
    sites = tuple(site.model_copy(update=facts) if site.is_external else site for site in result.sites)
    write_result(tmp_path, result.model_copy(update={"sites": sites}))
    write_report(tmp_path)

    summary, report, card = texts(tmp_path)
    for text in (summary, report, card):
        assert term in text
        assert ("External" in text) == (term == "External")
        assert ("took no part in training" in text) == ("not found" in facts.values())
    assert ("no external validation result" in card) == ("is_held_out_set" in facts)


def test_the_auc_is_that_of_all_cases_with_external_sites_apart(tmp_path):
    splits = {
        "validation": {"north": predictions(20, 60, 1), "south": predictions(14, 6, -1)},
        "test": {"north": predictions(21, 0, 0), "south": predictions(0, 30, 0)},
        "external": {"east": predictions(9, 30, 0)},
    }
    validation, test, external = ({site: classified(*own) for site, own in each.items()} for each in splits.values())

    result = ended(tmp_path, validation, test | external, evaluation={"externalSites": ["east"]})

    rows = {(row["split"], row["site"], row["metric"]): row for row in read_csv(tmp_path / "tables/scores.csv")}
    tracked = {point.key: point.value for point in delivered_points(result, 0)}
    tracked["validation_auc"] = next(each.value for each in points_of(read_rounds(tmp_path), None, ""))
    shown = texts(tmp_path)
    for split, sites in splits.items():
        labels, scores = np.hstack(list(sites.values()))
        value, low, high = (float(rows[split, "", "auc"][column]) for column in ("value", "low", "high"))
        assert value == tracked[f"{split}_auc"] == pytest.approx(roc_auc_score(labels, scores), abs=1e-3)
        assert float(rows[split, "", "sensitivity"]["value"]) == pytest.approx(recall_score(labels, scores > 0.5))
        figure, basis = f"AUC {value:.3f} ({low:.3f} to {high:.3f})", f"pooled over {len(labels)} cases"
        assert all(figure in text for text in shown[1:])
        assert [f"{figure} {basis}" in text for text in shown[1:]] == [split != "validation", True]
        named = figure.replace("(", "(95% CI ")
        assert (f"{split.capitalize()} {named}, {basis}" in shown[0]) == (split != "validation")
    assert result.metrics == {"auc": tracked["validation_auc"]}
    assert {row["split"] for row in read_csv(tmp_path / "tables/roc.csv")} == set(splits)
    assert not result.problems


@pytest.mark.parametrize("name", ["auc", "val_AUROC"])
def test_a_mean_of_aucs_keeps_its_key_and_is_labelled_for_people(tmp_path, name):
    result = ended(tmp_path, {"north": plain(**{name: 0.73}), "south": plain(**{name: 0.56})})

    assert result.metrics == {name: pytest.approx(0.645)}
    points = points_of(read_rounds(tmp_path), None, name) + delivered_points(result, 0)
    label = f"{name}_mean_of_sites"
    keys = (name, f"{name}_over_cases", f"delivered_{name}", label, f"delivered_{label}")
    assert {each.name: each.value for each in points if each.site is None} == pytest.approx(dict.fromkeys(keys, 0.645))
    live = of_status(Folder(tmp_path).read_plan(), pb.JobStatus(metrics=result.metrics | {label: 0.645}))
    assert live.label == label
    assert {live.metric: live.value} == result.metrics
    for text in texts(tmp_path):
        assert "is not the AUC of all cases" in text


def test_a_plain_script_gets_all_its_metrics_and_nothing_that_does_not_apply(tmp_path):
    ended(tmp_path, dict.fromkeys(("north", "south"), plain(epoch=0, eval_loss=0.4, kappa=0.7)))
    for text in texts(tmp_path):
        assert "north unknown 0.400 0.700 0.000" in text
        assert not [word for word in ("tumour", "HD95", "untrained", "0 held-out", "2 cases") if word in text]
    assert shown_metric("", ["dice_loss", "epoch", "val_accuracy", "val_mean_dice"]) == "val_mean_dice"


def test_each_site_sees_whether_joining_was_worth_it(tmp_path):
    tests = {
        "north": per_case(dice=[0.7, 0.8, 0.9], gains=[0.09, 0.1, 0.11]),
        "south": per_case(dice=[0.5, 0.6, 0.6, 0.7], gains=[-0.1, 0, 0, 0.1]),
        "west": per_case(dice=[0.4, 0.5, 0.6], gains=[-0.19, -0.2, -0.21]),
    }
    ended(tmp_path, dict.fromkeys(tests, plain(dice=0.9)), tests, evaluation={"trainAlone": True})
    summary, *pages = texts(tmp_path)
    assert "north 3 patients 0.800 0.700 +0.100 (+0.075 to +0.125)" in summary
    assert "training alone: Dice -0.030" in summary
    for text in pages:
        assert "north 3 0.700 0.800 +0.100 (+0.075 to +0.125) better" in text
        assert "(-0.130 to +0.130) not clearly different" in text
        assert "(-0.225 to -0.175) worse" in text
        assert "all sites 10 0.660 0.630 -0.030" in text
    rows = [row for row in read_csv(tmp_path / "tables/scores.csv") if row["alone"]]
    assert {row["statistic"] for row in rows} == {"gain"}
    alone = {row["site"]: float(row["alone"]) for row in rows}
    assert alone == pytest.approx({"": 0.66, "north": 0.7, "south": 0.6, "west": 0.7})


@pytest.mark.parametrize(("cases", "is_named"), [((9, 3), True), ((3, 3), False)])
def test_the_smallest_site_is_named_beside_the_gains(cases, is_named, tmp_path):
    tests = dict.fromkeys(("north", "west"), per_case(dice=[0.7, 0.8, 0.9], gains=[0.09, 0.1, 0.11]))
    result = ended(tmp_path, {}, tests, evaluation={"trainAlone": True})
    sites = [site.model_copy(update={"training_cases": n}) for site, n in zip(result.sites, cases, strict=True)]
    note = comparison_note(scoreboard(result)[0], result.model_copy(update={"sites": sites}))
    assert ("west, trained on 3 cases" in note) is is_named
    assert STEPS_ALONE in Page(tmp_path).text


def test_a_gain_over_patients_is_not_subtracted_from_a_mean_over_sites(tmp_path):
    tests = {"north": per_case(dice=[0.9] * 9, gains=[0] * 9), "south": per_case(dice=[0.5] * 3, gains=[0.4] * 3)}
    tests["south"]["summaries"].ClearField("moments")
    (split,) = scoreboard(ended(tmp_path, {}, tests, evaluation={"trainAlone": True}))
    assert [row[2] for row in split.worth_joining().rows] == [UNKNOWN, "0.900", "0.100"]


def test_sites_that_a_figure_leaves_out_are_named(tmp_path):
    tests = {"north": classified(*predictions(9, 9, 0), 5), "south": classified(*predictions(2, 9, 0), 5), "west": {}}
    ended(tmp_path, dict.fromkeys((*tests, "east"), plain(loss=1)), tests)
    for text in texts(tmp_path):
        assert "leave out south: the positive or the negative patients are fewer than minCases" in text
        assert "leaves out west: there is no test patient" in text
        assert "leaves out east: no result arrived" in text


def test_a_site_that_lacks_a_metric_is_named_with_all_that_it_lacks(tmp_path):
    north = per_case(dice=[0.7, 0.8, 0.9], hd95=[1, 2, 3], dice_et=[0.6, 0.7, 0.8])
    reports = {"north": north, "south": per_case(dice=[0, 0.1, 0.2])}
    ended(tmp_path, reports, reports)
    for text in texts(tmp_path):
        for split in ("test", "validation"):
            assert f"Some means ({split}) leave out south, which released no finite value of dice_et, hd95" in text


@pytest.mark.parametrize(
    ("traits", "validation_cases", "with_overall_figure"),
    [
        (["MayWithholdScores"], 5, set()),
        (["MayWithholdScores"], 0, {"validation"}),
        (["MayWithholdScores", "TestTooSmall"], 5, set()),
        ([], 5, {"validation", "test"}),
    ],
)
def test_a_programs_score_has_no_overall_figure_if_its_value_may_have_kept_it_at_a_site(
    tmp_path, traits, validation_cases, with_overall_figure
):
    reports = {"north": per_case(dice=[0.7, 0.8, 0.9]), "south": {}}
    north = pb.SiteStatus(name="north", validation_cases=3)
    south = pb.SiteStatus(name="south", validation_cases=validation_cases, traits=traits)

    result = ended(tmp_path, reports, reports, statuses=[north, south], evaluation={"metric": "dice"})

    assert {each.split for each in result.scores if not each.site} == with_overall_figure
    assert ("dice" in result.metrics) == ("validation" in with_overall_figure)
    for text in texts(tmp_path):
        assert ("no overall dice" in text) == bool(traits)
        assert "0.800" in text


def test_a_programs_gain_has_no_overall_figure_if_its_value_may_have_kept_it_at_a_site(tmp_path):
    tests = {"north": per_case([0, 0.1, 0.2], dice=[0.7, 0.8, 0.9]), "south": per_case(dice=[0.1, 0.2, 0.3])}
    south = pb.SiteStatus(name="south", traits=["MayWithholdScores"])
    result = ended(tmp_path, {}, tests, statuses=[south], evaluation={"trainAlone": True})
    assert [each.site for each in result.scores if each.statistic == "gain"] == ["north"]


def test_a_regions_figure_says_if_it_is_not_the_mean_of_all_patients(tmp_path):
    north = per_case(dice=[0.7, 0.8, 0.9], dice_wt=[0.7, 0.7, 0.7], dice_tc=[0.6, 0.7, 0.8])
    # As minCases leaves it: one region has a padded count and no sums, and the other is withheld.
    south = per_case(dice=[0.2] * 9)
    south["metrics"]["dice_tc"] = pb.MeanMetric(sum=0.9, count=9)
    result = ended(tmp_path, {"north": north, "south": south}, model={"network": {"name": "UNet"}})
    for text in texts(tmp_path):
        assert "0.700, without south" in text
        assert "0.400, mean of sites" in text
    rows = [row for row in read_csv(tmp_path / "tables/scores.csv") if row["mean_without"]]
    assert [(row["site"], row["label"], row["mean_without"]) for row in rows] == [("", "wt", "south")]
    assert not any("leave out" in each.detail for each in result.problems)


def with_noise(patients, *metrics):
    sums = mean_contributions(np.full(patients, 0.7), np.arange(patients)).sum(axis=0)
    summary = NoisySummary(dict.fromkeys(metrics, NoisySums(tuple(sums), 1.0)))
    return {"summaries": Summaries(noisy=summary).message()}


def test_the_curve_of_noisy_scores_includes_the_sites_that_are_too_small_for_a_score_of_their_own(tmp_path):
    def report(patients, dice):
        sums = mean_contributions(np.full(patients, dice), np.arange(patients)).sum(axis=0)
        return {"summaries": Summaries(noisy=NoisySummary({"dice": NoisySums(tuple(sums), 1.0)})).message()}

    validation = {"north": report(38, 0.8) | plain(dice=0.8), "east": report(2, 0.0)}
    evaluation = {"noise": {"epsilon": 8}, "metric": "dice"}
    result = ended(tmp_path, validation, model={"network": {"name": "UNet"}}, evaluation=evaluation)
    records = read_rounds(tmp_path)
    tracked = {point.key: point.value for point in points_of(records, None, "dice")}
    assert [overall_curve(records, "dice")[1], tracked["dice_over_cases"], result.score] == pytest.approx([0.76] * 3)


@pytest.mark.parametrize("withheld", ["dice_wt", "dice"])
def test_a_mean_of_noisy_scores_names_the_site_that_it_lacks(tmp_path, withheld):
    metrics = {"surface_dice", "dice", "dice_wt"}
    # The noise hides the scores of east, but its patients are in the means.
    tests = {"north": with_noise(40, *metrics), "east": with_noise(2, *metrics)}
    tests["south"] = with_noise(40, *metrics - {withheld})
    evaluation = {"noise": {"epsilon": 8}, "metric": "surface_dice"}
    result = ended(tmp_path, {}, tests, model={"network": {"name": "UNet"}}, evaluation=evaluation)
    assert [(each.site, each.mean_without) for each in result.scores if each.mean_without] == [("", ("south",))]
    for text in texts(tmp_path):
        assert ("leave out south," if withheld == "dice" else ", without south") in text


def test_the_means_name_a_site_that_released_only_its_check_of_labels(tmp_path):
    ended(tmp_path, {"north": per_case(dice=[0.7, 0.8, 0.9]), "south": {"summaries": {"label_check": {}}}})
    assert all("The means leave out south" in text for text in texts(tmp_path))


def test_a_job_without_a_study_is_not_said_to_have_described_one(tmp_path):
    ended(tmp_path, {"north": plain(dice=0.7)})
    for text in texts(tmp_path)[1:]:
        assert ("states no title" in text, "to the hospitals" in text) == (True, False)


def test_a_gain_over_training_alone_names_the_site_that_it_lacks(tmp_path):
    tests = {"north": per_case([0, 0.1, 0.2], dice=[0.7, 0.8, 0.9]), "south": per_case(dice=[0.1, 0.2, 0.3])}
    result = ended(tmp_path, {}, tests, evaluation={"trainAlone": True})
    gains = {each.site: each.mean_without for each in result.scores if each.statistic == "gain"}
    assert gains == {"": ("south",), "north": ()}


def test_the_first_screen_shows_a_sites_gain_with_its_interval(tmp_path):
    scores = per_case([-0.2, 0.1, 0.2, -0.1, 0.1, 0.0], dice=[0.7, 0.8, 0.9, 0.6, 0.5, 0.7])
    result = ended(tmp_path, {}, {"north": scores, "south": scores}, evaluation={"trainAlone": True})
    (gain,) = (each for each in result.scores if each.statistic == "gain" and each.site == "north")
    assert gain.low < 0 < gain.high
    shown = by_hospital(scoreboard(result)[0]).rows[0][-1]
    assert shown == f"{gain.value:+.3f} ({gain.low:+.3f} to {gain.high:+.3f})"


def test_a_site_with_one_class_is_pooled_but_not_compared_with_training_alone(tmp_path):
    tests = {"north": classified(*predictions(9, 9, 0)), "south": classified(*predictions(0, 9, 0))}
    for site, names in (("north", ("accuracy", "auc")), ("south", ("accuracy",))):
        tests[site] |= plain(**dict.fromkeys(names, 0.7))
        tests[site]["summaries"].MergeFrom(Summaries(gains=dict.fromkeys(names, summarise([0, 0.1, 0.2]))).message())
    result = ended(tmp_path, {}, tests, evaluation={"trainAlone": True})
    assert [each.detail for each in result.problems] == [
        "some comparisons with training alone leave out south, which released no paired scores of auc"
    ]


@pytest.mark.parametrize(("model_round", "is_named"), [(2, True), (6, False)])
def test_the_summary_names_a_final_model_that_is_not_of_the_last_round(tmp_path, model_round, is_named):
    result = runs.result(metric="dice", model={"round": model_round, "digest": ""})
    assert ("Best checkpoint: round 2 of 6, by validation Dice." in achievements(result, tmp_path)) == is_named


def test_a_model_that_no_score_has_selected_is_not_called_the_best(tmp_path):
    result = runs.result(metric="log_loss", model={"round": 4, "digest": ""})
    assert "Final model: round 4 of 6." in achievements(result, tmp_path)


def test_the_duration_of_a_continued_run_is_not_given_as_that_of_all_rounds(tmp_path):
    first = runs.write(tmp_path / "first", runs.result())
    continued = runs.write(tmp_path / "continued", runs.result(attempt=2))
    assert "in 6 rounds (0:03:20 since the last start)" in Page(continued).text
    assert ["duration", "0:03:20", "0:03:20 since the last start"] in RunComparison([first, continued]).facts().rows


def test_the_test_of_another_model_is_not_shown(tmp_path):
    result = ended(tmp_path, {"north": plain(dice=0.9)}, {"north": plain(dice=0.1)}, digest=b"\2" * 32)
    assert {score.split for score in result.scores} == {"validation"}


def test_the_report_says_how_much_the_sites_differ(tmp_path):
    dice = {"north": [0.7, 0.8, 0.9], "south": [0.4, 0.5, 0.6, 0.5]}
    ended(tmp_path, {site: per_case(dice=values) for site, values in dice.items()})
    share = 1 - 1 / f_oneway(*dice.values()).statistic
    for text in texts(tmp_path)[1:]:
        assert "Dice ranges from 0.500 (south) to 0.800 (north)" in text
        assert f"beyond chance, is {100 * share:.0f} %" in text


def test_sites_that_draw_different_labels_are_compared_on_a_shared_one(tmp_path):
    organ = [0.8, 0.9, 1.0]
    north = per_case(dice=[0.4, 0.45, 0.5], dice_organ=organ, dice_cyst=[0, 0, 0], sensitivity_organ=organ)
    south = per_case(dice=organ, dice_organ=organ, sensitivity_organ=organ)
    data = {"dataset": "scans", "regions": {"organ": ["organ"], "cyst": ["cyst"]}}
    ended(tmp_path, {"north": north, "south": south}, model={"network": {}}, data=data)
    for text in texts(tmp_path)[1:]:
        assert "beyond chance, is 0 %" in text
    assert {each.label for each in read_result(tmp_path).heterogeneity} == {"organ"}


def test_a_site_without_sums_stays_in_the_mean(tmp_path):
    overall = ended(tmp_path, {"new": per_case(dice=[0.7, 0.8, 0.9]), "old": plain(dice=0.4)}).scores[0]
    assert (overall.statistic, overall.value, overall.low) == ("mean of sites", pytest.approx(0.6), None)


def test_the_score_that_selected_the_model_is_named_where_the_table_differs(tmp_path):
    moments = summarise([0.9, 0.9, 0.9, 0.3], "aaab")
    north = {"metrics": {"dice": pb.MeanMetric(sum=3, count=4)}, "summaries": Summaries({"dice": moments}).message()}
    result = ended(tmp_path, {"north": north, "south": per_case(dice=[0.3])}, evaluation={"metric": "dice"})

    assert result.score == pytest.approx(3.3 / 5)
    assert result.metrics == {"dice": pytest.approx((0.75 + 0.3) / 2)}
    summary, page, _ = texts(tmp_path)
    for text in (summary, page):
        assert "over cases, which gives Dice 0.660. The 0.500 reported here averages over patients" in text
    (row, _) = csv.DictReader((tmp_path / "tables/rounds.csv").read_text().splitlines())
    assert float(row["overall"]) == pytest.approx(0.66)

    ended(tmp_path, {"north": per_case(dice=[0.7, 0.8, 0.9])}, evaluation={"metric": "dice"})
    assert "which gives" not in texts(tmp_path)[0]


@pytest.mark.parametrize(("direction", "warns"), [("maximize", True), ("minimize", False)])
def test_a_direction_that_contradicts_the_metric_has_a_warning(tmp_path, direction, warns):
    ended(tmp_path, {"north": per_case(hd95=[1, 2, 3])}, evaluation={"metric": "hd95", "direction": direction})
    for text in texts(tmp_path):
        assert ("selects the worst model." in text) == warns
        assert ("Set evaluation.direction to minimize." in text) == warns


@pytest.mark.parametrize("regions", [None, ("wt", "tc", "et"), ("wt", "tc"), ("wt", "tc", "et", "cavity")])
def test_the_report_states_the_convention_by_which_absent_regions_were_scored(tmp_path, regions):
    data = {"dataset": "scans", "regions": regions and {region: [region] for region in regions}}
    result = ended(tmp_path, {"north": per_case(dice=[0.7, 0.8])}, model={"network": {}}, data=data)
    nothing = np.zeros((len(result.regions), 4, 4, 4), bool)
    absent_regions_count = bool(score(result.regions, nothing, nothing, (1, 1, 1)))

    assert result.segmentation.is_brats == absent_regions_count == (regions is None or len(regions) == 3)
    assert ("the BraTS convention" in Page(tmp_path).text) == absent_regions_count
    of_version_0_2 = runs.write(tmp_path / "old", runs.result(segmentation={"regions": result.regions}))
    assert ("the BraTS convention" in Page(of_version_0_2).text) == absent_regions_count


def test_text_stays_text_in_a_spreadsheet(tmp_path):
    risky = ["=1+1", " =A1", "@SUM(A1)", "-x", "007", "1e5", "3-4", "mar-1", "SEPT2", "true"]
    harmless = ["north", "3", "3t", "marburg-1", 'Hüfte, "links"', -0.25]
    write_csv(tmp_path / "t.csv", ["cell"], [[each] for each in risky + harmless])
    assert [row["cell"] for row in read_csv(tmp_path / "t.csv")] == [*(f"'{x}" for x in risky), *map(str, harmless)]


def test_runs_are_compared(tmp_path):
    first, second = tmp_path / "a/run", tmp_path / "b/run"
    ended(first, {"north": per_case(dice=[0.79, 0.8, 0.81])})
    ended(second, {"north": per_case(dice=[0.69, 0.7, 0.71])}, seed=4)
    old = runs.write(tmp_path / "old", runs.result())
    arguments = ["report", str(first), str(second), str(old), "--out", str(tmp_path)]

    text = " ".join(CliRunner().invoke(app, arguments, catch_exceptions=False).stdout.split())

    assert "a/run b/run" in text
    assert "validation Dice 0.800 (0.775 to 0.825) 0.700 (0.675 to 0.725) –" in text
    assert "seed 0 4 unknown" in text
    assert "different sites or numbers of cases" in text
    assert "0.775 to 0.825" in (tmp_path / "comparison.html").read_text()
    assert len({row["run"] for row in read_csv(tmp_path / "comparison.csv")}) == 3
    for other, message in ((first, "given twice"), (tmp_path, "has no result.json")):
        with pytest.raises(InputError, match=message):
            RunComparison([first, other])


def test_an_interval_stays_within_the_possible_values_of_its_metric(tmp_path):
    errors = dict.fromkeys(("mae", "mse", "rmse"), (0.1, 0.2, 9.0))
    shares = dict.fromkeys(("auc", "iou", "sensitivity", "specificity", "ppv", "npv", "f1"), (0.1, 0.5, 0.9))
    per_cent = {"dice": (10, 50, 90), "accuracy": (0.1, 0.2, 2.4)}
    report = per_case(**errors, **shares, **per_cent, loss=(0.1, 0.2, 9.0))

    (split,) = scoreboard(ended(tmp_path, {}, {"north": report}))

    found = {name: split.get("north", name) for name in errors | shares | per_cent}
    assert {name: score.low for name, score in found.items()} == dict.fromkeys(found, 0)
    assert {name for name, score in found.items() if score.high <= 1} == shares.keys()
    assert split.get("north", "loss").low < 0
