"""A program with a package writes a checkpoint, and the place of its crash reaches the hub."""

from __future__ import annotations

import json

import pytest
from tests.process.started_programs import SMALL, round_of, started
from tests.process.toy_federation import CRASH, CRASHING, JOB, PROJECT, SAVING, SITE

from fedward_cli.jobs.loading import load_job
from fedward_cli.local.run import run_local
from fedward_cli.terminal.view import View
from fedward_node.gateway.audit_log.audit import read_records
from fedward_protocol.crashes import CrashedError

pytestmark = pytest.mark.process


def run(folder, script):
    """Run the job of tests/e2e/test_custom_programs.py at one site that allows the place of a crash."""
    code = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code"}, "data": PROJECT}
    site = SITE % ("north", "north", folder / "north") + "  export: {crashPlace: true}\n"
    (folder / "north").mkdir()
    (folder / "job.yaml").write_text(f"{JOB}---\n{json.dumps(code)}{site}")
    settings = ("sites.names=[north]", "rounds.count=1", "backoffLimit=0", f"model.script={json.dumps(script)}")
    return run_local(load_job(folder / "job.yaml", settings), folder / "out", view=View())


def test_a_programs_package_writes_a_checkpoint_into_the_sites_folder(tmp_path):
    assert run(tmp_path, SAVING).state == "Completed"
    assert [path.parent.name for path in tmp_path.rglob("checkpoint.npy")] == ["working-folder"]


def test_the_hub_receives_the_audited_place_of_a_crash_but_not_its_message(tmp_path):
    assert run(tmp_path, CRASHING).state == "Failed"
    (failure,) = (each["facts"] for each in read_records(tmp_path / "out/audit/north") if each["event"] == "failure")
    assert failure["crash"] == {"exception": "KeyError", "file": "saving/checkpoint.py", "line": 5}
    at_the_hub = (tmp_path / "out/logs/aggregator.log").read_text()
    assert (CRASH in at_the_hub, "'missing'" in at_the_hub) == (True, False)


WRAPPED = """def transform():
        return [][0]
    try:
        transform()
    except IndexError as error:
        {then}"""


@pytest.mark.parametrize(
    ("work", "place"),
    [
        ("import json; json.loads('Jane Doe')", "ValueError in train.py, line 11"),
        ("task.submit(model, samples=0)", "RefusedError in train.py, line 11"),
        (WRAPPED.format(then="raise ImportError from error"), "IndexError in train.py, line 12"),
        (WRAPPED.format(then="raise SystemExit(1)"), "IndexError in train.py, line 12"),
    ],
    ids=["in a library", "refused", "wrapped", "printed"],
)
@pytest.mark.usefixtures("forked")
async def test_the_place_is_the_programs_own_line_behind_an_error(tmp_path, work, place):
    async with started(tmp_path, SMALL.format(work=work), w=(2, 2)) as program:
        with pytest.raises(CrashedError) as raised:
            await program.run(round_of(tmp_path, 1), lambda progress: None)
    assert str(raised.value.place) == place
