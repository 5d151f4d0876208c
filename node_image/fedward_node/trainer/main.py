"""Run a trainer."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import logging
import os
import signal
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import get_args

from pydantic import ValidationError

from fedward_imaging.progress import watched
from fedward_imaging.training.openmp import limit_spinning
from fedward_node.trainer.agent import Assignment, take_part
from fedward_node.trainer.evaluations import Evaluations
from fedward_node.trainer.isolation import check_isolation
from fedward_node.trainer.launch import create_first_model
from fedward_node.trainer.program import FreshPodError, ProgramProcess
from fedward_protocol import job_token, logs
from fedward_protocol.datasets import enrolment
from fedward_protocol.datasets.pools import refuse_pool
from fedward_protocol.label_check.findings import findings_path
from fedward_protocol.plan import Data, Plan, explain_unreadable
from fedward_protocol.probes import keep_chunk_buffers, write_termination_message
from fedward_protocol.quantities import FRESH_PODS, PROCESSES, invalid_variables, read_variable
from fedward_protocol.reasons import Reason, RefusedError, describe

EXIT_REFUSED = 4
"""The site was refused for good, or cannot take part; starting again would not help."""
EXIT_FRESH_POD = 5
"""The program keeps crashing in this pod. This is not reported to the hub, because the operator starts another."""
EXIT_NEEDS_APPROVAL = 6
"""The study's approval does not cover the job's held-out patients. The operator lets the job wait for a person."""
EXIT_STOPPED = 128 + signal.SIGTERM

_FORMATS: tuple[str, ...] = get_args(Data.model_fields["format"].annotation)

_log = logging.getLogger(__name__)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a subcommand and return the exit code."""
    limit_spinning()
    chosen = _parser().parse_args(arguments)
    if wrong := invalid_variables():
        raise SystemExit("; ".join(wrong))
    logs.configure("trainer")
    try:
        return _run(chosen)
    except RefusedError as refused:
        _log.error("refused for good: %s", refused, extra={"reason": refused.reason.value})
        write_termination_message(f"{refused.reason}: {refused.detail or describe(refused.reason)}")
        return EXIT_NEEDS_APPROVAL if refused.reason is Reason.HELD_OUT_CHANGED else EXIT_REFUSED
    except FreshPodError as error:
        _log.error("the training program keeps failing, so a fresh pod follows: %s", error)
        write_termination_message(f"{Reason.TRAINING_FAILED}: {error}")
        return EXIT_FRESH_POD


def _run(chosen: argparse.Namespace) -> int:
    # torch and MONAI take seconds to import, so a subcommand that needs them imports them itself.
    if chosen.command == "inspect":
        from fedward_node.trainer.inspection import InspectionWatcher, end_as_unreadable, write_report

        with watched(InspectionWatcher(_log.info, lambda: end_as_unreadable(chosen.report, EXIT_REFUSED))):
            found = write_report(chosen.data, chosen.format, chosen.report)
        sys.stdout.write(found.summary() + "\n")
        return EXIT_REFUSED if found.obstacle else 0
    if chosen.command == "gpu":
        from fedward_node.trainer.gpu import print_gpus

        return print_gpus()
    if chosen.command == "measure":
        from fedward_imaging.speed_check import measure_devices

        report = json.dumps(measure_devices())
        write_termination_message(report)
        sys.stdout.write(report + "\n")
        return 0
    if chosen.command == "isolate":
        check_isolation()
        return 0
    try:
        plan = Plan.parse(chosen.plan.read_bytes())
    except ValidationError as error:
        raise RefusedError(Reason.VERSION_UNSUPPORTED, explain_unreadable(error)) from None
    match chosen.command:
        case "initialise":
            create_first_model(plan, chosen.out, chosen.weights)
            return 0
        case "examples":
            known = {"thresholds": chosen.thresholds} if chosen.thresholds else {}
            if chosen.state and chosen.digest:
                split = "test" if plan.only_tests else "validation"
                known["scores"] = Evaluations(chosen.state, plan).scores(chosen.digest, split)
            import_module(plan.model.program_module).write_examples(
                plan, chosen.model, chosen.data, chosen.out, chosen.count, **known
            )
            return 0
        case _:
            if not chosen.allow_pool:
                refuse_pool(chosen.data)
            keep_chunk_buffers()
            token = job_token.read(chosen.job_token.read_bytes())
            program = ProgramProcess(
                plan,
                token.site,
                (chosen.data,),
                chosen.state / "program",
                processes=read_variable(PROCESSES) or None,
                has_fresh_pods=bool(read_variable(FRESH_PODS)),
                min_cases=token.min_cases,
                label_findings=findings_path(chosen.state).absolute(),
            )
            os.environ[enrolment.VARIABLE] = str(enrolment.CohortFolder.of_trainer(chosen.state).path)
            assignment = Assignment(
                plan, chosen.job_token, chosen.state, chosen.gateway, chosen.gateway_ca, chosen.data
            )
            return asyncio.run(_until_stopped(assignment, program))


