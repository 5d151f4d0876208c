"""One attempt of a local run: start its processes, show their progress, and write the result."""

from __future__ import annotations

import asyncio
import contextlib
import re
import signal
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from fedward.initial import describe_left_out
from fedward.preparation import PREPARED, prepared_share
from fedward.sockets import socket_root
from fedward_cli.data.copies import changed_sources
from fedward_cli.folders.fold_tests import write_fold_tests
from fedward_cli.folders.run import Attempt, Folder
from fedward_cli.jobs.findings import SiteData
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.lost_parts import lost_parts
from fedward_cli.jobs.machine import disk_shortage
from fedward_cli.jobs.raw_labels import with_numbering_warnings
from fedward_cli.jobs.traffic import FirstModel, noise_warning
from fedward_cli.local import devices, extras
from fedward_cli.local.continuation import consequences
from fedward_cli.local.core_turns import granting_turns, share_machine
from fedward_cli.local.credentials import issue_certificates, write_job_tokens
from fedward_cli.local.erasure import erase_departed
from fedward_cli.local.held_out_sets import with_held_out_sets
from fedward_cli.local.insight import has_synthetic_data, with_insight
from fedward_cli.local.missing_tests import has_stored_test, lacks_tests, lasting_failures, reopen_tests
from fedward_cli.local.outdated import reading_data
from fedward_cli.local.overlap import Overlap, overlap_with_ancestors
from fedward_cli.local.overlap_warnings import record_near_copies, with_overlap
from fedward_cli.local.processes import Addresses, Commands, Crash, Ports, Supervisor
from fedward_cli.observation import unchanged
from fedward_cli.observation.observe import History, observe
from fedward_cli.observation.outcome import Ending, deliver, result_of, with_delivered_file
from fedward_cli.observation.progress import of_status, with_preparation
from fedward_cli.records import (
    Problem,
    Result,
    read_closed,
    read_result,
)
from fedward_cli.records.class_orders import with_given_orders
from fedward_cli.report import write_report
from fedward_cli.report.findings import write_result
from fedward_cli.report.wording import plural
from fedward_cli.tasks import commands_of
from fedward_cli.terminal.view import View
from fedward_cli.tracking.points import TensorBoard
from fedward_node.trainer.throughput import WAITS_FOR_DATA, WAITS_FOR_DATA_WARNING
from fedward_operator.hub.planning import has_firm_deadline
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.findings import Finding
from fedward_protocol.healthy_sites import describe_lost_quorum, has_quorum
from fedward_protocol.reasons import Reason, describe
from fedward_protocol.scores.overall import direction_warning
from fedward_protocol.tensors import Layout
from fedward_protocol.text import listed
from fedward_protocol.unexchanged_tensors import UnexchangedTensors
from fedward_protocol.wire import federation_pb2 as pb

COMPLETED, FAILED = 0, 3
"""Exit codes of an aggregator that has finished."""
REFUSED = 4
"""Exit code of a trainer that cannot take part."""
_ENDS_OF_JOBS = (Reason.QUORUM_LOST, Reason.DEADLINE_EXCEEDED, Reason.CANCELLED)
"""The reasons for dismissing a site that concern the whole job, and are no fault of that site."""
_GRACE_S = 5.0
"""How long processes may take to finish by themselves once the job is over."""
_POLL_S = 2.0
_STOP_POLL_S = 0.2
_START_POLL_S = 0.02

_Task = asyncio.Task[int]


