"""Training programs, their failures, and the messages for researchers."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from tests.process.started_programs import SMALL, round_of, started
from tests.process.toy_federation import documents, federate
from tests.unit.node.factories import make_plan

from fedward import Job
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.run import run_local
from fedward_cli.terminal.view import View
from fedward_node.trainer import program as trainer_program
from fedward_node.trainer.launch import create_first_model
from fedward_node.trainer.program import FreshPodError, Task
from fedward_node.trainer.watchdog import Watchdog
from fedward_protocol.plan import Model, Script, Training
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import read_tensors, write_tensors

pytestmark = pytest.mark.process


DISTRIBUTED = """
import fedward, torch
from torch.nn.parallel import DistributedDataParallel
from torch.utils.data import DataLoader, DistributedSampler, TensorDataset

if __name__ == "__main__":
    model = torch.nn.Linear(2, 1, bias=False)
    federation = fedward.connect(model)
    torch.distributed.init_process_group("gloo")
    model = DistributedDataParallel(model)
    cases = TensorDataset(torch.eye(2).repeat(4, 1))
    loader = DataLoader(cases, batch_size=4, sampler=DistributedSampler(cases, shuffle=False), num_workers=1)
    optimizer = torch.optim.SGD(model.parameters(), lr=1.0)
    for task in federation:
        task.load(model)
        for (batch,) in loader:
            model(batch).sum().backward()
            optimizer.step()
        task.submit(model, samples=len(cases))
"""


HETEROGENEOUS_SITES = """
import fedward, torch
# A site's loss is curvature / 2 * (w - optimum)².
curvature, optimum = {"north": (10.0, 1.0), "south": (0.1, 10.0)}[fedward.job().site or "north"]
model = torch.nn.Linear(1, 1, bias=False)
for task in fedward.connect(model):
    task.load(model)
    loss = lambda: curvature / 2 * (model.weight - optimum).square().sum()
    metrics = {"loss": loss().item()}
    for _ in range(task.steps):
        (gradient,) = torch.autograd.grad(loss() + task.proximal_term(model), [model.weight])
        model.weight.data -= 0.1 * gradient
    task.submit(model, samples=1, metrics=metrics)
