"""Aggregator and gateway of the first release are replaced in the middle of a job, while its trainer runs on."""

import fcntl
import json
import subprocess
import sys
from contextlib import ExitStack

import numpy as np
import pytest
from hack.kube.waiting import wait_until
from safetensors.numpy import load_file
from tests import releases

from fedward_cli.folders.run import Folder
from fedward_cli.local.processes import SERVICES, Command, Ports, environment, forked, shared_socket
from fedward_cli.study.audit_summary import Summary
from fedward_node.gateway.audit_log.audit import read_records, verify

pytestmark = [pytest.mark.process, pytest.mark.extended]

PREPARE = """
import json, pathlib, sys, types
import hospital, toy_federation, toy_trainer
folder, encoding, *addresses = sys.argv[1:]
toy_federation.JOB += "  transport: {encoding: %s}" % encoding
made = hospital.Hospital(pathlib.Path(folder), types.SimpleNamespace(reserve=addresses.pop), rounds=2)
toy_trainer.initialise(made.attempt.plan, made.out.initial)
toy_trainer.Arithmetic("north").train(
    made.out.initial, 2, pathlib.Path(folder, "second-step"), types.SimpleNamespace(progress=lambda *_: None)
)
commands = made._commands
started = [commands.aggregator(), commands.gateway("north"), commands.trainer("north", made._data)]
print(json.dumps([each.argv for each in started]))
"""


@pytest.mark.parametrize(
    ("encoding", "tolerance"), [("fp32", 1e-5), pytest.param("int8", 1e-3, marks=pytest.mark.thorough)]
)
def test_the_job_completes_with_its_momentum_and_audit_chain(tmp_path, encoding, tolerance):
    old_tests = releases.unpacked("91788e6") / "tests/process"
    new = environment(1)
    old = new | {"PYTHONPATH": releases.environment("91788e6")["PYTHONPATH"], "HELD_ROUNDS": str(tmp_path)}
    out = Folder(tmp_path / "out")
    log = tmp_path / "log"
    with Ports() as ports, ExitStack() as stack, log.open("ab") as output, (tmp_path / "2").open("w") as second_round:

        def start(argv, variables):
            process = stack.enter_context(subprocess.Popen(argv, env=variables, stdout=output, stderr=output))
            stack.callback(process.kill)
            return process

        prepare = [sys.executable, "-c", PREPARE, tmp_path, encoding, *(ports.reserve() for _ in range(4))]
        *servers, trainer = json.loads(subprocess.check_output(prepare, env=old, cwd=old_tests))
        assert out.read_plan().transport.encoding == encoding
        initial = load_file(out.initial)["a"]
        fcntl.flock(second_round, fcntl.LOCK_EX)
        running = [start(argv, old) for argv in servers]
        training = start([sys.executable, old_tests / "held_trainer.py", *trainer[2:]], old)
        wait_until("the second round", log.read_text, is_it=lambda text: text.count("round begins") >= 2)
        for process in running:
            process.kill()
            process.wait()
        before = verify(out.audit("north"))
        first = load_file(out.aggregator / "models/00001.safetensors")["a"]

        for argv in servers:
            # Forks listen at once, before the trainer's pauses between its attempts have grown.
            command = forked(Command("server", tuple(argv), log, new), shared_socket(SERVICES))
            start(command.argv, command.environment)
        fcntl.flock(second_round, fcntl.LOCK_UN)
        assert training.wait() == 0, log.read_text()

    second_step = load_file(tmp_path / "second-step")["a"] - initial
    expected = first + 0.5 * (first - initial) + second_step
    np.testing.assert_allclose(load_file(out.aggregator / "models/00002.safetensors")["a"], expected, atol=tolerance)
    (kept,) = out.gateway("north").glob("models/*/model.safetensors")
    assert kept.read_bytes() in [path.read_bytes() for path in out.aggregator.glob("models/*")]
    after = verify(out.audit("north"), before.head)
    assert after.is_intact
    assert after.records > before.records > 0
    assert sum(period.updates for period in Summary(read_records(out.audit("north"))).periods) == 2