@dataclass(slots=True)
class LocalRun:
    """One attempt of a local run, which starts the processes, watches them and writes the result."""

    folder: Folder
    job: JobFile
    attempt: Attempt
    view: View
    stop: threading.Event
    cautions: list[Finding]
    """The warnings that noise or privacy filters may keep the model from learning much."""
    site_data: SiteData | None
    started_at: datetime = field(default_factory=lambda: datetime.now(UTC))
    history: History = field(init=False)
    supervisor: Supervisor = field(init=False)
    tensorboard: TensorBoard = field(init=False)
    lost: dict[str, Problem] = field(default_factory=dict)
    """Why a site can no longer take part, by its name."""
    refusals: dict[str, int] = field(default_factory=dict)
    is_synthetic: bool = False
    devices: tuple[str, ...] = ()
    forkserver: Path | None = None
    """The socket of the fork server that has imported torch, once it runs. The examples use it too."""
    testing: tuple[str, ...] | None = None
    """The sites that make up their test, if the run has completed before. No other site is started then."""
    earlier_overlap: Overlap = field(default_factory=Overlap)
    """The scored cases that `model.initial` has seen, once the job has completed."""

    @property
    def sites(self) -> tuple[str, ...]:
        """The sites whose processes this attempt starts."""
        return self.attempt.plan.sites if self.testing is None else self.testing

    async def supervised(self, before: Result | None, *, report: bool) -> Result:
        """Run the training, then write the example slices and the report, and return the result.

        `before` is the result of an earlier attempt that has completed, in which case training is skipped. A signal
        such as Ctrl-C stops the work with the state `Stopped`, and a second signal kills the processes.
        """
        self.history = History(self.folder.out)
        with Supervisor(self.job.job.spec.backoff_limit, self._crashed) as self.supervisor:
            working = asyncio.ensure_future(self._work(before, report=report))

            def interrupt() -> None:
                if working.cancelling():
                    self.supervisor.kill()
                else:
                    working.cancel()

            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                if number == signal.SIGHUP and signal.getsignal(number) is signal.SIG_IGN:
                    # `nohup` has asked that the run survive its terminal.
                    continue
                with contextlib.suppress(ValueError, RuntimeError):  # not in the main thread
                    asyncio.get_running_loop().add_signal_handler(number, interrupt)
            stopping = asyncio.ensure_future(_cancel_when(self.stop, working))
            try:
                return await working
            except asyncio.CancelledError:
                if before or self.history.status.state == "Completed":  # only the extras were interrupted
                    return read_result(self.folder.out).model_copy(update={"state": "Stopped"})
                return self._write(Ending("Stopped", datetime.now(UTC)))
            finally:
                stopping.cancel()
                extras.write_label_pages(self.folder, self.attempt.plan)

    async def _work(self, before: Result | None, *, report: bool) -> Result:
        async with AsyncExitStack() as afterwards:
            sources = await asyncio.to_thread(changed_sources, self.job.data_folders().values(), self.folder.out)
            for problem in sources:
                self.view.warn(problem.finding, f"{problem.detail}. {problem.remedy}")
            if before:
                self.view.say(f"{self.attempt.plan.job.name} is already complete")
                result = await self._make_up_tests(before, afterwards) if lacks_tests(before) else before
            else:
                self.is_synthetic = has_synthetic_data(self.job)
                self.devices = devices.of_all_attempts(self.folder, self.attempt.plan)
                self._announce()
                result = await self._federate(afterwards, sources)
            if result.state == "Completed":
                await self._add_extras(report=report)
        return result

    async def _make_up_tests(self, before: Result, afterwards: AsyncExitStack) -> Result:
        """Test the final model at the sites whose test is missing from the result `before`."""
        plan = self.attempt.plan
        self.testing = await reopen_tests(self.folder, plan)
        if self.testing is None:
            self.view.say(f"the missing test cannot be run, because files in {self.folder.aggregator} are gone")
            return before
        if self.testing:  # otherwise an interrupted attempt has received them, and only the result is missing
            self.view.say(f"running the missing test at {listed(self.testing)}")
        self.started_at = before.started_at
        self.is_synthetic = before.synthetic
        self.devices = before.devices
        self.lost = lasting_failures(before, self.testing)
        untested = [site for site in self.testing if not has_stored_test(before, self.folder, plan, site)]
        # An external site's data may have been repaired, and nothing of the result rests on the earlier ones.
        data = {site: self.job.data_folder(site) for site in untested if plan.is_external(site)}
        with reading_data(self.folder, plan, data):
            return await self._federate(afterwards)

    def _announce(self) -> None:
        plan, say = self.attempt.plan, self.view.say
        rounds = f"{plan.rounds.count} round{'' if plan.rounds.count == 1 else 's'}"
        again = f", attempt {self.attempt.number}" if self.attempt.number > 1 else ""
        names = [site if site in plan.quorum_sites else f"{site} (test only)" for site in plan.sites]
        work = rounds if plan.rounds.count else "evaluation"
        if plan.scores_masks:
            work = f"scoring {plural(sum(len(each.cases) for each in self.job.masks.values()), 'mask')}"
        elif plan.only_tests:
            work = "scoring all cases"
        scans = ", on synthetic scans" if self.is_synthetic else ""
        say(f"{plan.job.name}{again}: {work} at {listed(names)}{scans}")
        if self.job.configuration and plan.model.network and (commands := commands_of(plan)):
            say(f"configured automatically: {plan.model.network.name}, {commands.settings(plan)}")
        for line in lost_parts(self.job.configuration.choices if self.job.configuration else ()):
            say(f"note: {line}")
        say(devices.announcement(plan))
        if self.job.inherited and not plan.only_tests:
            say(f"settings taken from model.initial: {', '.join(self.job.inherited)}")
        if warning := direction_warning(plan.evaluation, plan.data.regions):
            self.view.warn(warning)

    async def _add_extras(self, *, report: bool) -> None:
        plan, say = self.attempt.plan, self.view.say
        sites = {site: self.job.data_folder(site) for site in plan.quorum_sites}
        train = extras.trainer(self.folder, self.supervisor, say, self.forkserver)
        if plan.model.is_built_in and report and not plan.scores_masks:
            await extras.draw_examples(self.folder, plan, sites, train)
        if (self.folder.bundle / "load.py").exists() and not plan.only_tests:
            await extras.write_checkpoint(self.folder, self.supervisor, say, self.forkserver)
        if report:
            extras.write_label_pages(self.folder, plan)  # the report links only to pages that exist
            await asyncio.to_thread(write_report, self.folder.out)

    async def _federate(self, afterwards: AsyncExitStack, known: Sequence[Problem] = ()) -> Result:
        """Train the federation and write the final model, and the result with the `known` problems.

        The fork servers run until `afterwards` is closed.
        """
        plan, now = self.attempt.plan, datetime.now(UTC)
        self.tensorboard = TensorBoard(self.folder.out, plan.evaluation.metric, plan.rounds.count)
        self.tensorboard.write(self.history.records, read_closed(self.folder.out))
        sockets = afterwards.enter_context(tempfile.TemporaryDirectory(prefix="fedward-", dir=socket_root()))
        socket = Path(sockets, "programs")
        turns = await self._share_machine(Path(sockets, "turns"), afterwards)
        with Ports() as ports:
            addresses = Addresses(
                ports.reserve(),
                {site: ports.reserve() for site in plan.sites},
                {name: ports.reserve() for name in ("aggregator", *(f"gateway-{site}" for site in plan.sites))},
            )
            hub = issue_certificates(self.folder, plan, now)
            write_job_tokens(self.folder, self.job, self.attempt, addresses.aggregator, now)
            for site, masks in self.job.masks.items():
                masks.write(self.folder.program(site))
            self._write(Ending("Running"))
            commands = Commands(self.folder, self.attempt, addresses, socket)
            await self._start_forkservers(commands, afterwards)
            tasks = self._start(commands, turns)
            observer = asyncio.ensure_future(
                observe(addresses.aggregator, hub, plan, self.attempt.number, self._observed)
            )
            watching = (self._watch_disk(), self._watch_loaders(), self._watch_preparation())
            watchers = [asyncio.ensure_future(each) for each in watching]
            try:
                failure = await self._wait(tasks, observer)
            finally:
                await _stop(*watchers, observer, *tasks.values())
        await asyncio.to_thread(erase_departed, self.folder)
        problems = tuple(self.lost.values())
        if failure:
            if self.folder.refusal("initialise") and not self.folder.initial.exists():
                self.view.say(
                    f"the initial model could not be created; the end of the log:\n{self.folder.tail('initialise')}"
                )
            return self._write(Ending("Failed", datetime.now(UTC), failure, problems))
        problems += tuple(unchanged.of_sites(self.folder, plan.sites, self.history.closed))
        problems += tuple(self._first_model_problems())
        cautions = (*self.cautions, *self.job.cautions(plan, has_run=True))
        problems += tuple(map(Problem.of, cautions))
        problems += tuple(known)
        problems += tuple(consequences(self.folder, plan))
        self.earlier_overlap = await asyncio.to_thread(overlap_with_ancestors, self.folder, plan)
        self.tensorboard.write(self.history.records, [], is_over=True)
        parameters = await asyncio.to_thread(deliver, self.folder, plan, self.history.status)
        return self._write(Ending("Completed", datetime.now(UTC), None, problems, parameters))

    async def _share_machine(self, socket: Path, afterwards: AsyncExitStack) -> Path | None:
        """Warn if the memory is too small. If the sites take turns on the cores, grant them and return `socket`."""
        plan = self.attempt.plan
        sharing = share_machine(plan, self.site_data, has_firm_deadline=has_firm_deadline(self.job.given))
        if sharing.shortage:
            self.view.warn(sharing.shortage)
        if sharing.at_once is None:
            return None
        self.view.say(f"the sites take turns on the cores, {sharing.at_once} at a time")
        await afterwards.enter_async_context(granting_turns(socket, sharing.at_once, plan.rounds.deadline_s))
        return socket

    async def _start_forkservers(self, commands: Commands, afterwards: AsyncExitStack) -> None:
        """Start the fork servers, which let the run's processes start faster, and wait until they listen.

        If a server exits, processes are started without it. Closing `afterwards` stops the servers.
        """
        missing = commands.forkservers()
        servers = {socket: asyncio.ensure_future(self.supervisor.run(each)) for socket, each in missing.items()}
        afterwards.push_async_callback(_stop, *servers.values())
        for socket, server in servers.items():
            while not (socket.exists() or server.done()):
                await asyncio.wait({server}, timeout=_START_POLL_S)
        self.forkserver = commands.programs_socket

    def _first_model_problems(self) -> Iterator[Problem]:
        """Yield warnings about the job's initial model.

        One is given if noise would change tensors that the training program has frozen, and one if some tensors of
        `model.initial` could not be loaded.
        """
        if not (self.folder.initial.exists() and self.folder.tensor_roles.exists()):
            return
        model = FirstModel.read(self.folder.initial, self.folder.tensor_roles)
        required = {site: policy.spec.privacy.required_filters for site, policy in self.job.policies.items()}
        if warning := noise_warning(self.attempt.plan, model, required):
            yield Problem.of(warning)
        if model.left_out:
            yield Problem(reason="InitialTensorsLeftOut", detail=describe_left_out(model.left_out))

    def _warn_of_unexchanged_tensors(self) -> None:
        """Warn before the training, which may be long. The run's findings repeat this from the final model."""
        if self.folder.initial.exists():
            for warning in UnexchangedTensors.read(Layout.read(self.folder.initial)).warnings():
                self.view.warn(warning)

    async def _watch_disk(self) -> None:
        """Report a full disk: the round stalls, and the processes may not even be able to log that."""
        was_full = False
        while True:
            shortage = disk_shortage(self.folder.out, self.history.status.latest.nbytes)
            if shortage and not was_full:
                self.view.warn(shortage)
            was_full = shortage is not None
            await asyncio.sleep(_POLL_S)

    async def _watch_loaders(self) -> None:
        """Keep watching for sites whose GPU mostly waits for data, and show a warning for each.

        A trainer signals this by creating a marker file in its folder, which is deleted here.
        """
        while True:
            for site in self.attempt.plan.sites:
                with contextlib.suppress(FileNotFoundError):
                    (self.folder.trainer(site) / WAITS_FOR_DATA).unlink()
                    self.view.warn(Finding(code="GpuWaitsForData", message=f"at {site}, {WAITS_FOR_DATA_WARNING}"))
            await asyncio.sleep(_POLL_S)

    async def _watch_preparation(self) -> None:
        """Redraw the progress at regular intervals while any site has not connected to the aggregator yet.

        Such a site is still reading its cases, which causes no status message that would redraw the progress.
        """
        while True:
            await asyncio.sleep(_POLL_S)
            if self._maybe_preparing():
                self._show()

    def _maybe_preparing(self) -> list[str]:
        """Return the sites that may be reading their cases. An external site connects meanwhile, if that takes long."""
        is_external = self.attempt.plan.is_external
        started = (site for site in self.history.status.sites if site.name in self.sites)
        return [
            site.name
            for site in started
            if not site.last_seen or (is_external(site.name) and site.progress.stage == "wait")
        ]

    def _start(self, commands: Commands, turns: Path | None) -> dict[str, _Task]:
        """Start everything at once; each process waits for what it needs."""

        def start(command: Any, final: Any) -> _Task:
            return asyncio.get_running_loop().create_task(self.supervisor.keep(command, final))

        aggregator = commands.aggregator(has_firm_deadline=has_firm_deadline(self.job.given))
        tasks = {"aggregator": start(aggregator, (COMPLETED, FAILED))}
        if self.testing is None and not self.folder.initial.exists():
            # It depends on the plan alone, so it would fail again with the same exit code.
            tasks["initialise"] = start(commands.initialise(), range(256))
        for site in self.sites:
            (self.folder.program(site) / PREPARED).unlink(missing_ok=True)  # of an earlier attempt
            tasks[f"gateway-{site}"] = start(commands.gateway(site), ())
            trainer = commands.trainer(site, self.job.data_folder(site), turns, self.job.shared_features)
            tasks[f"trainer-{site}"] = start(trainer, (0, REFUSED))
        return tasks

    async def _wait(self, tasks: dict[str, _Task], observer: asyncio.Future[None]) -> Problem | None:
        """Wait until the job has ended; return why it failed, or None if it has completed."""
        initialise = tasks.get("initialise")
        await self._wait_while_viable(tasks, observer)
        if initialise and _has_failed(initialise):
            return self._failure("initialise")
        failure = await self._outcome(tasks, observer)
        if failure and initialise:
            # Without a first model the sites fail too, perhaps before the process that creates it.
            await asyncio.wait({initialise}, timeout=_GRACE_S)
            if _has_failed(initialise):
                return self._failure("initialise")
        return failure

    async def _wait_while_viable(self, tasks: dict[str, _Task], observer: asyncio.Future[None]) -> None:
        """Wait until the aggregator has ended, creating the initial model has failed, or too few sites are left."""
        aggregator = tasks["aggregator"]
        initialise = tasks.get("initialise")
        pending: set[asyncio.Future[Any]] = {observer, *tasks.values()}
        while not aggregator.done():
            # After a loss, the remaining sites may yet report that they have no findings.
            timeout = _GRACE_S if self.lost else None
            ended, pending = await asyncio.wait(pending, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            if observer.done():
                observer.result()  # raises if the records cannot be written
            if initialise and _has_failed(initialise):
                return
            if initialise in ended:
                for problem in self._first_model_problems():
                    self.view.warn(problem.finding, problem.detail)
                self._warn_of_unexchanged_tensors()
            if not self._has_quorum(tasks) and self.testing is None:
                # The aggregator may notice the same, and its reason is then the better one.
                await asyncio.wait({aggregator}, timeout=_GRACE_S)
                # After an early end, the sites that are left evaluate the model.
                if not (self.history.status.ended_early or self._has_quorum(tasks)):
                    return

    def _has_quorum(self, tasks: dict[str, _Task]) -> bool:
        status = self.history.status
        healthy = []
        if status.state == "Training":
            healthy = [site.name for site in status.sites if Trait.NO_FINDINGS in site.traits]
        return has_quorum(self._sites_left(tasks), self.attempt.plan.rounds.quorum, healthy)

    async def _outcome(self, tasks: dict[str, _Task], observer: asyncio.Future[None]) -> Problem | None:
        """Return why a job that is over has failed, or None if it has completed."""
        plan = self.attempt.plan
        aggregator = tasks["aggregator"]
        if not aggregator.done():
            detail = describe_lost_quorum(len(self._sites_left(tasks)), plan)
            return Problem(reason=Reason.QUORUM_LOST, detail=detail)
        if aggregator.result() not in (COMPLETED, FAILED):
            return self._failure("aggregator")
        # The last status and the trainers' own reasons arrive shortly after the aggregator's end.
        trainers: list[asyncio.Future[Any]] = [tasks[f"trainer-{site}"] for site in self.sites]
        await asyncio.wait({observer, *trainers}, timeout=_GRACE_S)
        self._sites_left(tasks)
        if aggregator.result() == COMPLETED:
            return None
        status = self.history.status
        return Problem(reason=status.failure.reason or "Unknown", detail=status.failure.message, round=status.round)

    def _sites_left(self, tasks: dict[str, _Task]) -> set[str]:
        """Return the sites that count towards the quorum, and report those that can no longer take part."""
        plan = self.attempt.plan
        for site in self.sites:
            trainer, gateway = tasks[f"trainer-{site}"], tasks[f"gateway-{site}"]
            if trainer.done() and trainer.result() == 0:
                if not gateway.cancelling():
                    gateway.cancel()
            elif site not in self.lost and (trainer.done() or gateway.done()):
                problem = self._failure(f"{'trainer' if trainer.done() else 'gateway'}-{site}", site)
                if problem.reason in _ENDS_OF_JOBS:
                    continue
                self.view.say(f"site {site} cannot take part: {problem.detail}")
                if problem.reason == Reason.TRAINING_FAILED and not self.lost:
                    self.view.say(f"the end of its log:\n{self.folder.tail(f'trainer-{site}')}")
                self.lost[site] = problem
        return set(plan.quorum_sites) - self.lost.keys()

    def _failure(self, process: str, site: str | None = None) -> Problem:
        """Return why a process has ended, from its termination log if it wrote one."""
        log = f"{describe(Reason.BACKOFF_LIMIT_EXCEEDED)}; see logs/{process}.log"
        reason, detail = self.folder.refusal(process) or (Reason.BACKOFF_LIMIT_EXCEEDED, log)
        return Problem(reason=reason, detail=detail, site=site)

    def _observed(self, observation: pb.Observation) -> None:
        busy_before = self._busy_sites()
        closed = self.history.take(observation)
        if closed:
            self.tensorboard.write(self.history.records, [closed])
        if closed or self._busy_sites() != busy_before:
            self._write(Ending("Running"))  # `fedward status` reads it
        self._show()
        for site in self.history.status.sites:
            if site.refusals > self.refusals.get(site.name, 0):
                refused = re.findall(rf"\brefused\b.*\bsite={site.name}\b.*", self.folder.tail("aggregator", 50))
                self.view.say(f"the aggregator refused an update of {site.name}: {refused[-1] if refused else ''}")
            self.refusals[site.name] = site.refusals

    def _busy_sites(self) -> list[str]:
        return [site.name for site in self.history.status.sites if site.waits_for_gpu]

    def _show(self) -> None:
        status = self.history.status
        shares = {site: prepared_share(self.folder.program(site)) for site in self._maybe_preparing()}
        self.view.show(with_preparation(of_status(self.attempt.plan, status), shares))

    def _crashed(self, crash: Crash) -> None:
        self.view.say(str(crash))
        if not crash.restarts:
            self.view.say(f"the end of its log:\n{self.folder.tail(crash.name)}")

    def _write(self, ending: Ending) -> Result:
        write_fold_tests(self.folder, self.attempt.plan, self.history.tests)
        result = result_of(self.attempt, self.history, self.started_at, ending, self.job.job.spec.image)
        if ending.state == "Completed":
            result = with_delivered_file(result, self.folder, self.attempt.plan)
            again = self.testing is not None
            own = record_near_copies(self.folder, self.job, self.attempt.plan, self.site_data, again=again)
            result = with_numbering_warnings(result, self.folder, self.job, self.attempt.plan)
            result = with_overlap(result, self.folder, self.job, own, self.earlier_overlap)
            result = with_held_out_sets(result, self.folder, self.attempt.plan, self.earlier_overlap)
            result = with_insight(result, self.folder, self.job, self.attempt.plan)
        elif self.testing is not None:
            return result  # the stored result stays, because the model is complete whatever becomes of the test
        local_facts = {"synthetic": self.is_synthetic, "devices": self.devices}
        result = with_given_orders(result, self.job.ordered_targets)
        return write_result(self.folder.out, result.model_copy(update=local_facts))


async def _cancel_when(stop: threading.Event, working: asyncio.Future[Result]) -> None:
    while not stop.is_set():  # noqa: ASYNC110 - another thread sets it
        await asyncio.sleep(_STOP_POLL_S)
    working.cancel()


def _has_failed(task: _Task) -> bool:
    return task.done() and task.result() != 0


async def _stop(*tasks: asyncio.Future[Any]) -> None:
    """Cancel tasks, and wait until they have ended.

    A task that is already being cancelled is not cancelled again, because that would kill its stopping process.
    """
    for task in tasks:
        if not (isinstance(task, asyncio.Task) and task.cancelling()):
            task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
