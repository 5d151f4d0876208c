"""Progress of jobs in a cluster and of local runs, and how it is shown."""

from __future__ import annotations

import io
import itertools
import re
from dataclasses import replace

import pytest
from rich.console import Console
from tests.unit.cli.jobs import UNKNOWN, Kubectl, condition, forbidden, job, site

from fedward_cli.cluster.kubectl import ClusterError
from fedward_cli.cluster.watch import follow_job, of_job
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.observation.progress import Progress, SiteProgress, of_status, with_preparation
from fedward_cli.terminal.view import FewLines, Lines, LiveTable
from fedward_protocol.wire import federation_pb2 as pb


def follow(*answers):
    """Follow a job whose reads give these answers, one after the other."""
    kubectl, remaining, errors = Kubectl(), list(answers), []

    def answer(arguments, given=None):
        kubectl.kinds["federatedjobs"] = remaining.pop(0)
        return kubectl(arguments, given)

    return follow_job("brain", "research", errors.append, answer, lambda seconds: None), errors


def test_a_status_is_read():
    found = of_job(job())

    assert (found.state, found.round, found.rounds, found.value) == ("Training", 7, 30, 0.68)
    assert [(each.name, each.value) for each in found.sites] == [("north", 0.7), ("south", 0.66)]
    assert of_job({**job(), "status": {}}).state == "Pending"


@pytest.mark.parametrize(
    ("changed", "outcome", "message"),
    [
        (condition("Completed", "True", "Completed"), "Completed", "round 7 of 30"),
        (condition("Failed", "True", "QuorumLost", "too few are left"), "Failed", "too few are left"),
        (condition("Admitted", "False", "SpecInvalid", "no such site"), None, "no such site"),
    ],
)
def test_outcome_and_message_come_from_the_conditions(changed, outcome, message):
    found = of_job(job(changed))

    assert (found.outcome, found.message) == (outcome, message)


def test_a_watch_is_resumed_when_the_api_server_is_away():
    away = ClusterError("connection refused")
    source, errors = follow([job()], away, away, [job(round=8)])

    assert [next(source).round for _ in range(2)] == [7, 8]
    assert errors == ["the cluster is not responding; retrying: connection refused"]


@pytest.mark.parametrize(
    ("answers", "message"),
    [
        ([ClusterError("connection refused")], "connection refused"),
        ([[]], "there is no job brain in the namespace"),
        ([UNKNOWN], "there is no job brain: this cluster has no FederatedJobs"),
        ([[job()], []], "the job brain was deleted"),
        ([[job()], forbidden("get", "federatedjobs")], "the right to get federatedjobs"),
    ],
)
def test_a_job_that_cannot_be_followed_is_an_error(answers, message):
    source, _ = follow(*answers)
    with pytest.raises(ClusterError, match=message):
        list(source)


def test_the_status_of_a_local_run_is_read(documents: JobFile):
    evaluated, none = ({"dice": pb.MeanMetric(sum=1.4, count=2)}, {"dice": pb.MeanMetric()})
    sites = [
        pb.SiteStatus(name="north", state="Training", metrics=evaluated, progress=pb.Progress(stage="train")),
        pb.SiteStatus(name="south", state="Submitted", metrics=none, progress=pb.Progress(stage="wait")),
    ]

    found = of_status(documents.plan(), pb.JobStatus(state="Training", round=2, metrics={"dice": 0.6}, sites=sites))

    assert (found.round, found.rounds, found.metric, found.value) == (2, 3, "dice", 0.6)
    assert [(site.value, site.stage) for site in found.sites] == [(0.7, "train"), (None, "")]


def test_a_line_is_written_for_each_round_and_each_problem():
    lines = []
    view = Lines(lines.append)
    lost = [site("north", "Lost"), site("south", "Lost", "SiteLost", "no heartbeat")]
    ended = job(condition("Completed", "True", "Completed"), state="Completed", round=30)

    for each in (job(), job(), job(sites=lost), job(sites=lost, state="Aggregating"), job(round=8), ended):
        view.show(of_job(each))

    assert [line.split(" ", 1)[1] for line in lines] == [
        "brain: Training, round 7/30, 2 of 2 sites, mixed dice 0.680",
        "site north: Lost",
        "site south: Lost (SiteLost no heartbeat)",
        "brain: Training, round 8/30, 2 of 2 sites, mixed dice 0.680",
        "site north: Training",
        "site south: Submitted",
        "brain: Completed, round 30/30, mixed dice 0.680, round 7 of 30",
    ]


