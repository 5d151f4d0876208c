"""What the panels display throughout the life of jobs. `History` in conftest.py says what happened."""

from __future__ import annotations

import math
import time

import numpy as np
import pytest
from hack.kube.waiting import wait_until
from scipy.optimize import brentq
from scipy.stats import norm
from sklearn.metrics import roc_auc_score
from tests.monitoring.alert_rules import RULES
from tests.monitoring.grafana import Dashboard
from tests.monitoring.prometheus import needs_prometheus
from tests.monitoring.studies import TESTS, VALIDATIONS

pytestmark = [pytest.mark.process, needs_prometheus]

BRAIN = {"job_namespace": "research", "job_name": "brain"}
CLASSIFIER = {"job_namespace": "clinic", "job_name": "brain"}
NO_DATA = ("No data", "No data from an aggregator", [])
RELEASED = "AUC of released classes"
FAILED = ["Failed", "QuorumLost"]
FOREIGN = "foreign code, which Fedward cannot check"
NO_NOISE = ("not bounded", "no noise for each patient")
WHOLE_DATA_SETS = "Privacy loss of whole datasets (ε)"


def exact_auc(sites, classes=range(4)):
    labels = np.concatenate([each.labels for each in sites])
    probabilities = np.concatenate([each.probabilities for each in sites])
    return np.mean([roc_auc_score(labels == number, probabilities[:, number]) for number in classes])


def study(history, name, moment, dashboard="job"):
    return history.open(dashboard, f"studies {moment}", job_namespace="studies", job_name=name)


def gaussian_epsilon(mu, delta):
    """Solve equation 6 of Balle and Wang (2018)."""
    return brentq(lambda e: norm.cdf(mu / 2 - e / mu) - math.exp(e) * norm.cdf(-mu / 2 - e / mu) - delta, 0, 50)


@pytest.mark.parametrize("dashboard", ["federation", "job", "site"])
def test_every_query_has_data_at_some_moment(history, dashboard):
    variables = BRAIN if dashboard == "job" else {}
    opened = [history.open(dashboard, moment, **variables) for moment in ("training", "queued")]
    opened.append(history.open(dashboard, "ended", **CLASSIFIER if variables else {}))
    panels = opened[0].all_panels.items()
    empty = {title for title, panel in panels for it in panel["targets"] if not any(each.query(it) for each in opened)}
    assert empty == ({"Alerts", "Firing alerts"} if dashboard == "federation" else set()), "rules run only now"


def test_a_firing_alert_is_shown_and_every_rule_can_be_evaluated(history):
    def now():
        return Dashboard(history.prometheus, "federation", time.time())

    def listed():
        return [(row["Alert"], row.get("Job")) for row in now()["Firing alerts"]]

    # Each is awaited, because a scrape that times out on a busy machine resolves the alert for a moment.
    wait_until("the alert is listed", listed, is_it=lambda rows: ("FedwardJobFailingRepeatedly", "crashing") in rows)
    wait_until("it is counted", lambda: now()["Alerts"], is_it=lambda count: count not in (0, "No data"))
    wait_until("the rules are recorded", lambda: history.prometheus.query("fedward:hub_rules:loaded", time.time()))
    wait_until("every rule was evaluated", lambda: set(history.prometheus.rules().values()) == {"ok"})


@pytest.mark.parametrize("dashboard", ["federation", "job", "site"])
def test_without_metrics_no_panel_states_anything_about_the_present(history, dashboard):
    opened = history.open(dashboard, "nothing is scraped", **BRAIN if dashboard == "job" else {})
    instant = [title for title, panel in opened.all_panels.items() if panel["targets"][0]["instant"]]
    stating = {title for title in instant if not opened.is_empty(title)}
    assert stating <= {"Refusals, last hour", WHOLE_DATA_SETS}, "these are about the past"


@pytest.mark.parametrize("moment", ["training", "only operators", "long ended"])
def test_a_site_with_mirrored_masks_is_named_first(history, moment):
    first, *_ = history.open("job", moment, **BRAIN)["Check of labels"]
    assert first == {"Site": "north", "Verdict": "Labels look wrong: the masks are mirrored"}


