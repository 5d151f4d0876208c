"""What a program's model starts from, what is lost between the rounds, and how the researcher learns of it."""

from __future__ import annotations

import re
from pathlib import Path

import numpy as np
import pytest
from hack.forks import forked_programs
from tests.process.in_process import fedward
from tests.process.started_programs import SMALL, round_of, started
from tests.unit.node.factories import make_plan

from fedward_cli.records import read_result
from fedward_node.trainer.launch import create_first_model
from fedward_node.trainer.program import ProgramProcess
from fedward_protocol.plan import Model, Script
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import read_tensors

PAGE = Path(__file__).parents[2] / "docs/how-to/training-programs.md"

pytestmark = pytest.mark.process

CARELESS = """
import numpy as np, fedward
model = {"codes": np.zeros(2, "i1"), "order": np.arange(2), "w": np.zeros(1, "f4")}
for task in fedward.connect(model):
    with task.checkpoint() as (_, new):
        task.load(model)
        new.touch()
    model["w"][:] = 1 if fedward.job().site == "north" else task.round + 1
    task.submit(model, 8)
"""

RANDOM = """
import random, numpy as np, fedward, torch
draws = [random.random(), np.random.rand(), torch.rand(1).item()]
model = {"w": np.array(draws, "f4")}
federation = fedward.connect(model)
np.save(fedward.job().state / "draws", model["w"])
next(iter(federation), None)
"""

SWIN = """
import torch, fedward
from monai.networks.nets import SwinUNETR

model = SwinUNETR(1, 2, feature_size=12, spatial_dims=2)
if __name__ == "__main__":
    for task in fedward.connect(model):
        task.load(model)
        torch.nn.init.constant_(model.out.conv.conv.bias, 7)
        task.submit(model, 8)
"""


def run(folder, program, *options, sites=("north",)):
    (folder / "train.py").write_text(program)
    for site in sites:
        (folder / site).mkdir(exist_ok=True)
    places = [f"--site={site}={folder / site}" for site in sites]
    printed = fedward("run", folder / "train.py", *places, "--out", folder / "out", *options)
    return printed, {finding.code: finding for finding in read_result(folder / "out").findings}


def test_a_run_names_unexchanged_tensors_repeated_weights_and_a_stored_schedule(tmp_path):
    printed, findings = run(tmp_path, CARELESS, "--rounds=2", sites=("north", "south"))
    assert re.findall("codes|order", findings["TensorsNotExchanged"].message) == ["codes", "order"]
    assert len(re.findall(r"codes,?\s+(and\s+)?order", printed)) == 1
    assert findings["WeightsRepeated"].sites == ("north",)
    assert "Continued" not in findings

    _, findings = run(tmp_path, CARELESS, "--rounds=3", sites=("north", "south"))
    assert "schedule of 2 rounds" in findings["Continued"].message


@pytest.mark.torch
@pytest.mark.parametrize("preloaded", [["torch"], pytest.param([], marks=pytest.mark.thorough)])
async def test_the_seed_decides_the_first_model_but_no_random_number_of_a_site(tmp_path, share, preloaded):
    def plan_with(seed):
        return make_plan().model_copy(update={"model": Model(script=Script(files={"train.py": RANDOM})), "seed": seed})

    def first_model(seed):
        create_first_model(plan_with(seed), tmp_path / "first")
        return read_tensors(tmp_path / "first")["w"]

    async def site_draws():
        program = ProgramProcess(plan_with(5), "north", [tmp_path], tmp_path / "state")
        await program.start()
        await program.close(finished=True)
        return np.load(tmp_path / "state/draws.npy")

    with forked_programs(share(preloaded)):
        first = first_model(5)
        assert (first_model(5) == first).all()
        assert (first_model(6) != first).all()
        assert (await site_draws() != await site_draws()).all()


@pytest.mark.parametrize("announced", ["1", "2"])
async def test_a_process_that_a_program_starts_by_itself_is_refused_with_the_remedy(tmp_path, announced):
    """Lightning starts its script again with WORLD_SIZE but without RANK, before or after the first has connected."""
    start = "subprocess.Popen([sys.executable, __file__], env=os.environ | {'WORLD_SIZE': '2'})"
    before = f"import os, subprocess, sys\nif 'WORLD_SIZE' not in os.environ:\n    {start}\n"
    text = "import subprocess, sys" + SMALL.format(work=f"{start}; signal.pause()")
    if announced == "2":
        text = before + "os.environ['WORLD_SIZE'] = '2'\n" + SMALL.format(work="pass")

    async def train():
        async with started(tmp_path, text, w=(2, 2)) as program:
            await program.run(round_of(tmp_path, 1), lambda _: None)

    with pytest.raises(RefusedError, match=r"set model\.script\.processes"):
        await train()


@pytest.mark.torch
@pytest.mark.thorough
def test_the_manual_loads_the_final_model_of_a_swin_unetr(tmp_path, monkeypatch, share):
    share(["monai", "torch", "torch._dynamo"])
    monkeypatch.chdir(tmp_path)
    _, findings = run(tmp_path, SWIN, "--rounds=1")
    assert "relative_position_index" in findings["TensorsNotExchanged"].message

    loading = PAGE.read_text().partition("## Load the final model")[2].split("```")[1].removeprefix("python")
    names = {"__name__": "prediction"}
    exec(SWIN + loading, names)
    assert names["model"].out.conv.conv.bias.tolist() == [7, 7]
    assert len(names["missing"]) == 8
