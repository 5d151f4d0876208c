"""Training and prediction on a GPU: `make gpu`."""

import gc
import json
import math
import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from hack import pretend_gpu
from safetensors.numpy import load_file
from tests.unit.cli import trained_models as models
from tests.unit.node.trainer import program_agent as agent
from tests.unit.node.trainer.brats_folders import brats

from fedward.gpu_memory import find_shortage
from fedward_cli.records import read_result

pytestmark = [pytest.mark.gpu, pytest.mark.torch]

EXAMPLES = Path(__file__).parents[2] / "examples"


def python(*arguments, **variables):
    done = subprocess.run([sys.executable, *arguments], env=os.environ | variables, capture_output=True, text=True)
    output = (done.stdout + done.stderr).strip()
    last_line = output.rpartition("\n")[2]  # the report shows only the first line of a failure
    assert done.returncode == 0, f"{last_line}\n{output}"
    return done.stdout


def test_the_check_names_card_and_precision(cuda):
    cards = json.loads(python("-m", "fedward_node.trainer", "gpu"))["gpus"]
    assert len(cards) == cuda.device_count()
    for index, each in enumerate(cards):
        assert each["card"] == cuda.get_device_name(index)
        assert each["precision"] == ("bfloat16" if cuda.get_device_capability(index) >= (8, 0) else "float16")


def test_a_full_gpu_is_recognised(cuda):
    import torch

    with pytest.raises(RuntimeError) as raised:
        torch.empty(2**44, dtype=torch.uint8, device="cuda")
    assert find_shortage(raised.value).total == cuda.mem_get_info()[1], str(raised.value)


def test_batches_that_are_copied_ahead_arrive_whole_while_the_device_is_busy(device):
    import torch

    from fedward_imaging.training.transfer import copy_ahead

    side = 4096 if device.type == "cuda" and pretend_gpu.CARDS not in os.environ else 64
    load = torch.ones(side, side, device=device)
    batches = ((number, [torch.full((side, side), number)]) for number in range(20))
    errors = []
    for number, (batch,) in copy_ahead(batches, device, 2):
        errors.append((batch != number).any())  # too early, if the copy is not waited for
        torch.mm(load, load)
        errors.append((batch != number).any())  # too late, if its memory is reused
    assert len(errors) == 40
    assert not torch.stack(errors).any()


@pytest.mark.parametrize(("activation", "amp"), [("softmax", True), ("sigmoid", True), ("softmax", False)])
def test_a_model_learns_and_predicts_as_on_a_cpu(activation, amp, has_computed, tmp_path):
    data = models.organ_dataset(tmp_path / "data")
    training = {"localSteps": 200, "optimizer": {"lr": 0.02}, "spacing": [1.8, 1.3, 1.6], "mirror": []}
    plan = models.organ_plan(values=models.VALUES, activation=activation, amp=amp, **training)
    *_, evaluated = agent.run(plan, data, agent.create_model(plan, tmp_path), tmp_path / "s", [{}, {"trains": False}])
    assert has_computed()
    assert evaluated["metrics"]["dice"][0] > 0.7

    arguments = (models.deliver(tmp_path / "run", plan, tmp_path / "s/1.safetensors"), data / "imagesTr", "--out")
    assert models.predict(*arguments, tmp_path / "gpu") == 0
    python("-m", "fedward_cli.main", "predict", *arguments, tmp_path / "cpu", CUDA_VISIBLE_DEVICES="")
    assert np.mean(models.voxels(tmp_path / "gpu/b.nii.gz") == models.voxels(tmp_path / "cpu/b.nii.gz")) > 0.995


def test_dp_sgd_gives_finite_weights(tmp_path):
    plan = models.organ_plan(localSteps=5, differentialPrivacy={"noiseMultiplier": 2})
    data = models.organ_dataset(tmp_path / "data")
    _, trained = agent.run(plan, data, agent.create_model(plan, tmp_path), tmp_path / "s")
    assert 0 < trained["epsilon"] < math.inf
    assert all(np.isfinite(each).all() for each in load_file(tmp_path / "s/1.safetensors").values())


@pytest.mark.parametrize("source", ["bundle", "segmentation_3d/train.py"])
def test_a_federation_trains_after_the_check(source, device, tmp_path):
    if source == "bundle":
        for site in ("north", "south"):
            brats(tmp_path / site)
    else:
        python(EXAMPLES / "made_up_data.py", "volumes", tmp_path)
    options = [f"--site=north={tmp_path}/north", f"--site=south={tmp_path}/south", f"--out={tmp_path}/out"]
    gpus = int(device.type == "cuda")
    python("-m", "fedward_cli.main", "run", EXAMPLES / source, "--rounds=1", *options, FEDWARD_GPUS=str(gpus))
    assert read_result(tmp_path / "out").state == "Completed"
    assert any("the GPUs work" in log.read_text() for log in (tmp_path / "out/logs").iterdir()) == bool(gpus)