@pytest.mark.parametrize("moment", ["training", "restarted"])
def test_a_site_whose_updates_are_refused_is_named(history, moment):
    assert history.open("job", moment, **BRAIN)["Unusual updates"] == {"south UpdateRefused": 2}


@pytest.mark.parametrize("moment", ["training", "long ended"])
def test_the_best_model_lacks_the_site_whose_updates_were_refused(history, moment):
    shown = {row["Site"]: row["In best model"] for row in history.open("job", moment, **BRAIN)["Sites"]}
    assert shown == {"east": "yes", "north": "yes", "south": "no"}


def test_a_queued_job_shows_its_place_and_no_score(history):
    job = history.open("job", "queued", **BRAIN)
    assert (job["State"], job["Queue"], job["Round"]) == (["WaitingForTurn"], 2, {"current": 0, "total": 3})
    assert (job["Latest score"], *job["Best score"].values()) == ("No data", "none yet")
    assert [row["State"] for row in job["Sites"]] == ["Waiting"] * 3
    (at_site,) = history.open("site", "queued", **BRAIN)["Jobs"]
    assert (at_site["State"], at_site["Queue"]) == ("Waiting", 2)


@pytest.mark.parametrize("moment", ["training", "only operators", "restarted"])
def test_a_job_that_trains_shows_the_same_after_restarts(history, moment):
    job = history.open("job", moment, **BRAIN)
    assert (job["State"], job["Queue"], job["Round"]) == (["Training"], "not queued", {"current": 3, "total": 3})
    assert job["Latest score"] == job["Best score"] == {"Dice": pytest.approx(0.8)}
    assert (job["Evaluated round"], job["Best round"]) == (1, 1)
    assert job["Worst site"] == {"south Dice": pytest.approx(0.7)}
    assert job[WHOLE_DATA_SETS] == pytest.approx(dict.fromkeys(("east", "north", "south"), history.spent))


@pytest.mark.parametrize("moment", ["ended", "long ended"])
def test_a_completed_job_shows_the_final_scores_of_its_journal_although_they_were_never_scraped(history, moment):
    job, journal = history.open("job", moment, **BRAIN), history.brain.state
    assert (job["State"], job["Round"]) == (["Completed"], {"current": 3, "total": 3})
    assert job["Latest score"]["Dice"] == pytest.approx(journal.scores["dice"]) == 0.7
    assert job["Best score"]["Dice"] == pytest.approx(journal.best_score) == 0.85
    assert (job["Evaluated round"], job["Best round"]) == (journal.evaluated_round, journal.best.round) == (3, 2)
    assert job["Worst site"] == {"north Dice": 0.5}
    assert {"site": "north", "dice": 0.5, "dice_present": 0.5, "dice_core": 0.25} in job["Score by site and class"]
    assert job["Refusals"] == job["Deadline in"] == "No data from an aggregator"
    assert history.open("job", moment, **BRAIN, metric="hd95")["Worst site"] == {"north HD95": 5}, "lower is better"


@pytest.mark.parametrize(("moment", "state"), [("training", ["Training"]), ("ended", FAILED), ("long ended", FAILED)])
def test_a_classifier_of_the_same_name_in_another_namespace_opens_on_its_own_metric(history, moment, state):
    job = history.open("job", moment, **CLASSIFIER)
    assert job["State"] == state
    assert job.options["metric"][0] == "log_loss"
    assert job["Latest score"] == {"log loss": pytest.approx(0.4)}
    assert job["Worst site"] == {"south log loss": pytest.approx(0.7)}


def test_the_federation_lists_each_job_with_its_own_metric(history):
    federation = history.open("federation", "long ended")
    rows = {(row["Namespace"], row["Job"]): row for row in federation["Jobs"]}
    assert [rows["research", "brain"][each] for each in ("State", "Metric", "Score")] == ["Completed", "Dice", 0.7]
    assert (rows["clinic", "brain"]["State"], rows["private", "shared"]["Queue"]) == ("Failed", 3)
    assert (federation["Failed jobs"], federation["Active jobs"], federation["Sites offline"]) == (1, 7, 0)
    assert federation["Alerts"] == "No data", "the rules did not run then"


