"""A GPU that another process fills is waited for, and one that is too small is refused."""

import asyncio
import itertools
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager

import pytest
from tests.process.started_programs import SMALL, round_of, started
from tests.unit.cli.scans import write_site
from tests.unit.cli.trained_models import organ_plan

from fedward.gpu_memory import Shortage, find_shortage
from fedward_autoconfig.segmentation.step_memory import step_memory_gib
from fedward_cli.records import read_result
from fedward_node.trainer.busy_gpu import GpuWait, measure
from fedward_node.trainer.gpu import require_allocated_gpus
from fedward_protocol.plan import Model, Script
from fedward_protocol.reasons import RefusedError

pytestmark = [pytest.mark.gpu, pytest.mark.torch, pytest.mark.usefixtures("cuda"), pytest.mark.timeout(900)]

GIB = 2**30
SCRIPT = organ_plan().model_copy(update={"model": Model(script=Script(files={"train.py": "pass"}))})
NEIGHBOUR = """
import sys, torch

print("ready", flush=True)
sys.stdin.readline()
held, left, size = [], int(sys.argv[1]), 2**30
while size >= 2**21:
    try:
        if torch.cuda.mem_get_info()[0] - size < left:
            raise torch.OutOfMemoryError
        held.append(torch.empty(size, dtype=torch.uint8, device="cuda"))
    except torch.OutOfMemoryError:
        size //= 2
print("full", flush=True)
sys.stdin.read()
"""
ALLOCATE = "import torch; torch.empty({}, dtype=torch.uint8, device='cuda')"
WITHOUT_WORKSPACE = f"""
    try:
        {ALLOCATE.format(4 * GIB)}
    except torch.OutOfMemoryError:
        has_workspace = False
    else:
        has_workspace = True
    if not has_workspace:
        raise RuntimeError("FIND was unable to find an engine to execute this computation")
"""


