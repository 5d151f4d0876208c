"""Log a run's folder to MLflow: a process beside a local run, or the Job of a hub's cluster after a FederatedJob."""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
from functools import partial
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.observation.cluster_job import write_cluster_job
from fedward_cli.tracking.metrics import Metrics
from fedward_cli.tracking.track import SETTINGS, track
from fedward_operator.api.statuses import EndedJobDict
from fedward_protocol.plan import Plan
from fedward_protocol.probes import serve
from fedward_server.export import reading


def main() -> int:
    """Run the MLflow tracker, and return the exit code: 1 if some data could not be logged."""
    parser = argparse.ArgumentParser(prog="fedward-tracker", description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--credentials", type=Path, metavar="FOLDER", help="a Secret's keys, one file each")
    parser.add_argument(
        "--collect", type=Path, metavar="VOLUME", help="only fill the folder from an aggregator's volume"
    )
    parser.add_argument("--plan", type=Path, help="the job's plan, with --collect")
    parser.add_argument("--status", type=json.loads, metavar="JSON", help="how the job ended, with --collect")
    parser.add_argument("--metrics", metavar="HOST:PORT", help="serve Prometheus metrics while logging")
    chosen = parser.parse_args()
    if chosen.collect is not None:
        collect(chosen.collect, chosen.plan, chosen.status, Folder(chosen.folder))
        return 0
    if chosen.credentials is not None:
        read_credentials(chosen.credentials)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # the first process of a container would ignore it
    say = partial(print, flush=True)
    if chosen.metrics is None:
        return 0 if track(chosen.folder, None, None, say) else 1
    metrics = Metrics(Plan.parse(Folder(chosen.folder).plan.read_bytes()).job)
    with serve(chosen.metrics, metrics.registry, lambda: None):
        return 0 if track(chosen.folder, None, None, say, on_attempt=metrics.record) else 1


def collect(volume: Path, plan_file: Path, status: EndedJobDict, folder: Folder) -> None:
    """Write the folder of a FederatedJob that has ended, without the updates of single sites.

    Args:
        volume: The aggregator's journal and models, read-only.
        plan_file: The job's plan.
        status: How the job ended, as for `write_cluster_job`, and its settings for `tracking`.
        folder: The output folder, which is filled like the folder of a local run.
    """
    plan = Plan.parse(plan_file.read_bytes())
    folder.make()
    folder.plan.write_bytes(plan.canonical())
    (folder.run / SETTINGS).write_text(json.dumps(status["tracking"]))
    try:
        with reading(volume, plan) as left:
            write_cluster_job(folder, status, left.history, left.model)
    except FileNotFoundError:
        if status["state"] == "Completed":
            raise
        write_cluster_job(folder, status, (), None)  # it failed before its first round


def read_credentials(folder: Path) -> None:
    """Set MLflow's environment variables from the files of a mounted Secret."""
    for name in ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD", "MLFLOW_TRACKING_TOKEN"):
        if (folder / name).exists():
            os.environ[name] = (folder / name).read_text(encoding="utf-8").removesuffix("\n")
    if (folder / "ca.crt").exists():
        os.environ["MLFLOW_TRACKING_SERVER_CERT_PATH"] = str(folder / "ca.crt")


if __name__ == "__main__":
    sys.exit(main())
