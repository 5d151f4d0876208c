"""Run the aggregator of one job."""

from __future__ import annotations

import argparse
import asyncio
import logging
import signal
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from google.protobuf.json_format import MessageToJson
from pydantic import ValidationError

from fedward_protocol import logs, members, probes
from fedward_protocol.pki import CertificateFolder
from fedward_protocol.plan import Plan, explain_unreadable
from fedward_protocol.probes import keep_chunk_buffers, write_termination_message
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.connections import Clock, wait_for_change
from fedward_server.job import Job
from fedward_server.journal import Journal, JournalError
from fedward_server.lingering import wait_for_sites
from fedward_server.listening import Listener
from fedward_server.metrics import Metrics
from fedward_server.models import Models
from fedward_server.service import Aggregator
from fedward_server.state import JobState, Phase
from fedward_server.supervision import members_changed
from fedward_server.transitions import apply, begin
from fedward_server.uploads import Uploads

COMPLETED, UNREADY, FAILED, STOPPED = 0, 1, 3, 143
"""Exit codes. STOPPED is the code that a shell reports after SIGTERM.

After UNREADY (a port is taken, the journal cannot be read) another start may help.
"""

HUB_LINGER_S = 600.0
"""How long the hub has to read the job's end. Its operator may be restarting."""

_log = logging.getLogger(__name__)


class StartError(Exception):
    """The plan is unreadable, or the plan or the attempt does not match the state folder."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve the job and return the exit code."""
    chosen = _parser().parse_args(arguments)
    logs.configure("aggregator")
    keep_chunk_buffers()
    try:
        return asyncio.run(_serve(chosen))
    except StartError as error:
        _log.critical(str(error))
        return FAILED
    except (JournalError, probes.ProbesError) as error:
        _log.critical(str(error))
        return UNREADY


async def _serve(chosen: argparse.Namespace) -> int:
    stopped = asyncio.Event()
    for kind in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(kind, stopped.set)
    try:
        plan = Plan.parse(chosen.plan.read_bytes())
    except ValidationError as error:
        raise StartError(explain_unreadable(error)) from error
    job_name = f"{plan.job.namespace}/{plan.job.name}"
    logs.bind(job=job_name, attempt=chosen.attempt)
    try:
        certificates = CertificateFolder(chosen.tls)
    except (OSError, ValueError, RefusedError) as error:
        _log.critical(f"--tls {chosen.tls} needs a readable and valid tls.crt, tls.key and ca.crt: {error}")
        return UNREADY
    mounted = _read_members(chosen.tls / members.FILE)
    chosen.state.mkdir(parents=True, exist_ok=True)
    async with Journal(chosen.state / "journal.db") as journal:
        metrics = Metrics(plan)
        state = await _replay(plan, journal, metrics)
        clock = Clock(state.last_event_at)
        models, uploads = Models(chosen.state / "models"), Uploads(chosen.state / "spool")
        job = Job(
            state,
            journal,
            models,
            uploads,
            clock,
            metrics,
            waits_for_repair=chosen.wait_for_repair,
            has_firm_deadline=chosen.firm_deadline,
        )
        if mounted is not None and (state.members is None or mounted.at > state.members.at):
            await job.record(partial(members_changed, mounted))
        await job.record(lambda now_state, now: _attempt(now_state, chosen.attempt, plan, now))
        service = Aggregator(job)
        metrics.watch_job(job)
        metrics.watch_host(chosen.state, job.uploads.nbytes, lambda: certificates.current().x509.not_valid_after_utc)
        listener = Listener(service.handler(), certificates, chosen.listen)
        with probes.serve(chosen.metrics, metrics.registry, lambda: _obstacle(job, certificates)):
            async with listener.serving():
                _log.info("serving", extra={"job": job_name, "attempt": chosen.attempt, "listen": chosen.listen})
                code = await _until_over(job, service, chosen.initial or chosen.state / "initial.safetensors", stopped)
    if code == FAILED and job.state.failure is not None:
        write_termination_message(f"{job.state.failure.reason}: {job.state.failure.message}")
    elif code == COMPLETED and job.state.ended_early:  # for an operator that was down when the job ended
        write_termination_message(MessageToJson(pb.JobStatus(round=job.state.round, ended_early=job.state.ended_early)))
    _log.info("stopped", extra={"state": job.state.phase.value, "exit": code})
    return code