@pytest.mark.parametrize(
    ("name", "training", "held_out"),
    [
        ("dp-sgd", (3, "see fedward plan"), NO_NOISE),
        ("multiplier", ("unknown", "depends on each site's number of patients"), NO_NOISE),
        ("weak", (50, "ε or δ is too large for a guarantee"), NO_NOISE),
        ("noisy-scores", NO_NOISE, (2, "see fedward plan")),
        (
            "foreign",
            (3, FOREIGN),
            ("not bounded", FOREIGN),
        ),
        ("head", (pytest.approx(gaussian_epsilon(math.sqrt(2) / 2, 1e-5)), "see fedward plan"), NO_NOISE),
        ("shared", (pytest.approx(3), "only while few sites collude"), (1, "see fedward plan")),
    ],
)
def test_each_kind_of_privacy_shows_its_epsilon_without_an_aggregator(history, name, training, held_out):
    rows = history.open("job", "long ended", job_namespace="private", job_name=name)[
        "Planned privacy loss of a patient"
    ]
    shown = {row["Patients"]: (row["ε"], row["Caveat"]) for row in rows}
    assert shown == {"training": training, "validation and test": held_out}


def test_a_job_does_not_show_the_results_of_an_earlier_one_of_its_name(history):
    first, second = (
        history.open("job", f"{each} of its name", job_namespace="research", job_name="again")
        for each in ("first", "second")
    )
    assert first[WHOLE_DATA_SETS]["north"] == 4.5
    assert all(second.is_empty(title) for title in (WHOLE_DATA_SETS, "Latest score"))
    assert [*second["Best score"].values(), *second["Worst site"].values()] == ["none yet"] * 2


def test_a_budget_is_shown_before_anything_is_spent(history):
    site = history.open("site", "queued")
    assert site["Privacy budget left"] == 1
    assert set(site["Privacy loss (ε)"].values()) == {0}
    assert (site["Budget spent"]["north brats, update"], site["Budget spent"]["north open, update"]) == (0, "no budget")


@pytest.mark.parametrize("moment", ["training", "restarted", "long ended"])
def test_a_site_shows_its_ledger_also_after_a_restart(history, moment):
    site = history.open("site", moment)
    assert history.spent == pytest.approx(gaussian_epsilon(0.8, 1e-8)), "at the budget's δ"
    assert site["Privacy loss (ε)"] == {
        "north brats, update": pytest.approx(history.spent),
        "north brats, patient": "not bounded",
        **{f"north {each}, update": "not bounded" for each in ("scans", "follow-up", "open")},
        "north scans, patient": 3,
        "north follow-up, patient": 3,
        "north open, patient": "not bounded",
    }
    limited = {name: share for name, share in site["Budget spent"].items() if share != "no budget"}
    shares = {"north brats, update": history.spent / 5, "north scans, patient": 0.75, "north follow-up, patient": 0.75}
    assert limited == pytest.approx(shares)
    assert site["Privacy budget left"] == pytest.approx(1 - history.spent / 5)


def test_without_the_gateway_nothing_spent_is_shown_as_zero(history):
    site = history.open("site", "only operators")
    assert site["Privacy budget left"] == site["Privacy loss (ε)"] == site["Updates sent"] == "No data"


@pytest.mark.parametrize("moment", ["queued", "training", "only operators", "restarted", "long ended"])
def test_the_alert_for_a_budget_does_not_resolve_by_a_restart(history, moment):
    (rule,) = (each for each in RULES if each["alert"] == "FedwardBudgetNearlySpent")
    firing = [dict(each.labels) for each in history.prometheus.query(rule["expr"], history.moments[moment])]
    assert firing == ([] if moment == "queued" else [{"site": "north", "dataset": "brats", "unit": "update"}])


