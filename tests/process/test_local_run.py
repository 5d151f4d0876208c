"""`fedward run` with programs that need no torch, including interruptions and failures."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from hack.kube.waiting import wait_until
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from tests.process.in_process import fedward
from tests.process.toy_federation import PAUSING_PROGRAM, PROGRAM, documents, federate
from tests.unit.cli import invoking
from tests.unit.cli.local.processes import is_alive

from fedward_cli.errors import InputError
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.processes import SHARED_FORKSERVERS
from fedward_cli.local.run import run_local
from fedward_cli.records import METRICS, Result, read_closed, read_result, read_rounds
from fedward_node.gateway.audit_log.audit import verify
from fedward_protocol.tensors import read_tensors

pytestmark = pytest.mark.process

FEDWARD = (sys.executable, "-m", "fedward_cli.main")
ONE_SITE = ("sites.names=[north]",)
FAILING = """
import fedward
import numpy as np

federation = fedward.connect({"w": np.zeros(3, "f4")}, training_cases=1)
for task in federation:
    if federation.site == "north":
        raise KeyError("patient 17")
    task.load({"w": np.zeros(3, "f4")})
    task.submit({"w": np.ones(3, "f4")}, samples=1)
"""


def processes_of(out: Path) -> list[int]:
    """Find the running processes whose command line names the run's folder, and the forks that write to its logs."""
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        try:
            command = (entry / "cmdline").read_bytes()
            state = (entry / "stat").read_text().rpartition(")")[2].split()[0]
            output = (entry / "fd/1").readlink()
        except OSError:
            continue
        if (f"{out}/run".encode() in command or output.parent == out / "logs") and state != "Z":
            found.append(int(entry.name))
    return found


def points_of(folder: Path) -> list[int]:
    """Return the steps of the Dice in a TensorBoard log."""
    reader = EventAccumulator(str(folder), size_guidance={"tensors": 0})
    reader.Reload()
    return [event.step for event in reader.Tensors("dice")]


def wait_for_the_end_of(pids: list[int]) -> None:
    wait_until("the processes have ended with their run", lambda: not any(map(is_alive, pids)))


def with_own_servers() -> dict[str, str]:
    """Return the variables of a command that starts and stops its own fork servers, as a user's does."""
    return {name: value for name, value in os.environ.items() if name != SHARED_FORKSERVERS}


def until(started: subprocess.Popen[str], text: str) -> None:
    assert started.stdout is not None
    assert any(text in line for line in iter(started.stdout.readline, "")), f"the run ended without {text!r}"


def test_a_program_and_its_saved_job_train_the_same_model(tmp_path: Path) -> None:
    sites = []
    for name in ("north", "south"):
        (tmp_path / name).mkdir()
        sites += ["--site", f"{name}={tmp_path / name}"]
    out, job = tmp_path / "out", tmp_path / "job.yaml"

    command = [*FEDWARD, "run", str(PROGRAM), *sites, "--rounds=2", f"--out={out}"]
    ran = subprocess.run(command, env=with_own_servers(), capture_output=True, text=True, check=False)
    fedward("run", PROGRAM, *sites, "--rounds=2", "--save", job)
    fedward("run", job, *sites, "--out", tmp_path / "again")

    assert ran.returncode == 0, ran.stderr
    assert "Training, round " in ran.stdout
    assert "the mean over the sites" in ran.stdout
    assert (out / "program" / "toy_program.py").read_text() == PROGRAM.read_text()
    assert str(tmp_path) not in job.read_text()
    first, second = (read_result(tmp_path / name).model for name in ("out", "again"))
    assert first is not None
    assert second is not None
    assert first.digest == second.digest
    assert len(read_rounds(out)) == 2 * 2 + 2
    assert points_of(out / "tensorboard") == [0, 1, 2]
    assert processes_of(out) == []
    for process in ("aggregator", "gateway-north", "gateway-south"):
        assert " stopped" in (out / "logs" / f"{process}.log").read_text().splitlines()[-1], "it was killed"


