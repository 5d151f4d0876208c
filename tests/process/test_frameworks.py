"""With one site, the examples for Lightning, Hugging Face and MONAI's engines equal plain training."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from fedward_cli.jobs.automatic import configure_job
from fedward_cli.local.request import Request
from fedward_protocol.files import write_file

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.thorough, pytest.mark.timeout(900)]

EXAMPLES = Path(__file__).parents[2] / "examples"
FRAMEWORKS = (
    "accelerate==1.16.0",
    "lightning==2.6.6",
    "lightning-utilities==0.15.3",
    "peft==0.22.0",
    "psutil==7.2.2",
    "regex==2026.12.28",
    "tokenizers==0.23.1",
    "torchmetrics==1.9.0",
    "transformers==5.27.1",
)
"""They are no dependencies of Fedward, so the test installs them into a folder of its own."""


def python(*arguments, **options):
    subprocess.run([sys.executable, *arguments], check=True, **options)


def test_one_site_trains_as_plain_training_does_although_its_program_restarts(tmp_path):
    packages = tmp_path / "packages"
    python("-m", "uv", "pip", "install", "--python", sys.executable, "--no-deps", "--target", packages, *FRAMEWORKS)
    python(EXAMPLES / "made_up_data.py", "slices", tmp_path / "data")
    north = tmp_path / "data/north"
    request = Request(
        EXAMPLES / "frameworks/with_monai.py", {"north": north}, rounds=3, targets=["class"], test_fraction=0.2
    )
    write_file(tmp_path / "run/plan.json", configure_job(request.job(), print).plan().canonical())
    variables = {
        "PYTHONPATH": os.pathsep.join(map(str, (packages, EXAMPLES / "frameworks"))),
        "FEDWARD_DATA": str(north),
        "FEDWARD_RUN": str(tmp_path),
        "HF_HUB_OFFLINE": "1",
        "CUDA_VISIBLE_DEVICES": "",
    }

    python(Path(__file__).with_name("frameworks_program.py"), "found.json", cwd=tmp_path, env=os.environ | variables)

    found = json.loads((tmp_path / "found.json").read_text())
    assert {name: each["difference"] for name, each in found.items()} == dict.fromkeys(found, 0)
    assert all(each["trained"] > 0.01 for each in found.values()), found
    assert [each["shift"] for each in found.values()] == pytest.approx([1] * 4, abs=0.05)