def test_gpus_are_shown_while_a_trainer_is_connected(history):
    site = history.open("site", "ended")
    assert set(site["GPU utilisation"]["research/brain"]) == {0.75}
    assert set(site["Waiting for data"]["research/brain"]) == {0.25}
    memory = {name: set(values) for name, values in site["GPU memory"].items()}
    assert memory == {"research/brain used": {6}, "research/brain size": {8}}
    assert set(history.open("job", "ended", **BRAIN)["GPU utilisation"]["north"]) == {0.75}


def test_a_site_shows_where_its_time_goes(history):
    shares = {stage: values[-1] for stage, values in history.open("site", "training")["Where the time goes"].items()}
    assert shares == pytest.approx({"train": 0.75, "load": 0.25})


def test_versions_are_shown_while_they_are_scraped(history):
    site = history.open("site", "training")
    job = history.open("job", "training", **BRAIN)
    assert site["Gateway version"] == site["Operator version"] == job["Version"] not in NO_DATA


def test_a_job_shows_who_holds_it_up_and_when_it_will_end(history):
    job = history.open("job", "north is late", job_namespace="research", job_name="slow")
    assert job["Waiting for"] == ["north"]
    assert job["Time left"] == 9 * 600 - 120, "two minutes into the second of ten rounds"
    assert history.open("job", "queued", **BRAIN)["Time left"] == "No data"


@pytest.mark.parametrize("moment", ["unequal", "unequal, restarted"])
@pytest.mark.parametrize("name", ["masked", "plain"])
def test_a_job_shows_each_sites_share_of_the_last_round(history, name, moment):
    def row(site, update, *seconds):
        shares = (each if each == "unknown" else pytest.approx(each / 161) for each in seconds)
        columns = ("Site", "Update", "Training", "Transfer", "Idle", "Unaccounted")
        return dict(zip(columns, (site, update, *shares), strict=True))

    job = history.open("job", moment, job_namespace="unequal", job_name=name)
    assert job["Time in the last round"] == [
        row("east", "arrived", 22, 5, 134, 0),
        row("north", "arrived", 152, 5, 4, 0),
        row("south", "missing", "unknown", "unknown", "unknown", 161),
    ]
    assert job["Duration by stage"]["train"][-1] == 85, "without south's earlier round"


@pytest.mark.parametrize("moment", ["unequal", "unequal, restarted"])
@pytest.mark.parametrize("name", ["masked", "plain"])
def test_the_durations_of_rounds_are_exact(history, name, moment):
    job = history.open("job", moment, job_namespace="unequal", job_name=name)
    shown = {legend: values[-1] for legend, values in job["Round duration"].items()}
    assert shown == {"last round": 161, "mean": 161.5, "mean wait for updates": (110 + 130) / 2}
    assert history.open("federation", moment)["Round duration"][f"unequal/{name}"][-1] == 161


def test_a_busy_gpu_is_shown_at_the_hub_and_at_its_hospital(history):
    job, site = (
        history.open(name, "north's GPU is busy", job_namespace="unequal", job_name="masked")
        for name in ("job", "site")
    )
    assert sorted(job["Waiting for"]) == ["north (GPU busy)", "south"]
    states = {"east": "Submitted", "north": "GPU busy", "south": "Training"}
    assert {row["Site"]: row["State"] for row in job["Sites"]} == states
    assert {name: values[-1] for name, values in job["Site state"].items()} == states
    assert [row["Stage"] for row in site["Jobs"]] == ["gpu-busy"]


def test_the_duration_of_a_gateways_filters_is_exact(history):
    assert history.open("site", "training")["Filter duration"] == 0.25


@pytest.mark.parametrize("moment", ["ended", "long ended"])
def test_a_finished_job_opens_with_its_result(history, moment):
    job = history.open("job", moment, **BRAIN)
    assert (job["Time left"], job["Waiting for"]) == ("ended", ["no site"])
    assert [job["Score over time"][each][-1] for each in ("pooled Dice", "best mean")] == [0.7, 0.85]
    assert {title for title in job.panels if job.is_empty(title)} <= {"Training loss", "Time in the last round"}


def test_a_site_counts_the_jobs_that_await_approval(history):
    assert [history.open("site", moment)["Awaiting approval"] for moment in ("queued", "north is late")] == [0, 1]


