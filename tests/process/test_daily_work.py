"""Debug, edit, run again and add rounds, with a program whose result can be computed by hand."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from fedward_cli import api
from fedward_cli.records import read_rounds
from fedward_node.gateway.audit_log.audit import read_records, verify
from fedward_protocol.tensors import read_tensors

pytestmark = pytest.mark.process

PROGRAM = """
from pathlib import Path
import numpy as np
import fedward

step = float(Path("configs/step.txt").read_text())
model = {"w": np.zeros(1, "f4")}
federation = fedward.connect(model, validation_cases=20)
for task in federation:
    task.load(model)
    metrics = {"w": float(model["w"][0])}
    model["w"] += step
    task.submit(model, 20, metrics)
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("north").mkdir()
    Path("code/configs").mkdir(parents=True)
    Path("code/configs/step.txt").write_text("1")
    Path("code/toy.py").write_text(PROGRAM)


def edit(old, new):
    Path("code/toy.py").write_text(PROGRAM.replace(old, new))


def run(**options):
    return api.run("code/toy.py", **{"sites": {"north": "north"}, "include": ["configs"], "rounds": 1, **options})


def alone(typed="", **variables):
    environment = os.environ | {"FEDWARD_DATA": "../north"} | variables
    command = [sys.executable, "toy.py"]
    return subprocess.run(command, cwd="code", env=environment, input=typed, text=True, capture_output=True)


def weight(finished):
    return float(read_tensors(finished.model)["w"][0])


def test_a_program_runs_alone_and_stops_at_a_breakpoint():
    edit("    task.submit", "    if task.round == 2: breakpoint()\n    task.submit")
    done = alone("p federation.site, metrics\nc\n", FEDWARD_ROUNDS="3")
    assert "('north', {'w': 1.0})" in done.stdout
    assert done.stderr.endswith("last model: w 3\n")


@pytest.mark.parametrize("variable", ["FEDWARD_DATA", "FEDWARD_ROUNDS", "FEDWARD_RUN"])
def test_a_wrong_variable_is_named(variable):
    assert f"RuntimeError: {variable}: " in alone(**{variable: "nothing"}).stderr


def test_a_false_start_is_replaced_and_an_edit_starts_the_next_run(capsys):
    with pytest.raises(api.RunFailedError, match="FileNotFoundError"):
        run(include=[])
    assert "add --include configs/step.txt" in capsys.readouterr().out
    first = run()
    Path("code/configs/step.txt").write_text("5")
    second = run()
    assert [(each.folder.name, weight(each)) for each in (first, second)] == [("toy", 1), ("toy-2", 5)]
    assert run().result == second.result
    with pytest.raises(api.InputError, match=r"configs\.step\.txt: changed"):
        run(out=first.folder, rounds=2)


def test_more_rounds_continue_with_the_servers_momentum_and_one_history():
    settings = {
        "aggregation": {"algorithm": "FedAvgM", "serverMomentum": 0.5},
        "training.optimizer.schedule": "cosine",
        "data.testFraction": 0.2,
    }
    tested = PROGRAM.replace("for task", "federation.split(range(100), range(100))\nfor task")
    tested = tested.replace("task.submit(", "task.submit_test(metrics) if task.tests else task.submit(")
    Path("code/toy.py").write_text(tested)
    run(out="out", rounds=2, settings=settings)

    longer = run(out="out", rounds=4, settings=settings)

    # The steps are 1, 1.5, 1.75 and 1.875.
    assert [(each["round"], each["value"]) for each in longer.history()] == list(enumerate([0, 1, 2.5, 4.25, 6.125]))
    assert [each.attempt for each in read_rounds(longer.folder) if each.samples] == [1, 1, 2, 2]
    assert {each["value"] for each in longer.scores() if each["split"] == "test"} == {6.125}
    assert (weight(api.open_run("out/earlier/rounds-2")), weight(longer)) == (2.5, 6.125)
    schedule, test = (each.detail for each in longer.result.problems if each.reason == "Continued")
    assert "that of 2 rounds" in schedule
    assert "were scored before" in test
    assert verify(Path("out/audit/north"), None).is_intact
    assert "last model: w 4\nfedward: test: w submitted" in alone(FEDWARD_RUN="../out").stderr


def test_an_error_selects_its_lowest_value_and_is_plotted_as_such(capsys):
    edit('{"w": float(model["w"][0])}', '{"hd95": 1 + 5 * abs(float(model["w"][0]) - 2)}')
    finished = run(rounds=3, settings={"evaluation.metric": "hd95"})
    assert (weight(finished), finished.result.score, finished.result.problems) == (2, 1, ())
    assert "HD95, lower is better" in (finished.folder / "report.html").read_text()
    progress = capsys.readouterr().out
    assert "hd95 6.00 after round 3" in progress
    assert "11.0" not in progress, "the score of the untrained model"


def test_an_opt_out_that_a_program_may_miss_is_the_first_finding():
    for number in range(40):
        Path(f"north/{number}.h5").write_text(str(number))
    edit("for task in", "files = sorted(federation.data.glob('*.h5'))\nfederation.split(files, files)\nfor task in")
    Path("north/opt-out.txt").write_text("71.h5")
    finished = run(out="out")
    assert finished.result.findings[0].code == "OptOutUnknown"
    assert "71.h5" not in Path("out/model-card.md").read_text("utf-8")
    Path("north/opt-out.txt").touch()
    assert run(out="out").result.findings == finished.result.findings


def test_an_opt_out_stops_a_program_that_opens_its_files_by_itself_before_the_next_round():
    edit("    task.submit", "    (federation.data / 'opt-out.txt').write_text('ann')\n    task.submit")
    with pytest.raises(api.RunFailedError, match="the opt-out cannot be enforced"):
        run(out="out", rounds=3)
    assert [each["event"] for each in read_records(Path("out/audit/north"))].count("update") == 1


def test_a_program_that_reports_an_epsilon_is_not_continued():
    edit("20, metrics", "20, metrics, epsilon=8 * task.round / task.rounds, delta=1e-5")
    first = run(out="out")
    with pytest.raises(api.InputError, match="reports an ε"):
        run(out="out", rounds=2)
    assert api.open_run("out") == first


def test_rounds_without_a_change_are_reported_for_the_federation_and_for_a_site():
    edit("+= step", "+= step * (task.round == 2 and federation.site == 'north')")
    finished = run(sites={"north": "north", "south": "north"}, rounds=2)
    found = {(each.site, each.round) for each in finished.result.problems if each.reason == "ModelUnchanged"}
    assert found == {(None, 1), ("south", 2)}


def test_an_external_site_scores_the_model_and_does_not_train():
    Path("east").mkdir()
    edit("+= step", "+= step if federation.site == 'north' else 100")
    finished = run(external_sites={"east": "east"})
    assert [(each["split"], each["value"]) for each in finished.scores() if each["site"] == "east"] == [("external", 1)]


def test_an_interrupt_stops_a_run_inside_an_event_loop():
    edit(
        "    task.load", f"    import os, signal; os.kill({os.getpid()}, signal.SIGUSR1); signal.pause()\n    task.load"
    )

    async def cell():
        with pytest.raises(KeyboardInterrupt):
            run(out="out")

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        asyncio.run(cell())
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert api.open_run("out").result.state == "Stopped"