@contextmanager
def neighbour(left=0, after=lambda: None):
    """Hold all but `left` bytes of the GPU in another process, and yield the function that frees them.

    The process fills the GPU as soon as `after` has returned.
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", NEIGHBOUR, str(left)], **pipes) as process:
        assert process.stdout.readline() == "ready\n"
        after()
        print(file=process.stdin, flush=True)
        assert process.stdout.readline() == "full\n"
        yield process.stdin.close


@asynccontextmanager
async def program_with(work, folder, before=""):
    """Start a program that does `work` in each task; yield it, and the list of its reports of waiting."""
    async with started(folder, before + SMALL.format(work=f"{work}\n    model['w'] += 1"), w=(2, 2)) as program:
        reports = []
        program.gpu_wait.report = reports.append
        yield program, reports


@pytest.mark.parametrize(
    ("work", "left"),
    [(ALLOCATE.format(GIB), 0), (ALLOCATE.format(4 * GIB), 3 * GIB), (WITHOUT_WORKSPACE, 3 * GIB)],
    ids=["no room for a context", "no room for a tensor", "in other words"],
)
async def test_a_program_goes_on_once_the_gpu_is_free(work, left, tmp_path):
    async with program_with(work, tmp_path) as (program, reports):
        with neighbour(left) as free:
            program.gpu_wait.report = lambda is_waiting: (reports.append(is_waiting), free())
            result = await program.run(round_of(tmp_path, 1), print)

    assert reports == [True, False]
    assert result.samples == 8


async def test_a_wait_ends_when_its_task_is_stopped(tmp_path):
    async with program_with(ALLOCATE.format(GIB), tmp_path) as (program, reports):
        with neighbour():
            work = asyncio.create_task(program.run(round_of(tmp_path, 1), print))
            program.gpu_wait.report = lambda is_waiting: (reports.append(is_waiting), work.cancel())
            await asyncio.wait([work])

    assert work.cancelled()
    assert reports == [True, False]


@pytest.mark.parametrize(("nsites", "seconds"), [(1, 86_400), (2, 600)])
async def test_a_program_gives_up_and_sooner_beside_other_local_sites(nsites, seconds, tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_GPU_SITES", str(nsites))
    async with program_with(ALLOCATE.format(GIB), tmp_path) as (program, reports):
        program.gpu_wait = GpuWait(clock=lambda: seconds * len(reports))
        program.gpu_wait.report = reports.append
        with neighbour(), pytest.raises(RefusedError) as raised:
            await program.run(round_of(tmp_path, 1), print)

    assert raised.value.reason == "GpuOutOfMemory"
    assert reports == [True, False]


async def test_a_built_in_task_gives_up_beside_other_local_sites(cuda, monkeypatch):
    monkeypatch.setenv("FEDWARD_GPU_SITES", "2")
    shortage = Shortage(0, cuda.mem_get_info()[1], available=GIB, needed=2 * GIB)
    wait = GpuWait(clock=iter([0, 600]).__next__)
    with neighbour(GIB) as free:
        wait.report = lambda _: free()
        with pytest.raises(RefusedError) as raised:
            await wait.after_failure(shortage, organ_plan(), is_fresh=True)

    assert raised.value.reason == "GpuOutOfMemory"


async def test_a_program_is_not_started_again_and_again_in_the_same_free_memory():
    wait = GpuWait(clock=itertools.count(step=30_000).__next__)  # the day is over after two pauses
    with neighbour(3 * GIB):
        memory = await measure(0)
        # cuDNN and cuBLAS take memory in a program, but not in the process that measures.
        shortage = Shortage(0, memory.total, available=memory.free - GIB // 2, needed=memory.free - GIB // 4)
        assert await wait.after_failure(shortage, SCRIPT, is_fresh=True)
        with pytest.raises(RefusedError):
            await wait.after_failure(shortage, SCRIPT, is_fresh=True)


async def test_a_step_that_is_planned_for_about_the_gpus_size_is_not_refused_while_others_hold_it():
    plan = organ_plan(patch=[256, 256, 256], batchSize=4)
    total = int(0.96 * step_memory_gib(plan) * GIB)  # a GPU of "8 GB" has about 7.7 GiB
    shortage = Shortage(0, total, available=total // 8, needed=total // 4)
    await GpuWait().after_failure(shortage, plan, is_fresh=True)


async def test_a_gpu_that_was_freed_just_after_the_failure_is_tried_again(cuda):
    total = cuda.mem_get_info()[1]
    shortage = Shortage(0, total, available=total - GIB // 2, needed=GIB)
    wait = GpuWait(clock=itertools.count(step=50_000).__next__)  # the day is over after one pause
    with neighbour(3 * GIB):
        assert await wait.after_failure(shortage, SCRIPT, is_fresh=True)


async def test_a_share_that_is_too_small_is_named_without_the_free_memory_beyond_it(cuda, monkeypatch):
    import torch

    monkeypatch.setenv("FEDWARD_GPU_MEMORY_BYTES", str(GIB))
    with pytest.raises(torch.OutOfMemoryError):
        torch.empty(2**44, dtype=torch.uint8, device="cuda")
    shortage = find_shortage(RuntimeError("FIND was unable to find an engine to execute this computation"))

    with pytest.raises(RefusedError, match=r"needs more than 1\.0 GiB"):
        await GpuWait().after_failure(shortage, organ_plan(), is_fresh=True)


def test_a_wrapped_error_is_blamed_on_the_gpu_only_if_its_cause_can_be_the_gpu():
    import torch

    with pytest.raises(torch.OutOfMemoryError) as full:  # as in cuDNN's search, which recovers from it
        torch.empty(2**44, dtype=torch.uint8, device="cuda")
    wrapped = RuntimeError("applying transform")  # as MONAI raises it

    wrapped.__cause__ = full.value
    assert find_shortage(wrapped) is not None
    wrapped.__cause__ = EOFError("a truncated scan")
    assert find_shortage(wrapped) is None


async def test_a_bug_on_a_shared_gpu_is_not_waited_for(tmp_path):
    bug = "import torch; torch.empty(2, device='cuda').view(3)"
    async with program_with(bug, tmp_path) as (program, reports):
        with neighbour(3 * GIB), pytest.raises(RefusedError) as raised:
            await program.run(round_of(tmp_path, 1), print)

    assert raised.value.reason == "TrainingFailed"
    assert reports == []


@pytest.mark.parametrize("is_shared", [False, True])
async def test_a_gpu_that_is_too_small_is_refused_at_once_with_both_sizes(is_shared, cuda, tmp_path):
    total = cuda.mem_get_info()[1]
    work = f"assert is_first; {ALLOCATE.format(4096 * GIB)}"
    async with program_with(work, tmp_path, before="import torch; torch.cuda.init()") as (program, reports):
        with neighbour(3 * GIB if is_shared else total), pytest.raises(RefusedError) as raised:
            await program.run(round_of(tmp_path, 1), print)

    assert raised.value.reason == "GpuOutOfMemory"
    assert "4096.0 GiB" in raised.value.detail
    assert f"{total / GIB:.1f} GiB" in raised.value.detail
    assert reports == []


async def test_the_check_at_a_pods_start_waits_for_the_gpu(monkeypatch):
    monkeypatch.setenv("FEDWARD_GPUS", "1")
    wait, reports = GpuWait(), []
    with neighbour() as free:
        wait.report = lambda is_waiting: (reports.append(is_waiting), free())
        await require_allocated_gpus(wait)

    assert reports == [True, False]


def test_a_local_run_of_a_built_in_task_shows_its_wait_and_completes(tmp_path):
    options = ["--effort=full", "--rounds=1", "--set=training.localSteps=2", f"--out={tmp_path}/out"]
    command = [sys.executable, "-m", "fedward_cli.main", "run", write_site(tmp_path / "north"), *options]

    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as run:
        try:
            with neighbour(after=lambda: any("device:" in line for line in run.stdout)):
                has_waited = any("GpuBusy" in line for line in run.stdout)
                stored = read_result(tmp_path / "out")
            printed = run.communicate()[0]
        finally:
            run.terminate()

    assert has_waited
    assert [site.state for site in stored.sites] == ["GpuBusy"]
    assert read_result(tmp_path / "out").state == "Completed", printed