def test_float32_keeps_its_digits(device):
    import torch
    from torch.nn.functional import conv2d

    from fedward_imaging.training.device import prepare_device

    torch.backends.cudnn.allow_tf32 = True  # the default
    prepare_device()
    pictures, kernel = torch.randn(8, 64, 32, 32), torch.randn(64, 64, 3, 3)
    expected = conv2d(pictures.double(), kernel.double())
    found = conv2d(pictures.to(device), kernel.to(device)).cpu()
    assert (found - expected).norm() / expected.norm() < 5e-5  # TF32 rounds each factor by up to 5e-4


def test_a_local_run_counts_only_the_free_memory(cuda):
    import torch

    held = torch.empty(2**30, dtype=torch.uint8, device="cuda")
    free = int(python("-c", "from fedward_cli.jobs.machine import gpus; print(gpus()[0].nbytes)"))
    assert 0 < free < cuda.get_device_properties(0).total_memory - held.nbytes


def test_a_site_stays_within_its_share_while_it_scores_a_larger_scan(cuda, monkeypatch, request):
    import torch
    from tests.unit.imaging.segmentation.predicted_masks import predict

    from fedward_imaging.segmentation.networks import build_network
    from fedward_imaging.training.device import free_gpu_memory, prepare_device

    plan = models.organ_plan(patch=[64, 64, 64])
    network = build_network(plan).cuda()
    image = torch.ones(1, 160, 160, 256)  # its logits take at least 100 MiB
    gc.collect()
    cuda.empty_cache()
    cuda.reset_peak_memory_stats()
    share = cuda.memory_reserved() + 96 * 2**20
    monkeypatch.setenv("FEDWARD_GPU_MEMORY_BYTES", str(share))
    request.addfinalizer(lambda: cuda.set_per_process_memory_fraction(1.0))

    device, _ = prepare_device()

    assert predict(network, image, plan).shape[1:] == image.shape[1:]
    assert cuda.max_memory_reserved() <= share
    assert 0 < free_gpu_memory(device) <= share
    held = cuda.memory_reserved()
    cuda.empty_cache()
    assert cuda.memory_reserved() == held, "cached blocks would hinder the next training step"


def test_predict_changes_to_the_cpu_when_the_card_is_full(cuda, tmp_path):
    data = models.organ_dataset(tmp_path / "data")
    plan = models.organ_plan(values=models.VALUES, patch=[160, 160, 160])
    run = models.deliver(tmp_path / "run", plan, agent.create_model(plan, tmp_path))
    share = 2**25 / cuda.get_device_properties(0).total_memory  # enough for the check, but not for a window
    code = f"import sys, torch; sys.stderr = sys.stdout; torch.cuda.set_per_process_memory_fraction({share})"
    code += "; from fedward_cli.main import main; main()"

    printed = python("-c", code, "predict", run, data / "imagesTr", "--out", tmp_path / "out")

    assert printed.count("too little free memory") == 1
    assert "wrote 2 of 2" in printed


FOR_SEVERAL_GPUS = """
import os, torch, fedward

model = torch.nn.Linear(2, 1)
federation = fedward.connect(model)
device = torch.device("{device}", int(os.environ["LOCAL_RANK"]))
torch.get_device_module(device).set_device(device)
torch.distributed.init_process_group()
assert torch.distributed.get_world_size() == 1
parallel = torch.nn.parallel.DistributedDataParallel(model.to(device))
for task in federation:
    task.load(model)
    loss = parallel(torch.ones(1, 2, device=device)).square().sum()
    loss.backward()
    torch.optim.SGD(model.parameters(), lr=0.1).step()
    task.submit(model, samples=1, metrics={{"loss": loss.item()}})
"""


def test_a_program_for_several_gpus_runs_at_a_site_with_one(device, tmp_path):
    program = tmp_path / "program/train.py"
    program.parent.mkdir()
    program.write_text(FOR_SEVERAL_GPUS.format(device=device.type))
    data = tmp_path / "north"
    data.mkdir()  # the program reads no cases, so a declared split would stop it
    options = [f"--site=north={data}", "--rounds=1", "--set=model.script.processes=4", f"--out={tmp_path}/out"]

    python("-m", "fedward_cli.main", "run", program, *options, FEDWARD_PROCESSES="1")

    assert read_result(tmp_path / "out").state == "Completed"
