"""The sites of a local run take turns on the cores, and a run that cannot fit into memory says so."""

import asyncio
import json
import socket
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path
from threading import Event

import pytest
from tests.unit.node.factories import make_plan

from fedward.client import Federation
from fedward.core_turns import core_turn
from fedward.job_file import Job
from fedward.sockets import socket_root
from fedward_cli.local.core_turns import MemoryNeed, granting_turns, share_machine, sites_at_once
from fedward_protocol.plan import Model, Rounds

SMALL = MemoryNeed(waiting=100, working=10)
TASK = {"number": 1, "round": 1, "rounds": 1, "trains": True, "evaluates": False, "epochs": 1, "steps": 0}
TASK |= {"learning_rate": 0.1, "seed": 0, "model": "model", "output": "output"}


@pytest.mark.parametrize(
    ("sites", "cores", "free", "at_once"),
    [
        (4, 2, 1000, 4),
        (20, 2, 1000, 2),
        (20, 8, 1000, 10),  # a last group of four would leave half of the cores idle
        (50, 8, 1000, 10),
        (61, 2, 1000, 2),
        (4, 8, 125, 2),
        (4, 8, 50, 1),
    ],
)
def test_as_many_sites_compute_as_keep_the_cores_busy_and_fit(sites, cores, free, at_once):
    assert sites_at_once(sites, cores, SMALL, free) == at_once


def plan_of(sites, quorum):
    rounds = Rounds(count=1, quorum=quorum, deadline_s=60, grace_s=0)
    names = tuple(f"site-{number}" for number in range(sites))
    return make_plan().model_copy(update={"sites": names, "rounds": rounds, "model": Model(task="segmentation")})


@pytest.mark.parametrize(("quorum", "is_firm", "takes_turns"), [(50, True, True), (9, False, True), (9, True, False)])
def test_no_site_waits_for_a_turn_that_the_users_deadline_could_cut_off(quorum, is_firm, takes_turns, monkeypatch):
    monkeypatch.setenv("FEDWARD_MEMORY_BYTES", "2Gi")

    sharing = share_machine(plan_of(50, quorum), None, has_firm_deadline=is_firm)

    assert sharing.at_once == (1 if takes_turns else None)
    assert "50 sites" in sharing.shortage.message


def test_a_run_that_fits_gets_no_warning():
    assert share_machine(plan_of(1, 1), None, has_firm_deadline=False).shortage is None


@pytest.fixture
def address(monkeypatch):
    with tempfile.TemporaryDirectory(dir=socket_root()) as folder:
        monkeypatch.setenv("FEDWARD_CORE_TURNS", f"{folder}/turns")
        yield Path(folder, "turns")


def take_turn(task=None):
    with core_turn(lambda: None, task) as has_turn:
        return has_turn


async def granted(address):
    """Return a connection that has the turn."""
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(str(address))
    assert await asyncio.to_thread(connection.recv, 1)
    return connection


async def waiting(task=None):
    turn = asyncio.ensure_future(asyncio.to_thread(take_turn, task))
    await asyncio.wait({turn}, timeout=0.1)
    assert not turn.done()
    return turn


async def test_a_turn_begins_once_another_site_has_freed_its_memory(address):
    is_vacating, may_end = Event(), Event()

    def vacate():
        is_vacating.set()
        may_end.wait(30)

    def hold():
        with core_turn(vacate):
            pass

    async with granting_turns(address, 2, 600):
        with closing(await granted(address)):
            holder = asyncio.ensure_future(asyncio.to_thread(hold))
            await asyncio.to_thread(is_vacating.wait, 30)
            turn = await waiting()
            may_end.set()
            assert await asyncio.wait_for(turn, 30)
            await holder


async def test_a_killed_site_frees_its_turn_and_its_place_in_the_queue(address):
    async with granting_turns(address, 1, 600):
        with closing(await granted(address)) as holding, socket.socket(socket.AF_UNIX) as queueing:
            queueing.connect(str(address))
            inherited = [holding.fileno(), queueing.fileno()]
            site = await asyncio.create_subprocess_exec("cat", stdin=subprocess.PIPE, pass_fds=inherited)
        turn = await waiting()
        site.kill()
        await site.wait()
        assert await asyncio.wait_for(turn, 30)


async def test_a_site_that_hangs_holds_up_the_others_only_for_a_time(address):
    async with granting_turns(address, 1, 0.05):
        with closing(await granted(address)):
            assert await asyncio.wait_for(asyncio.to_thread(take_turn), 30)


async def test_a_task_that_is_stopped_leaves_the_queue(address, tmp_path):
    agent_address = str(address.with_name("agent"))
    job = Job(make_plan().model_dump(mode="json", by_alias=True), "north", (tmp_path,), tmp_path, socket=agent_address)
    federation = Federation(job, 1, 1, 0)
    async with granting_turns(address, 1, 600):
        with closing(await granted(address)), socket.create_server(agent_address, family=socket.AF_UNIX) as agent:
            first = asyncio.ensure_future(asyncio.to_thread(next, iter(federation)))
            program, _ = await asyncio.to_thread(agent.accept)
            with program, federation._socket:
                program.sendall(json.dumps({"task": TASK}).encode() + b"\n")
                turn = await waiting(await first)
                program.sendall(b'{"stop": 1}\n')
                assert await asyncio.wait_for(turn, 30) is False


@pytest.mark.usefixtures("address")
def test_a_site_goes_on_if_nobody_grants_turns():
    assert take_turn()