async def _until_stopped(assignment: Assignment, program: ProgramProcess) -> int:
    """Take part in a job until it is finished or SIGTERM comes; return the exit code."""
    part = asyncio.create_task(take_part(assignment, program))

    def stop() -> None:
        program.terminate()
        part.cancel()

    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop)
    with contextlib.suppress(asyncio.CancelledError):
        await part
        return 0
    _log.info("stopped; start it again to resume")
    return EXIT_STOPPED


def _address(text: str) -> str:
    """Read host:port; Kubernetes gives an IPv6 address without the brackets that gRPC requires."""
    host, _, port = text.rpartition(":")
    if not (host and port.isdecimal()):
        raise argparse.ArgumentTypeError(f'"{text}" is not an address; write it as host:port')
    return f"[{host}]:{port}" if ":" in host and not host.startswith("[") else text


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="fedward-trainer", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)

    take = commands.add_parser("run", help="take part in a job")
    take.add_argument("--job-token", type=Path, required=True, help="file that holds the signed job token")
    take.add_argument("--data", type=Path, required=True, help="the dataset's folder, read only")
    take.add_argument("--state", type=Path, required=True, help="folder for what is resumed after a crash")
    take.add_argument("--gateway", type=_address, required=True, metavar="HOST:PORT")
    take.add_argument("--gateway-ca", type=Path, required=True, help="PEM of the authority behind the gateway")
    take.add_argument("--allow-pool", action="store_true", help="let the dataset name other folders, in a local run")

    first = commands.add_parser("initialise", help="make a job's first model; needs no data")
    first.add_argument("--out", type=Path, required=True, help="the safetensors file to write")
    first.add_argument("--weights", type=Path, help="existing weights to start from (safetensors)")

    show = commands.add_parser("examples", help="write slices of held-out cases with truth and prediction")
    show.add_argument("--model", type=Path, required=True, help="the safetensors file to predict with")
    show.add_argument("--data", type=Path, required=True, help="the dataset's folder, read only")
    show.add_argument("--count", type=int, default=3, help="how many cases")
    show.add_argument("--out", type=Path, required=True, help="the .npz file to write")
    show.add_argument("--thresholds", type=json.loads, help="a classifier's decision thresholds by class, as JSON")
    show.add_argument("--state", type=Path, help="the trainer's state folder, whose stored scores rank the cases")
    show.add_argument("--digest", type=bytes.fromhex, help="the model's SHA-256, under which those scores are stored")

    look = commands.add_parser("inspect", help="count a dataset's cases and what is wrong with them; needs no plan")
    look.add_argument("--data", type=Path, required=True, help="the dataset's folder, read only")
    look.add_argument("--format", default="auto", choices=_FORMATS, help="its layout")
    look.add_argument(
        "--report",
        type=Path,
        default=Path("/dev/termination-log"),
        help="the JSON file to write; by default the pod's termination message",
    )

    commands.add_parser("gpu", help="check each GPU, and print its name, memory, precision and seconds per step")
    commands.add_parser("measure", help="time a few training steps on a CPU core and a GPU; needs no data")
    commands.add_parser("isolate", help="wait until network policies apply to this pod")

    for command in (take, first, show):
        command.add_argument("--plan", type=Path, required=True, help="the resolved plan, JSON")
    return parser
