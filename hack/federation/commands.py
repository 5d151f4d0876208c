"""kubectl and the `fedward` command, by default as a cluster's administrator runs them."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from fedward_cli.cluster.kubectl import Kubectl, error_of
from hack import forks
from hack.kube.build import binaries
from hack.kube.control_plane import ControlPlane

FEDWARD = (sys.executable, "-m", "fedward_cli.main")
COMMAND_MODULES = (
    "fedward_cli.main",
    "fedward_cli.cluster.doctor",
    "fedward_cli.cluster.sites",
    "fedward_cli.study.review",
)
"""While a shared server of these modules runs, the commands of `fedward` below are its forks."""


def run_kubectl(
    plane: ControlPlane, *arguments: str, manifest: str | None = None, kubeconfig: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Run kubectl with `manifest` as input."""
    command = [str(binaries() / "kubectl"), f"--kubeconfig={kubeconfig or plane.admin_kubeconfig}", *arguments]
    return subprocess.run(command, input=manifest, capture_output=True, text=True)


def kubectl_of(plane: ControlPlane) -> Kubectl:
    """Return the function with which the command's modules run kubectl."""

    def run(arguments: Sequence[str], given: str | None = None) -> str:
        done = run_kubectl(plane, *arguments, manifest=given)
        if done.returncode:
            raise error_of(done.stderr, done.returncode)
        return done.stdout

    return run


def environment(plane: ControlPlane) -> dict[str, str]:
    """Return the environment in which the command finds kubectl and the cluster."""
    path = f"{binaries()}{os.pathsep}{os.environ['PATH']}"
    return {**os.environ, "KUBECONFIG": str(plane.admin_kubeconfig), "PATH": path, "COLUMNS": "200"}


def fedward(plane: ControlPlane, *arguments: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Run the command with `stdin` as input."""
    command = [*forks.python(COMMAND_MODULES), "fedward_cli.main", *map(str, arguments)]
    return subprocess.run(command, env=environment(plane), input=stdin, capture_output=True, text=True)