def _read_members(path: Path) -> members.Members | None:
    try:
        return members.Members.model_validate_json(path.read_bytes()) if path.exists() else None
    except ValidationError as error:
        remedy = "delete its Secret, which the operator writes again"
        raise StartError(f"{path} is not a list of members; {remedy}") from error


async def _until_over(job: Job, service: Aggregator, initial: Path, stopped: asyncio.Event) -> int:
    async def run() -> None:
        await job.run(initial)
        await wait_for_readers(job, service)

    running, stopping = asyncio.create_task(run()), asyncio.create_task(stopped.wait())
    await asyncio.wait({running, stopping}, return_when=asyncio.FIRST_COMPLETED)
    stopping.cancel()
    if not running.done():
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        return STOPPED
    running.result()
    return COMPLETED if job.state.phase is Phase.COMPLETED else FAILED


async def wait_for_readers(job: Job, service: Aggregator) -> None:
    """Wait until the sites and the hub have received the job's outcome, or have timed out."""
    ended_at = job.clock.now()
    await wait_for_sites(job)
    await _wait_until(service.end_observed.is_set, job, ended_at + HUB_LINGER_S)


async def _wait_until(is_done: Callable[[], bool], job: Job, ends_at: float) -> None:
    with job.changes.subscribe() as changed:
        while not is_done() and job.clock.now() < ends_at:
            changed.clear()
            await wait_for_change(job.clock, changed, ends_at)


async def _replay(plan: Plan, journal: Journal, metrics: Metrics) -> JobState:
    await journal.open(most=0)
    state = begin(plan)
    async for _, page in journal.pages():
        _check_plan(plan, page)
        for event in page:
            metrics.take(state, event)
            state = apply(state, event)
    return state


def _check_plan(plan: Plan, history: list[events.AnyEvent]) -> None:
    known = [event.plan for event in history if isinstance(event, events.AttemptStarted)]
    if known and known[-1] != plan.digest():
        raise StartError("the state folder belongs to another plan; give this one a folder of its own")


def _attempt(state: JobState, attempt: int, plan: Plan, now: float) -> events.AttemptStarted | None:
    if attempt < state.attempt:
        text = f"this is attempt {attempt}, and the job has been at attempt {state.attempt}"
        write_termination_message(f"{Reason.OLD_ATTEMPT}: {text}")  # a restored hub then starts the next one
        raise StartError(text)
    if attempt == state.attempt:
        return None
    return events.AttemptStarted(at=now, attempt=attempt, plan=plan.digest())


def _obstacle(job: Job, certificates: CertificateFolder) -> str | None:
    if job.state.latest is None:
        return "waiting for the initial model"
    return certificates.current().obstacle(datetime.now(UTC))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="fedward-aggregator", description=__doc__)
    parser.add_argument("--plan", type=Path, required=True, help="the job's plan, JSON")
    parser.add_argument("--attempt", type=int, required=True, help="rises each time the job is started anew")
    parser.add_argument("--state", type=Path, required=True, help="folder of the journal, the updates and the models")
    parser.add_argument("--initial", type=Path, help="where the first model appears; in the state folder by default")
    parser.add_argument("--listen", required=True, metavar="HOST:PORT", help="where gateways connect")
    parser.add_argument("--metrics", required=True, metavar="HOST:PORT", help="where probes and Prometheus connect")
    parser.add_argument("--tls", type=Path, required=True, help="folder of tls.crt, tls.key and ca.crt")
    parser.add_argument("--wait-for-repair", action="store_true", help="wait for failed sites instead of failing")
    parser.add_argument("--firm-deadline", action="store_true", help="end evaluations on time even if they advance")
    return parser
