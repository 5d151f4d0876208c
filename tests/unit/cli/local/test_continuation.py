"""Which runs take more rounds."""

import asyncio
from datetime import UTC, datetime

import pytest
from tests.unit.cli import runs
from tests.unit.cli.scans import write_site

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import begin
from fedward_cli.local.continuation import continue_run, longer_plan
from fedward_cli.local.numbering import clear_false_start, run_folder
from fedward_cli.local.outdated import reading_data
from fedward_cli.local.request import Request
from fedward_cli.observation.observe import History
from fedward_cli.observation.outcome import Ending, result_of
from fedward_cli.records import RESULT, ROUNDS, Problem, write_record
from fedward_cli.terminal.view import View
from fedward_server.journal import Journal


def begun(out, job):
    async def create_journal():
        async with Journal(folder.aggregator / "journal.db") as journal:
            await journal.open()

    folder = Folder(out)
    folder.make()
    begin(folder, job)
    asyncio.run(create_journal())
    (out / ROUNDS).write_text('{"round": 1, "openedAt": 0, "closedAt": 1}\n')
    return folder


@pytest.mark.parametrize(
    ("setting", "message"),
    [("training.differentialPrivacy.targetEpsilon=8", "promised ε = 8"), ("activeDeadlineSeconds=600", "have passed")],
)
def test_a_limit_of_the_job_is_not_exceeded(documents, tmp_path, setting, message):
    folder = begun(tmp_path / "out", load_job(documents.path, [setting]))
    with pytest.raises(InputError, match=message):
        continue_run(folder, load_job(documents.path, [setting, "rounds.count=4"]), View())
    assert folder.read_plan().rounds.count == 3


@pytest.mark.parametrize("settings", [["rounds.count=2"], ["rounds.count=4", "rounds.quorum=2"]])
def test_only_more_rounds_continue_a_run(documents, tmp_path, settings):
    assert longer_plan(begun(tmp_path / "out", documents), load_job(documents.path, settings)) is None


def test_the_scores_of_single_cases_move_with_the_earlier_results(documents, tmp_path):
    folder = begun(tmp_path / "out", documents)
    folder.trainer("north").mkdir(parents=True)
    (folder.trainer("north") / "cases.csv").write_text("first")

    continue_run(folder, load_job(documents.path, ["rounds.count=4"]), View())

    earlier = Folder(folder.out / "earlier/rounds-3")
    tables = {path.parent: path.read_text() for path in folder.out.rglob("cases.csv")}
    assert tables == {earlier.trainer("north"): "first"}
    assert earlier.run.stat().st_mode & 0o077 == 0


def test_an_automatic_run_is_found_again_and_continues_with_its_choices(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_site(tmp_path / "north")
    job = Request(None, ["north=north"]).job_to_run(None)
    folder = begun(tmp_path / "runs/segmentation-2", configure_job(job, print))
    first = folder.read_plan()
    write_site(tmp_path / "north", spacing=(2, 2, 2))
    with run_folder(job, None, print) as found:
        assert found.resolve() == folder.out

    longer = configure_job(Request(None, ["north=north"], rounds=999).job_to_run(found), print, found)
    continue_run(folder, longer, View())

    plan = begin(folder, longer).plan
    assert (plan.rounds.count, plan.training, plan.job) == (999, first.training, first.job)


@pytest.mark.parametrize("state", ["Stopped", "Running", None])
@pytest.mark.parametrize("has_changed", [False, True])
def test_a_run_without_a_result_is_planned_anew_and_resumed_only_on_the_same_data(tmp_path, state, has_changed):
    write_site(tmp_path / "north")
    job = Request(None, {"north": tmp_path / "north"}).job()
    folder = Folder(tmp_path / "out")
    folder.make()
    first = begin(folder, configure_job(job, print))
    with reading_data(folder, first.plan, job.data_folders()):
        if state:
            write_record(folder.out / RESULT, result_of(first, History(folder.out), datetime.now(UTC), Ending(state)))
    if has_changed:
        write_site(tmp_path / "north", spacing=(2, 2, 2))

    again = configure_job(job, print, folder.out)
    clear_false_start(folder, again)
    second = begin(folder, again)

    assert (second.plan.training.spacing == (2, 2, 2)) == has_changed
    assert second.number == (1 if has_changed else 2)


@pytest.mark.parametrize(
    ("content", "lacks_test", "expected"),
    [("", False, "segmentation"), ("case1", False, "segmentation-2"), ("case1", True, "segmentation")],
)
def test_changed_data_begin_a_new_run_unless_their_test_is_missing(
    tmp_path, monkeypatch, content, lacks_test, expected
):
    monkeypatch.chdir(tmp_path)
    write_site(tmp_path / "north")
    (tmp_path / "north/opt-out.txt").touch()
    job = Request(None, ["north=north"], test_fraction=0.2).job_to_run(None)
    folder = begun(tmp_path / "runs/segmentation", configure_job(job, print))
    with reading_data(folder, folder.read_plan(), job.data_folders()):
        pass
    problems = [Problem(reason="NotEvaluated", test="missing")] if lacks_test else []
    write_record(folder.out / RESULT, runs.result(problems=problems))

    (tmp_path / "north/opt-out.txt").write_text(content)

    with run_folder(job, None, print) as found:
        assert found.name == expected
