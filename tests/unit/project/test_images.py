"""The Dockerfiles, the charts and scripts/images.sh agree."""

import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[3]
STAGES = {
    name: text
    for path in ROOT.glob("*/Dockerfile")
    for name, text in re.findall(r"^FROM \S+ AS (\S+)\n(.*?)(?=^FROM |\Z)", path.read_text(), re.MULTILINE | re.DOTALL)
    if "ENTRYPOINT" in text
}


@pytest.mark.parametrize("name", STAGES)
def test_images_run_as_the_user_that_the_charts_set(name):
    assert re.findall(r"^USER (.*)$", STAGES[name], re.MULTILINE) == ["65532:65532"]


def test_the_script_builds_every_image():
    lists = re.findall(r"images\+?=\((.*)\)$", (ROOT / "scripts/images.sh").read_text(), re.MULTILINE)
    assert set(" ".join(lists).split()) == set(STAGES)


BUILDAH = """#!/bin/sh
for last; do :; done
case $1 in
  build) echo "$*" >>"$XDG_CACHE_HOME/builds" ;;
  push) touch "$(echo "$last" | cut -d: -f2)" ;;
esac
"""


@pytest.mark.parametrize("mirrors", [{}, {"HF_ENDPOINT": "https://hf.example", "TORCH_INDEX": "https://torch.example"}])
def test_the_script_passes_mirrors_to_the_trainers_builds_only(mirrors, tmp_path):
    (tmp_path / "buildah").write_text(BUILDAH)
    (tmp_path / "buildah").chmod(0o755)
    base = {"BASE_IMAGE": "base"}
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "XDG_CACHE_HOME": str(tmp_path)} | base | mirrors

    subprocess.run([ROOT / "scripts/images.sh", "gateway", "trainer", "trainer-cuda12"], env=variables, check=True)

    builds = (tmp_path / "builds").read_text().splitlines()
    passed = [dict(re.findall(r"--build-arg (\w+)=(\S*)", each)) for each in builds]
    assert passed == [base, base | mirrors, base | mirrors]
    assert mirrors.keys() <= set(re.findall(r"^ARG (\w+)", (ROOT / "node_image/Dockerfile").read_text(), re.MULTILINE))


def test_both_trainer_images_differ_only_in_their_packages():
    settings = re.compile(r"^(?:ENV|USER|ENTRYPOINT|COPY) .*$", re.MULTILINE)
    assert settings.findall(STAGES["trainer-cuda12"]) == settings.findall(STAGES["trainer"])


@pytest.mark.parametrize("chart", ["fedward-hub", "fedward-site"])
def test_charts_use_the_images_that_are_built(chart):
    images = yaml.safe_load((ROOT / "charts" / chart / "values.yaml").read_text())["images"]
    assert {image["repository"] for image in images.values()} <= {f"fedward-{name}" for name in STAGES}

    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert yaml.safe_load((ROOT / "charts" / chart / "Chart.yaml").read_text())["appVersion"] == version


DOCKER = """#!/bin/sh
case $1 in
  buildx) exit "$BUILDX_EXIT" ;;
  save) : >"$3" ;;
esac
"""


@pytest.mark.parametrize("code", [0, 1], ids=["with buildx", "without"])
def test_with_docker_the_script_needs_buildx_but_no_flock(code, tmp_path):
    for name in ("bash", "cat", "dirname", "du", "mkdir", "rm", "sed", "uname"):
        (tmp_path / name).symlink_to(shutil.which(name))
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    variables = {"PATH": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path), "BASE_IMAGE": "base", "BUILDX_EXIT": str(code)}

    done = subprocess.run([ROOT / "scripts/images.sh", "gateway"], env=variables, capture_output=True, text=True)

    assert (done.returncode, "docker-buildx" in done.stderr) == (code, bool(code)), done.stderr
    assert (tmp_path / "fedward/images/gateway.tar").exists() == (code == 0)


def test_the_locked_pytorch_has_a_build_for_cuda_12():
    lock = (ROOT / "scripts/requirements/node.txt").read_text()
    version = tuple(map(int, re.search(r"^torch==(\d+)\.(\d+)", lock, re.MULTILINE).groups()))
    assert version <= (2, 14), "check that PyTorch's index has it for CUDA 12, or give trainer-cuda12 a lock of its own"