@pytest.mark.parametrize("moment", ["train", "ended"])
@pytest.mark.parametrize("name", ["tumours", "skin"])
@pytest.mark.parametrize("dashboard", ["federation", "job", "site"])
def test_under_default_policies_each_panel_of_the_first_screen_has_data(history, dashboard, name, moment):
    opened = study(history, name, moment, dashboard)
    empty = {title for title, panel in opened.panels.items() if not any(map(opened.query, panel["targets"]))}
    expected = {
        # The alert rules run only now, and these trainers check no labels.
        "federation": {"Alerts", "Firing alerts"} | ({"Progress"} if moment == "ended" else set()),
        "job": {"Check of labels"} | ({"Time in the last round"} if moment == "ended" else set()),
        "site": set(),
    }
    assert empty == expected[dashboard]
    assert not any(opened.text_for_no_value(title) in NO_DATA for title in empty - {"Alerts"})


@pytest.mark.parametrize("moment", ["train", "ended"])
def test_under_default_policies_a_segmentation_shows_its_dice_as_mixed(history, moment):
    job = study(history, "tumours", moment)
    assert job["Worst site"] == {"south mixed Dice": pytest.approx(9 / 15)}
    assert job["Best score"] == {"mixed Dice": pytest.approx(26 / 35)}
    assert set(job["Score by site"]) == {f"{site} mixed Dice" for site in ("east", "north", "south")}


@pytest.mark.parametrize("moment", ["train", "ended"])
def test_a_classifier_with_a_rare_class_shows_the_auc_of_the_classes_that_leave(history, moment):
    # The carcinomas stay too, or the total would show the few melanomas.
    aucs = {site: exact_auc([scores], classes=(0, 1)) for site, scores in VALIDATIONS["skin"].items()}
    job = study(history, "skin", moment)
    assert {name: values[-1] for name, values in job["Score by site"].items()} == {
        f"{site} {RELEASED}": pytest.approx(auc, abs=1e-3) for site, auc in aucs.items()
    }
    assert list(job["Worst site"]) == [f"south {RELEASED}"]
    at_north = study(history, "skin", moment, "site")["Score"]["studies/skin auc_of_released_classes"]
    assert at_north[-1] == pytest.approx(aucs["north"], abs=1e-3)
    assert f"studies/skin {RELEASED}" in study(history, "skin", moment, "federation")["Scores"]


def test_the_best_score_of_a_classifier_without_a_log_loss_is_its_auc(history):
    auc = exact_auc(VALIDATIONS["skin"].values(), classes=(0, 1))
    assert study(history, "skin", "ended")["Best score"] == {RELEASED: pytest.approx(auc, abs=0.02)}


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("tumours", {"test Dice of drawn regions": pytest.approx(26 / 30)}),
        ("tumours-clear", {"test mixed Dice": pytest.approx(26 / 35)}),
        # The total has only ranges of probabilities.
        ("skin", {"test AUC": pytest.approx(exact_auc(TESTS["skin"].values()), abs=0.01)}),
        ("skin-clear", {"test lacks a site; see fedward report": "not shown"}),
    ],
)
def test_the_pooled_test_outlasts_the_aggregator_and_is_never_partial(history, name, shown):
    assert list(study(history, name, "train")["Test score"].values()) == ["none yet"]
    assert study(history, name, "ended")["Test score"] == shown


def test_a_job_whose_validations_all_stay_at_the_sites_says_so_and_still_has_its_test(history):
    job = study(history, "skin-few", "ended")
    assert list(job["Best score"].values()) == ["withheld"]
    for title in ("Score over time", "Best score", "Worst site", "Score by site"):
        assert "minCases" in str(job[title]), title
    assert list(job["Test score"]) == ["test AUC"]


@pytest.mark.parametrize("title", ["Update length", "Update direction", "Unusual updates"])
def test_the_panels_on_single_updates_name_secure_aggregation(history, title):
    assert "secure aggregation" in str(study(history, "tumours", "train")[title]).lower()
