"""What travels with a training program, and the warnings about what does not."""

import hashlib
import re
import shutil
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from tests.process.in_process import fedward

from fedward_cli.folders.bundles import write_files
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.portability import TRAINER_MODULES
from fedward_node.trainer.launch import create_first_model
from fedward_protocol.tensors import read_tensors

ROOT = Path(__file__).resolve().parents[4]
PROGRAM = b"import fedward\nfedward.connect({})\n"


@pytest.fixture
def save(tmp_path, monkeypatch, command):
    monkeypatch.chdir(tmp_path)

    def run(files, *options, code=0):
        for name, content in {"train.py": PROGRAM, "north/cases.csv": b"", **files}.items():
            Path("code", name).parent.mkdir(parents=True, exist_ok=True)
            Path("code", name).write_bytes(content)
        return command("run", "code/train.py", "--site=north=code/north", "--save=job.yaml", *options, code=code).err

    return run


def saved():
    return load_job(Path("job.yaml")).plan()


@pytest.mark.parametrize("pattern", ["**/*.yaml", "conf", "code/conf/", "./conf/v1.2/a.yaml"])
def test_included_files_keep_path_and_bytes(save, pattern):
    files = {"train.py": b"\xef\xbb\xbf" + PROGRAM, "conf/v1.2/a.yaml": "\ufeffname: Zürich \r\n\tx\r\n".encode()}
    others = dict.fromkeys(("conf/.secret.yaml", "out/run/plan.json", "out/logs/a", "out/program/a.yaml"), b"")
    save(files | others, "--include", pattern)
    assert {path: text.encode() for path, text in saved().model.script.paths().items()} == files


@pytest.mark.parametrize(
    ("files", "pattern", "message"),
    [
        ({}, "*.toml", "matches no file"),
        ({}, "**/*.csv", "is a site's data"),
        ({"../a.txt": b""}, "../a.txt", "outside the program's folder"),
        ({"a.pt": b"\x80\x02"}, "a.pt", "not UTF-8"),
        ({"a.txt": b"a" * 2**21}, "a.txt", "too large"),
        ({"a b.txt": b""}, "*.txt", "rename it"),
        ({"a/b.txt": b"", "a.b.txt": b""}, "a*", "both be stored"),
    ],
)
def test_what_cannot_travel_is_refused(save, files, pattern, message):
    assert message in save(files, "--include", pattern, code=2)


def warnings_in(printed):
    return [line for line in printed.splitlines() if line.startswith("warning:")]


def test_saving_warns_of_packages_downloads_and_files(save):
    code = b"""
import json, yaml, timm, lightning.fabric, helper
try:
    import wandb
except ImportError:
    pass
timm.create_model("resnet18", pretrained=True)
Sampler(weights=counts)
open(HERE / "conf" / "a.yaml")
"""
    files = {"train.py": PROGRAM + code, "helper.py": b"from peft import x", "conf/a.yaml": b""}
    file, packages, download = warnings_in(save(files))
    assert file.endswith("--include conf/a.yaml")
    assert "lacks lightning, peft;" in packages
    assert download.startswith("warning: timm.create_model() may download")
    assert b"include" not in saved().canonical()
    (download,) = warnings_in(save(files, "--include=conf", f"--set=image=example.org/own@sha256:{'0' * 64}"))
    assert "outside /tmp" in download
    _, *arguments = download.split("`")[1].split()
    assert fedward(*arguments).startswith("## Add dependencies")


def test_the_trainers_modules_are_those_of_its_lock():
    lock = (ROOT / "scripts/requirements/node.txt").read_text()
    locked = set(re.findall(r"(?m)^([\w-]+)==", lock)) - {"triton", "colorama"}  # uninstalled; Windows only
    for module, distributions in packages_distributions().items():
        if module.isidentifier() and not module.startswith(("_", "fedward")):
            is_locked = any(re.sub(r"[_.]", "-", name.lower()) in locked for name in distributions)
            assert (module in TRAINER_MODULES) == is_locked, module


def test_weights_are_found_in_the_working_directory_and_read_again_after_a_change(save):
    for content in (b"first", b"second"):
        save({"../w.pt": content}, "--set=model.initial.file=w.pt")
        assert saved().model.initial == hashlib.sha256(content).hexdigest()
    assert "give an absolute path" in save({"w.pt": b"beside the program"}, "--set=model.initial.file=w.pt")


def test_an_external_site_takes_part_without_training(save):
    save({"east/a": b""}, "--external-site=east=code/east", "--test-fraction=0.25", "--train-alone")
    plan = saved()
    assert (plan.sites, plan.training_sites) == (("east", "north"), ("north",))
    assert (plan.data.test_fraction, plan.evaluation.train_alone) == (0.25, True)
    assert "not external" in save({}, "--external-site=east=code/north", code=2)


def test_an_external_site_alone_needs_a_model(tmp_path, command):
    refusal = command("run", f"--external-site=east={tmp_path}", "--rounds=0", code=2).err
    assert "fedward evaluate" in refusal


PROJECT = {
    ".project-root": "# a marker",
    "configs/model.yaml": "nets.small",
    "nets/__init__.py": "",
    "nets/small.py": "SIZE = 3",
    "notes/unused.py": "",
    "src/beside.py": "import nets",
    "src/train.py": """
import importlib, os, beside, fedward, numpy
assert os.path.exists(".project-root")
fedward.connect({"w": numpy.ones(importlib.import_module(open("configs/model.yaml").read()).SIZE)})
""",
}


def test_a_project_runs_from_what_travels(tmp_path, monkeypatch, command):
    write_files(tmp_path / "project", PROJECT)
    (tmp_path / "north").mkdir()
    monkeypatch.chdir(tmp_path)
    options = ("project/src/train.py", "--include=configs", "--site=north=north", "--save=job.yaml")
    assert "does not contain" in command("run", *options, "--root=north", code=2).err
    assert "warning" not in command("run", *options, "--root=project").err
    shutil.rmtree(tmp_path / "project")

    assert "notes/unused.py" not in saved().model.script.paths()
    create_first_model(saved(), tmp_path / "first")
    assert read_tensors(tmp_path / "first")["w"].shape == (3,)