"""


@pytest.mark.parametrize(
    "work",
    [
        pytest.param("model['w'] += 1; print('loss\\n' * 100_000)", id="prints a lot"),
        pytest.param("model['w'] += 1; 1 / (not is_first)", id="crashes once"),
        pytest.param("model['w'] += 1; is_first and os.kill(os.getpid(), signal.SIGKILL)", id="is killed once"),
        pytest.param("model['w'] += np.nan if is_first else 1", id="diverges once"),
        pytest.param(
            "model['w'] += 1; np.random.seed(task.seed); task.progress(np.float32(0.5), loss=np.float32(2))",
            id="uses numbers of NumPy",
        ),
    ],
)
async def test_a_round_has_a_result_although_the_program(tmp_path, monkeypatch, request, work):
    if "SIGKILL" not in work:  # that program starts, dies and starts again as in a pod
        request.getfixturevalue("forked")
    monkeypatch.setenv("WORLD_SIZE", "2")  # as in a shell of torchrun
    text = SMALL.format(work=work) + "    assert task.stopped"  # this must not take the next task
    async with started(tmp_path, text, w=(2, 2)) as program:
        results = [await program.run(round_of(tmp_path, number), lambda progress: None) for number in (1, 2)]
    assert [(each.samples, each.metrics) for each in results] == [(8, {"accuracy": (2.5, 5)})] * 2
    assert read_tensors(tmp_path / "2.safetensors")["w"].tolist() == [[2, 2], [2, 2]]


@pytest.mark.parametrize(
    ("work", "message"),
    [
        ("1 / 0", "ZeroDivisionError in train.py, line 11; the site's log has the details"),
        ("import lungs", "the program needs the Python package lungs, which is not installed in the trainer image"),
        ("break", r"the program ended without task.submit\(\)"),
        ("continue", r"the program left round 1 without task.submit\(\)"),
        ("os._exit(3)", "the program ended with exit code 3"),
        ("os.kill(os.getpid(), signal.SIGKILL)", "the program was killed by SIGKILL; .* memory .*"),
        ("model = {'v': model['w']}", r"v is \(2, 2\) in the program's .* missing in the federation's; create it .*"),
        ("model = {'w': np.zeros(3, 'f4')}", r"w is \(3,\) in the program's model and \(2, 2\) in the federation's"),
        ("model['w'] += task.epochs", "the model was not trained; .* train for task.steps"),
        ("model['w'][0, 0] = np.nan", "w is not finite after training; .* learning rate.*"),
        ("task.submit(model, samples=0)", r"task.submit\(\) got samples=0; it takes 1 or more"),
        ("model['w'] += 1; task.submit(model, samples=8)", r"the program called task.submit\(\) twice in round 1; .*"),
        ("model['w'] = model['w'] + 1j", r"w is complex, .* torch.view_as_real\(\) .*"),
        ("model = {'net': object()}", r"net \(object\) is not a tensor; .* torch.nn.ModuleDict"),
        (
            "task.submit(model, 8, {'dice 肝': 0.1, 'dice 脾': 0.9})",
            "the metrics 'dice 肝' and 'dice 脾' would both .*",
        ),
        ("np.random.default_rng(-1)", "ValueError in train.py, line 11; .*"),
    ],
)
@pytest.mark.usefixtures("forked")
async def test_a_permanent_failure_of_a_program_has_a_message(tmp_path, work, message):
    async def run():
        async with started(tmp_path, SMALL.format(work=work), w=(2, 2)) as program:
            for number in (1, 2):
                await program.run(round_of(tmp_path, number), lambda progress: None)

    with pytest.raises(RefusedError) as refused:
        await run()
    assert re.fullmatch(message, refused.value.detail), refused.value.detail


@pytest.mark.parametrize("condition", ["not task.stopped", "True"], ids=["checks task.stopped", "ignores task.stopped"])
@pytest.mark.usefixtures("forked")
async def test_the_next_task_runs_after_a_stopped_one_if_the_program(tmp_path, monkeypatch, condition):
    monkeypatch.setattr(trainer_program, "STOP_GRACE_S", 0.1 if condition == "True" else 60)
    work = f"model['w'] += 1; task.progress(0.5)\n    while task.round == 1 and {condition}: time.sleep(0.01)"
    async with started(tmp_path, SMALL.format(work=work), w=(2, 2)) as program:
        is_training = asyncio.Event()
        first = asyncio.create_task(program.run(round_of(tmp_path, 1), lambda progress: is_training.set()))
        await is_training.wait()
        first.cancel()
        await asyncio.wait({first})
        result = await program.run(Task(2, tmp_path / "0.safetensors", tmp_path / "2.safetensors", False), print)
    assert result.samples == 8


@pytest.mark.usefixtures("forked")
async def test_the_next_task_runs_after_one_that_was_cancelled_while_the_program_started_again(tmp_path):
    gate = tmp_path / "gate"  # opening it waits for the other side
    os.mkfifo(gate)
    text = SMALL.format(work="model['w'] += 1; 1 / (not is_first)")
    text = text.replace(
        "federation =", f"is_first or [open({str(gate)!r}, mode).close() for mode in 'wr']\nfederation ="
    )
    async with started(tmp_path, text, w=(2, 2)) as program:
        first = asyncio.create_task(program.run(round_of(tmp_path, 1), print))
        await asyncio.to_thread(gate.read_bytes)
        first.cancel()
        await asyncio.wait({first})
        second = asyncio.create_task(
            program.run(Task(2, tmp_path / "0.safetensors", tmp_path / "2.safetensors", False), print)
        )
        await asyncio.to_thread(gate.write_bytes, b"")
        assert (await second).samples == 8


@pytest.mark.usefixtures("forked")
async def test_local_tensors_are_kept_when_the_site_misses_a_round(tmp_path):
    text = SMALL.format(work="model['w'] += 1 + model['head.w'][0]; model['head.w'] += 1")
    text = text.replace("model = {", "model = {'head.w': np.zeros(1, 'f4'), ")
    async with started(tmp_path, text, **{"w": (2, 2), "head.w": (1,)}) as program:
        await program.run(round_of(tmp_path, 1), lambda progress: None)
        later = Task(3, tmp_path / "1.safetensors", tmp_path / "3.safetensors", evaluates=True)
        await program.run(later, lambda progress: None)
    found = read_tensors(tmp_path / "3.safetensors")
    assert (found["w"].tolist(), found["head.w"].tolist()) == ([[3, 3], [3, 3]], [0])


@pytest.mark.torch
@pytest.mark.usefixtures("forked_with_torch")
async def test_torchrun_starts_several_processes_and_the_first_one_submits(tmp_path):
    async with started(tmp_path, DISTRIBUTED, processes=2, weight=(1, 2)) as program:
        result = await program.run(round_of(tmp_path, 1), lambda progress: None)
    assert result.samples == 8
    # Each process has four cases of one kind; the gradient is the mean of both.
    assert read_tensors(tmp_path / "1.safetensors")["weight"].tolist() == [[-2, -2]]


SLOW_SECOND_PROCESS = """
import os, select
import fedward, numpy as np
model = {"w": np.zeros((2, 2), "f4")}
federation = fedward.connect(model)
rounds = []
for task in federation:
    task.load(model)
    model["w"] += 1
    rounds.append(task.round)
    if os.environ["RANK"] == "1" and task.round == 1:
        if not federation._received:
            select.select([federation._socket], [], [])  # until the next task has arrived
        assert not task.stopped
    task.submit(model, samples=8)
    if os.environ["RANK"] == "1":
        (fedward.job().state / "rounds").write_text(str(rounds))