@pytest.mark.parametrize(
    ("rounds", "evaluated", "shown"), [(30, 5, ["0.680 after round 5"]), (30, 0, []), (0, 0, ["0.680"])]
)
def test_a_score_is_shown_with_its_round_and_that_of_the_untrained_model_is_no_progress(
    documents: JobFile, rounds, evaluated, shown
):
    scored = {"metrics": {"dice": 0.68}, "evaluatedRound": evaluated}
    in_cluster = of_job(job(sites=[site("north", "Training") | scored], **scored))
    north = pb.SiteStatus(name="north", metrics={"dice": pb.MeanMetric(sum=1.36, count=2)}, evaluated_round=evaluated)
    local = of_status(documents.plan(), pb.JobStatus(metrics={"dice": 0.68}, evaluated_round=evaluated, sites=[north]))

    for progress in (in_cluster, local):
        lines, screen = [], io.StringIO()
        for view in (Lines(lines.append), LiveTable(Console(file=screen, width=200, color_system=None))):
            view.show(replace(progress, rounds=rounds))
            view.close()
        score = r"0\.680(?: after round \d+)?"
        assert re.findall(score, lines[0]) == shown
        assert re.findall(score, screen.getvalue()) == 2 * shown, "of the job, and of the site"


def test_a_line_names_the_sites_that_a_local_run_waits_for(documents: JobFile):
    lines = []
    view = Lines(lines.append)
    for south in ("Absent", "Absent", "Attending"):
        sites = [pb.SiteStatus(name="north", state="Absent"), pb.SiteStatus(name="south", state=south)]
        view.show(of_status(documents.plan(), pb.JobStatus(state="Waiting", sites=sites)))

    assert [line.partition("Waiting, ")[2] for line in lines] == [
        "0 of 2 sites, waiting for north, south to start and read the data",
        "1 of 2 sites, waiting for north to start and read the data",
    ]


@pytest.mark.parametrize(("seconds", "percents"), [(0, [1, 25, 50, 75]), (3, [1, 21, 25, 45, 50, 70, 75, 95])])
def test_prepared_cases_get_a_line_for_each_quarter_or_minute(documents: JobFile, seconds, percents):
    sites = [pb.SiteStatus(name="north", state="Absent"), pb.SiteStatus(name="south", state="Attending")]
    waiting = of_status(documents.plan(), pb.JobStatus(state="Waiting", sites=sites))
    lines, screen = [], io.StringIO()
    view = Lines(lines.append, itertools.count(0, seconds).__next__)
    for percent in range(1, 101):
        view.show(with_preparation(waiting, {"north": percent / 100, "south": 1.0}))
    table = LiveTable(Console(file=screen, width=200, color_system=None))
    table.show(with_preparation(waiting, {"north": 0.4}))
    table.close()

    assert [line.partition("; cases preprocessed: ")[2] for line in lines] == [f"north {each}%" for each in percents]
    assert "Preparing 40%" in screen.getvalue()


@pytest.mark.parametrize(("seconds", "shown"), [(0, [1, *range(10, 101, 10)]), (60, list(range(1, 101)))])
def test_of_many_quick_rounds_only_some_get_a_line(seconds, shown):
    lines = []
    view = Lines(lines.append, itertools.count(0, seconds).__next__)
    for number in range(1, 101):
        view.show(Progress("job", "Training", "", number, 100, "auc", None, ()))

    assert [int(re.search(r"round (\d+)/100", line)[1]) for line in lines] == shown


def test_a_run_with_a_summary_writes_a_line_when_it_starts_to_train_and_then_one_a_minute():
    lines, now = [], [0]
    view = FewLines(lines.append, lambda: now[0])
    for absent in range(13):
        view.show(Progress("job", "Waiting", f"waiting for {absent}", 0, 9, "dice", None, ()))
    for number in range(1, 10):
        now[0] += 20
        view.show(Progress("job", "Training", "", number, 9, "dice", None, ()))

    assert [int(re.search(r"round (\d)/9", line)[1]) for line in lines] == [1, 4, 7]


def test_the_remaining_time_counts_the_turns_of_all_sites():
    lines = []
    view = Lines(lines.append, itertools.count(0, 60).__next__)  # two minutes a turn, eight a round
    for done, fraction in itertools.product(range(4), (0, 0.5)):
        sites = (
            *(SiteProgress(f"earlier-{number}", "Submitted") for number in range(done)),
            SiteProgress("now", "Training", stage="train", fraction=fraction),
            *(SiteProgress(f"later-{number}", "Training", stage="wait") for number in range(3 - done)),
        )
        view.show(Progress("job", "Training", "", 1, 5, "dice", None, sites))
    view.show(Progress("job", "Training", "", 2, 5, "dice", None, ()))

    assert "about 32 min left" in lines[-1]


