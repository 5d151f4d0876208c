"""SIGKILL at drawn instants of a round: the run completes, with the same model to the bit."""

from __future__ import annotations

import functools
import os
import random
import signal
from pathlib import Path

import numpy as np
import pytest
from tests.process.toy_federation import SITES, federate

from fedward_cli.local.processes import SERVICES
from fedward_cli.terminal.view import View
from fedward_node.gateway.audit_log.audit import verify
from fedward_protocol.tensors import read_tensors
from fedward_server.journal import read_events

pytestmark = pytest.mark.process

SEEDS = int(os.environ.get("FEDWARD_CHAOS_SEEDS", "2"))
VICTIMS = {
    "aggregator": "fedward_server",
    "gateway": "fedward_node.gateway",
    "agent": "fedward_node.trainer",
    "program": "toy_program.py",
}


class Killer(View):
    """Kills one of the run's processes of a kind, at each of the drawn observations."""

    def __init__(self, out: Path, program: str, seed: int) -> None:
        self._out, self._program, self._drawn = str(out), program, random.Random(seed)
        self._at = {self._drawn.randrange(1, 30) for _ in range(3)}
        self._seen = 0
        self.killed = 0

    def show(self, progress):
        self._seen += 1
        if self._seen not in self._at:
            return
        victims = [pid for pid, line in _processes() if self._program in line and self._out in line]
        if victims:
            os.kill(self._drawn.choice(sorted(victims)), signal.SIGKILL)
            self.killed += 1


def _processes():
    for folder in Path("/proc").iterdir():
        if folder.name.isdigit() and int(folder.name) != os.getpid():
            try:
                yield int(folder.name), (folder / "cmdline").read_bytes().replace(b"\0", b" ").decode()
            except OSError:
                continue


AGGREGATION = (("aggregation.secure=false",), ("aggregation.secure=true", "model.script.args=[--growing]"))


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory, share):
    """Return a function that gives the model's file after a run with some settings."""
    share(SERVICES)
    share([])

    @functools.cache
    def model_of(settings):
        folder = tmp_path_factory.mktemp("undisturbed")
        result = federate(folder, overrides=settings)
        assert (result.state, {site.rounds for site in result.sites}) == ("Completed", {result.rounds_done})
        return folder / "out" / "model.safetensors"

    return model_of


def test_secure_aggregation_gives_the_same_model_within_fixed_point_error(undisturbed):
    journal = undisturbed(AGGREGATION[1]).parent / "run/aggregator/journal.db"
    assert [bool(event.added_bits) for event in read_events(journal) if event.kind == "SumBegun"] == [True] * 3
    plain, secure = (read_tensors(undisturbed(settings)) for settings in AGGREGATION)
    for name, values in plain.items():
        np.testing.assert_allclose(secure[name], values, atol=1e-4)
        assert not np.array_equal(secure[name], values)


def kill(kind, seed):
    # The second seed turns secure aggregation on, as the default does, and kills each kind again.
    return pytest.param(kind, seed, marks=pytest.mark.extended if seed > 0 else pytest.mark.thorough)


@pytest.mark.parametrize(("kind", "seed"), [kill(kind, seed) for kind in VICTIMS for seed in range(SEEDS)])
@pytest.mark.linux
def test_a_killed_process_changes_nothing_in_the_result(tmp_path, undisturbed, kind, seed):
    is_secure = seed % 2
    killer = Killer(tmp_path / "out", VICTIMS[kind], seed)
    result = federate(tmp_path, killer, AGGREGATION[is_secure])
    assert result.state == "Completed"
    assert killer.killed > 0
    assert (tmp_path / "out" / "model.safetensors").read_bytes() == undisturbed(AGGREGATION[is_secure]).read_bytes()
    assert all(verify(tmp_path / "out" / "audit" / site).broken is None for site in SITES)