"""


@pytest.mark.torch
@pytest.mark.thorough
async def test_a_process_that_is_slower_than_the_first_keeps_its_next_task(tmp_path):
    async with started(tmp_path, SLOW_SECOND_PROCESS, processes=2, w=(2, 2)) as program:
        for number in (1, 2):
            await program.run(round_of(tmp_path, number), lambda progress: None)
    assert (tmp_path / "state-north" / "rounds").read_text() == "[1, 2]"


@pytest.mark.torch
async def test_a_program_for_several_gpus_has_a_rank_at_a_site_with_one(tmp_path):
    work = "import os; model['w'] += [int(os.environ[name]) for name in ('LOCAL_RANK', 'WORLD_SIZE')]"
    async with started(tmp_path, SMALL.format(work=work), processes=4, options={"processes": 1}, w=(2, 2)) as program:
        await program.run(round_of(tmp_path, 1), lambda progress: None)
    assert read_tensors(tmp_path / "1.safetensors")["w"].tolist() == [[0, 1], [0, 1]]


@pytest.mark.torch
@pytest.mark.usefixtures("forked_with_torch")
@pytest.mark.thorough
async def test_fedprox_reduces_drift_between_heterogeneous_sites(tmp_path):
    losses = []
    for weight in (0.0, 1.0):
        folder = tmp_path / str(weight)
        folder.mkdir()
        training = Training(local_steps=100, proximal=weight)
        options = {"training": training, "weight": (1, 1)}
        async with (
            started(folder, HETEROGENEOUS_SITES, site="north", **options) as north,
            started(folder, HETEROGENEOUS_SITES, site="south", **options) as south,
        ):
            for number in range(1, 7):
                model, outputs = folder / f"{number - 1}.safetensors", (folder / "north", folder / "south")
                tasks = [Task(number, model, output, evaluates=True) for output in outputs]
                results = [await site.run(task, print) for site, task in zip((north, south), tasks, strict=True)]
                mean = sum(read_tensors(output)["weight"] for output in outputs) / 2
                write_tensors(folder / f"{number}.safetensors", {"weight": mean})
        losses.append(sum(result.metrics["loss"][0] for result in results))
    assert losses[1] < 0.2 * losses[0]


def test_a_job_continues_without_a_site_whose_program_fails(tmp_path):
    program = tmp_path / "train.py"
    program.write_text(SMALL.format(work="1 / (federation.site != 'north' or task.round != 2)"))
    settings = ("rounds.quorum=2", "rounds.grace=0s", "evaluation.metric=accuracy")
    result = federate(tmp_path, overrides=settings, program=program)
    assert (result.state, result.rounds_done) == ("Completed", 3)
    assert {site.name: site.rounds for site in result.sites} == {"east": 3, "north": 1, "south": 3}
    assert ("north", "TrainingFailed") in {(problem.site, problem.reason) for problem in result.problems}


def test_the_last_validation_takes_the_last_model_that_has_every_site(tmp_path):
    work = (
        "1 / (federation.site != 'north' or task.round != 3); done = float(model['w'].flat[0]); model['w'] += 1\n"
        "    task.submit(model, samples=8, metrics={'dice': done / 10})\n"
        "    continue"
    )
    program = tmp_path / "train.py"
    program.write_text(SMALL.format(work=work))
    settings = ("rounds.quorum=2", "rounds.grace=0s", "evaluation.metric=dice", "evaluation.every=3")
    result = federate(tmp_path, overrides=settings, program=program)
    assert (result.rounds_done, result.model.round) == (3, 2)
    assert result.score == pytest.approx(read_tensors(tmp_path / "out/model.safetensors")["w"].flat[0] / 10)
    assert (result.model.sites.missing, result.model.sites.scored) == ({}, ("east", "south"))


def test_a_site_that_lost_its_local_tensors_leaves_the_job(tmp_path):
    work = (
        "model['w'] += 1; task.submit(model, samples=8, metrics={'dice': 0.5})\n"
        "    for each in fedward.job().state.glob('local-*'): each.unlink()\n"
        "    continue"
    )
    program = tmp_path / "train.py"
    program.write_text(SMALL.format(work=work))
    settings = ("sites.names=[north]", "model.local=[w]")
    result = federate(tmp_path, overrides=settings, program=program)
    assert (result.state, result.rounds_done) == ("Failed", 1)
    assert "LocalLayersLost" in (tmp_path / "out/logs/aggregator.log").read_text()


@pytest.mark.usefixtures("forked")
async def test_a_site_that_starts_late_begins_with_the_initial_local_tensors(tmp_path, capfd):
    text = SMALL.format(work="model['head.w'] += 1").replace('{"w"', '{"head.w"')
    async with started(tmp_path, text, **{"head.w": (2, 2)}) as program:
        await program.run(Task(2, tmp_path / "0.safetensors", tmp_path / "2.safetensors", False), print)
    assert "uses the initial ones" in capfd.readouterr().err


def test_as_many_metrics_as_the_job_allows_reach_the_result(tmp_path):
    work = "task.submit(model, 8, {f'm{n:063}': n / 7 for n in range(63)} | {'dice': 0.5}); continue"
    program = tmp_path / "train.py"
    program.write_text(SMALL.format(work=work))
    settings = ("sites.names=[north]", "rounds.count=1")
    result = federate(tmp_path, overrides=settings, program=program)
    assert len(result.metrics) == 64


def first_model(folder: Path, statement: str, processes: int) -> dict[str, np.ndarray]:
    text = f"import os, fedward, numpy\n{statement}\nfedward.connect({{'w': numpy.ones(1)}})"
    model = Model(script=Script(files={"train.py": text}, processes=processes))
    create_first_model(make_plan().model_copy(update={"model": model}), folder / "first")
    return read_tensors(folder / "first")


@pytest.mark.usefixtures("forked")
@pytest.mark.parametrize(
    "statement",
    [
        "assert (os.environ['LOCAL_RANK'], os.environ['CUDA_VISIBLE_DEVICES']) == ('0', '')",
        "if 'RANK' in os.environ: raise RuntimeError('No CUDA GPUs are available')",
    ],
)
def test_a_program_for_several_gpus_creates_the_first_model_without_any(tmp_path, statement):
    assert first_model(tmp_path, statement, processes=2)["w"] == 1


@pytest.mark.torch
@pytest.mark.usefixtures("forked_with_torch")
def test_a_program_can_join_a_process_group_before_it_creates_the_first_model(tmp_path):
    assert first_model(tmp_path, "import torch; torch.distributed.init_process_group('gloo')", processes=2)["w"] == 1


@pytest.mark.usefixtures("forked")
def test_a_gpu_before_connect_is_explained(tmp_path):
    with pytest.raises(RefusedError, match=r"only after fedward\.connect"):
        first_model(tmp_path, "raise RuntimeError('No CUDA GPUs are available')", processes=1)


async def test_a_hanging_program_is_restarted_and_leaves_its_stack_in_the_log(tmp_path, capfd):
    work = "model['w'] += 1; [task.progress(0.1) for _ in range(3 * is_first)]; time.sleep(1e6 * is_first)"
    async with started(tmp_path, SMALL.format(work=work), options={"watchdog": Watchdog(0.5)}, w=(2, 2)) as program:
        await program.run(round_of(tmp_path, 1), lambda progress: None)
    assert read_tensors(tmp_path / "1.safetensors")["w"].tolist() == [[1, 1], [1, 1]]
    assert 'train.py", line 11 in <module>' in capfd.readouterr().err


@pytest.mark.usefixtures("forked")
async def test_the_wait_for_a_card_does_not_lengthen_the_time_that_a_program_may_hang(tmp_path):
    waited = tmp_path / "waited"
    watchdog = Watchdog(60, lambda: 3600 * waited.exists())
    work = f"os.mkdir('{waited}'); task._report_waiting(); model['w'] += 1; task.progress(1)"
    async with started(tmp_path, SMALL.format(work=work), options={"watchdog": watchdog}, w=(2, 2)) as program:
        await program.run(round_of(tmp_path, 1), lambda progress: None)
    assert watchdog.limit_s() == 60


@pytest.mark.parametrize(
    ("work", "error"),
    [("1 / 0", FreshPodError), ("model['w'] += np.nan", RefusedError), ("import missing", RefusedError)],
)
@pytest.mark.usefixtures("forked")
async def test_only_a_program_that_keeps_crashing_asks_for_a_fresh_pod(tmp_path, work, error):
    async with started(tmp_path, SMALL.format(work=work), options={"has_fresh_pods": True}, w=(2, 2)) as program:
        with pytest.raises(error):
            await program.run(round_of(tmp_path, 1), lambda progress: None)


@pytest.mark.parametrize("metric", ["auc", pytest.param("accuracy", marks=pytest.mark.thorough)])
def test_a_masked_run_gives_the_plain_mean_and_names_a_metric_that_is_nan_everywhere(tmp_path, metric):
    text = SMALL.format(work="is_large = federation.site.startswith('north'); model['w'] += 1000 * is_large")
    text = text.replace("samples=8", "samples=10_000 if is_large else 500").replace("0.5}", "0.5, 'auc': np.nan}")
    (tmp_path / "train.py").write_text(text)
    settings = ("rounds.count=1", "aggregation={secure: true}", f"evaluation.metric={metric}")
    result = federate(tmp_path, overrides=settings, program=tmp_path / "train.py")
    mean = read_tensors(tmp_path / "out/run/aggregator/models/00001.safetensors")["w"]
    np.testing.assert_allclose(mean, 1000 * 10 / 11, rtol=1e-6)
    (finding,) = [each for each in result.findings if each.code == "BadMetrics" and each.remedy]
    assert "auc" in finding.message
    assert "fedward.classification()" in finding.remedy


@pytest.mark.parametrize(
    ("cases", "min_cases", "state", "code", "remedy"),
    [
        (0, 5, "Failed", "MetricsUncounted", "federation.validation_cases = "),
        (0, 0, "Completed", "MetricsUncounted", "federation.validation_cases = "),
        (4, 5, "Completed", "BadMetrics", "data.validationFraction"),
    ],
)
@pytest.mark.thorough
def test_a_run_says_why_a_hospital_would_not_release_the_scores(tmp_path, cases, min_cases, state, code, remedy):
    program = tmp_path / "train.py"
    program.write_text(SMALL.format(work="model['w'] += 1").replace("cases=5", f"cases={cases}"))
    documents(tmp_path, (), program)
    file = tmp_path / "job.yaml"
    file.write_text(file.read_text().replace("exactResults: true", f"exactResults: true, minCases: {min_cases}"))
    job = load_job(file, ("rounds.count=1", "evaluation.metric=accuracy", "model.script.entry=train.py"))
    result = run_local(job, tmp_path / "out", view=View())
    assert result.state == state
    assert any(remedy in each.text for each in result.findings if each.code == code)


def test_sites_write_into_their_own_folders_and_the_run_names_a_module_that_is_left_behind(tmp_path, monkeypatch):
    (tmp_path / "code").mkdir()
    (tmp_path / "helpers.py").touch()
    text = SMALL.format(work="model['w'] += 1; print(federation.site.split('.')[0], file=open('last.pt', 'w'))")
    text += "# A comment such as Path() chooses no folder.\n"
    (tmp_path / "code/train.py").write_text(text.replace("task.load(model)", "task.load(model); import helpers"))
    monkeypatch.chdir(tmp_path)
    settings = ("sites.names=[north,south]", "rounds.count=1", "evaluation.metric=accuracy")
    result = federate(tmp_path, overrides=settings, program=tmp_path / "code/train.py")
    assert sorted(path.read_text() for path in tmp_path.rglob("last.pt")) == ["north\n", "south\n"]
    assert "ModuleLeftBehind" in {problem.reason for problem in result.problems}


@pytest.mark.usefixtures("forked")
@pytest.mark.parametrize("statement", ["open('settings.txt')", "import os; os.listdir().index('settings' + '.txt')"])
def test_a_program_that_names_a_file_of_the_working_directory_still_finds_it(tmp_path, monkeypatch, statement):
    (tmp_path / "settings.txt").touch()
    monkeypatch.chdir(tmp_path)
    assert first_model(tmp_path, statement, processes=1)["w"] == 1


def test_a_run_warns_if_sites_overwrite_a_file_of_the_working_directory(tmp_path, monkeypatch):
    (tmp_path / "last.pt").touch()
    (tmp_path / "train.py").write_text(
        SMALL.format(work="model['w'] += 1; print(task.round, file=open('last.pt', 'w'))")
    )
    monkeypatch.chdir(tmp_path)
    settings = ("sites.names=[north]", "rounds.count=1", "evaluation.metric=accuracy")
    result = federate(tmp_path, overrides=settings, program=tmp_path / "train.py")
    assert ["last.pt" in each.detail for each in result.problems if each.reason == "FilesShared"] == [True]


def test_a_program_reads_and_writes_although_its_images_workdir_is_read_only(tmp_path):
    if not shutil.which("unshare") or subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode:
        pytest.skip("needs user namespaces")
    app = tmp_path / "app"
    app.mkdir()
    (app / "settings.txt").write_text("found")
    (app / "train.py").write_text("open('last.pt', 'w').write(open('settings.txt').read())")
    Job({"model": {"script": {"entry": str(app / "train.py")}}}, "north", (), tmp_path).write(tmp_path / "job.json")
    script = 'mount --bind -o ro "$0" "$0" && cd "$0" && "$1" -m fedward "$0/train.py"'
    variables = os.environ | {"FEDWARD_JOB": str(tmp_path / "job.json")}
    subprocess.run(["unshare", "-rm", "sh", "-c", script, app, sys.executable], env=variables, check=True)
    assert (tmp_path / "working-folder/last.pt").read_text() == "found"