def test_training_alone_is_announced_and_counts_towards_the_remaining_time():
    lines, now = [], [0]
    view = FewLines(lines.append, lambda: now[0])
    for number in (1, 2, 3):
        now[0] += 60
        view.show(Progress("job", "Training", "", number, 3, "dice", None, (), trains_alone=True))
    view.show(Progress("job", "Evaluating", "", 3, 3, "dice", None, (), trains_alone=True))

    assert "about 4 min left" in lines[-2]
    assert "alone" in lines[-1]


def test_a_terminal_keeps_the_scores_of_earlier_rounds():
    screen = io.StringIO()
    view = LiveTable(Console(file=screen, width=100, color_system=None))
    for number in (1, 2, 3):
        view.show(Progress("job", "Training", "", number + 1, 9, "dice", number / 10, (), evaluated_round=number))
    view.close()

    assert "0.100  0.200  0.300" in screen.getvalue()


def test_a_terminal_shows_a_table_of_the_sites():
    screen = io.StringIO()
    view = LiveTable(Console(file=screen, width=100, force_terminal=True, color_system=None))
    view.show(of_job(job(sites=[site("west", "Refused", "ImageNotAllowed", "not this one")])))
    view.close()

    for part in ("brain: Training, round 7/30", "west", "Refused", "ImageNotAllowed not this one"):
        assert part in screen.getvalue()


@pytest.mark.parametrize(
    ("stage", "shown"), [("fetch", "Fetching"), ("evaluate", "Evaluating 40%"), ("train", "Training 40%")]
)
def test_a_terminal_shows_what_a_site_does_in_one_word(stage, shown):
    screen = io.StringIO()
    view = LiveTable(Console(file=screen, width=100, force_terminal=True, color_system=None))
    fraction = 0.4 if "%" in shown else 0.0
    view.show(replace(of_job(job()), sites=(SiteProgress("north", "Training", stage=stage, fraction=fraction),)))
    view.close()

    assert re.search(rf"north +{shown}\s*$", screen.getvalue(), re.MULTILINE)


def test_a_hundred_sites_fit_a_terminal_with_problems_and_awaited_sites_first():
    states = ["Submitted"] * 98 + ["Training", "Lost"]
    sites = tuple(SiteProgress(f"site-{number:02}", state) for number, state in enumerate(states))
    screen = io.StringIO()
    view = LiveTable(Console(file=screen, width=80, height=24, color_system=None))
    view.show(replace(of_job(job()), sites=sites))
    view.close()

    assert len(screen.getvalue().splitlines()) < 24
    assert re.findall(r"site-\d+", screen.getvalue())[:3] == ["site-99", "site-98", "site-00"]
    assert "82 more: 82 Submitted" in screen.getvalue()


def test_a_site_that_begins_to_train_gets_one_line():
    lines = []
    view = Lines(lines.append)
    for state in (("Starting",), ("Training", "Training"), ("Training",)):
        view.show(of_job(job(sites=[site("north", *state)])))
    assert [line.split(" ", 1)[1] for line in lines[1:]] == ["site north: Starting", "site north: Training"]


@pytest.mark.parametrize(
    ("metrics", "model", "title"),
    [
        ({"dice": 0.4, "dice_present": 0.9, "false_alarms": 0.5}, {}, "mixed dice"),
        ({"dice": 0.9, "dice_present": 0.9}, {}, "dice"),
        ({"dice": 0.4}, {"script": {"entrypoint": "train.py"}}, "dice"),
    ],
)
def test_a_dice_that_counts_false_positives_is_called_mixed(metrics, model, title):
    running = job(metrics=metrics)
    running["spec"]["model"] = model
    console = Console(file=io.StringIO(), width=120)
    view = LiveTable(console)

    view.show(of_job(running))
    view.close()

    assert f"sites, {title} 0." in console.file.getvalue()
    assert re.search(rf"state +{title} ", console.file.getvalue())


@pytest.mark.parametrize("kind", [Lines, FewLines])
def test_each_new_obstacle_is_printed_at_once(documents, kind):
    lines = []
    view = kind(lines.append)
    for message in ("bring back east", "bring back east", "bring back west"):
        obstacle = pb.Refusal(reason="SumBlocked", message=message)
        view.show(of_status(documents.plan(), pb.JobStatus(state="Training", round=2, obstacle=obstacle)))

    assert [line.rpartition(", ")[2] for line in lines] == ["bring back east", "bring back west"]
    assert all("SumBlocked" in line for line in lines)