def test_without_forks_the_processes_start_as_in_pods_and_train_the_same_model(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    forked = federate(tmp_path / "forked", overrides=ONE_SITE)
    monkeypatch.delenv(SHARED_FORKSERVERS)
    monkeypatch.delattr("fcntl.F_SETSIG", raising=False)  # as on macOS

    plain = federate(tmp_path / "plain", overrides=ONE_SITE)

    assert plain.model is not None
    assert forked.model is not None
    assert plain.model.digest == forked.model.digest
    assert not {"services.log", "programs.log"} & {log.name for log in (tmp_path / "plain/out/logs").iterdir()}


def test_a_run_with_the_sparse_vector_technique_states_its_epsilon_as_no_guarantee(tmp_path: Path) -> None:
    result = federate(tmp_path, overrides=(*ONE_SITE, "rounds.count=1", "privacy.filters=[{name: svt}]"))

    (finding,) = (each for each in result.findings if each.code == "UpdatesFiltered")
    assert "(svt). That is no guarantee: ε is too large" in finding.message
    assert f"ε = {result.sites[0].spent_epsilon:.3g}," in finding.message


@pytest.mark.linux
def test_gateways_that_are_forks_of_one_server_add_different_noise(tmp_path: Path) -> None:
    settings = (*ONE_SITE, "rounds.count=1", "privacy.filters=[{name: gaussianNoise, maxNorm: 0.001, multiplier: 5}]")
    models = []
    for name in ("first", "second"):
        federate(tmp_path / name, overrides=settings)
        assert not (tmp_path / name / "out/logs/services.log").exists(), "it has used the shared server"
        models.append(read_tensors(tmp_path / name / "out/run/aggregator/models/00001.safetensors")["b"])

    assert abs(np.corrcoef(*models)[0, 1]) < 0.05, "16 standard deviations for 100,000 values"


def test_a_completed_job_is_not_run_again(ran: tuple[Path, Result], tmp_path: Path) -> None:
    original, first = ran
    out = shutil.copytree(original, tmp_path / "out")

    assert run_local(load_job(original.parent / "job.yaml"), out) == first
    assert (out / METRICS).read_bytes() == (original / METRICS).read_bytes()
    assert points_of(out / "tensorboard" / "north") == [0, 1, 2, 3]


@pytest.mark.linux
def test_a_run_under_nohup_survives_its_terminal_and_is_as_private_as_its_data(tmp_path: Path) -> None:
    out = tmp_path / "out"
    settings = ("sites.names=[north, south]", "rounds.count=2", f"model.script.entry={PAUSING_PROGRAM.name}")
    job = documents(tmp_path, settings, PAUSING_PROGRAM)
    (tmp_path / "north").chmod(0o700)
    pause = tmp_path / "north/pause-2"
    pause.touch()
    command = [*FEDWARD, "run", str(job.path), *(f"--set={each}" for each in settings), "--out", str(out)]

    run = subprocess.Popen(["nohup", *command], stdout=subprocess.DEVNULL)
    wait_until("round 1 is closed", lambda: read_closed(out) or run.poll() is not None)
    run.send_signal(signal.SIGHUP)
    pause.unlink()

    assert run.wait() == 0
    assert read_result(out).state == "Completed"
    assert out.stat().st_mode & 0o777 == 0o700


@pytest.mark.linux
def test_an_interrupted_run_continues_to_the_same_model(tmp_path: Path) -> None:
    out = tmp_path / "out"
    settings = ("sites.names=[north, south]", "rounds.count=4", f"model.script.entry={PAUSING_PROGRAM.name}")
    expected = federate(tmp_path / "undisturbed", overrides=settings, program=PAUSING_PROGRAM)
    job = documents(tmp_path, settings, PAUSING_PROGRAM)
    command = [*FEDWARD, "run", str(job.path), *(f"--set={each}" for each in settings), "--out", str(out)]
    pauses = {number: tmp_path / f"north/pause-{number}" for number in (2, 4)}
    for pause in pauses.values():
        pause.touch()
    # The run's own fork servers must end with it too.
    environment = with_own_servers()

    stopped = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
    wait_until("round 1 is closed", lambda: read_closed(out) or stopped.poll() is not None)
    stopped.send_signal(signal.SIGINT)
    assert stopped.wait() == 130
    assert processes_of(out) == []
    assert read_result(out).state == "Stopped"

    pauses[2].unlink()
    killed = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
    until(killed, "attempt 2")
    until(killed, "round")
    killed.kill()
    killed.wait()
    wait_for_the_end_of(processes_of(out))

    pauses[4].unlink()
    result = federate(tmp_path, overrides=settings, program=PAUSING_PROGRAM)

    assert (result.state, result.attempt) == ("Completed", 3)
    assert result.model is not None
    assert expected.model is not None
    assert result.model.digest == expected.model.digest
    assert len(read_rounds(out)) == 4 * 2 + 2
    assert points_of(out / "tensorboard") == list(range(5))
    assert all(verify(out / "audit" / site).is_intact for site in ("north", "south"))


def test_a_failure_of_a_program_is_reported_without_patient_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    program = tmp_path / "failing.py"
    program.write_text(FAILING)
    (tmp_path / "data").mkdir()
    sites = [part for name in ("north", "south") for part in ("--site", f"{name}={tmp_path / 'data'}")]

    assert invoking.fedward(monkeypatch, "run", program, *sites, "--out", tmp_path / "out") == 1

    printed = capfd.readouterr()
    why = "KeyError in failing.py, line 8; the site's log has the details"
    assert printed.out.count("Traceback") + printed.out.count("KeyError: 'patient 17'") == 1
    assert f"warning: north: {why}" in printed.err
    result = json.loads((tmp_path / "out" / "result.json").read_text())
    assert (result["failure"]["reason"], result["problems"][0]["detail"]) == ("QuorumLost", why)


def test_a_job_whose_initial_model_fails_ends_with_the_reason(tmp_path: Path) -> None:
    program = tmp_path / "imports.py"
    program.write_text("import fedward\nimport nowhere\nfedward.connect({})\n")

    result = federate(tmp_path, overrides=ONE_SITE, program=program)

    assert result.failure is not None
    why = "the program needs the Python package nowhere, which is not installed in the trainer image"
    assert (result.failure.reason, result.failure.detail) == ("TrainingFailed", why)


@pytest.fixture(scope="module")
def continued(ran: tuple[Path, Result], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of a run with a filter that starts from the model of another."""
    folder = tmp_path_factory.mktemp("continued")
    initial = f"model.initial.file={ran[0] / 'model.safetensors'}"
    result = federate(folder, overrides=("rounds.count=1", initial, "privacy.filters=[{name: percentile, keep: 0.4}]"))
    assert result.state == "Completed"
    return folder / "out"


def test_filters_are_applied_and_reported(continued: Path) -> None:
    records = [json.loads(line) for line in (continued / METRICS).read_text().splitlines()]
    assert [record["release"]["filters"] for record in records if record["samples"]] == [["percentile"]] * 3


def test_a_site_that_submits_faulty_updates_is_refused_and_the_rounds_continue_without_it(tmp_path: Path) -> None:
    settings = ("rounds.count=4", "rounds.quorum=2", "rounds.deadline=4s", "rounds.grace=0s")
    result = federate(tmp_path, overrides=settings, program=PROGRAM.with_name("faulty_program.py"))
    assert (result.state, result.rounds_done) == ("Completed", 4)
    counted = {(each.round, each.site) for each in read_rounds(tmp_path / "out") if each.samples}
    assert {site for number, site in counted if number in (2, 3)} == {"east", "south"}
    assert {site.name: site.refusals for site in result.sites} == {"east": 0, "north": 1, "south": 0}
    assert "NotFinite" in (tmp_path / "out" / "logs" / "aggregator.log").read_text()


def test_a_finished_job_is_continued(ran: tuple[Path, Result], continued: Path) -> None:
    started = read_tensors(continued / "run/aggregator/initial.safetensors")
    ended = read_tensors(ran[0] / "model.safetensors")
    assert all((started[name] == ended[name]).all() for name in ended)


@pytest.mark.parametrize(
    ("initial", "message"),
    [
        ({"file": "gone.safetensors"}, "there is no file"),
        ({"file": "job.yaml", "sha256": "e" * 64}, "has another"),
        ({"job": "earlier"}, "a local run starts from a file"),
    ],
)
def test_unusable_initial_weights_are_refused_before_the_start(
    tmp_path: Path, initial: dict[str, str], message: str
) -> None:
    with pytest.raises(InputError, match=message):
        documents(tmp_path, tuple(f"model.initial.{name}={value}" for name, value in initial.items())).check_local()
